"""The escrow worker's SQL for disputes and refunds."""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import NamedTuple
from uuid import UUID

from sqlalchemy import Connection, select, text

from accounting.facts import is_funded_sql, lacks_money_sql, owes_money_sql
from accounting.reconciliation.open_transfers import is_sent_transfer_sql
from accounting.reconciliation.settlement_store import awaits_cover_sql
from accounting.reconciliation.suspense import is_unmatched_credit_sql
from infra.postgres.bulk import insert_rows
from infra.postgres.lookups import FENCE, filter_sql, lookup_sql
from infra.postgres.references import comparable_sql
from infra.postgres.tables import dispute_holds, disputes, refunds
from ledger.ids import OrderId, SellerId, ShopId
from ledger.states import HoldState
from workers.business_keys import OrderKey, StoredRequest
from workers.escrow.disputes.decisions import OrderMoney, ProtectedHold

# The second part is the shop's own id of the dispute, or of the refund request.
DisputeKey = tuple[ShopId, str]
RefundRequestKey = tuple[ShopId, str]

_SHOPS = "CAST(:shops AS text[])"
_IDS = "CAST(:ids AS text[])"
_ORDERS = lookup_sql("payments", "payment_id", {"shop_id": _SHOPS, "order_id": _IDS})
_DISPUTES = lookup_sql("disputes", "dispute_key", {"shop_id": _SHOPS, "dispute_id": _IDS})
_HOLDS = lookup_sql("holds", "hold_id", {"payment_id": "CAST(:ids AS uuid[])"})


@dataclass(frozen=True, slots=True)
class DisputedOrder:
    payment_id: UUID
    shop_id: ShopId
    order_id: OrderId
    currency: str
    funded: bool
    cancelled: bool
    # Its payment provider has taken some or all of it back.
    is_reduced_card: bool = False
    is_card: bool = False
    # Its settlement lines have left something other than a fully funded order.
    has_card_difference: bool = False
    has_cases: bool = False


@dataclass(frozen=True, slots=True)
class NewDispute:
    dispute_key: UUID
    shop_id: ShopId
    dispute_id: str
    order_id: OrderId
    event_id: str
    content_hash: bytes
    complaint: str
    state: str
    reason: str | None
    opened_at: datetime
    case_id: str | None = None


@dataclass(frozen=True, slots=True)
class Dispute:
    """A locked dispute."""

    dispute_key: UUID
    shop_id: ShopId
    dispute_id: str
    order_id: OrderId
    content_hash: bytes
    state: str
    resolution_hash: bytes | None


def find_dispute(connection: Connection, shop_id: ShopId, dispute_id: str) -> StoredRequest | None:
    """Return the id of the event that opened a dispute, and the event's stored fields."""
    row = connection.execute(
        text("""
            SELECT event_id, order_id, complaint FROM disputes
            WHERE (shop_id, dispute_id) = (:shop, :dispute)
        """),
        {"shop": shop_id, "dispute": dispute_id},
    ).one_or_none()
    if row is None:
        return None
    return StoredRequest(row.event_id, {"order_id": row.order_id, "reason": row.complaint})


def find_refund(connection: Connection, shop_id: ShopId, refund_id: str) -> StoredRequest | None:
    """Return the id of the event that requested a refund, and the refund's order."""
    row = connection.execute(
        text("""
            SELECT event_id, order_id FROM refunds
            WHERE (shop_id, origin, refund_id) = (:shop, 'refund', :refund)
        """),
        {"shop": shop_id, "refund": refund_id},
    ).one_or_none()
    return None if row is None else StoredRequest(row.event_id, {"order_id": row.order_id})


def find_whether_held(connection: Connection, keys: Collection[OrderKey]) -> dict[OrderKey, bool]:
    """Return for each received order whether its holds are booked; other orders are left out."""
    rows = connection.execute(
        text("""
            SELECT p.shop_id, p.order_id,
                   (SELECT true FROM holds WHERE payment_id = p.payment_id LIMIT 1) AS held
            FROM unnest(CAST(:shops AS text[]), CAST(:orders AS text[])) AS given(shop_id, order_id)
            CROSS JOIN LATERAL (
                SELECT * FROM payments WHERE (shop_id, order_id) = (given.shop_id, given.order_id) LIMIT 1
            ) AS p
            WHERE p.state = 'received'
        """),
        {"shops": [shop for shop, _ in keys], "orders": [order for _, order in keys]},
    )
    return {(row.shop_id, row.order_id): bool(row.held) for row in rows}


