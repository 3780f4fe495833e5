"""An order that is paid by several credits."""

from typing import Any

from tests.integration.command_support.command_runs import Holdfast, Ran
from tests.workflow_support.banks import ScriptedBank
from tests.workflow_support.events import (
    bank_credited,
    credit_data,
    fresh,
    order_data,
    order_paid,
    refund_requested,
)
from tests.workflow_support.harness import Harness

BY_TWO = ("--why", "paid in parts", "--operator", "ada", "--second-operator", "grace")
DAYS = ("2026-11-23T08:00:00Z", "2026-11-24T08:00:00Z", "2026-11-25T08:00:00Z")


class Order:
    """An order of 100.00 for two sellers, and the credits that pay it on consecutive days."""

    def __init__(self, holdfast: Holdfast, bank: ScriptedBank, harness: Harness) -> None:
        self.holdfast = holdfast
        self.bank = bank
        self.harness = harness
        self.shop = harness.a_shop(fee_bps=1_000)
        harness.released_order(self.shop, splits={"s-9": 1_000})
        self.data: dict[str, Any] = order_data(splits={"s-1": 7_000, "s-2": 3_000})
        harness.send_orders(order_paid(self.shop, self.data))
        self.lines: list[str] = []

    def gets(self, *amounts: int) -> None:
        for amount, day in zip(amounts, DAYS, strict=False):
            line = credit_data(self.data, amount=amount, booked_at=day, bank_reference=fresh("part"))
            self.harness.send_bank_events(bank_credited(line))
            self.lines.append(line["statement_line"])

    def combine(self, *by: str) -> Ran:
        named = ("--shop", self.shop, "--order", self.data["order_id"])
        ran = self.holdfast("suspense", "combine", "sim", *self.lines, *named, *(by or BY_TWO), "--json")
        self.harness.relay()
        return ran

    def refund(self, parts: dict[str, int]) -> str:
        refund_id = fresh("r")
        self.harness.send_buyer_requests(refund_requested(self.shop, self.data, parts, refund_id=refund_id))
        return refund_id

    def retry(self, refund_id: str) -> None:
        named = ("--shop", self.shop, "--refund", refund_id)
        ran = self.holdfast("refund", "retry", *named, *BY_TWO)
        assert (ran.exit_code, ran.err) == (0, "")
        self.harness.relay()

    @property
    def sent(self) -> list[tuple[int, int]]:
        """
        Return and clear the submitted refunds, as the index of the credit and the amount, newest credit
        first.
        """
        named = [
            (self.lines.index(str(instruction.destination["statement_line"])), instruction.amount_minor)
            for instruction in self.bank.submitted
        ]
        # Transfers of one batch are submitted concurrently, so their order is arbitrary.
        self.bank.submitted.clear()
        return sorted(named, reverse=True)
