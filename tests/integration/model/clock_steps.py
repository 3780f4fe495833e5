"""Model steps for time: timers fire early, late, twice or never; the overdue scan recovers lost ones."""

import hypothesis.strategies as st

from accounting.journal.postings import roll_up_postings
from infra.messaging.outbox import CommandRow
from tests.integration.model.model_comparison import HOUR, MINUTE, PERIOD_SECONDS, ModelComparison, step
from tests.workflow_support.harness import DAY_SECONDS
from workers.relay.reconciler import sweep

# As in production; the clock moves by multiples of 20 seconds, so nothing is ever on its edge.
SWEEP_GRACE_SECONDS = 15
# The audit lets what is due rest for 15 minutes, since the sweep finds it long before.
UNSWEPT_SECONDS = 14 * MINUTE


class TimePasses(ModelComparison):
    @step(
        when=lambda self: self.books.orders,
        often=2,
        seconds=st.sampled_from(
            [3 * HOUR, DAY_SECONDS, PERIOD_SECONDS - 10 * MINUTE, PERIOD_SECONDS, 30 * DAY_SECONDS]
        ),
        alarms=st.sampled_from(["ring", "ring twice", "are lost"]),
    )
    def the_clock_jumps(self, seconds: int, alarms: str) -> None:
        """Timers that fall due meanwhile fire once, twice or never; the overdue scan recovers lost ones."""
        self._clock_forward(seconds)
        rings = {"ring": 1, "ring twice": 2, "are lost": 0}[alarms]
        due = self._take_due_timers()
        for _ in range(rings):
            self._fire(due)
        if rings:
            self.books.release_due(self.books.orders)
        self._clock_forward(MINUTE)
        sweep(self.harness.transactions, grace_seconds=SWEEP_GRACE_SECONDS, queue_depth=lambda _queue: 0)
        self.harness.run()
        self.books.release_due(self.books.orders, overdue_by=SWEEP_GRACE_SECONDS)
        self._bank_was_asked()
        self.unswept_seconds = 0

    @step(
        when=lambda self: self.books.orders and self.unswept_seconds <= UNSWEPT_SECONDS - 5 * MINUTE,
        often=2,
        minutes=st.sampled_from([1, 5]),
        rings=st.integers(0, 2),
        early=st.booleans(),
    )
    def the_clock_ticks(self, minutes: int, rings: int, *, early: bool) -> None:
        """Due timers fire late, once or twice, or wait longer still; others may fire early."""
        self._clock_forward(minutes * MINUTE)
        if early:
            early_timers = [row for _, row in self.timers if row.command == "release_hold"]
            self.timers = [timer for timer in self.timers if timer[1].command != "release_hold"]
            self._fire(early_timers)
            self.books.release_due(self.books.orders)
        due = self._take_due_timers() if rings else []
        for _ in range(rings):
            self._fire(due)
        if rings:
            self.books.release_due(self.books.orders)
            if any(row.command.startswith("check_") for row in due):
                self._bank_was_asked()

    @step(when=lambda self: self.books.orders and not self.behind_seconds)
    def the_clock_is_set_back(self) -> None:
        self.clock.step(-20)
        self.books.now -= 20
        self.behind_seconds = 20

    @step()
    def the_ledger_is_rolled_up(self) -> None:
        with self.engine.begin() as connection:
            roll_up_postings(connection)

    def _clock_forward(self, seconds: int) -> None:
        self._gather_timers()
        self.clock.step(seconds)
        self.books.now += seconds
        self.unswept_seconds += seconds
        self.behind_seconds = 0

    def _take_due_timers(self) -> list[CommandRow]:
        self._gather_timers()
        due = [row for at, row in self.timers if at <= self.books.now]
        self.timers = [timer for timer in self.timers if timer[0] > self.books.now]
        return due
