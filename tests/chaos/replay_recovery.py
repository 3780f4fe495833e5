"""The operator steps of docs/operate/recover.md after data loss; everything else recovers automatically."""

import contextlib
import json
import time
from collections.abc import Callable
from datetime import datetime
from functools import partial
from typing import Any

import psycopg

from tests.workflow_support.postgres_pair import eventually
from tests.workflow_support.system import System, Terminal
from workers.escrow.holds.overdue_store import RELEASABLE

# For a step whose length depends on the backlog, and on how often its processes are killed.
BACKLOG_SECONDS = 900
_STALL_SECONDS = 240
_PRINT_SECONDS = 30

# A replay stores its offset only after a whole stage, and all deferred withdrawals can be one stage.
_POSITION = """
    SELECT state, next_offset, reached_at, (
        SELECT count(*) FROM password_attempts WHERE is_replayed AND state NOT IN ('waiting', 'counted'))
    FROM replays ORDER BY replay_id
"""
_ARE_HOLDS_RELEASED = f"""
    SELECT NOT EXISTS (SELECT FROM interruptions WHERE waits_until > statement_timestamp())
       AND NOT EXISTS (SELECT FROM holds AS h {RELEASABLE}
                       AND h.release_at < (SELECT max(resumed_at) FROM release_pauses))
"""
_STATUS = """
    SELECT concat_ws('; ',
        (SELECT concat('replay ', replay_id, ' is ', state, ' at message ', next_offset - first_offset,
                       ' of ', last_offset - first_offset + 1)
         FROM replays ORDER BY replay_id DESC LIMIT 1),
        (SELECT concat(queue, ' is ', round(extract(epoch FROM now()) - extract(epoch FROM processed_until)),
                       ' s behind')
         FROM queue_progress ORDER BY processed_until LIMIT 1),
        (SELECT count(*) || ' password checks are open' FROM password_attempts
         WHERE state IN ('waiting', 'counted')),
        (SELECT count(*) || ' holds are due' FROM holds WHERE state = 'held' AND release_at < now()),
        (SELECT 'releases are paused' FROM release_pauses WHERE resumed_at IS NULL LIMIT 1))
"""


