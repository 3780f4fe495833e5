"""Runs checks concurrently under one deadline, so that a failing or hanging check hides no other."""

import threading
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Self

from accounting.errors import one_line
from holdfast.doctor.diagnosis import Diagnosis

ASK_FOR_HELP = "report this as a bug, with the full output of this command"
_THREAD_PREFIX = "doctor: "
_IF_SLOW = "check the load of this machine and of the server's, and the network between them"


@dataclass(frozen=True, slots=True)
class DoctorCheck:
    """A check, with the name under which its failure is reported and the remedy if it hangs."""

    name: str
    run: Callable[[], Iterable[Diagnosis]]
    if_it_hangs: str = "check the server: it accepts connections but does not answer"
    probe: Callable[[], Iterable[Diagnosis]] | None = None
    """One quick request to the check's server, which tells a slow server from one that hangs."""


@dataclass(slots=True)
class _Running:
    check: DoctorCheck
    found: list[Diagnosis] = field(default_factory=list)
    ended: threading.Event = field(default_factory=threading.Event)
    server_answers: bool = False
    is_slow: bool = False

    @property
    def has_passed(self) -> bool:
        return self.ended.is_set() and all(diagnosis.ok for diagnosis in self.found)

    def start(self) -> Self:
        threading.Thread(target=self.run, name=_THREAD_PREFIX + self.check.name, daemon=True).start()
        return self

    def run(self) -> None:
        try:
            for diagnosis in self.check.run():
                self.found.append(diagnosis)
        except Exception as error:  # noqa: BLE001 - must not hide the other checks
            detail = f"the check failed: {type(error).__name__}: {one_line(error)}"
            self.found.append(Diagnosis(self.check.name, False, detail, ASK_FOR_HELP))
        finally:
            self.ended.set()

    def result(self, seconds: float, waited_seconds: float) -> list[Diagnosis]:
        # Copy the list: results that arrive later are ignored.
        ended = self.ended.is_set()
        found = list(self.found)
        if ended and self.is_slow:
            found.append(Diagnosis(self.check.name, True, f"slow: took over {seconds:.0f} s", _IF_SLOW))
        elif not ended and self.server_answers:
            detail = f"unfinished after {waited_seconds:.0f} s, although the server answers"
            found.append(Diagnosis(self.check.name, False, detail, _IF_SLOW))
        elif not ended:
            detail = f"no answer within {waited_seconds:.0f} s"
            found.append(Diagnosis(self.check.name, False, detail, self.check.if_it_hangs))
        return found


def run_checks(
    checks: Sequence[DoctorCheck], *, seconds: float, seconds_if_slow: float = 0.0
) -> list[Diagnosis]:
    """
    Run the checks concurrently for at most `seconds`; return their results in the given order.

    While the servers of all unfinished checks keep answering their probes, wait up to `seconds_if_slow`.
    A hanging check is abandoned in its daemon thread.
    """
    began = time.monotonic()
    running = [_Running(check).start() for check in checks]
    # The first probes run before the deadline, so that a server that hangs does not extend it.
    waited_seconds = seconds
    probe_seconds = seconds / 3
    late = _wait(running, began + seconds - probe_seconds)
    while late:
        probes = {probe: _Running(DoctorCheck("probe", probe)).start() for probe in _probes_of(late)}
        late = _wait(late, began + waited_seconds)
        for run in late:
            answer = probes[run.check.probe] if run.check.probe else None
            run.server_answers = answer is not None and answer.has_passed
            run.is_slow = True
        if waited_seconds + probe_seconds > seconds_if_slow or not all(run.server_answers for run in late):
            break
        waited_seconds += probe_seconds
    return [diagnosis for run in running for diagnosis in run.result(seconds, waited_seconds)]


def _wait(running: Sequence[_Running], deadline: float) -> list[_Running]:
    """Wait for checks until a monotonic time; return the unfinished ones."""
    for run in running:
        run.ended.wait(max(0.0, deadline - time.monotonic()))
    return [run for run in running if not run.ended.is_set()]


def _probes_of(running: Sequence[_Running]) -> set[Callable[[], Iterable[Diagnosis]]]:
    return {run.check.probe for run in running if run.check.probe}


def is_any_check_running() -> bool:
    """Whether a check that `run_checks` abandoned is still in its thread."""
    return any(thread.name.startswith(_THREAD_PREFIX) for thread in threading.enumerate())
