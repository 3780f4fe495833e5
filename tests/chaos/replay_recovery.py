"""The operator steps of docs/runbook.md after data loss; everything else recovers automatically."""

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

# Each look opens a session or runs a command. Asked without a pause, that takes a processor from the replay.
_await = partial(eventually, poll_seconds=1.0)
_REPLAY_SECONDS = 900


class ReplayRecovery:
    """Acts as one operator, and as a second one where a command needs approval."""

    def __init__(self, system: System) -> None:
        self._terminal = Terminal(system.environment)
        self._url = system.environment["HOLDFAST_DATABASE_URL"]

    def recover(self, *, then: Callable[[tuple[datetime, datetime] | None], None]) -> str:
        """
        Wait until the lost messages are replayed, resume payouts, and return a summary.

        Args:
            then: called in between, with the period that the stream may lack, so that senders can resend.
        """
        began = time.monotonic()
        try:
            _await(lambda: bool(self._losses()), "a relay detects the data loss")
            # Its length depends on the backlog and on how often its relay is killed. A stall fails sooner.
            while not self._is_replayed():
                assert time.monotonic() - began < _REPLAY_SECONDS, "the replay advances, but does not end"
                _await(partial(self._has_advanced, self._position()), "the replay advances")
            replayed = time.monotonic()
            gap = self._find_gap()
            if gap is not None:
                self._repeat_releases()
            then(gap)
            try:
                _await(self._may_resume, "every transfer of the bank is known")
            except AssertionError as error:
                # What is left to decide is the finding.
                raise AssertionError(f"{error}: {self._report()}") from error
            names = self._resume_payouts()
            assert gap is None or names == "two operators", f"despite a gap, {names} resumed payouts"
            _await(lambda: not self._losses(), "payouts resume")
        finally:
            self._terminal.close()
        return f"replayed after {replayed - began:.0f} s, payouts resumed by {names}"

    def _repeat_releases(self) -> None:
        """A gap has paused releases, so the replay has withheld the withdrawals that need them."""
        self._resume_releases()
        _await(
            lambda: self._terminal.run(["releases", "status", "--json"])[1].strip() == "[]", "the wait ends"
        )
        self._terminal.run(["recover", "replay", "--no-wait", "--operator", "ada", "--why", "released"])
        _await(self._is_replayed, "the second replay ends", timeout_s=_REPLAY_SECONDS)
        self._resume_releases()

    def _resume_releases(self) -> None:
        exit_code, output = self._terminal.run(
            ["releases", "resume", "--operator", "ada", "--why", "replayed"]
        )
        assert exit_code == 0, output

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
        _await(lambda: reports.append(self._report()) or reports[-1] is not None, "`recover report` answers")
        gaps = [loss["gap"] for loss in reports[-1]["forgotten"] if loss["gap"]]
        return next(
            ((datetime.fromisoformat(gap["since"]), datetime.fromisoformat(gap["until"])) for gap in gaps),
            None,
        )

    def _is_replayed(self) -> bool:
        """Whether every replay has ended, the last one after each loss; a forgery leaves a loss open."""
        with contextlib.suppress(psycopg.OperationalError), psycopg.connect(self._url) as connection:
            row = connection.execute("""
                SELECT bool_and(state = 'finished') AND max(asked_at) > (
                    SELECT max(greatest(found_at, forgotten_until)) FROM forgotten)
                FROM replays
            """).fetchone()
            return row is not None and row[0] is True
        return False

    def _position(self):
        with contextlib.suppress(psycopg.OperationalError), psycopg.connect(self._url) as connection:
            query = "SELECT state, next_offset, reached_at FROM replays ORDER BY replay_id"
            return connection.execute(query).fetchall()
        return None

    def _has_advanced(self, earlier) -> bool:
        return self._is_replayed() or self._position() not in (earlier, None)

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