def find_bank_references(connection: Connection, keys: Collection[OrderKey]) -> dict[OrderKey, str]:
    """Return the bank reference of each known order."""
    lookup = lookup_sql(
        "payments", "shop_id, order_id, bank_reference", {"shop_id": _SHOPS, "order_id": _IDS}
    )
    rows = connection.execute(
        text(lookup), {"shops": [shop for shop, _ in keys], "ids": [order for _, order in keys]}
    )
    return {(row.shop_id, row.order_id): row.bank_reference for row in rows}


def find_refundable_sellers(
    connection: Connection, keys: Collection[OrderKey]
) -> dict[OrderKey, set[SellerId]]:
    """Return, by order, the sellers whose hold is released under terms that allow refunds after that."""
    found: dict[OrderKey, set[SellerId]] = {}
    for row in connection.execute(
        text(f"""
            SELECT h.shop_id, h.order_id, h.seller_id FROM ({_ORDERS}) AS p
            CROSS JOIN LATERAL (SELECT * FROM holds WHERE payment_id = p.payment_id {FENCE}) AS h
            WHERE h.released_at IS NOT NULL AND h.refund_days IS NOT NULL
        """),
        {"shops": [shop for shop, _ in keys], "ids": [order for _, order in keys]},
    ):
        found.setdefault((row.shop_id, row.order_id), set()).add(row.seller_id)
    return found


def find_known_disputes(connection: Connection, keys: Collection[DisputeKey]) -> set[DisputeKey]:
    """Return those of the disputes that are booked, in any state."""
    rows = connection.execute(
        text("""
            SELECT shop_id, dispute_id
            FROM unnest(CAST(:shops AS text[]), CAST(:ids AS text[])) AS given(shop_id, dispute_id)
            JOIN disputes USING (shop_id, dispute_id)
        """),
        {"shops": [shop for shop, _ in keys], "ids": [id_ for _, id_ in keys]},
    )
    return {(row.shop_id, row.dispute_id) for row in rows}


def lock_orders(
    connection: Connection, keys: Iterable[OrderKey], *, exclusive: bool = False
) -> dict[OrderKey, DisputedOrder]:
    """
    Share-lock received orders in id order, so their funding cannot change until the transaction ends.

    A refund that must wait for its credit is therefore visible when the credit is booked. A cancellation
    changes the order, as does a refund that takes over a card's chargeback. They need the `exclusive` lock
    from the start: upgrading a shared one could deadlock.
    """
    ordered = sorted(set(keys))
    return {
        (row.shop_id, row.order_id): DisputedOrder(**row._asdict())
        for row in connection.execute(
            text(f"""
                SELECT payment_id, shop_id, order_id, currency, {is_funded_sql("payments")} AS funded,
                       cancelled_at IS NOT NULL AS cancelled,
                       provider IS NOT NULL AND (missing_minor > 0 OR charged_back_at IS NOT NULL)
                           AS is_reduced_card,
                       provider IS NOT NULL AS is_card,
                       card_rest_minor IS NOT NULL
                           AND ({lacks_money_sql("payments")} OR card_rest_minor < 0)
                           AS has_card_difference,
                       provider IS NOT NULL AND EXISTS (
                           SELECT FROM losses AS l
                           WHERE (l.shop_id, l.order_id) = (payments.shop_id, payments.order_id)
                             AND card_case IS NOT NULL {FENCE}) AS has_cases
                FROM payments
                WHERE payment_id = ANY(ARRAY({_ORDERS})) AND {filter_sql("state = 'received'")}
                ORDER BY payment_id FOR {"UPDATE" if exclusive else "SHARE"}
            """),
            {"shops": [shop for shop, _ in ordered], "ids": [order for _, order in ordered]},
        )
    }


def lock_holds_of(
    connection: Connection, payment_ids: Iterable[UUID]
) -> dict[UUID, dict[UUID, ProtectedHold]]:
    """
    Lock all holds of some payments, in id order as releases do; return them by payment and id.

    These locks give the caller exclusive control over the money in the holds.
    """
    ids = list(payment_ids)
    connection.execute(
        text(f"SELECT 1 FROM holds WHERE hold_id = ANY(ARRAY({_HOLDS})) ORDER BY hold_id FOR UPDATE"),
        {"ids": ids},
    )
    found: dict[UUID, dict[UUID, ProtectedHold]] = {payment_id: {} for payment_id in ids}
    for row in connection.execute(
        text(f"""
            SELECT h.payment_id, h.hold_id, h.seller_id, h.currency, h.state, h.amount_minor,
                   h.refunded_minor, h.taken_back_minor,
                   h.released_at + make_interval(secs => h.refund_days * h.day_seconds) AS refundable_until,
                   ARRAY(SELECT dh.dispute_key FROM dispute_holds AS dh
                         WHERE dh.hold_id = h.hold_id
                           AND (SELECT state FROM disputes WHERE dispute_key = dh.dispute_key) = 'open'
                   ) AS disputes
            FROM holds AS h WHERE h.hold_id = ANY(ARRAY({_HOLDS})) ORDER BY h.hold_id
        """),
        {"ids": ids},
    ):
        found[row.payment_id][row.hold_id] = ProtectedHold(
            hold_id=row.hold_id,
            seller_id=row.seller_id,
            currency=row.currency,
            state=HoldState(row.state),
            amount_minor=row.amount_minor,
            refunded_minor=row.refunded_minor,
            disputes=frozenset(row.disputes),
            refundable_until=row.refundable_until,
            taken_back_minor=row.taken_back_minor,
        )
    return found


