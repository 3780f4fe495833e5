"""
What the signer of a taken file must know, including a debit that may have paid it under another id.

The file's page and `bank files show` say "do not sign" for any of `TakenFile.objections`, and the console
then refuses to repeat the download. A seller's debt that arises after the export is no objection. A later
pause, freeze or other stop is one: it names the file, and the page Bank lists the file while the stop lasts.
Once no payment is pending, a debited file is `paid`, or `partly_paid` if some have failed.

A file that is resent after its execution day, in the bank's time zone, gets a new day at its next export:
Monday's file, exported again on Tuesday before the cut-off, is for Tuesday. Its id and creation time stay, so
that the bank can detect a duplicate. The sent-file archive keeps the first version, and the new one as
`ID.upload`. A file that is resent on or before its day stays unchanged.
"""

from dataclasses import replace

from sqlalchemy import Connection

from banks.iso20022.calendar_store import find_days_by_hand
from banks.iso20022.payments.file_store import find_file_payments, find_sent_file
from banks.iso20022.payments.fitting_debits import UnexplainedDebit, find_fitting_debit
from banks.iso20022.payments.take_store import TakenFile, find_taken_file
from holdfast.office.bank.files.awaited_store import find_awaited_statements
from infra.postgres.engine import read_now
from workers.banking.debit_store import find_debits_of_account


def can_show_payees(connection: Connection, file: str) -> bool:
    """Whether the connector answers a request for a file's payees."""
    return find_days_by_hand(connection) is not None and find_taken_file(connection, file) is not None


def find_open_debit(connection: Connection, file: str) -> UnexplainedDebit | None:
    """Return the oldest unexplained debit that may have paid pending payments of a file."""
    sent = find_sent_file(connection, file)
    if sent is None or all(payment["state"] != "pending" for payment in find_file_payments(connection, file)):
        return None
    unexplained = find_debits_of_account(connection, sent.account, since=sent.first_day)
    return find_fitting_debit(
        connection, file, [debit for debit in unexplained if debit.day >= sent.first_day]
    )


def find_file_to_sign(connection: Connection, file: str) -> TakenFile | None:
    """Return a payment file with every objection to signing it; None unless an operator took it."""
    taken = find_taken_file(connection, file)
    if taken is None or not taken.pending:
        return taken
    # A statement cannot have paid a file that was written after it. A restore resets the time of writing.
    statements = [
        statement.name
        for statement in find_awaited_statements(connection)
        if taken.was_resolved or statement.added_at > taken.created_at
    ]
    taken = replace(taken, open_debit=find_open_debit(connection, file), awaited_statements=statements)
    days = find_days_by_hand(connection)
    has_passed = days is not None and days.has_passed(taken.execution_day, read_now(connection))
    return replace(taken, is_late=has_passed and not taken.objections)
