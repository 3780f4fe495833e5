"""A restore loses a paid withdrawal of 200.00 whose id nobody knows. Its seller, `s-a`, had 500.00."""

import pytest

from holdfast.office.repair import paid_accounts
from tests.integration.command_support.command_runs import outbox_mark, relay_since
from tests.integration.holdfast.office.bank.marketplace import ACCOUNTS, SALES, debit
from tests.workflow_support.events import fresh
from tests.workflow_support.iso_connector import http_bank
from workers.payout.bank_reports.recalled_payments import compare_payees
from workers.payout.ids import end_to_end_id_of, payout_id_of
from workers.recovery import restore_reconciliation

PAYOUT = 20_000


class LostPayout:
    """The bank has paid it, and its debit is in suspense. Only the folder `kept` explains that."""

    def __init__(self, market):
        self.market = market
        self.shop = market.shop.platform.shop
        self.withdrawal_id = fresh("w")
        self.id = end_to_end_id_of(payout_id_of(self.shop, self.withdrawal_id))
        market.connector.pay(self.id, PAYOUT, type="iban", iban=ACCOUNTS["s-a"], holder_name="A Seller")
        market.pass_hours(1)
        market.run_connector()
        market.run_client()
        market.restore_empty_journal()
        market.end_day(debit(PAYOUT, end_to_end_id=self.id))

    def import_for(self, seller, *options):
        return ("recover", "import", "payout", "--shop", self.shop, "--seller", seller, *options)

    def is_reported(self):
        decisions = self.market.cli("recover", "report", "--json").json["decisions"]
        return self.id in {decision["subject"] for decision in decisions}

    def withdraw(self, amount_minor, **named):
        market = self.market
        request = market.shop.platform.withdraws("s-a", amount_minor, currency="EUR", **named)
        answers = market.harness.seller_withdraws(request)
        market.pass_hours(1)
        market.run_connector()
        market.run_client()
        return answers


@pytest.fixture
def lost(market, monkeypatch):
    monkeypatch.setenv("HOLDFAST_BANK_URL", "http://127.0.0.1:9")
    for module in (paid_accounts, restore_reconciliation):
        monkeypatch.setattr(module, "HttpBank", lambda *_given, **_named: http_bank(market.connector))
    return LostPayout(market)


def test_seller_gets_their_sales_once_although_operators_try_a_write_off(market, lost):
    [entry] = market.debits_in_suspense()
    written_off = market.run_with_two_operators("book", "write-off", "haus", entry["statement_line"])
    if lost.is_reported():
        mark = outbox_mark(market.harness)
        market.succeed(*lost.import_for("s-a", "--transfer", lost.id))
        relay_since(market.harness, mark)
        compare_payees(market.harness.engine, market.harness.transfer_tools)
    lost.withdraw(market.available()["a"])
    assert market.paid() == {"a": SALES, "b": 0}
    assert f"recover import payout` and --transfer {lost.id}" in written_off.err
    assert not lost.is_reported()

    [answer, *_] = lost.withdraw(PAYOUT, withdrawal_id=lost.withdrawal_id)
    assert answer.type == "withdrawal.accepted"
    assert market.paid() == {"a": SALES, "b": 0}
    query = "SELECT state FROM transfers WHERE end_to_end_id = :id"
    assert market.harness.value(query, id=lost.id) == "settled"


def test_import_refuses_a_seller_or_destination_that_lacks_the_paid_account(market, lost):
    for named in (("--transfer", lost.id), ("--withdrawal", lost.withdrawal_id, "--destination", "d-1")):
        assert "does not have the account" in market.refusal(*lost.import_for("s-b", *named))
    mistyped = lost.import_for("s-a", "--transfer", lost.id, "--destination", "d-2")
    assert "has paid destination d-1" in market.refusal(*mistyped)
    assert market.available() == {"a": SALES, "b": SALES}
