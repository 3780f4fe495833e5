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
_LOSSES: Final = text(lookup_sql("unnamed_losses", "*", {"payment_id": "CAST(:ids AS uuid[])"}))


class UnnamedLoss(NamedTuple):
    """The columns of `unnamed_losses` that follow from an order's division."""

    payment_id: UUID
    amount_minor: int
    dismissed_minor: int
    case_id: str | None
    reported_minor: list[int]


def find_losses(connection: Connection, payment_ids: Collection[UUID]) -> dict[UUID, UnnamedLoss]:
    return {
        row.payment_id: UnnamedLoss(
            payment_id=row.payment_id,
            amount_minor=row.amount_minor,
            dismissed_minor=row.dismissed_minor,
            case_id=row.case_id,
            reported_minor=row.reported_minor or [],
        )
        for row in connection.execute(_LOSSES, {"ids": uuid_array(payment_ids)})
    }


def write_losses(connection: Connection, losses: Collection[UnnamedLoss], *, now: datetime) -> None:
    """Store each order's amounts, and when its wait has begun or ended."""
    if not losses:
        return
    rows = []
    for loss in losses:
        waited_since = now if loss.amount_minor > loss.dismissed_minor else None
        rows.append(loss._asdict() | {"listed_at": now, "waited_since": waited_since})
    statement = insert(unnamed_losses)
    new = statement.excluded
    was_listed = _U.amount_minor > _U.dismissed_minor
    changes = {name: new[name] for name in UnnamedLoss._fields if name != "payment_id"}
    times = {
        "listed_at": case((was_listed, _U.listed_at), else_=new.listed_at),
        "waited_since": func.coalesce(_U.waited_since, new.waited_since),
        "waited_until": case(
            (new.waited_since.is_(None) & _U.waited_since.is_not(None), func.coalesce(_U.waited_until, now))
        ),
    }
    upsert = statement.on_conflict_do_update(index_elements=["payment_id"], set_=changes | times)
    connection.execute(upsert, rows)


def dismiss_loss(connection: Connection, payment_id: UUID) -> int | None:
    """Let all sellers share an order's listed loss; return its minor units, or None if none is listed."""
    listed = update(unnamed_losses).where(_U.payment_id == payment_id, _U.amount_minor > _U.dismissed_minor)
    dismissed = listed.values(dismissed_minor=_U.amount_minor).returning(_U.amount_minor)
    return connection.execute(dismissed).scalar_one_or_none()
