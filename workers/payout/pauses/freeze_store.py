"""SQL for seller freezes: a frozen seller still receives money, but gets no payouts."""

from dataclasses import asdict, dataclass
from datetime import datetime
from typing import TYPE_CHECKING, NamedTuple
from uuid import UUID

from sqlalchemy import Connection, insert, select, text, update

from accounting.actions.store import call
from infra.postgres.tables import seller_freezes
from ledger.ids import SellerId, ShopId, new_id

if TYPE_CHECKING:
    from schemas.outgoing import FreezeReason


def is_frozen_sql(shop: str, seller: str) -> str:
    """SQL for whether a seller is frozen, given SQL expressions for the shop and the seller."""
    return (
        "EXISTS (SELECT FROM seller_freezes AS standing"
        f" WHERE (standing.shop_id, standing.seller_id) = ({shop}, {seller}) AND standing.ended_at IS NULL)"
    )


def awaits_unfreezing_sql(withdrawal: str) -> str:
    """SQL for whether a withdrawal waits only for a freeze to end, whatever reason its shop was given."""
    return (
        f"({withdrawal}.state = 'pending' AND {withdrawal}.pending_reason <> 'cooling_off'"
        f" AND {withdrawal}.over_limit IS NULL)"
    )


@dataclass(frozen=True, slots=True)
class ActiveFreeze:
    freeze_id: UUID
    reason: FreezeReason
    is_silent: bool
    frozen_at: datetime


def find_freeze(connection: Connection, shop_id: ShopId, seller_id: SellerId) -> ActiveFreeze | None:
    query = select(seller_freezes).filter_by(shop_id=shop_id, seller_id=seller_id, ended_at=None)
    row = connection.execute(query).one_or_none()
    if row is None:
        return None
    # Commands that only read import this module, and would build every outbound event's model.
    from schemas.outgoing import FreezeReason  # noqa: PLC0415

    return ActiveFreeze(row.freeze_id, FreezeReason(row.reason), row.is_silent, row.frozen_at)


def insert_freeze(connection: Connection, shop_id: ShopId, seller_id: SellerId, freeze: ActiveFreeze) -> None:
    connection.execute(insert(seller_freezes).values(shop_id=shop_id, seller_id=seller_id, **asdict(freeze)))


def end_freeze(connection: Connection, freeze_id: UUID, *, now: datetime) -> None:
    connection.execute(update(seller_freezes).filter_by(freeze_id=freeze_id).values(ended_at=now))


@dataclass(frozen=True, slots=True)
class FrozenSeller:
    """A seller's active freeze, as `holdfast seller frozen --json` prints it."""

    shop: ShopId
    seller: SellerId
    frozen_at: datetime
    reason: str
    silent: bool


def find_frozen_sellers(
    connection: Connection, shop_id: ShopId | None, seller_id: SellerId | None = None
) -> list[FrozenSeller]:
    """Return active freezes, optionally of one shop or seller, the latest first."""
    f = seller_freezes.c
    query = select(
        f.shop_id.label("shop"),
        f.seller_id.label("seller"),
        f.frozen_at,
        f.reason,
        f.is_silent.label("silent"),
    ).where(f.ended_at.is_(None))
    if shop_id is not None:
        query = query.where(f.shop_id == shop_id)
    if seller_id is not None:
        query = query.where(f.seller_id == seller_id)
    return [
        FrozenSeller(**row._asdict())
        for row in connection.execute(query.order_by(f.frozen_at.desc(), f.freeze_id))
    ]


class FrozenWithdrawal(NamedTuple):
    payout_id: UUID
    withdrawal_id: str
    amount_minor: int
    currency: str
    destination_id: str


def find_pending(connection: Connection, shop_id: ShopId, seller_id: SellerId) -> list[FrozenWithdrawal]:
    """Return the pending withdrawals that wait only for a freeze to end."""
    rows = connection.execute(
        text(f"""
            SELECT payout_id, withdrawal_id, amount_minor, currency, destination_id FROM withdrawals AS w
            WHERE (w.shop_id, w.seller_id) = (:shop, :seller) AND {awaits_unfreezing_sql("w")}
            ORDER BY w.payout_id
        """),
        {"shop": shop_id, "seller": seller_id},
    )
    return [FrozenWithdrawal(**row._asdict()) for row in rows]


def find_unsent(connection: Connection, shop_id: ShopId, seller_id: SellerId) -> list[UUID]:
    """Return the payout ids of a seller's transfers that were not submitted yet."""
    unsent = connection.scalars(
        text("""
            SELECT t.payout_id FROM withdrawals AS w JOIN transfers AS t ON t.payout_id = w.payout_id
            WHERE (w.shop_id, w.seller_id) = (:shop, :seller) AND w.state = 'accepted' AND t.state = 'ready'
            ORDER BY t.payout_id
        """),
        {"shop": shop_id, "seller": seller_id},
    )
    return list(unsent)


def freeze_directly(
    connection: Connection,
    shop_id: ShopId,
    seller_id: SellerId,
    *,
    reason: FreezeReason,
    is_silent: bool,
    by: str,
    why: str,
) -> bool:
    """
    Freeze a seller with an operator's login; False if the same freeze is already active.

    The database function logs the action, and emits `seller.frozen` unless the freeze is silent.
    """
    function = text("SELECT freeze_seller(:shop, :seller, :id, :reason, :silent, :by, :why)")
    freeze = {
        "shop": shop_id,
        "seller": seller_id,
        "id": new_id(),
        "reason": reason.value,
        "silent": is_silent,
    }
    return bool(call(connection, function, {**freeze, "by": by, "why": why}))
