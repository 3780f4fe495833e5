"""The signer leaves a payment out of a file, and the bank debits the others."""

import pytest
from sqlalchemy import Engine, event

from holdfast.office.bank.todo import BANK_FILES
from holdfast.office.books.todo import SHORTFALL
from tests.integration.command_support.command_runs import outbox_mark, relay_since
from tests.integration.holdfast.office.bank.marketplace import EVIDENCE, SALES, debit, pauses
from tests.workflow_support.iso_connector import die, shown
from tests.workflow_support.takes import ask, downloads, switch

# The payment of 10.00 is left out.
AVAILABLE = {"a": SALES, "b": SALES - 6_000}
STATES = ["failed", "settled", "settled"]


@pytest.fixture
def market(market):
    switch(market.connector, by_hand=True)
    return market


def take(market, *withdrawals):
    for seller, amount_minor in withdrawals:
        market.harness.seller_withdraws(market.shop.platform.withdraws(seller, amount_minor, currency="EUR"))
    sent = ask(market.harness)
    market.write()
    [download] = downloads(market.harness, sent)
    return download.taken.file


@pytest.fixture
def file(market):
    return take(market, ("s-a", 1_000), ("s-b", 2_000), ("s-b", 4_000))


def leave_out(file, *payments):
    return "bank", "files", "left-out", file, *(f"--payment={payment}" for payment in payments), *EVIDENCE


def leave_out_first(market, file):
    return leave_out(file, market.payments(file)[0])


def partly_paid(market):
    return [case for case in market.to_do(BANK_FILES) if case.variant == "partly_paid"]


def test_day_waits_for_a_smaller_debit_that_names_the_file(market, file):
    day = market.end_day(debit(6_000, batch=file))
    [entry] = market.debits_in_suspense()
    assert [fit["file"] for fit in entry["files"]] == [file]
    assert day not in market.close_days()
    assert market.to_do(SHORTFALL) == []

    market.succeed(*leave_out_first(market, file))
    market.run_connector()
    assert day in market.close_days()
    assert pauses(market) == []


def test_day_waits_for_such_a_debit_one_business_day_at_most(market, file):
    day = market.end_day(debit(6_000, batch=file))
    market.end_day()
    assert pauses(market) == []
    assert day in market.close_days()
    assert "money is missing" in pauses(market)[0]["reason"]
    market.succeed(*leave_out_first(market, file))
    market.run_connector()


@pytest.mark.matrix(keep=3)
@pytest.mark.parametrize(
    "debited",
    [
        "under the file's id",
        "in its text",
        "singly",
        "singly without ids",
        "another id",
        "singly in the file",
    ],
)
def test_left_out_payment_fails_and_the_others_settle(market, file, debited):
    _, second, third = market.payments(file)
    entries = {
        "under the file's id": [debit(6_000, batch=file)],
        "in its text": [debit(6_000, text=[f"Sammler {file}"])],
        "singly": [debit(2_000, end_to_end_id=second), debit(4_000, end_to_end_id=third)],
        "singly without ids": [debit(2_000), debit(4_000)],
        "another id": [debit(6_000, batch="THE-BANKS-OWN")],
        "singly in the file": [debit(2_000, batch=file), debit(4_000, batch=file)],
    }
    day = market.end_day(*entries[debited])
    result = market.succeed(*leave_out_first(market, file))
    market.run_connector()
    assert "same sum" not in result.err
    assert ("none of our ids" in result.err) == (debited in ("singly without ids", "another id"))
    assert market.transfer_states(file) == STATES
    assert market.available() == AVAILABLE
    assert market.reconciles(day)
    assert shown(market.connector, file)["state"] == "partly_paid"


def test_debits_of_one_approval_read_their_days_statements_once(market, file):
    day = market.end_day(debit(2_000), debit(4_000))
    market.succeed(*leave_out_first(market, file))
    statements = []

    def note(_connection, _cursor, statement, *_):
        statements.append(statement)

    event.listen(Engine, "before_cursor_execute", note)
    try:
        market.run_connector()
    finally:
        event.remove(Engine, "before_cursor_execute", note)
    assert sum("AS earliest_day" in statement for statement in statements) == 1
    assert market.transfer_states(file) == STATES
    assert market.reconciles(day)


def test_money_returns_without_waiting_for_the_next_status_check(market, file):
    market.end_day(debit(6_000, batch=file))
    mark = outbox_mark(market.harness)
    market.succeed(*leave_out_first(market, file))
    relay_since(market.harness, mark)
    assert market.available() == AVAILABLE
    market.run_connector()


def test_to_do_list_asks_about_a_payment_that_single_debits_have_left(market, file):
    _, second, third = market.payments(file)
    assert partly_paid(market) == []
    market.end_day(debit(2_000, end_to_end_id=second), debit(4_000, end_to_end_id=third))
    assert [(case.id, case.amount) for case in partly_paid(market)] == [(file, 1_000)]
    market.succeed(*leave_out_first(market, file))
    assert partly_paid(market) == []


