"""Run the real handlers beside the reference ledger: the harness, its bank, timers and step helpers."""

import os
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

import hypothesis.strategies as st
from hypothesis import assume
from hypothesis.stateful import RuleBasedStateMachine, initialize
from sqlalchemy import Engine, text

from infra.messaging.ingress import InboundEvent
from infra.messaging.outbox import CommandRow
from infra.postgres.tables import metadata
from tests.integration.model.reference_ledger import OPEN_AT_BANK, AtBank, Order, ReferenceLedger
from tests.workflow_support.banks import UnreliableBank
from tests.workflow_support.books import find_violations
from tests.workflow_support.cached_plans import begin_without_triggers
from tests.workflow_support.events import bank_credited, credit_data
from tests.workflow_support.harness import DAY_SECONDS, EmittedEvent, Harness
from tests.workflow_support.passkeys import Device
from tests.workflow_support.stepped_clock import SteppedClock
from workers.payout.instructions import BankStatus

BEGINNING = datetime(2030, 1, 1, 12, tzinfo=UTC)
PERIOD_SECONDS = 3 * DAY_SECONDS
HOUR = 3_600
MINUTE = 60
# Small, so that halves, ones and empty holds come up often.
AMOUNTS = st.integers(1, 400)
PICK = st.integers(0, 10**6)
KEPT = {"chain_progress", "deployment", "holdfast_keys", "seal"}

EXAMPLES = int(os.environ.get("HOLDFAST_MODEL_EXAMPLES", "15"))
STEPS = int(os.environ.get("HOLDFAST_MODEL_STEPS", "25"))
SEED = int(os.environ.get("HOLDFAST_MODEL_SEED", "1"))
IS_LONG_RUN = "HOLDFAST_MODEL_EXAMPLES" in os.environ


@dataclass(frozen=True, slots=True)
class Step:
    """A method of the machine, when it can happen, and what it needs."""

    name: str
    can_happen: Callable[[Any], object] = field(repr=False)
    needs: Mapping[str, st.SearchStrategy[Any]] = field(repr=False)


def step[Method: Callable[..., None]](
    *, when: Callable[[Any], object] = lambda _: True, often: int = 1, **needs: st.SearchStrategy[Any]
) -> Callable[[Method], Method]:
    """Register a method as a step, with the relative weight `often`."""

    def note(method: Method) -> Method:
        method.steps = [Step(method.__name__, when, needs)] * often  # type: ignore[attr-defined]
        return method

    return note


def steps_of(*parts: type) -> list[Step]:
    """Return the steps that classes define, in the order of their text, since a seed chooses by it."""
    return [step for part in parts for method in vars(part).values() for step in getattr(method, "steps", [])]


class ModelComparison(RuleBasedStateMachine):
    """The harness, the reference ledger, the events sent so far and the pending timers."""

    engine: Engine
    clock: SteppedClock

    def __init__(self) -> None:
        super().__init__()
        self.bank = UnreliableBank()
        self.harness = Harness(self.engine, bank=self.bank)
        self.unannounced: list[dict[str, Any]] = []
        self.sent: list[tuple[str, InboundEvent]] = []
        # Timers, with the time at which each is due.
        self.timers: list[tuple[int, CommandRow]] = []
        self.unswept_seconds = 0
        self.behind_seconds = 0

    @initialize(funding=st.sampled_from(["confirmed", "announced"]))
    def begin(self, funding: str) -> None:
        forget_everything(self.engine)
        self.clock.set(BEGINNING)
        self.shop = self.harness.a_shop(funding=funding)
        self.platform = self.harness.platform(self.shop)
        sellers = [self.harness.a_seller(self.platform) for _ in range(2)]
        # One seller has a passkey, which must change no withdrawal and no lockout.
        self.harness.execute("UPDATE shops SET require_passkey = true")
        [answer] = self.harness.send_seller_requests(self.platform.sets_passkey(sellers[0], Device()))
        assert answer.type == "seller.accepted"
        self.books = ReferenceLedger(sellers, announced=funding == "announced", period_seconds=PERIOD_SECONDS)

    def teardown(self) -> None:
        self.harness.close()
        assert find_violations(self.engine) == {}

    def _order(self, pick: int) -> Order:
        return self.books.orders[pick % len(self.books.orders)]

    def _send(self, how: str, event: InboundEvent) -> list[EmittedEvent]:
        self.sent.append((how, event))
        emitted: list[EmittedEvent] = getattr(self.harness, how)(event)
        return emitted

    def _credit(self, data: dict[str, Any]) -> None:
        self._send("send_bank_events", bank_credited(credit_data(data)))
        for refund in self.books.credit(data):
            self._submitted(refund)

    def _submitted(self, at_bank: AtBank) -> None:
        # A refund of an order with several credits is one instruction for each, which these books do not
        # know: the history ends here, with its audit. test_combined_credits.py has the rule.
        assume(at_bank.order is None or len(at_bank.order.credits) == 1)
        at_bank.state = "unknown"
        if self.bank.mood in {"settle", "reject", "accept"}:
            self.books.apply_bank_status(at_bank, self.bank.statuses[at_bank.end_to_end_id])

    def _bank_was_asked(self) -> None:
        for at_bank in self.books.at_bank:
            bank_status = self.bank.statuses.get(at_bank.end_to_end_id)
            if at_bank.state in OPEN_AT_BANK and bank_status is not None:
                self.books.apply_bank_status(at_bank, bank_status)
            elif at_bank.state in OPEN_AT_BANK and self._was_cancelled_for_a_debt(at_bank):
                self.books.apply_bank_status(at_bank, BankStatus.REJECTED)

    def _was_cancelled_for_a_debt(self, at_bank: AtBank) -> bool:
        """A payout that the bank lost is not sent again while its seller has a debt, and fails later."""
        outcome = "SELECT state, reason FROM transfers WHERE end_to_end_id = :id"
        return self.harness.execute(outcome, id=at_bank.end_to_end_id) == [("failed", "insufficient_funds")]

    def _gather_timers(self) -> None:
        """Collect timers as set at the current time; the clock does not move until the next step."""
        self.timers += [(self.books.now - -row.delay_ms // 1000, row) for row in self.harness.delayed]
        self.harness.delayed = []

    def _fire(self, rows: Sequence[CommandRow]) -> None:
        self.harness.commands += rows
        self.harness.run()
        self._gather_timers()


def types_of(emitted: list[EmittedEvent]) -> Counter[str]:
    return Counter(event.type for event in emitted)


def forget_everything(engine: Engine) -> None:
    """Empty the tables, including append-only ones, so that the next example has a new history."""
    emptied = [
        table.name for table in metadata.sorted_tables if table.name not in {*KEPT, "safeguard_changes"}
    ]
    with begin_without_triggers(engine) as connection:
        connection.execute(text("; ".join(f"DELETE FROM {table}" for table in emptied)))
        connection.execute(
            text("DELETE FROM safeguard_changes WHERE table_name <> ALL(:kept)"), {"kept": list(KEPT)}
        )
