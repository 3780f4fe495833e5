"""SQL for assigned and disputed losses. The caller has locked the order of each row that it writes."""

import json
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Final, Literal, NotRequired, TypedDict
from uuid import UUID

from msgspec import convert, to_builtins
from sqlalchemy import Connection, text
from sqlalchemy.dialects.postgresql import insert

from accounting.facts import is_unfunded_sql
from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import lookup_sql
from infra.postgres.tables import losses
from ledger.cards.cases import Case
from ledger.ids import OrderId, SellerId, ShopId
from workers.business_keys import OrderKey

_PAYMENTS: Final = lookup_sql("payments", "*", {"payment_id": "CAST(:ids AS uuid[])"})
_OF_ORDER: Final = "(shop_id, order_id) = (:shop, :order)"


class DisputeShare(TypedDict):
    """The most that a card dispute directs to one seller, as stored; minor units."""

    seller_id: SellerId
    kind: Literal["open", "won", "lost"]
    # Open: the split. Lost: what the resolution asked beyond the seller's rest. Won: 0, or in rows from
    # before release 0.14 the chargeback that awaited its reversal.
    amount: int
    # Won: only release 0.13 reads it.
    until: NotRequired[int]
    # Lost: the fee that the resolution named. Only the audit reads it.
    fee: NotRequired[int]


@dataclass(frozen=True, slots=True)
class Loss:
    """A stored loss; minor units. It has no `shares` until its assignment has arrived."""

    shares: Mapping[SellerId, int] | None
    assignment_event_id: str | None
    is_withdrawn: bool
    is_waiting: bool
    dispute_shares: list[DisputeShare] | None
    case: Case | None
    # All sellers share what its case leaves unnamed.
    is_shared: bool

    @property
    def is_assigned_or_withdrawn(self) -> bool:
        """Either replaces the shares of the case with this id."""
        return bool(self.shares) or self.is_withdrawn

    @property
    def standing_shares(self) -> Mapping[SellerId, int] | None:
        return None if self.is_withdrawn else self.shares


def find_losses(connection: Connection, shop_id: ShopId, order_id: str) -> dict[str, Loss]:
    """Return an order's losses by id."""
    return {
        row.loss_id: Loss(
            shares=row.shares and {share["seller_id"]: share["amount"] for share in row.shares},
            assignment_event_id=row.assignment_event_id,
            is_withdrawn=row.withdrawn_at is not None,
            is_waiting=row.waits_since is not None,
            dispute_shares=row.dispute_shares,
            case=row.card_case and convert(row.card_case, Case),
            is_shared=bool(row.is_shared),
        )
        for row in connection.execute(losses.select().filter_by(shop_id=shop_id, order_id=order_id))
    }


def write_loss(
    connection: Connection, shop_id: ShopId, order_id: OrderId, loss_id: str, **values: object
) -> None:
    """Store a loss's assignment, withdrawal or dispute, whichever comes first."""
    key = {"shop_id": shop_id, "order_id": order_id, "loss_id": loss_id}
    connection.execute(
        insert(losses).values(key | values).on_conflict_do_update(index_elements=list(key), set_=values)
    )


def write_case(connection: Connection, shop_id: ShopId, order_id: OrderId, case: Case) -> None:
    """Store a case as its notices state it. Only `mark_booked` adds what is assigned of it."""
    stated = {name: value for name, value in to_builtins(case).items() if name != "assigned_minor"}
    write_loss(connection, shop_id, order_id, case.case_id, card_case=stated, asks_for_sellers=True)


def mark_waiting(connection: Connection, shop_id: ShopId, order_id: OrderId, *, now: datetime) -> bool:
    """Record that an order may have to be booked again for its losses; False if it has none."""
    statement = text(f"UPDATE losses SET waits_since = coalesce(waits_since, :now) WHERE {_OF_ORDER}")
    return bool(connection.execute(statement, {"shop": shop_id, "order": order_id, "now": now}).rowcount)


def write_cover(connection: Connection, shop_id: ShopId, order_id: OrderId, cover_minor: int) -> None:
    """Record how much payable platform balance an order's losses wait for."""
    connection.execute(
        text(
            f"UPDATE losses SET cover_minor = :minor WHERE {_OF_ORDER}"
            " AND cover_minor IS DISTINCT FROM :minor"
        ),
        {"shop": shop_id, "order": order_id, "minor": cover_minor},
    )


def mark_booked(connection: Connection, shop_id: ShopId, order_id: OrderId, cases: Collection[Case]) -> None:
    """Put all that is stored about an order's losses in force. `cases` have their assignments deducted."""
    amounts = {
        case.case_id: {"amount_minor": case.amount_minor, "assigned_minor": case.assigned_minor}
        for case in cases
        if case.assigned_minor
    }
    connection.execute(
        text(f"""
            UPDATE losses SET waits_since = NULL, cover_minor = NULL, booked_dispute_shares = dispute_shares,
                booked_card_case = card_case || coalesce(CAST(:amounts AS jsonb) -> loss_id, '{{}}'),
                booked_as = CASE WHEN withdrawn_at IS NULL THEN 'standing' ELSE 'withdrawn' END
            WHERE {_OF_ORDER}
        """),
        {"shop": shop_id, "order": order_id, "amounts": json.dumps(amounts)},
    )


def find_orders_to_rebook(connection: Connection, payment_ids: Collection[UUID]) -> list[OrderKey]:
    """Return the card orders with a waiting loss, or with lines but no funding."""
    rows = connection.execute(
        text(f"""
            SELECT shop_id, order_id FROM ({_PAYMENTS}) AS p
            WHERE p.provider IS NOT NULL AND (
                {is_unfunded_sql("p")} AND p.card_rest_minor IS NOT NULL
                OR EXISTS (SELECT FROM losses AS l WHERE (l.shop_id, l.order_id) = (p.shop_id, p.order_id)
                           AND l.waits_since IS NOT NULL))
        """),
        {"ids": uuid_array(payment_ids)},
    )
    return [(row.shop_id, row.order_id) for row in rows]


def count_bookings(connection: Connection, payment_id: UUID) -> int:
    """Return a number that rises with every change to a locked card order's position."""
    query = text("""
        SELECT (SELECT count(*) FROM card_movements WHERE payment_id = :id)
             + (SELECT count(*) FROM card_adjustments WHERE payment_id = :id)
    """)
    return int(connection.execute(query, {"id": payment_id}).scalar_one())