def test_no_payment_is_failed_or_resent_unless_the_rest_is_debited(market, file):
    first, second, third = market.payments(file)
    assert "no debit clearly pays them" in market.refusal(*leave_out(file, first))
    assert "has debited no payment" in market.refusal(*leave_out(file, first, second, third))
    market.end_day(debit(6_000, batch=file))
    market.end_days(4)
    assert "are 50.00 EUR, and the bank has debited 60.00 EUR" in market.refusal(*leave_out(file, second))
    assert "has debited 60.00 EUR" in market.refusal(*leave_out(file, first, second, third))
    assert "not a pending payment" in market.refusal(*leave_out(file, first, "unknown"))
    assert market.cli(*leave_out(file, first), "--operator", "ada").exit_code != 0
    for command in (
        ("resolve", file, "--outcome=cancel"),
        ("resolve", file, "--outcome=resend"),
        ("cancel", file),
    ):
        assert "may have paid these payments" in market.refusal("bank", "files", *command, *EVIDENCE)
    assert market.cli("bank", "files", "show", file).out.startswith("do not sign: a debit")
    market.succeed(*leave_out(file, first))
    market.run_connector()


def test_payment_is_not_failed_while_another_debit_fits_it(market, file):
    market.end_day(debit(6_000, batch=file), debit(1_000))
    assert "may have paid these payments" in market.refusal(*leave_out_first(market, file))
    for entry in market.debits_in_suspense():
        paid = market.payments(file)[:1] if entry["amount_minor"] == 1_000 else market.payments(file)[1:]
        options = [f"--payment={payment}" for payment in paid]
        market.succeed("suspense", "match-file", "haus", entry["statement_line"], "--file", file, *options)
        market.run_connector()


def test_payment_is_not_failed_while_a_statement_is_missing(market, file):
    market.end_day(debit(6_000, batch=file))
    day = market.end_day(has_statement=False)
    assert f"the statement for {day} is missing" in market.refusal(*leave_out_first(market, file))
    market.send_statement(day)
    market.succeed(*leave_out_first(market, file))
    market.run_connector()


def test_debit_that_a_third_party_collects_does_not_fit_the_file_that_it_quotes(market, file):
    market.end_day(debit(6_000, batch=file, code="PMNT/RDDT/ESDD"))
    [entry] = market.debits_in_suspense()
    assert entry["files"] == []
    market.succeed("book", "charge", "haus", entry["statement_line"])


def test_resent_file_is_not_handed_out_after_a_debit_of_a_part(market, file):
    market.succeed("bank", "files", "resolve", file, "--outcome", "resend", *EVIDENCE)
    market.end_day(debit(6_000, batch=file))
    sent = ask(market.harness)
    market.write()
    assert downloads(market.harness, sent) == []
    market.succeed(*leave_out_first(market, file))
    market.run_connector()
    assert market.available() == AVAILABLE


def test_operators_are_warned_if_another_choice_has_the_same_sum(market):
    file = take(market, ("s-a", 1_000), ("s-b", 1_000), ("s-b", 4_000))
    market.end_day(debit(5_000, batch=file))
    proposal = market.propose(*leave_out(file, market.payments(file)[1]))
    assert "same sum" in market.cli("proposal", "show", proposal).out
    assert market.approve(proposal).exit_code == 0
    market.run_connector()
    assert market.available() == {"a": SALES - 1_000, "b": SALES - 4_000}


def test_approval_is_refused_if_the_bank_has_since_paid_the_payment(market, file):
    market.end_day(debit(6_000, batch=file))
    proposal = market.propose(*leave_out_first(market, file))
    first = market.payments(file)[0]
    market.end_day(debit(1_000, end_to_end_id=first))
    assert market.approve(proposal).exit_code == 1
    [entry] = market.debits_in_suspense()
    market.succeed("suspense", "match-file", "haus", entry["statement_line"], "--file", file)
    market.run_connector()
    assert market.available() == {"a": SALES - 1_000, "b": SALES - 6_000}


@pytest.mark.parametrize("names", ["batch", "end_to_end_id"])
def test_later_debit_of_a_left_out_payment_is_booked_as_paid_late(market, file, names):
    market.end_day(debit(6_000, batch=file))
    market.succeed(*leave_out_first(market, file))
    market.run_connector()
    day = market.end_day(debit(1_000, **{names: file if names == "batch" else market.payments(file)[0]}))
    assert market.available() == {"a": SALES - 1_000, "b": SALES - 6_000}
    assert market.reconciles(day)
    assert shown(market.connector, file)["state"] == "paid"


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("loses_journal", [False, True], ids=["restarted", "restored"])
@pytest.mark.parametrize("crash_point", ["decisions: recorded", "decisions: applied"])
def test_each_seller_is_paid_once_after_a_crash(market, file, crash_point, loses_journal):
    day = market.end_day(debit(6_000, batch=file))
    command = leave_out_first(market, file)
    market.succeed(*command)
    assert die(market.connector, crash_point, market.connector.reader.read_new)
    if loses_journal:
        market.restore_empty_journal()
    else:
        market.restart_connector()
    market.run_connector()
    if (crash_point, loses_journal) == ("decisions: recorded", True):
        # Only the assignment had reached `kept`, so the to-do list asks again.
        assert len(partly_paid(market)) == 1
        market.succeed(*command)
        market.run_connector()
    assert market.transfer_states(file) == STATES
    assert market.available() == AVAILABLE
    assert market.reconciles(day)
