"""SQL for a credit that operators identify as the return of one of our transfers."""

from typing import Any
from uuid import UUID

from sqlalchemy import Connection, Row, select, update

from infra.postgres.tables import bank_credits
from schemas.bank_line import CreditKind


def lock_credit(connection: Connection, bank_id: str, statement_line: str) -> Row[Any] | None:
    query = select(bank_credits).filter_by(bank_id=bank_id, statement_line=statement_line)
    return connection.execute(query.with_for_update()).one_or_none()


def mark_as_return(connection: Connection, credit_id: UUID, end_to_end_id: str) -> None:
    """Give a locked credit the kind and whole id that its bank left out, and flag it for reconciliation."""
    connection.execute(
        update(bank_credits)
        .filter_by(credit_id=credit_id)
        .values(kind=CreditKind.TRANSFER_RETURN.value, end_to_end_id=end_to_end_id, judged_at=None)
    )
