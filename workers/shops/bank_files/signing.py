"""What the signer of a taken file must know, including a debit that may have paid it under another id."""

from dataclasses import replace

from sqlalchemy import Connection

from banks.iso20022.payments.take_store import TakenFile, find_taken_file
from workers.shops.bank_files.debit_store import find_debits_of_account, find_fitting_files


def find_file_to_sign(connection: Connection, file: str) -> TakenFile | None:
    """Return a payment file with every objection to signing it; None unless an operator took it."""
    taken = find_taken_file(connection, file)
    if taken is None or not taken.pending:
        return taken
    unexplained = find_debits_of_account(connection, taken.account, since=taken.first_day)
    debits = [debit for debit in unexplained if debit.day >= taken.first_day]
    fitting = find_fitting_files(connection, debits, with_ended=False)
    files = {fit.file for fits in fitting.values() for fit in fits if fit.state == "pending"}
    return replace(taken, fits_a_debit=file in files)