def find_order_money(connection: Connection, payment_id: UUID) -> OrderMoney:
    """
    Return what has become of a locked order's money.

    A credit in suspense with the order's reference counts until it is returned, whatever its amount.
    """
    row = connection.execute(
        text(f"""
            SELECT {is_funded_sql("p")} OR {awaits_cover_sql("p")} OR EXISTS (
                SELECT FROM (
                    SELECT * FROM bank_credits
                    WHERE {comparable_sql("bank_reference")} = {comparable_sql("p.bank_reference")}
                    UNION ALL
                    SELECT * FROM bank_credits WHERE other_references IS NOT NULL AND payment_id IS NULL
                      AND string_to_array(other_references, ' ') @> ARRAY[p.reference_key]
                    {FENCE}
                ) AS c
                CROSS JOIN LATERAL (
                    SELECT shop_id FROM credit_owners WHERE credit_id = c.credit_id LIMIT 1
                ) AS owner
                WHERE {is_unmatched_credit_sql("c")} AND coalesce(owner.shop_id, p.shop_id) = p.shop_id
            ) AS has_credit,
            p.charged_back_at IS NOT NULL OR EXISTS (
                SELECT FROM bank_credits WHERE freed_from <> '{{}}' AND freed_from && ARRAY[p.payment_id]
            ) AS lost_credit,
            coalesce(r.is_at_bank, false) AS has_refund_at_bank,
            coalesce(r.is_unpaid, false) AS has_unpaid_refund
            FROM payments AS p CROSS JOIN LATERAL (
                SELECT bool_or({is_sent_transfer_sql("refunds")}) AS is_at_bank,
                       bool_or(state IN ('waiting', 'failed') AND {owes_money_sql("refunds")}) AS is_unpaid
                FROM refunds WHERE (shop_id, order_id) = (p.shop_id, p.order_id)
            ) AS r
            WHERE p.payment_id = :id
        """),
        {"id": payment_id},
    ).one()
    return OrderMoney(**row._asdict())


def find_hold_ids(connection: Connection, order: OrderKey, seller_ids: Sequence[str] | None) -> list[UUID]:
    """Return the ids of an order's holds for these sellers; None means all sellers."""
    shop_id, order_id = order
    rows = connection.execute(
        text("""
            SELECT hold_id, seller_id FROM holds
            WHERE payment_id = (SELECT payment_id FROM payments WHERE (shop_id, order_id) = (:shop, :order))
        """),
        {"shop": shop_id, "order": order_id},
    )
    return [row.hold_id for row in rows if seller_ids is None or row.seller_id in seller_ids]


def find_open_disputes(connection: Connection, order: OrderKey) -> list[DisputeKey]:
    shop_id, order_id = order
    open_ = select(disputes.c.dispute_id).filter_by(shop_id=shop_id, order_id=order_id, state="open")
    return [(shop_id, dispute_id) for dispute_id in connection.scalars(open_)]


def cancel_disputes(connection: Connection, order: DisputedOrder) -> None:
    connection.execute(
        text("""
            UPDATE disputes SET state = 'cancelled'
            WHERE (shop_id, order_id) = (:shop, :order) AND state = 'open'
        """),
        {"shop": order.shop_id, "order": order.order_id},
    )


def lock_disputes(connection: Connection, keys: Iterable[DisputeKey]) -> dict[DisputeKey, Dispute]:
    """Lock known disputes in key order."""
    ordered = sorted(set(keys))
    return {
        (row.shop_id, row.dispute_id): Dispute(
            dispute_key=row.dispute_key,
            shop_id=row.shop_id,
            dispute_id=row.dispute_id,
            order_id=row.order_id,
            content_hash=bytes(row.content_hash),
            state=row.state,
            resolution_hash=bytes(row.resolution_hash) if row.resolution_hash is not None else None,
        )
        for row in connection.execute(
            text(f"""
                SELECT dispute_key, shop_id, dispute_id, order_id, content_hash, state, resolution_hash
                FROM disputes WHERE dispute_key = ANY(ARRAY({_DISPUTES}))
                ORDER BY shop_id, dispute_id FOR UPDATE
            """),
            {"shops": [shop for shop, _ in ordered], "ids": [id_ for _, id_ in ordered]},
        )
    }


