"""Operators assign a debit that has none of our ids to the payments that it paid."""

import pytest

from tests.integration.holdfast.office.bank.marketplace import EVIDENCE, SALES, debit
from tests.workflow_support import iso_files as iso
from tests.workflow_support.iso_connector import die, publish, shown


@pytest.fixture
def file(market):
    """A file with 10.00 for `s-a` and 20.00 for `s-b`, which the bank has received."""
    file = market.withdraw(a=1_000, b=2_000)
    market.run_client()
    return file


def assign(market, file, *payments):
    """Return the command that assigns the oldest debit in suspense."""
    line = market.debits_in_suspense()[0]["statement_line"]
    return "suspense", "match-file", "haus", line, "--file", file, *(f"--payment={id_}" for id_ in payments)


def read_journal(market):
    lines = market.connector.query("SELECT data FROM connector.lines ORDER BY statement_line")
    statements = market.connector.query(
        "SELECT (statement_id, opening_minor, closing_minor, net_minor) FROM connector.statements ORDER BY 1"
    )
    return lines, statements


@pytest.mark.parametrize(
    "details",
    [{}, {"batch": "THE-BANKS-OWN-ID"}, {"end_to_end_id": "OTHER-ID", "text": ["SEPA transfer"]}],
    ids=["no id", "another file id", "another payment id"],
)
def test_assigned_debit_settles_the_file_and_the_day_reconciles(market, file, details):
    day = market.end_day(debit(3_000, **details))
    assert market.transfer_states(file) == ["submitted", "submitted"]

    market.succeed(*assign(market, file))
    market.run_connector()
    assert market.transfer_states(file) == ["settled", "settled"]
    assert market.available() == {"a": SALES - 1_000, "b": SALES - 2_000}
    assert market.reconciles(day)


def test_debit_for_part_of_a_file_needs_operators_to_name_its_payments(market, file):
    day = market.end_day(debit(2_000), debit(1_000))
    payments = dict(zip((1_000, 2_000), market.payments(file), strict=True))
    assert "name those that it paid" in market.refusal(*assign(market, file))
    for entry in market.debits_in_suspense():
        market.succeed(*assign(market, file, payments[entry["amount_minor"]]))
        market.run_connector()
    assert market.transfer_states(file) == ["settled", "settled"]
    assert market.reconciles(day)


@pytest.mark.parametrize("order", [list, reversed])
def test_assigned_debit_settles_its_payments_in_any_order_of_booking(market, file, order):
    day = market.end_day(debit(3_000))
    market.succeed(*assign(market, file))
    market.connector.reader.read_new()
    market.book(order(publish(market.connector)))
    assert market.transfer_states(file) == ["settled", "settled"]
    assert market.reconciles(day)


def test_debit_marked_as_no_reversal_can_still_be_assigned(market, file):
    day = market.end_day(debit(3_000, batch="OTHER", parts=[("X-1", "1.00")]))
    for entry in market.debits_in_suspense():
        market.run_with_two_operators("suspense", "debit", "haus", entry["statement_line"], "--no-reversal")
    market.succeed(*assign(market, file))
    market.run_connector()
    assert market.reconciles(day)


def test_assignment_is_refused_unless_debit_and_payments_agree(market, file):
    first, second = market.payments(file)
    market.end_day(debit(3_000))
    assert "the payments are 10.00 EUR" in market.refusal(*assign(market, file, first))
    assert "not an unpaid payment" in market.refusal(*assign(market, file, first, "unknown"))
    assert "no payment file" in market.refusal(*assign(market, "HFUNKNOWN"))
    assert market.cli(*assign(market, file), "--why", "alone").exit_code == 2
    market.connector.execute("UPDATE connector.payment_files SET account = 'ANOTHER'")
    assert "another account" in market.refusal(*assign(market, file, first, second))


def test_one_file_is_not_assigned_two_debits(market, file):
    market.end_day(debit(3_000), debit(3_000))
    second = market.debits_in_suspense()[1]["statement_line"]
    market.succeed(*assign(market, file))
    again = ("suspense", "match-file", "haus", second, "--file", file)
    assert "already being assigned" in market.refusal(*again)
    market.run_connector()
    assert "already has its debit" in market.refusal(*again)
    assert [entry["statement_line"] for entry in market.debits_in_suspense()] == [second]


