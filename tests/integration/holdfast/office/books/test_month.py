"""The month on a page explains the platform's balance, and agrees with the journal and the trial balance."""

import csv
import json
from datetime import UTC, date, datetime, time
from decimal import Decimal

import pytest

from holdfast.office.books.month import Month
from holdfast.office.cards.commands import BookDeposit
from tests.integration.command_support.client_accounts import an_account, broker_url
from tests.workflow_support import months
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.days import today
from tests.workflow_support.events import credit_requested, statement_closed, statement_data
from tests.workflow_support.hledger import Hledger, as_in_hledger
from tests.workflow_support.shop_costs import allow_costs

__all__ = ["broker_url"]

YEAR = today().year + 1
SEPTEMBER = Month(date(YEAR, 9, 1))
OCTOBER = SEPTEMBER.next


class Market:
    """A shop with its own currency and bank account, and a commission of 10%."""

    def __init__(self, holdfast, harness, clock, currency):
        self._holdfast = holdfast
        self._clock = clock
        self.move_to(date(YEAR, 9, 20))
        self.account = an_account(holdfast, harness, currency)
        self.shop = CardShop(harness, currency=currency, fee_bps=1_000, on_entries={"account": self.account})
        self._closing = 0

    def move_to(self, day):
        self._clock.set(datetime.combine(day, time(10), UTC))

    def entry(self, day, amount, reference=""):
        return self.shop.entry(amount, reference, statement_id=str(day), booked_at=f"{day}T09:00:00Z")

    def statement(self, day, *amounts):
        named = {"statement_id": str(day), "currency": self.shop.currency}
        closed = statement_data(self.account, str(day), self._closing, *amounts, **named)
        self.shop.harness.send_bank_events(statement_closed(closed))
        self._closing += sum(amounts)

    def deposit(self, day, amount):
        self.shop.command(BookDeposit(bank="sim", line=self.entry(day, amount, "deposit"), shop=self.shop.id))

    def settle(self, day, *lines):
        net = sum(settled["net"] for settled in lines)
        self.entry(day, net, f"PAYOUT {self.shop.report(*lines)}")
        return net

    def report(self, *arguments):
        ran = self._holdfast("report", *map(str, arguments), "--shop", self.shop.id)
        assert ran.exit_code == 0, ran.err
        return ran

    def rows(self, *arguments):
        return [*csv.DictReader(self.report(*arguments).out.splitlines())]

    def summary(self, month):
        rows = self.rows("month", month)
        return [(row["section"], row["key"], row["amount"]) for row in rows if row["section"] != "posting"]

    def trial_balance(self, month):
        return ("trial-balance", "--bank-day", month.last_day, "--net-chargebacks")

    def assert_agrees(self, month):
        period = ("--from", month.first_day, "--to", month.next.first_day)
        months.assert_agrees(
            self.rows("month", month),
            self.rows("journal", *period, "--adjustments"),
            self.rows(*self.trial_balance(month.previous)),
            self.rows(*self.trial_balance(month)),
        )


def trade_in_september(market):
    """Sell for 600.00 by card, lose a chargeback of 100.00, and get a deposit whose statement comes late."""
    shop = market.shop
    day = SEPTEMBER.last_day
    market.move_to(day)
    kept = shop.order(50_000)
    lost = shop.order(10_000)
    paid = market.settle(day, line("payment", kept, fee=700), line("payment", lost, fee=200))
    shop.release(kept, lost)
    charged_back = market.settle(day, line("chargeback", lost, -10_000, fee=1_500))
    shop.scan()
    allow_costs(shop.harness, shop.id, currency=shop.currency, credit_limit=500)
    shop.harness.send_buyer_requests(credit_requested(shop.id, "s-1", 500, currency=shop.currency))
    market.move_to(OCTOBER.first_day)
    market.deposit(day, 15_000)
    return lost, (paid, charged_back, 15_000)


def win_the_chargeback_in_october(market, order):
    market.move_to(date(YEAR, 10, 2))
    market.settle(date(YEAR, 10, 2), line("chargeback_reversal", order, 10_000))


def test_month_explains_the_balance_and_counts_a_late_deposit_on_its_bank_day(cli, harness, clock):
    market = Market(cli, harness, clock, "EUR")
    lost, _ = trade_in_september(market)
    win_the_chargeback_in_october(market, lost)
    assert market.summary(SEPTEMBER) == [
        ("balance", "opening", "0.00"),
        ("income", "commission", "50.00"),
        ("cost", "provider_fees", "-24.00"),
        ("cost", "seller_credits", "-5.00"),
        ("transfer", "deposits", "150.00"),
        ("balance", "closing", "171.00"),
        ("recovered", "recovered_opening", "0.00"),
        ("recovered", "recovered_clawbacks", "90.00"),
        ("recovered", "recovered_commission", "10.00"),
        ("recovered", "recovered_chargebacks", "-100.00"),
        ("recovered", "recovered_closing", "0.00"),
    ]
    assert market.summary(OCTOBER)[:3] == [
        ("balance", "opening", "171.00"),
        ("income", "commission", "10.00"),
        ("balance", "closing", "181.00"),
    ]
    assert market.summary(OCTOBER.next) == [
        ("balance", "opening", "181.00"),
        ("balance", "closing", "181.00"),
    ]
    assert market.rows("month", SEPTEMBER.previous) == []
    market.assert_agrees(SEPTEMBER)
    market.assert_agrees(OCTOBER)
    records = json.loads(market.report("month", SEPTEMBER, "--json").out)
    assert [(record["key"], record["amount"]) for record in records] == [
        (row["key"], Decimal(row["amount"]) * 100) for row in market.rows("month", SEPTEMBER)
    ]


def test_month_is_provisional_until_its_statement_and_then_never_changes(cli, harness, clock):
    market = Market(cli, harness, clock, "GBP")
    lost, entries = trade_in_september(market)
    market.move_to(date(YEAR, 10, 2))
    early = market.report("month", SEPTEMBER)
    assert f"GBP is provisional: the statement of {market.account}" in early.err
    assert {row["status"] for row in market.rows("month", SEPTEMBER)} == {"provisional"}
    market.statement(SEPTEMBER.last_day, *entries)
    filed = market.report("month", SEPTEMBER)
    assert filed.err == ""
    assert {row["status"] for row in market.rows("month", SEPTEMBER)} == {"final"}
    win_the_chargeback_in_october(market, lost)
    market.deposit(date(YEAR, 10, 2), 1_000)
    assert market.report("month", SEPTEMBER).out == filed.out
    assert "the period is open until" in market.report("month", OCTOBER).err


@pytest.mark.system
def test_hledger_imports_each_month_and_arrives_at_the_trial_balance(cli, harness, clock, tmp_path):
    market = Market(cli, harness, clock, "CHF")
    lost, _ = trade_in_september(market)
    win_the_chargeback_in_october(market, lost)
    books = Hledger(tmp_path)
    for month in (SEPTEMBER, OCTOBER):
        books.import_file(f"month-{month}.csv", market.report("month", month).out, rules="month")
        assert books.balances() == as_in_hledger(market.report(*market.trial_balance(month)).out)


def test_command_refuses_a_day_in_place_of_a_month(cli):
    ran = cli("report", "month", "2026-12-31")
    assert ran.exit_code == 2
    assert "MONTH must be a month such as 2026-12" in ran.err
