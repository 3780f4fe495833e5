"""Runs checks concurrently under one deadline, so that a failing or hanging check hides no other."""

import threading
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field

from accounting.errors import one_line
from holdfast.doctor.diagnosis import Diagnosis

ASK_FOR_HELP = "report this as a bug, with the full output of this command"
_THREAD_PREFIX = "doctor: "


@dataclass(frozen=True, slots=True)
class Check:
    """A check, with the name under which its failure is reported and the remedy if it hangs."""

    name: str
    run: Callable[[], Iterable[Diagnosis]]
    if_it_hangs: str = "check the server: it accepts connections but does not answer"


@dataclass(slots=True)
class _Running:
    check: Check
    found: list[Diagnosis] = field(default_factory=list)
    ended: threading.Event = field(default_factory=threading.Event)

    def run(self) -> None:
        try:
            for diagnosis in self.check.run():
                self.found.append(diagnosis)
        except Exception as error:  # noqa: BLE001 - must not hide the other checks
            detail = f"the check failed: {type(error).__name__}: {one_line(error)}"
            self.found.append(Diagnosis(self.check.name, False, detail, ASK_FOR_HELP))
        finally:
            self.ended.set()

    def result(self, seconds: float) -> list[Diagnosis]:
        # Copy the list: results that arrive later are ignored.
        ended, found = self.ended.is_set(), list(self.found)
        if not ended:
            detail = f"no answer within {seconds:.0f} s"
            found.append(Diagnosis(self.check.name, False, detail, self.check.if_it_hangs))
        return found


def run_checks(checks: Sequence[Check], *, seconds: float) -> list[Diagnosis]:
    """
    Run the checks concurrently for at most `seconds`; return their results in the given order.

    A hanging check is abandoned in its daemon thread.
    """
    deadline = time.monotonic() + seconds
    running = [_Running(check) for check in checks]
    for one in running:
        threading.Thread(target=one.run, name=_THREAD_PREFIX + one.check.name, daemon=True).start()
    for one in running:
        one.ended.wait(max(0.0, deadline - time.monotonic()))
    return [diagnosis for one in running for diagnosis in one.result(seconds)]


def is_any_check_running() -> bool:
    """Whether a check that `run_checks` abandoned is still in its thread."""
    return any(thread.name.startswith(_THREAD_PREFIX) for thread in threading.enumerate())