def test_assignment_is_dropped_if_the_files_own_debit_arrives_first(market, file):
    market.end_day(debit(3_000))
    proposal = market.propose(*assign(market, file))
    market.approve(proposal)
    # As if the connector had been reading that statement during the approval.
    [request] = market.harness.execute("DELETE FROM connector.payment_decisions RETURNING *")
    market.send_statement(market.today, debit(3_000, batch=file))
    market.harness.execute(
        "INSERT INTO connector.payment_decisions (message_id, end_to_end_ids, statement_line)"
        " VALUES (:message_id, :end_to_end_ids, :statement_line)",
        **request._asdict(),
    )
    market.run_connector()
    assert market.transfer_states(file) == ["settled", "settled"]
    assert [entry["amount_minor"] for entry in market.debits_in_suspense()] == [3_000]


def test_debit_is_not_matched_by_amount_but_lists_candidate_files(market):
    yesterdays = market.withdraw(a=10_000)
    market.run_client()
    market.end_day(debit(10_000, batch=yesterdays))
    todays = market.withdraw(b=10_000)
    market.run_client()
    market.end_day(debit(10_000))

    assert market.transfer_states(todays) == ["submitted"]
    [entry] = market.debits_in_suspense()
    assert [(fit["file"], fit["state"]) for fit in entry["files"]] == [
        (todays, "pending"),
        (yesterdays, "paid"),
    ]
    proposal = market.cli("proposal", "show", market.propose(*assign(market, todays))).out
    assert yesterdays in proposal
    assert "already paid" in proposal


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("amount_minor", [3_000, 1_000], ids=["the file", "one payment"])
@pytest.mark.parametrize("is_booked", [True, False], ids=["in suspense", "still in the broker"])
def test_cancel_and_resend_are_refused_while_a_matching_debit_is_open(market, file, amount_minor, is_booked):
    market.end_days(5)
    market.send_statement(market.today, debit(amount_minor))
    events = publish(market.connector)
    if is_booked:
        market.book(events)
        market.end_days(10)
    for outcome in ("cancel", "resend"):
        refusal = market.refusal("bank", "files", "resolve", file, "--outcome", outcome, *EVIDENCE)
        assert "may have paid these payments" in refusal
    cancel = ("bank", "files", "cancel", file, "--payment", market.payments(file)[0], *EVIDENCE)
    assert "may have paid these payments" in market.refusal(*cancel)

    market.book(events)
    [entry] = market.debits_in_suspense()
    market.succeed("book", "charge", "haus", entry["statement_line"])
    market.succeed(*cancel)


def test_cancelling_a_payment_warns_of_other_unexplained_debits(market, file):
    market.end_day(debit(1_000))
    market.end_days(4)
    result = market.succeed("bank", "files", "cancel", file, "--payment", market.payments(file)[1], *EVIDENCE)
    assert "unexplained debits on this account" in result.err


def test_approval_of_a_cancellation_fails_for_a_debit_that_its_proposal_did_not_show(market, file):
    market.end_days(5)
    proposal = market.propose("bank", "files", "cancel", file, *EVIDENCE)
    market.end_day(debit(2_999))
    assert "new warning: unexplained debits on this account" in market.approve(proposal).err
    assert market.available() == {"a": SALES - 1_000, "b": SALES - 2_000}


def test_resent_file_cannot_be_discarded_after_a_matching_debit(market, file):
    market.end_days(2)
    market.succeed("bank", "files", "resolve", file, "--outcome", "resend", *EVIDENCE)
    market.cli("payouts", "pause", "--why", "a doubt")
    market.end_day(debit(3_000))
    assert "may have paid these payments" in market.refusal("bank", "files", "discard", file)


def resend_during_a_pause(market, file):
    market.end_days(2)
    market.cli("payouts", "pause", "--why", "a doubt")
    market.succeed("bank", "files", "resolve", file, "--outcome", "resend", *EVIDENCE)
    market.run_connector()


