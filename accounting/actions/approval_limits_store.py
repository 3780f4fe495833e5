"""SQL for single-operator limits (`bounds`), by kind and currency; above them dual control applies."""

from collections.abc import Mapping
from dataclasses import asdict, dataclass
from enum import StrEnum
from typing import Final

from sqlalchemy import Connection, select, text
from sqlalchemy.dialects.postgresql import insert

from accounting.actions.store import call
from infra.postgres.tables import bounds
from ledger.ids import SellerId, ShopId

_ANY_CURRENCY: Final = "*"


class BoundKind(StrEnum):
    """The kinds of action that one operator may take alone, up to a limit."""

    CLAWBACKS = "claims"
    REFUNDS = "refunds"
    ADOPTIONS = "adoptions"
    ASSIGNMENTS = "assignments"
    DECISIONS = "decisions"
    """Refunds and resolutions on a shop's behalf. Its daily total is by operator, and it has no default."""


@dataclass(frozen=True, slots=True)
class Bound:
    """Limits in minor units: per action, and per UTC day for each seller or, for decisions, each operator."""

    amount_minor: int = 0
    per_day_minor: int = 0

    def as_details(self) -> dict[str, int]:
        return {"amount": self.amount_minor, "per_day": self.per_day_minor}


def find_bound(connection: Connection, kind: BoundKind, currency: str, *, lock: bool = False) -> Bound:
    """Return the approval limit of a currency; 0 if none is set."""
    query = select(bounds.c.amount_minor, bounds.c.per_day_minor).where(
        bounds.c.kind == kind.value, bounds.c.currency.in_([currency, _ANY_CURRENCY])
    )
    query = query.order_by(bounds.c.currency == _ANY_CURRENCY)
    row = connection.execute(query.with_for_update() if lock else query).first()
    return Bound() if row is None else Bound(**row._asdict())


@dataclass(frozen=True, slots=True)
class ListedBound:
    """An approval limit in minor units, as `holdfast limit list --json` prints it."""

    kind: str
    currency: str
    amount: int
    per_day: int


def find_bounds(connection: Connection) -> list[ListedBound]:
    """Return all approval limits; `*` is the default for all other currencies."""
    bound = bounds.c
    query = select(
        bound.kind, bound.currency, bound.amount_minor.label("amount"), bound.per_day_minor.label("per_day")
    )
    return [
        ListedBound(**row._asdict()) for row in connection.execute(query.order_by(bound.kind, bound.currency))
    ]


def write_bound(connection: Connection, kind: BoundKind, currency: str, bound: Bound) -> None:
    new = insert(bounds).values(kind=kind.value, currency=currency, **asdict(bound))
    connection.execute(new.on_conflict_do_update(index_elements=["kind", "currency"], set_=asdict(bound)))


def insert_default_bounds(connection: Connection, limit_minor: int) -> None:
    """Set one limit for every currency that has none, in every kind except decisions."""
    limit = asdict(Bound(limit_minor, limit_minor))
    kinds = [kind for kind in BoundKind if kind is not BoundKind.DECISIONS]
    rows = [{"kind": kind.value, "currency": _ANY_CURRENCY, **limit} for kind in kinds]
    connection.execute(insert(bounds).values(rows).on_conflict_do_nothing())


def lower_bound(connection: Connection, kind: BoundKind, currency: str, bound: Bound, *, why: str) -> bool:
    """Lower a limit with an operator's own login; return False and change nothing if an amount would rise."""
    function = text("SELECT lower_bound(:kind, :currency, :amount, :per_day, :why)")
    values = {"kind": kind.value, "currency": currency, "why": why, **bound.as_details()}
    return bool(call(connection, function, values))


def use_bound(
    connection: Connection, kind: BoundKind, shop_id: ShopId, parts: Mapping[SellerId, int], currency: str
) -> int:
    """
    Add amounts that one operator approved alone to each seller's daily total; return the highest new total.

    Each seller's `bound_uses` row stays locked until the transaction ends, which serialises concurrent calls.
    """
    return max(
        int(
            connection.execute(
                text("""
                    INSERT INTO bound_uses (kind, shop_id, seller_id, currency, day, amount_minor)
                    VALUES (:kind, :shop, :seller, :currency, CAST(clock_timestamp() AS date), :amount)
                    ON CONFLICT (kind, shop_id, seller_id, currency, day)
                    DO UPDATE SET amount_minor = bound_uses.amount_minor + excluded.amount_minor
                    RETURNING amount_minor
                """),
                {
                    "kind": kind.value,
                    "shop": shop_id,
                    "seller": seller_id,
                    "currency": currency,
                    "amount": parts[seller_id],
                },
            ).scalar_one()
        )
        for seller_id in sorted(parts)
    )
