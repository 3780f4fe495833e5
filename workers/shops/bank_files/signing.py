"""What the signer of a taken file must know, including a debit that may have paid it under another id."""

from dataclasses import replace

from sqlalchemy import Connection

from banks.iso20022.payments.fitting_debits import find_fitting_debit
from banks.iso20022.payments.take_store import TakenFile, find_taken_file
from workers.shops.bank_files.awaited_store import find_awaited_statements
from workers.shops.bank_files.debit_store import find_debits_of_account


def find_file_to_sign(connection: Connection, file: str) -> TakenFile | None:
    """Return a payment file with every objection to signing it; None unless an operator took it."""
    taken = find_taken_file(connection, file)
    if taken is None or not taken.pending:
        return taken
    unexplained = find_debits_of_account(connection, taken.account, since=taken.first_day)
    debits = [debit for debit in unexplained if debit.day >= taken.first_day]
    # A statement cannot have paid a file that was written after it. A restore resets the time of writing.
    statements = [
        statement.name
        for statement in find_awaited_statements(connection)
        if taken.was_resolved or statement.added_at > taken.created_at
    ]
    return replace(
        taken,
        fits_a_debit=find_fitting_debit(connection, file, debits) is not None,
        awaited_statements=statements,
    )
