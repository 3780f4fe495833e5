"""Keeps a debit that operators have assigned to a payment file from any other use."""

from uuid import UUID

from sqlalchemy import Connection

from accounting.errors import CommandFailed, NotYet
from workers.ordering.replay_store import is_replay_open
from workers.payment.statement_entries import suspense_store


def require_unassigned_debit(connection: Connection, debit_id: UUID) -> None:
    """
    Refuse to book a locked debit that pays a payment file, or may do so.

    The connector settles the file's payments only at its next pass, and offsets the debit with a credit. If a
    debit of 10.00 paid a refund meanwhile, it would settle 20.00, and leave that credit in suspense.

    Raises:
        CommandFailed: the debit is assigned.
        NotYet: a restore may have lost its assignment, which the connector or the replay will bring back.
    """
    debit = suspense_store.find_assignment(connection, debit_id)
    if debit is None:
        return
    if debit.is_assigned:
        raise CommandFailed(
            f"debit {debit.statement_line} is assigned to a payment file, and leaves suspense when the bank"
            " connector has settled its payments: choose another entry"
        )
    if debit.is_assignable and (debit.has_unproven_loss or is_replay_open(connection)):
        raise NotYet(
            f"a restore may have lost the assignment of debit {debit.statement_line} to a payment file: try"
            " again once `holdfast recover report` shows no open replay, and no payments in doubt"
        )
