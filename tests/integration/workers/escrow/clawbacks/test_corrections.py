"""The manual's corrections: money moves between sellers, and a seller is paid by hand. All books agree."""

import csv
import json
from dataclasses import replace
from datetime import timedelta

import pytest

from tests.integration.command_support.client_accounts import (
    BY_TWO,
    an_account,
    broker_url,
    reconciled,
    safeguarded,
)
from tests.integration.command_support.command_runs import books_are_right
from tests.workflow_support.banks import NEVER_SEEN, NO_ANSWER, SETTLED, ScriptedBank
from tests.workflow_support.cards import CardShop, line, missing_deposit
from tests.workflow_support.days import today
from tests.workflow_support.events import DESTINATION, fresh, statement_closed, statement_data
from tests.workflow_support.shop_books import assert_books_agree

__all__ = ["broker_url"]

BY_ADA, BY_GRACE = (("--why", "ticket 1", "--operator", name) for name in ("ada", "grace"))


class Shop(CardShop):
    """A shop without commission. Ann's carried-over balance is 300.00, and Bob's 40.00."""

    def __init__(self, holdfast, harness, currency, folder):
        self.holdfast = holdfast
        self.entries = []
        self.day = today()
        self.opening = 0
        self.account = an_account(holdfast, harness, currency)
        on_entries = {"account": self.account, "statement_id": fresh("st")}
        super().__init__(harness, currency=currency, on_entries=on_entries, fee_bps=0)
        self.enrol("ann", "bob")
        balances = folder / "balances.csv"
        account = folder / "account.json"
        balances.write_text(f"seller_id,amount,currency\nann,300,{currency}\nbob,40,{currency}\n")
        account.write_text(json.dumps(DESTINATION))
        self.run("shop", "carry-over", self.id, "sim", self.entry(340_00), "--file", str(balances), *BY_TWO)
        self.run("shop", "destination", "add", self.id, "main", "--file", str(account), *BY_ADA)

    def run(self, *arguments, exit_code=0):
        ran = self.holdfast(*arguments)
        assert ran.exit_code == exit_code, ran.out + ran.err
        self.harness.relay()
        return ran

    def amount(self, major):
        return "--amount", f"{major} {self.currency}"

    def claw_back(self, seller, major):
        named = ("--shop", self.id, "--seller", seller, "--id", "k-1")
        self.run("clawback", "add", *named, *self.amount(major), *BY_TWO)

    def credit(self, seller, major, **expected):
        named = (self.id, seller, "--id", "c-1")
        return self.run("seller", "credit", *named, *self.amount(major), *BY_TWO, **expected)

    def propose_payout(self, source, major, **expected):
        terms = ("--from", source, *self.amount(major), "--to", "main")
        return self.run("shop", "payout", "propose", self.id, "p-1", *terms, *BY_ADA, **expected)

    def withdraw_all(self):
        id_ = fresh("w")
        request = self.platform.withdraws("ann", 300_00, currency=self.currency, withdrawal_id=id_)
        return id_, self.harness.seller_withdraws(request)

    def entry(self, amount, reference="", **more):
        self.entries.append(amount)
        return super().entry(amount, reference, booked_at=f"{self.day}T00:00:00Z", **more)

    def close_day(self):
        """Send the bank's statement, and return the surplus that safeguarding finds."""
        day = str(self.day)
        closed = statement_data(self.account, day, self.opening, *self.entries, currency=self.currency)
        self.harness.send_bank_events(statement_closed(closed | self.on_entries))
        self.opening = self.opening + sum(self.entries)
        self.entries = []
        self.day = self.day + timedelta(1)
        self.on_entries["statement_id"] = fresh("st")
        assert reconciled(self.holdfast, self.account, "--day", day)
        return safeguarded(self.holdfast, self.currency, "--day", day)["difference"]

    def assert_all_agree(self, **totals):
        """`totals` has each seller's gross sales, clawbacks and credits."""
        assert self.close_day() == 0
        books_are_right(self.holdfast)
        assert_books_agree(self.harness.engine, self.id)
        report = self.run("report", "sellers", "--shop", self.id, "--year", str(today().year)).out
        rows = csv.DictReader(report.splitlines())
        assert {row["seller"]: (row["gross"], row["clawbacks"], row["credits"]) for row in rows} == totals


@pytest.fixture
def cli(unmigrated_cli):
    return unmigrated_cli


@pytest.fixture
def open_shop(cli, make_harness, tmp_path):
    return lambda currency, **bank: Shop(cli, make_harness(ScriptedBank(**bank)), currency, tmp_path)


