"""A shop's card payment provider: it charges fees, and pays one net sum for each report."""

import itertools
import time
from datetime import UTC, datetime

from tests.marketplace.clock import days
from tests.marketplace.promises import money

CHARGEBACK_FEE = 15_00
_HEADERS = {
    "generic": "provider,settlement_id,line_id,kind,reference,gross,fee,net,currency",
    "stripe": "automatic_payout_id,balance_transaction_id,created_utc,reporting_category,payment_intent_id,"
    "gross,fee,net,currency,customer_facing_currency",
}
_STRIPE_CATEGORIES = {
    "payment": "charge",
    "refund": "refund",
    "refund_reversal": "refund_failure",
    "chargeback": "dispute",
    "chargeback_reversal": "dispute_reversal",
    "fee": "fee",
    "reserve": "risk_reserved_funds",
}


class Provider:
    def __init__(self, world, shop):
        self._world = world
        self._shop = shop
        self.name = f"{shop.id}-cards"
        self.account = world.bank.open_account("Provider", shop, shop)
        self.foreign_lines = set()
        """The lines that belong to no order in Holdfast."""
        self.settlements = 0
        self.deducted = 0
        """The sum of its fees and of all lines against the shop."""
        self.charged = 0
        """Its fees, less the lines that belong to no order and are no reserve."""
        self.first_deducted_at = {}
        """When a report first had a refund or chargeback, by the payment's reference."""
        self._lines = []
        self._numbers = itertools.count(1)

    def charge(self, order, amount):
        self.report("payment", amount, order, fee=25 + amount * 15 // 1000)

    def refund(self, order, amount):
        self.report("refund", -amount, order)

    def charge_back(self, order, amount):
        self.report("chargeback", -amount, order, fee=CHARGEBACK_FEE)

    def report(self, kind, gross, order=None, *, fee=0, reference=""):
        """Move money, and put it into the next report; return the line's id."""
        (order or self._shop).note(f"provider: {kind} {money(gross)}, fee {money(fee)}")
        if order is not None:
            order.buyer.received -= gross
            order.changes += 1
            order.was_charged_back |= kind == "chargeback"
            reference = order.card_reference
        self.deducted += fee + max(0, -gross)
        self.charged += fee if order or kind == "reserve" else fee - gross
        line_id = f"txn_{next(self._numbers)}"
        self._lines.append((line_id, kind, reference, gross, fee))
        return line_id

    @property
    def is_idle(self):
        return not self._lines

    async def work(self):
        while True:
            await days(self._shop.rng.uniform(0.5, 1.5))
            if self._lines:
                self._settle()

    def _settle(self):
        if sum(gross - fee for *_, gross, fee in self._lines) == 0:
            self.report("fee", -10)
        lines, self._lines = self._lines, []
        self.settlements += 1
        for _, kind, reference, *_ in lines:
            if kind in {"refund", "chargeback"}:
                self.first_deducted_at.setdefault(reference, time.time())
        settlement = f"po_{self._shop.prefix}{self.settlements}"
        rows = [_HEADERS[self._shop.terms.report_format], *(self._row(settlement, *line) for line in lines)]
        bank = self._world.bank
        bank.deliver(f"{self.name}_{settlement}.csv", "\n".join([*rows, ""]).encode())
        self._world.sent.add("provider.settled")
        net = sum(gross - fee for *_, gross, fee in lines)
        if net > 0:
            bank.credit(self.account, net, settlement)
        else:
            bank.debit(self.account, -net, settlement, code="PMNT/RDDT/ESDD")

    def _row(self, settlement, line_id, kind, reference, gross, fee):  # noqa: PLR0917 - the columns
        amounts = f"{reference},{money(gross)},{money(fee)},{money(gross - fee)}"
        if self._shop.terms.report_format == "generic":
            return f"{self.name},{settlement},{line_id},{kind},{amounts},EUR"
        category = _STRIPE_CATEGORIES[kind]
        return f"{settlement},{line_id},{datetime.now(UTC):%F %T},{category},{amounts},eur,eur"
