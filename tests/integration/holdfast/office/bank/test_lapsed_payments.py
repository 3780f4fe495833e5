"""Operators cancel payments that the bank has accepted and never made."""

from dataclasses import replace
from datetime import timedelta

import pytest

from banks.iso20022.calendar_store import save_calendar
from tests.integration.holdfast.office.bank.marketplace import EVIDENCE, SALES, debit
from tests.workflow_support.iso_connector import die


@pytest.fixture
def file(market):
    """A file with 10.00 for `s-a` and 20.00 for `s-b`, which the bank has accepted on its execution day."""
    file = market.withdraw(a=1_000, b=2_000)
    market.run_client()
    market.answer(file)
    return file


def cancel(file, *payments):
    return "bank", "files", "cancel", file, *(f"--payment={payment}" for payment in payments), *EVIDENCE


def test_accepted_payments_can_be_cancelled_after_three_business_days(market, file):
    monday = market.today + timedelta(days=6)
    while market.today < monday:
        assert f"can be cancelled from {monday - timedelta(days=2)}" in market.refusal(*cancel(file))
        market.end_day()
    market.succeed(*cancel(file))
    market.run_connector()
    assert market.available() == {"a": SALES, "b": SALES}


def test_business_days_count_from_when_the_client_collected_the_file(market):
    file = market.withdraw(a=1_000)
    market.end_days(5)
    assert "still in the folder `out`" in market.refusal(*cancel(file))
    market.run_client()
    market.answer(file)
    market.end_days(3)
    assert "may still pay it" in market.refusal(*cancel(file))
    market.end_day()
    market.succeed(*cancel(file))


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("missing", [0, 2, 3])
def test_accepted_payments_are_not_cancelled_while_a_statement_is_missing(market, file, missing):
    days = [market.end_day(has_statement=False) for _ in range(4)]
    for day in days:
        if day == days[missing]:
            late = market.write_statement(day, debit(3_000, batch=file))
        else:
            market.send_statement(day)
    assert f"the statement for {days[missing]} is missing" in market.refusal(*cancel(file))

    market.connector.receive("late.xml", late)
    market.run_connector()
    assert market.transfer_states(file) == ["settled", "settled"]


def test_missing_statements_do_not_block_cancellation_if_the_bank_skips_quiet_days(market, file):
    calendar = replace(market.connector.profile.statement_calendar, every_business_day=False)
    with market.harness.engine.begin() as connection:
        save_calendar(connection, "haus", calendar)
    for _ in range(4):
        market.end_day(has_statement=False)
    assert "check that you have its newest" in market.succeed(*cancel(file)).err


def test_held_payment_can_be_cancelled_at_once(market, file):
    held, _ = market.payments(file)
    market.answer(file, "PART", payments=[(held, "RVNM")])
    market.succeed(*cancel(file, held))
    market.run_connector()
    assert market.available() == {"a": SALES, "b": SALES - 2_000}


def test_cancellation_approval_is_refused_if_the_bank_has_since_paid_part(market, file):
    market.end_days(4)
    proposal = market.propose(*cancel(file))
    market.end_day(debit(1_000, end_to_end_id=market.payments(file)[0]))
    assert market.approve(proposal).exit_code == 1
    market.run_connector()
    assert market.transfer_states(file) == ["settled", "submitted"]


@pytest.mark.matrix(keep=3)
@pytest.mark.parametrize("has_noticed", [True, False], ids=["after the failure", "before it"])
@pytest.mark.parametrize("names", ["the file", "each payment", "nothing"])
def test_late_debit_of_cancelled_payments_is_charged_to_the_sellers(market, file, names, has_noticed):
    market.end_days(4)
    market.succeed(*cancel(file))
    if has_noticed:
        market.run_connector()
    first, second = market.payments(file)
    entries = {
        "the file": [debit(3_000, batch=file)],
        "each payment": [debit(1_000, end_to_end_id=first), debit(2_000, end_to_end_id=second)],
        "nothing": [debit(3_000)],
    }
    day = market.end_day(*entries[names])
    for entry in market.debits_in_suspense():
        market.succeed("suspense", "match-file", "haus", entry["statement_line"], "--file", file)
        market.run_connector()

    assert market.transfer_states(file) == ["settled", "settled"]
    assert market.available() == {"a": SALES - 1_000, "b": SALES - 2_000}
    assert market.reconciles(day)


def test_late_debit_settles_the_cancelled_payment_and_not_the_rejected_one(market, file):
    market.answer(file, "PART", payments=[(market.payments(file)[0], "RJCT")])
    market.end_days(4)
    market.succeed(*cancel(file))
    market.run_connector()
    day = market.end_day(debit(2_000, batch=file))
    assert market.available() == {"a": SALES, "b": SALES - 2_000}
    assert market.reconciles(day)


def test_payment_that_is_debited_with_another_amount_is_paid_once(market, file):
    first, second = market.payments(file)
    market.end_day(debit(1_050, end_to_end_id=first), debit(2_000, end_to_end_id=second))
    market.end_days(3)
    left_out = ("bank", "files", "left-out", file, "--payment", first, *EVIDENCE)
    for command in (cancel(file), left_out):
        assert "A debit has another amount" in market.refusal(*command)

    [entry] = market.debits_in_suspense()
    seller = ("--shop", market.shop.id, "--seller", "s-a")
    market.succeed("book", "write-off", "haus", entry["statement_line"])
    market.succeed("clawback", "add", *seller, "--id", first, "--amount", "10.00 EUR")
    market.succeed(*cancel(file))
    market.run_connector()
    assert market.available() == {"a": SALES - 1_000, "b": SALES - 2_000}
    assert market.reconciles(market.end_day())


def test_debit_of_a_rejected_payment_is_not_charged_to_the_seller(market, file):
    market.answer(file, "RJCT")
    market.end_day(debit(1_000, end_to_end_id=market.payments(file)[0]))
    assert market.available() == {"a": SALES, "b": SALES}
    assert len(market.debits_in_suspense()) == 1


def test_payment_debited_late_and_then_returned_restores_the_sellers_balance(market, file):
    market.end_days(4)
    market.succeed(*cancel(file))
    market.run_connector()
    payment = market.payments(file)[0]
    market.end_day(debit(1_000, end_to_end_id=payment))
    day = market.end_day(
        (1_000, {"end_to_end_id": payment, "code": "PMNT/ICDT/RRTN", "return_reason": "MS03"})
    )
    assert market.available() == {"a": SALES, "b": SALES}
    assert market.reconciles(day)


@pytest.mark.parametrize("crash_point", ["decisions: recorded", "decisions: applied"])
def test_cancellation_survives_a_crash_and_the_loss_of_the_journal(market, file, crash_point):
    market.end_days(4)
    market.succeed(*cancel(file, market.payments(file)[0]))
    assert die(market.connector, crash_point, market.connector.reader.read_new)
    market.restart_connector(loses_journal=True)
    market.run_connector()
    assert market.available() == {"a": SALES, "b": SALES - 2_000}
