"""SQL for notices. The caller has locked the order of each notice that it attaches or applies."""

from collections.abc import Collection
from datetime import datetime, timedelta
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, func, select, text, update
from sqlalchemy.dialects.postgresql import insert

from infra.messaging.ingress import InboundEvent
from infra.postgres.advisory_locks import lock_names
from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import FENCE, lookup_sql
from infra.postgres.tables import card_notices, payments, shops
from ledger.cards.cases import NOTICE_EXPIRY_DAYS
from ledger.ids import ShopId, key_id
from schemas.notices import NoticeReported
from workers.business_keys import OrderKey
from workers.escrow.disputes.store import DisputedOrder
from workers.escrow.holds.release_conditions_store import is_early_notice_sql

# The shop, its provider, and the provider's reference of the payment.
CardPaymentKey = tuple[ShopId, str, str]

_N: Final = card_notices.c
_PAYMENTS: Final = lookup_sql("payments", "shop_id, order_id", {"payment_id": "CAST(:ids AS uuid[])"})


def _has_trusted_key_sql(notice: str) -> str:
    return f"""NOT EXISTS (
        SELECT FROM sender_keys AS k WHERE k.key_id = {notice}.key_id AND k.revoked_at IS NOT NULL)"""


def _notice_key(event: InboundEvent) -> UUID:
    return key_id("notice", event.sender_id, event.content_hash.hex())


def lock_payment_references(connection: Connection, keys: Collection[CardPaymentKey]) -> None:
    """Lock the notices of some card payments, which may lack an order; before other locks."""
    lock_names(connection, "notices", [" ".join(key) for key in keys])


def find_order_keys(connection: Connection, payment_ids: Collection[UUID]) -> list[OrderKey]:
    rows = connection.execute(text(_PAYMENTS), {"ids": uuid_array(payment_ids)})
    return [(row.shop_id, row.order_id) for row in rows]


def count_other_notices(connection: Connection, event: InboundEvent, data: NoticeReported) -> int:
    """Return how many notices with other content the payment has."""
    query = select(func.count()).where(
        (_N.provider == data.provider) & (_N.provider_reference == data.provider_reference),
        _N.notice_key != _notice_key(event),
    )
    return int(connection.execute(query).scalar_one())


def insert_notice(
    connection: Connection, event: InboundEvent, data: NoticeReported, *, sent_at: datetime, now: datetime
) -> None:
    """Store a notice. A repeat of its content only renews one that waits."""
    row = {
        "notice_key": _notice_key(event),
        "shop_id": event.sender_id,
        "event_id": event.envelope.id,
        "content_hash": event.content_hash,
        "amount_minor": data.amount,
        "key_id": event.message.key_id if event.message else None,
        "sent_at": sent_at,
        "received_at": now,
    } | data.model_dump(exclude={"amount", "occurred_at"}, exclude_none=True)
    connection.execute(
        insert(card_notices)
        .values(row | {"occurred_at": data.occurred_at})
        .on_conflict_do_update(
            index_elements=["notice_key"],
            set_={"received_at": now, "key_id": row["key_id"]},
            where=_N.applied_at.is_(None),
        )
    )


def attach_notices(connection: Connection, order: DisputedOrder) -> None:
    """Give an order the notices of its payment, except those that had expired when it arrived."""
    p = payments.c
    connection.execute(
        update(card_notices)
        .where(p.payment_id == order.payment_id, _N.order_id.is_(None), _N.shop_id == p.shop_id)
        .where(_N.provider == p.provider, _N.provider_reference == p.provider_reference)
        .where(_N.received_at > p.received_at - timedelta(days=NOTICE_EXPIRY_DAYS))
        .values(order_id=order.order_id)
    )


def mark_applied(connection: Connection, order: DisputedOrder, *, now: datetime) -> None:
    waiting = update(card_notices).filter_by(shop_id=order.shop_id, order_id=order.order_id, applied_at=None)
    connection.execute(waiting.where(text(_has_trusted_key_sql("card_notices"))).values(applied_at=now))


def is_shop_active(connection: Connection, shop_id: ShopId) -> bool:
    return bool(connection.scalar(select(shops.c.state).filter_by(shop_id=shop_id)) == "active")


def find_orders_to_update(connection: Connection, *, limit: int) -> list[UUID]:
    """
    Return the held orders with a notice that can take effect now, or with a freeze that may have ended.

    The first are notices that preceded their order, or waited for their shop. For the others, a line or a
    refund has changed since the freeze was last checked.
    """
    query = text(f"""
        SELECT p.payment_id FROM card_notices AS n
        CROSS JOIN LATERAL (
            SELECT * FROM payments
            WHERE (provider, provider_reference) = (n.provider, n.provider_reference) AND state = 'received'
            {FENCE}
        ) AS p
        WHERE {is_early_notice_sql("n")}
          AND p.shop_id = n.shop_id AND EXISTS (SELECT FROM holds WHERE payment_id = p.payment_id)
        UNION
        SELECT p.payment_id FROM card_notices AS n JOIN shops AS s USING (shop_id)
        JOIN payments AS p USING (shop_id, order_id)
        WHERE n.order_id IS NOT NULL AND n.applied_at IS NULL AND s.state = 'active'
          AND {_has_trusted_key_sql("n")}
        UNION
        SELECT p.payment_id FROM disputes AS d JOIN payments AS p USING (shop_id, order_id)
        WHERE d.state = 'open' AND d.awaits_line_since IS NOT NULL AND d.checked_at < greatest(
            (SELECT max(changed_at) FROM settlement_lines
             WHERE (provider, order_reference) = (p.provider, p.provider_reference)),
            (SELECT max(touched_at) FROM refunds WHERE (shop_id, order_id) = (p.shop_id, p.order_id)))
        LIMIT :limit
    """)
    return list(connection.scalars(query, {"limit": limit}))