def test_moving_money_between_sellers_leaves_the_shops_deposit_available_for_card_fees(open_shop):
    shop = open_shop("SEK")
    shop.deposit(10_00)
    shop.claw_back("ann", "20.00")
    shop.credit("bob", "20.00")
    order = shop.order(splits={"bob": 100_00})
    shop.settle(line("payment", order, fee=2_00))
    assert shop.credited(order) == [100_00]
    assert missing_deposit(shop) == 0
    assert shop.has("ann") == 280_00
    assert shop.has("bob") == 60_00
    assert shop.balances() == {"available": 340_00, "held": 100_00, "fees": 8_00, "bank_cash": -448_00}
    shop.assert_all_agree(ann=("0.00", "20.00", "0.00"), bob=("0.00", "0.00", "20.00"))


def test_refusal_names_the_account_with_insufficient_funds(open_shop):
    shop = open_shop("NOK")
    shop.deposit(10_00)
    shop.claw_back("ann", "20.00")
    refusal = shop.propose_payout("fees", "15.00", exit_code=1).err
    assert "10.00 NOK of fees that can be paid out; recovered can pay 20.00 NOK" in refusal
    refusal = shop.credit("bob", "35.00", exit_code=1).err
    assert "`recovered` can pay 20.00 NOK and `fees` 10.00 NOK, so `fees` needs 5.00 NOK more" in refusal
    shop.deposit(5_00)
    shop.credit("bob", "35.00")
    assert shop.balances() == {"available": 355_00, "bank_cash": -355_00}


@pytest.mark.parametrize(
    ("currency", "paid_from"),
    [pytest.param("DKK", "the shop's account", marks=pytest.mark.release), ("PLN", "client money")],
)
def test_manually_paid_seller_cannot_withdraw_the_money_again(open_shop, currency, paid_from):
    shop = open_shop(currency)
    harness = shop.harness
    totals = {"ann": ("0.00", "300.00", "0.00"), "bob": ("0.00", "0.00", "0.00")}
    withdrawal, _ = shop.withdraw_all()

    shop.run("seller", "freeze", shop.id, "ann", "--reason", "review", *BY_ADA)
    for operator in (BY_ADA, BY_GRACE):
        shop.run("withdrawal", "reject", shop.id, withdrawal, "--amount-only", *operator)
    assert shop.has("ann") == 300_00

    for _ in range(2):
        shop.claw_back("ann", "300.00")
    shop.run("seller", "unfreeze", shop.id, "ann", *BY_TWO)
    assert [event.data.get("reason") for event in shop.withdraw_all()[1]] == ["insufficient_funds"]
    if paid_from == "client money":
        debit = shop.entry(-300_00, "ANN BY HAND", kind="other")
        assert shop.close_day() == -300_00
        for entry in (shop.entry(300_00, "REFILL"), debit):
            shop.run("book", "funding", "sim", entry, *BY_TWO)
    shop.assert_all_agree(**totals)

    shop.propose_payout("recovered", "300.00")
    shop.run("shop", "payout", "approve", shop.id, "p-1", *BY_GRACE)
    harness.fire_timers()
    [repayment] = harness.bank.submitted
    shop.entry(-repayment.amount_minor, kind="transfer", end_to_end_id=repayment.end_to_end_id)
    assert shop.has("ann") == 0
    assert shop.balances() == {"available": 40_00, "bank_cash": -40_00}
    shop.assert_all_agree(**totals)


@pytest.mark.parametrize(
    ("currency", "status", "available"), [("CHF", SETTLED, 0), ("CZK", NEVER_SEEN, 300_00)]
)
def test_rejected_payout_is_unavailable_until_the_bank_confirms_it_is_unpaid(
    open_shop, currency, status, available
):
    shop = open_shop(currency, submit=[NO_ANSWER], find=[status])
    withdrawal, _ = shop.withdraw_all()
    shop.harness.end_cooling_off(withdrawal)
    shop.harness.fire_timers()
    frozen = shop.run("seller", "freeze", shop.id, "ann", "--reason", "review", *BY_ADA, "--json").json
    assert (
        frozen["may_be_at_bank"] == [transfer.end_to_end_id for transfer in shop.harness.bank.submitted] != []
    )
    for operator in (BY_ADA, BY_GRACE):
        shop.run("withdrawal", "reject", shop.id, withdrawal, "--amount-only", *operator)
    assert shop.has("ann") == 0
    shop.harness.transfer_tools = replace(shop.harness.transfer_tools, arrival_seconds=0)
    # One status check cancels it, and two more must confirm that the bank does not have it.
    for _ in range(3):
        shop.harness.fire_timers("check_transfer")
    assert shop.has("ann") == available
    assert len(shop.harness.bank.submitted) == 1