def resume_and_collect(market):
    market.resume_payouts()
    market.run_connector()
    market.run_client()


@pytest.mark.parametrize("loses_journal", [False, True], ids=["", "after a restore"])
def test_resent_file_does_not_leave_after_a_matching_debit(market, file, loses_journal):
    resend_during_a_pause(market, file)
    day = market.end_day(debit(3_000))
    market.restart_connector(loses_journal=loses_journal)
    resume_and_collect(market)
    assert market.paid() == {"a": 1_000, "b": 2_000}
    [entry] = market.debits_in_suspense()
    assert shown(market.connector, file)["state"] == "unknown"
    assert entry["statement_line"] in shown(market.connector, file)["sentence"]

    market.succeed(*assign(market, file))
    market.run_connector()
    market.run_client()
    assert market.paid() == {"a": 1_000, "b": 2_000}
    assert market.transfer_states(file) == ["settled", "settled"]
    assert market.reconciles(day)


def test_file_is_resent_once_its_matching_debit_is_booked_as_something_else(market, file):
    # The client has lost the file.
    market.received.clear()
    resend_during_a_pause(market, file)
    market.end_day(debit(1_000))
    resume_and_collect(market)
    assert market.paid() == {"a": 0, "b": 0}

    [entry] = market.debits_in_suspense()
    market.succeed("book", "charge", "haus", entry["statement_line"])
    market.succeed("bank", "files", "resolve", file, "--outcome", "resend", *EVIDENCE)
    market.run_connector()
    market.run_client()
    assert market.paid() == {"a": 1_000, "b": 2_000}


def test_debit_of_another_amount_does_not_hold_a_resent_file(market, file):
    market.received.clear()
    resend_during_a_pause(market, file)
    market.end_day(debit(2_999))
    resume_and_collect(market)
    assert market.paid() == {"a": 1_000, "b": 2_000}


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("loses_journal", [False, True])
@pytest.mark.parametrize("crash_point", ["decisions: recorded", "decisions: applied"])
def test_assignment_is_booked_once_after_a_crash(market, file, crash_point, loses_journal):
    day = market.end_day(debit(3_000))
    market.succeed(*assign(market, file))
    assert die(market.connector, crash_point, market.connector.reader.read_new)
    market.restart_connector(loses_journal=loses_journal)
    market.run_connector()
    assert market.transfer_states(file) == ["settled", "settled"]
    assert market.reconciles(day)


def test_rebuilt_journal_has_the_same_entries_after_assignment_and_cancellation(market, file):
    """
    The debit of 10.00 refers to the whole file. If the rebuild applied the cancellation before the
    assignment, the debit would settle the file's remaining payment automatically.
    """
    paid, lapsed = market.payments(file)
    market.end_day(debit(1_000, batch=file, servicer_reference="BATCH-1"))
    market.succeed(*assign(market, file, paid))
    market.run_connector()
    itemised = iso.Entry("10.00", "DBIT", paid, servicer_reference="BATCH-1", code="PMNT/ICDT/ESCT")
    market.connector.receive("details.xml", iso.notification([itemised], account=market.account))
    market.end_days(4)
    market.succeed("bank", "files", "cancel", file, "--payment", lapsed, *EVIDENCE)
    day = market.end_day(debit(1_000, end_to_end_id=paid))
    before = read_journal(market)

    market.restart_connector(loses_journal=True)
    market.run_connector()
    assert read_journal(market) == before
    assert market.available() == {"a": SALES - 1_000, "b": SALES}
    assert [entry["booked_at"][:10] for entry in market.debits_in_suspense()] == [str(day)]


def test_truncated_decision_record_does_not_hide_the_next_one(market, file):
    (market.connector.kept.folder / ".decisions").write_bytes(b'\n{"message_id":"HF')
    day = market.end_day(debit(3_000))
    market.succeed(*assign(market, file))
    market.connector.reader.read_new()
    market.restart_connector(loses_journal=True)
    market.run_connector()
    assert market.reconciles(day)