def insert_dispute(connection: Connection, row: NewDispute, hold_ids: Sequence[UUID]) -> bool:
    """Book a dispute and the holds that it froze; False if its id was inserted concurrently."""
    written = insert_rows(
        connection,
        disputes,
        [{name: getattr(row, name) for name in row.__slots__}],
        skip_existing=True,
        returning=("dispute_key",),
    )
    if written:
        insert_rows(
            connection,
            dispute_holds,
            [{"dispute_key": row.dispute_key, "hold_id": hold_id} for hold_id in hold_ids],
        )
    return bool(written)


def mark_resolved(
    connection: Connection,
    dispute_key: UUID,
    *,
    resolution_hash: bytes,
    now: datetime,
    new_period: bool | None = None,
) -> None:
    connection.execute(
        text("""
            UPDATE disputes
            SET state = 'resolved', resolved_at = :now, resolution_hash = :hash, new_period = :new_period
            WHERE dispute_key = :key
        """),
        {"key": dispute_key, "hash": resolution_hash, "now": now, "new_period": new_period},
    )


def find_disputed_holds(connection: Connection, dispute_key: UUID) -> set[UUID]:
    return {
        row.hold_id
        for row in connection.execute(
            text("SELECT hold_id FROM dispute_holds WHERE dispute_key = :key"), {"key": dispute_key}
        )
    }


def find_refund_contents(
    connection: Connection, keys: Iterable[RefundRequestKey]
) -> dict[RefundRequestKey, bytes]:
    """Return the content hash of each known refund request."""
    ordered = sorted(set(keys))
    return {
        (row.shop_id, row.refund_id): bytes(row.content_hash)
        for row in connection.execute(
            text("""
                SELECT shop_id, refund_id, content_hash FROM refunds
                WHERE origin = 'refund' AND (shop_id, refund_id) IN (
                    SELECT * FROM unnest(CAST(:shops AS text[]), CAST(:ids AS text[]))
                )
            """),
            {"shops": [shop for shop, _ in ordered], "ids": [id_ for _, id_ in ordered]},
        )
    }


class Opening(NamedTuple):
    order_id: OrderId
    opened_at: datetime
    case_id: str | None


def find_opening(connection: Connection, shop_id: ShopId, dispute_id: str) -> Opening | None:
    opening = select(*disputes.c["order_id", "opened_at", "case_id"])
    row = connection.execute(opening.filter_by(shop_id=shop_id, dispute_id=dispute_id)).one_or_none()
    return None if row is None else Opening(**row._asdict())


def is_resolved_as(connection: Connection, shop_id: ShopId, dispute_id: str, content_hash: bytes) -> bool:
    """Return whether a dispute was resolved by an event with this content."""
    resolved = select(disputes.c.dispute_key).filter_by(
        shop_id=shop_id, dispute_id=dispute_id, state="resolved", resolution_hash=content_hash
    )
    return connection.scalar(resolved) is not None


def has_new_period(connection: Connection, shop_id: ShopId, dispute_id: str) -> bool:
    """Return whether a dispute's resolution has asked for a full new period."""
    asked = select(disputes.c.new_period).filter_by(shop_id=shop_id, dispute_id=dispute_id)
    return bool(connection.scalar(asked))


def is_refunded_as(connection: Connection, shop_id: ShopId, refund_id: str, content_hash: bytes) -> bool:
    """Return whether a refund request with this content was accepted."""
    requested = select(refunds.c.refund_key).filter_by(
        shop_id=shop_id, origin="refund", refund_id=refund_id, content_hash=content_hash
    )
    return connection.scalar(requested.where(refunds.c.state != "rejected")) is not None


class RefundOutcome(NamedTuple):
    state: str
    reason: str | None
    currency: str | None


def find_refund_outcome(
    connection: Connection, refund_key: UUID, *, lock: bool = False
) -> RefundOutcome | None:
    outcome = select(refunds.c.state, refunds.c.reason, refunds.c.currency).filter_by(refund_key=refund_key)
    row = connection.execute(outcome.with_for_update() if lock else outcome).one_or_none()
    return None if row is None else RefundOutcome(**row._asdict())
