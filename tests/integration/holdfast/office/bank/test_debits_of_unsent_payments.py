"""A machine is rolled back to a snapshot, and nobody declares it. Only debits show what has left."""

from uuid import uuid4

import pytest

from tests.integration.holdfast.office.bank.marketplace import debit
from tests.workflow_support.events import fresh
from tests.workflow_support.iso_connector import die
from workers.payout.ids import end_to_end_id_of, payout_id_of

LOST_FILE = "HFNR6JLFHCQEWMJW"
PAYOUT = 20_000
ONCE = {"a": PAYOUT, "b": 0}


class LostPayout:
    """A payout of 200.00 to `s-a` that the bank got after the snapshot."""

    def __init__(self, market):
        self.market = market
        self.withdrawal_id = fresh("w")
        self.id = end_to_end_id_of(payout_id_of(market.shop.platform.shop, self.withdrawal_id))
        market.receive_payment("s-a", PAYOUT)

    def request(self):
        platform = self.market.shop.platform
        self.market.harness.seller_withdraws(
            platform.withdraws("s-a", PAYOUT, currency="EUR", withdrawal_id=self.withdrawal_id)
        )


@pytest.fixture
def lost(market):
    return LostPayout(market)


def read_debits(market, *debits):
    market.send_statement(market.today, *debits)
    market.connector.reader.read_new()


def pay_what_is_due(market):
    market.pass_hours(1)
    market.run_connector()
    market.run_client()


def pause_reasons(market):
    return [row.reason for row in market.harness.execute("SELECT reason FROM payout_pauses")]


@pytest.mark.parametrize("quote", [str, str.upper, "E2E{}".format], ids=["as sent", "capitals", "prefixed"])
def test_waiting_payment_is_not_sent_after_its_debit(market, lost, quote):
    lost.request()
    read_debits(market, debit(PAYOUT, end_to_end_id=quote(lost.id)))
    pay_what_is_due(market)
    assert market.paid() == ONCE
    [reason] = pause_reasons(market)
    assert f"names payment {lost.id}" in reason


def test_payment_that_is_requested_after_its_debit_is_not_sent(market, lost):
    market.end_day(debit(PAYOUT, end_to_end_id=lost.id))
    lost.request()
    pay_what_is_due(market)
    assert market.paid() == ONCE


def test_debit_of_an_unknown_file_holds_every_payment(market, lost):
    lost.request()
    read_debits(market, debit(PAYOUT, batch=LOST_FILE.lower()))
    pay_what_is_due(market)
    assert market.paid() == ONCE
    [reason] = pause_reasons(market)
    assert f"names payment file {LOST_FILE}" in reason


def test_debit_of_a_file_that_never_left_settles_it_and_holds_other_payments(market, lost):
    market.harness.seller_withdraws(market.shop.platform.withdraws("s-b", 1_000, currency="EUR"))
    market.pass_hours(1)
    assert die(market.connector, "payments: noted", market.write)
    [file] = market.connector.kept.names()
    lost.request()
    read_debits(market, debit(1_000, batch=file))
    pay_what_is_due(market)
    assert market.paid() == ONCE
    assert market.transfer_states(file) == ["settled"]


@pytest.mark.parametrize("details", [lambda lost: {"end_to_end_id": lost.id}, lambda _: {"batch": LOST_FILE}])
def test_ending_another_pause_does_not_dismiss_the_debit(market, lost, details):
    market.cli("payouts", "pause", "--why", "maintenance")
    lost.request()
    market.end_day(debit(PAYOUT, **details(lost)))
    market.resume_payouts()
    pay_what_is_due(market)
    assert market.paid() == ONCE


def test_id_pauses_payouts_only_once(market):
    market.end_day(debit(PAYOUT, batch=LOST_FILE))
    market.run_connector()
    assert len(pause_reasons(market)) == 1
    market.resume_payouts()
    market.restart_connector()
    market.end_day(debit(100, batch=LOST_FILE))
    market.withdraw(b=1_000)
    market.run_client()
    assert market.paid() == {"a": 0, "b": 1_000}


def test_statements_that_are_read_again_after_a_restore_pause_nothing(market):
    first = market.withdraw(a=1_000)
    second = market.withdraw(b=2_000)
    market.run_client()
    market.end_day(debit(1_000, batch=first), debit(2_000, end_to_end_id=market.payments(second)[0]))
    market.restart_connector(loses_journal=True)
    market.run_connector()
    assert pause_reasons(market) == []


def test_text_and_ids_that_others_have_chosen_pause_nothing(market, lost):
    market.received.clear()
    lost.request()
    read_debits(
        market,
        debit(100, text=["Entgelt Durchfuehrung der Zahlung", LOST_FILE]),
        debit(101, batch="Durchfuehrung der Zahlung"),
        debit(102, batch="DURCHFUEHRUNGDERZAHLUNG"),
        debit(103, end_to_end_id=uuid4().hex),
        debit(104, end_to_end_id=LOST_FILE, code="PMNT/RDDT/ESDD"),
        debit(105, end_to_end_id=lost.id, reversal=True),
        (106, {"end_to_end_id": LOST_FILE}),
    )
    pay_what_is_due(market)
    assert pause_reasons(market) == []
    assert market.paid() == ONCE
