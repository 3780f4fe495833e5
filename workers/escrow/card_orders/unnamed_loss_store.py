"""SQL for the losses that name no seller. The caller has locked the order of each row that it writes."""

from collections.abc import Collection
from datetime import datetime
from typing import Final, NamedTuple
from uuid import UUID

from sqlalchemy import Connection, case, func, text, update
from sqlalchemy.dialects.postgresql import insert

from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import lookup_sql
from infra.postgres.tables import unnamed_losses

_U: Final = unnamed_losses.c
_CARTS: Final = text(f"""
    SELECT payment_id, bool_or(state = 'released') AS is_released
    FROM ({lookup_sql("holds", "payment_id, state", {"payment_id": "CAST(:ids AS uuid[])"})}) AS h
    GROUP BY payment_id HAVING count(*) > 1
""")


class ListedLoss(NamedTuple):
    """What operators are asked about an order; 0 minor units if nothing."""

    payment_id: UUID
    amount_minor: int
    case_id: str | None


def find_carts(connection: Connection, payment_ids: Collection[UUID]) -> dict[UUID, bool]:
    """Return those of the orders that have several sellers, each with whether a hold of it is released."""
    rows = connection.execute(_CARTS, {"ids": uuid_array(payment_ids)})
    return {row.payment_id: row.is_released for row in rows}


def write_losses(connection: Connection, losses: Collection[ListedLoss], *, now: datetime) -> None:
    """Store each order's amount. A dismissal covers no more than is left, so a new loss is listed again."""
    if ended_ids := [loss.payment_id for loss in losses if not loss.amount_minor]:
        connection.execute(
            text("""
                UPDATE unnamed_losses SET amount_minor = 0, dismissed_minor = 0
                WHERE payment_id = ANY(CAST(:ids AS uuid[]))
            """),
            {"ids": uuid_array(ended_ids)},
        )
    if rows := [loss._asdict() | {"listed_at": now} for loss in losses if loss.amount_minor]:
        statement = insert(unnamed_losses)
        new = statement.excluded
        changes = {
            "amount_minor": new.amount_minor,
            "dismissed_minor": func.least(_U.dismissed_minor, new.amount_minor),
            "case_id": new.case_id,
            "listed_at": case((_U.amount_minor > _U.dismissed_minor, _U.listed_at), else_=new.listed_at),
        }
        connection.execute(statement.on_conflict_do_update(index_elements=["payment_id"], set_=changes), rows)


def dismiss_loss(connection: Connection, payment_id: UUID) -> int | None:
    """Take an order off the list, and return its amount in minor units; None if it is not listed."""
    listed = update(unnamed_losses).where(_U.payment_id == payment_id, _U.amount_minor > _U.dismissed_minor)
    dismissed = listed.values(dismissed_minor=_U.amount_minor).returning(_U.amount_minor)
    return connection.execute(dismissed).scalar_one_or_none()
