"""The manual's remedy for a lost payout with an unknown withdrawal id: 200.00 of a seller's 1,000.00."""

import json
from datetime import timedelta

import pytest

from tests.integration.command_support.client_accounts import an_account, record_closed_days
from tests.integration.command_support.command_runs import books_are_right, outbox_mark, relay_since
from tests.integration.command_support.lost_transfers import WHY, lost_payout, reported
from tests.workflow_support.books import balance
from tests.workflow_support.days import today
from tests.workflow_support.events import (
    DESTINATION,
    bank_credited,
    bank_debited,
    credit_data,
    fresh,
    order_data,
    order_paid,
    statement_closed,
    statement_data,
)

BY_TWO = (*WHY, "--second-operator", "bob")
SALES = 100_000
LOST = 20_000


class Market:
    """A seller's released sale, and the client account that has its money, one statement a day."""

    def __init__(self, holdfast, harness, currency):
        self.holdfast = holdfast
        self.harness = harness
        self.currency = currency
        self.account = an_account(holdfast, harness, currency)
        self.shop = harness.a_shop()
        self.platform = harness.platform(self.shop)
        self.seller = harness.a_seller(self.platform, available=0)
        self.day = today()
        self.opening = 0
        self.amounts = []
        self.statement_id = fresh("st")
        order = order_data(splits={self.seller: SALES}, currency=currency)
        harness.send_orders(order_paid(self.shop, order))
        self.enter(SALES, bank_reference=order["bank_reference"])
        harness.pass_protection(self.shop, order["order_id"])
        harness.fire_timers()

    def enter(self, amount, **details):
        """Have the bank report an entry of the current day, and return its id."""
        entry = credit_data(
            order_data(currency=self.currency),
            amount=abs(amount),
            account=self.account,
            statement_id=self.statement_id,
            booked_at=f"{self.day}T12:00:00Z",
            **details,
        )
        self.harness.send_bank_events(bank_credited(entry) if amount > 0 else bank_debited(entry))
        self.amounts.append(amount)
        return entry["statement_line"]

    def debit(self, end_to_end_id, amount):
        return self.enter(-amount, end_to_end_id=end_to_end_id, kind="transfer", reason="payout")

    def close_day(self):
        """Return whether payouts are paused after the day's check."""
        closed = statement_data(
            self.account, str(self.day), self.opening, *self.amounts, currency=self.currency
        )
        self.harness.send_bank_events(statement_closed(closed | {"statement_id": self.statement_id}))
        record_closed_days(self.harness)
        self.day += timedelta(days=1)
        self.opening += sum(self.amounts)
        self.amounts = []
        self.statement_id = fresh("st")
        return bool(self.holdfast("payouts", "status", "--json").json)

    def run(self, *arguments, **more):
        ran = self.holdfast(*arguments, **more)
        assert ran.exit_code == 0, ran.err
        return ran

    def cover(self):
        self.run("book", "funding", "sim", self.enter(LOST), *BY_TWO)

    def charge_seller(self):
        charge = ("--shop", self.shop, "--seller", self.seller, "--amount", f"200.00 {self.currency}")
        self.run("clawback", "add", *charge, *BY_TWO)

    def write_off(self, entry):
        return self.run("book", "write-off", "sim", entry, *BY_TWO)

    def pay_shop(self):
        self.run(
            "shop",
            "destination",
            "add",
            self.shop,
            "main",
            "--file",
            "-",
            "--why",
            "to repay us",
            stdin=json.dumps(DESTINATION),
        )
        payout = ("--from", "recovered", "--amount", f"200.00 {self.currency}", "--to", "main")
        self.run("shop", "payout", "propose", self.shop, "p-1", *payout, *WHY)
        mark = outbox_mark(self.harness)
        self.run("shop", "payout", "approve", self.shop, "p-1", "--by", "bob", "--why", "to repay us")
        relay_since(self.harness, mark)


def test_seller_is_paid_once_if_lost_payout_is_covered_before_its_debit(cli, make_harness, bank):
    market = Market(cli, make_harness(bank), "CNY")
    market.run("bank", "account", "payouts", "sim", market.account)
    lost = lost_payout(bank, market.shop, "w-1", LOST)
    market.cover()
    market.charge_seller()
    assert reported(cli, bank) == {lost: "transfer_unknown_to_us"}
    assert not market.close_day()
    debit = market.debit(lost, LOST)
    assert not market.close_day()
    market.write_off(debit)
    assert cli("recover", "report").exit_code == 0

    named = ("--shop", market.shop, "--withdrawal", "w-1", "--seller", market.seller, "--destination", "d-1")
    refused = cli("recover", "import", "payout", *named, *BY_TWO)
    assert refused.exit_code == 1
    assert "written off" in refused.err

    market.pay_shop()
    [too_much] = market.harness.seller_withdraws(market.platform.withdraws(market.seller, SALES - LOST + 1))
    assert too_much.type == "withdrawal.rejected"
    market.harness.seller_withdraws(market.platform.withdraws(market.seller, SALES - LOST))
    paid = {end_to_end_id: amount for end_to_end_id, (amount, _) in bank.amounts.items()}
    assert list(paid.values()) == [LOST, LOST, SALES - LOST], "to the seller, the shop and the seller"
    for end_to_end_id in paid.keys() - {lost}:
        market.debit(end_to_end_id, paid[end_to_end_id])
    assert not market.close_day()
    assert market.opening == 0, "the shop's 200.00 repay the cover, and nothing else is left"
    report = ("report", "sellers", "--shop", market.shop, "--year", str(today().year), "--json")
    [totals] = market.run(*report).json
    assert [totals[name] for name in ("gross", "clawbacks", "fees", "net")] == [SALES, LOST, 0, SALES - LOST]
    books_are_right(cli)


def test_payouts_pause_each_day_until_the_shortfall_is_covered(cli, make_harness, bank):
    market = Market(cli, make_harness(bank), "EUR")
    market.charge_seller()
    market.write_off(market.debit("e" * 32, LOST))
    for _ in range(2):
        assert market.close_day()
        market.run("payouts", "resume", "--shortfall", *WHY)
    market.cover()
    assert not market.close_day()


@pytest.mark.parametrize(("currency", "debited"), [("SEK", LOST), ("NOK", LOST - 1)])
def test_a_write_off_ends_only_the_finding_with_its_id_and_amount(cli, make_harness, bank, currency, debited):
    market = Market(cli, make_harness(bank), currency)
    first = lost_payout(bank, market.shop, "w-1", LOST)
    second = lost_payout(bank, market.shop, "w-2", LOST)
    bank.amounts = dict.fromkeys((first, second), (LOST, currency))
    market.debit(second, LOST)
    assert "holdfast clawback add" in market.write_off(market.debit(first, debited)).err
    assert set(reported(cli, bank)) == ({second} if debited == LOST else {first, second})

    named = ("--shop", market.shop, "--withdrawal", "w-2", "--seller", market.seller, "--destination", "d-1")
    market.run("recover", "import", "payout", *named, *BY_TWO)
    left = balance(market.harness.engine, market.shop, market.seller, currency=currency)
    assert left["available"] == SALES - LOST
