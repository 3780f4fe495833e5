"""A payout of 10.00 is at the bank, and a refund of 10.00 has failed. One debit without ids pays only one."""

import pytest

from tests.integration.command_support.data_losses import record_a_loss
from tests.integration.holdfast.office.bank.marketplace import EVIDENCE, SALES, debit
from tests.workflow_support.cards import CardShop, line, parts_of
from tests.workflow_support.events import an_event, fresh, refund_requested
from tests.workflow_support.iso_connector import publish


class OneDebit:
    def __init__(self, market):
        self.market = market
        shop = market.shop
        order = shop.order(10_00)
        # The bank does not name the buyer's account, so the refund fails.
        market.end_day((10_00, {"text": [order["bank_reference"]], "payer": ""}))
        market.harness.send_buyer_requests(refund_requested(shop.id, order, {"s-1": 10_00}, refund_id="r-1"))
        self.file = market.withdraw(a=10_00, b=20_00)
        market.run_client()
        # Tests share the database, and one leaves a settlement that waits for a debit with this id.
        self.payout_id = fresh("po")
        self.day = market.end_day(debit(10_00, text=[f"PAYOUT {self.payout_id}"]))
        [entry] = market.debits_in_suspense()
        self.line = entry["statement_line"]
        paid, left_out = market.payments(self.file)
        named = ("haus", self.line)
        self.commands = {
            "match-file": ("suspense", "match-file", *named, "--file", self.file, "--payment", paid),
            "left-out": ("bank", "files", "left-out", self.file, "--payment", left_out, *EVIDENCE),
            "match-refund": ("suspense", "match-refund", *named, "--shop", shop.id, "--refund", "r-1"),
            "charge": ("book", "charge", *named),
            "deposit": ("shop", "deposit", *named, "--shop", shop.id),
            "no reversal": ("suspense", "debit", *named, "--no-reversal"),
        }

    def refund_state(self):
        query = "SELECT state FROM refunds WHERE shop_id = :shop"
        return self.market.harness.value(query, shop=self.market.shop.id)

    def assert_only_the_payout_is_paid(self):
        market = self.market
        market.run_connector()
        assert market.transfer_states(self.file)[0] == "settled"
        assert market.available()["a"] == SALES - 10_00
        assert self.refund_state() == "failed"
        assert market.cli("suspense", "list", "--json").out.count(self.line) == 0


@pytest.fixture
def one(market):
    return OneDebit(market)


@pytest.mark.parametrize("assignment", ["match-file", "left-out"])
def test_assigned_debit_has_no_other_use_at_any_step_of_its_booking(market, one, assignment):
    def assert_taken():
        for use in ("match-refund", "charge", "deposit", "no reversal"):
            assert "assigned to a payment file" in market.refusal(*one.commands[use])

    proposal = market.propose(*one.commands["match-refund"])
    market.succeed(*one.commands[assignment])
    assert "assigned to a payment file" in market.approve(proposal).err
    assert_taken()

    market.connector.reader.read_new()
    assert_taken()

    events = publish(market.connector)
    market.book(event for event in events if "takes_back" in event.data)
    assert "assigned to a payment file" in market.refusal(*one.commands["charge"])
    market.book(events)
    one.assert_only_the_payout_is_paid()


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("use", ["match-refund", "charge"])
@pytest.mark.parametrize("assignment", ["match-file", "left-out"])
def test_used_debit_is_not_assigned(market, one, assignment, use):
    proposal = market.propose(*one.commands[assignment])
    market.succeed(*one.commands[use])
    assert market.approve(proposal).exit_code == 1
    market.run_connector()
    assert market.transfer_states(one.file) == ["submitted", "submitted"]
    assert one.refund_state() == ("settled" if use == "match-refund" else "failed")


def test_assigned_debit_does_not_pay_a_providers_settlement(market, one):
    market.succeed(*one.commands["match-file"])
    provider = CardShop(market.harness, currency="EUR")
    [report] = parts_of(provider.provider, one.payout_id, [line("fee", gross=-10_00)], currency="EUR")
    market.harness.send_bank_events(an_event("/banks/haus", "provider.settled", report))
    one.assert_only_the_payout_is_paid()


def test_debit_waits_until_the_connector_has_repeated_what_a_restore_has_lost(market, one):
    market.succeed(*one.commands["match-file"])
    market.connector.reader.read_new()
    market.connector.forget_everything()
    with market.harness.engine.begin() as connection:
        record_a_loss(connection)
    try:
        assert "restore" in market.refusal(*one.commands["match-refund"])
    finally:
        market.harness.execute("TRUNCATE forgotten CASCADE")
    market.restart_connector()
    market.connector.reader.read_new()
    assert "assigned to a payment file" in market.refusal(*one.commands["match-refund"])
    one.assert_only_the_payout_is_paid()