class ReplayRecovery:
    """Acts as one operator, and as a second one where a command needs approval."""

    def __init__(self, system: System, print_line: Callable[[str], None]) -> None:
        self._system = system
        self._print_line = print_line
        self._terminal = Terminal(system.environment)
        self._url = system.environment["HOLDFAST_DATABASE_URL"]
        self._printed_at = time.monotonic()

    def recover(self, *, then: Callable[[tuple[datetime, datetime] | None], None]) -> str:
        """
        Wait until the lost messages are replayed, resume payouts, and return a summary.

        Args:
            then: called in between, with the period that the stream may lack, so that senders can resend.
        """
        began = time.monotonic()
        try:
            self._await(lambda: bool(self._losses()), "a relay detects the data loss")
            self._await_replay()
            replayed = time.monotonic()
            gap = self._find_gap()
            if gap is not None:
                self._repeat_releases()
            then(gap)
            self._await(self._may_resume, "every transfer of the bank is known")
            names = self._resume_payouts()
            assert gap is None or names == "two operators", f"despite a gap, {names} resumed payouts"
            self._await(lambda: not self._losses(), "payouts resume")
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self._describe_failure()}") from error
        finally:
            self._terminal.close()
        return f"replayed after {replayed - began:.0f} s, payouts resumed by {names}"

    def _await(self, is_met: Callable[[], object], what: str, *, timeout_s: float = _STALL_SECONDS) -> None:
        self._print_line(f"waiting until {what}")
        self._poll(is_met, what, timeout_s=timeout_s)

    def _poll(self, is_met: Callable[[], object], what: str, *, timeout_s: float) -> None:
        def check() -> object:
            if time.monotonic() - self._printed_at > _PRINT_SECONDS:
                self._printed_at = time.monotonic()
                self._print_line(f"still waiting until {what}: {self._status()}")
            return is_met()

        # Each check opens a session or runs a command. Without a pause, that would slow the replay.
        eventually(check, what, timeout_s=timeout_s, poll_seconds=1.0)

    def _await_replay(self) -> None:
        self._print_line("waiting until the replay ends")
        deadline = time.monotonic() + BACKLOG_SECONDS
        while not self._is_replayed():
            assert time.monotonic() < deadline, f"the replay advances, but takes over {BACKLOG_SECONDS} s"
            has_advanced = partial(self._has_advanced, self._query(_POSITION))
            self._poll(has_advanced, "the replay advances", timeout_s=_STALL_SECONDS)

    def _repeat_releases(self) -> None:
        """A gap has paused releases, so the replay has withheld the withdrawals that need them."""
        self._resume_releases()
        exit_code, output = self._terminal.run(
            ["recover", "replay", "--no-wait", "--operator", "ada", "--why", "released"]
        )
        assert exit_code == 0, output
        self._await_replay()
        self._resume_releases()

    def _resume_releases(self) -> None:
        """Wait for the due holds too: the next replay pauses them, and resent withdrawals need them."""
        resume = ["releases", "resume", "--operator", "ada", "--why", "replayed"]

        def has_resumed() -> bool:
            # It fails if `approvals` is killed and starts slowly.
            exit_code, output = self._terminal.run(resume)
            self._print_line(output.strip())
            return exit_code == 0

        self._await(has_resumed, "two operators have resumed releases")
        self._await(
            lambda: self._query(_ARE_HOLDS_RELEASED) == [(True,)],
            "the paused holds are released",
            timeout_s=BACKLOG_SECONDS,
        )

    def _query(self, query: str) -> list[tuple[Any, ...]] | None:
        """Return the rows; None while the database is unavailable."""
        with contextlib.suppress(psycopg.OperationalError), psycopg.connect(self._url) as connection:
            return connection.execute(query.encode()).fetchall()
        return None

    def _status(self) -> str:
        rows = self._query(_STATUS)
        return rows[0][0] if rows else "the database does not answer"

    def _describe_failure(self) -> str:
        """Return the recovery's state, its findings, and the relays' latest log lines about the replay."""
        logged = [
            f"{name}: {line}"
            for name, process in self._system.processes.items()
            if name.startswith("relay.")
            for line in process.log.splitlines()
            if "replay" in line
        ]
        _, report = self._terminal.run(["recover", "report"])
        return "\n".join([self._status(), report, *logged])

    def _report(self) -> dict[str, Any] | None:
        """Return the output of `recover report`; None while it fails, such as while the bank is starting."""
        _, output = self._terminal.run(["recover", "report", "--json"])
        try:
            emitted: dict[str, Any] = json.loads(output)
        except ValueError:
            return None
        return emitted

    def _losses(self) -> list[dict[str, Any]]:
        emitted = self._report()
        return [{"state": "not known"}] if emitted is None else emitted["forgotten"]

    def _find_gap(self) -> tuple[datetime, datetime] | None:
        reports = []
        self._await(
            lambda: reports.append(self._report()) or reports[-1] is not None, "`recover report` answers"
        )
        gaps = [loss["gap"] for loss in reports[-1]["forgotten"] if loss["gap"]]
        return next(
            ((datetime.fromisoformat(gap["since"]), datetime.fromisoformat(gap["until"])) for gap in gaps),
            None,
        )

    def _is_replayed(self) -> bool:
        """Whether every replay has ended, the last one after each loss; a forgery leaves a loss open."""
        rows = self._query("""
            SELECT bool_and(state = 'finished') AND max(asked_at) > (
                SELECT max(greatest(found_at, forgotten_until)) FROM forgotten)
            FROM replays
        """)
        return rows == [(True,)]

    def _has_advanced(self, earlier) -> bool:
        return self._is_replayed() or self._query(_POSITION) not in (earlier, None)

    def _may_resume(self) -> bool:
        emitted = self._report()
        # Such a credit blocks no payout. Some shops give up on an order while the broker is down.
        return emitted is not None and all(
            decision["what"] == "credit_without_order" for decision in emitted["decisions"]
        )

    def _resume_payouts(self) -> str:
        resume = ["recover", "resume", "--operator", "ada", "--why", "replayed"]
        exit_code, output = self._terminal.run(resume)
        if exit_code == 0:
            return "the relay" if "nothing is changed" in output else "one operator"
        exit_code, output = self._terminal.run([*resume, "--second-operator", "ben"])
        assert exit_code == 0, output
        return "two operators"
