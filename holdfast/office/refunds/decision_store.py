"""SQL for operators' refunds: an order's other refunds, and those that a card's provider lacks."""

from typing import Final, NamedTuple
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.facts import left_of_hold_sql
from infra.postgres.lookups import FENCE
from ledger.ids import OrderId, SellerId, ShopId
from workers.escrow.disputes.operator_decisions import OrderRefunds, next_refund_id


def provider_refunds_sql(payment: str) -> str:
    """SQL for how much a card order's provider has refunded, by its notices or by its lines."""
    return f"""greatest(
        (SELECT coalesce(sum(amount_minor) FILTER (WHERE outcome = 'refunded'), 0) FROM (
            SELECT DISTINCT ON (case_id) outcome, amount_minor FROM card_notices
            WHERE (provider, provider_reference) = ({payment}.provider, {payment}.provider_reference)
              AND kind = 'refund' AND currency = {payment}.currency
            ORDER BY case_id, occurred_at DESC, outcome = 'failed' DESC) AS latest),
        (SELECT coalesce(-sum(gross_minor), 0) FROM settlement_lines
         WHERE (provider, order_reference) = ({payment}.provider, {payment}.provider_reference)
           AND kind IN ('refund', 'refund_reversal') AND state = 'applied' AND NOT is_for_shop))"""


def find_order_refunds(connection: Connection, shop_id: ShopId, order_id: OrderId) -> OrderRefunds | None:
    rows = connection.execute(
        text(f"""
            SELECT p.currency, p.provider, {provider_refunds_sql("p")} AS provider_minor,
                   r.origin, r.refund_id,
                   (SELECT json_object_agg(seller_id, amount_minor - cancelled_minor) FROM refund_parts
                    WHERE refund_key = r.refund_key) AS parts_minor
            FROM payments AS p LEFT JOIN LATERAL (
                SELECT * FROM refunds
                WHERE payment_id = p.payment_id AND state NOT IN ('rejected', 'cancelled') {FENCE}
            ) AS r ON true
            WHERE (p.shop_id, p.order_id) = (:shop, :order) AND p.state = 'received'
            ORDER BY r.requested_at, r.refund_id
        """),
        {"shop": shop_id, "order": order_id},
    ).all()
    if not rows:
        return None
    return OrderRefunds(
        currency=rows[0].currency,
        is_card=rows[0].provider is not None,
        parts_minor={f"{row.origin} {row.refund_id}": row.parts_minor for row in rows if row.origin},
        provider_minor=int(rows[0].provider_minor),
    )


def find_next_refund_id(connection: Connection, shop_id: str, order_id: str) -> str:
    """Return the id for operators' next refund of an order."""
    query = text("SELECT refund_id FROM refunds WHERE (shop_id, order_id) = (:shop, :order)")
    return next_refund_id(order_id, connection.scalars(query, {"shop": shop_id, "order": order_id}).all())


def find_shop_disputes(
    connection: Connection, shop_id: ShopId, order_id: OrderId
) -> dict[str, set[SellerId]]:
    """Return the open disputes that the shop has opened, each with the sellers whose money it freezes."""
    rows = connection.execute(
        text("""
            SELECT d.dispute_id, array_agg(h.seller_id) AS seller_ids
            FROM disputes AS d JOIN dispute_holds USING (dispute_key) JOIN holds AS h USING (hold_id)
            WHERE (d.shop_id, d.order_id) = (:shop, :order) AND d.state = 'open' AND d.case_id IS NULL
              AND h.state = 'frozen'
            GROUP BY d.dispute_id ORDER BY d.dispute_id
        """),
        {"shop": shop_id, "order": order_id},
    )
    return {row.dispute_id: set(row.seller_ids) for row in rows}


def find_frozen(connection: Connection, dispute_key: UUID) -> dict[SellerId, int]:
    """Return what refunds have left of each disputed share, in minor units; a chargeback may be undone."""
    rows = connection.execute(
        text(f"""
            SELECT h.seller_id, {left_of_hold_sql("h")} + h.taken_back_minor AS left_minor
            FROM dispute_holds JOIN holds AS h USING (hold_id) WHERE dispute_key = :key
        """),
        {"key": dispute_key},
    )
    return {row.seller_id: row.left_minor for row in rows}


def sum_decided_alone(connection: Connection, operator: str, currency: str) -> int:
    """Return the minor units that an operator's decisions without an approver count as, in this UTC day."""
    query = text("""
        SELECT coalesce(sum(CAST(details ->> 'limit_used' AS bigint)), 0) FROM operator_actions
        WHERE details ->> 'limit_used' IS NOT NULL AND details ->> 'currency' = :currency
          AND operator = :operator AND acted_at >= date_trunc('day', statement_timestamp(), 'UTC')
    """)
    return int(connection.execute(query, {"operator": operator, "currency": currency}).scalar_one())


def _is_dismissed_sql(action: str) -> str:
    """SQL: operators have dealt with the refund that this action decided."""
    return f"""EXISTS (
        SELECT FROM operator_actions AS later
        WHERE later.details ->> 'refund_key' = {action}.details ->> 'refund_key'
          AND later.action IN ('refund_dismissed', 'refund_cancelled', 'refund_settled_by_hand') {FENCE})"""


# The card refunds `t` that operators decided over a day ago, and of which the provider shows no sign. The
# refund's state does not count: a chargeback settles it too, although it may concern another item.
UNMADE_CARD_REFUNDS: Final = f"""
    operator_actions AS a
    CROSS JOIN LATERAL (
        SELECT * FROM refunds WHERE refund_key = CAST(a.details ->> 'refund_key' AS uuid) {FENCE}) AS t
    CROSS JOIN LATERAL (SELECT * FROM payments WHERE payment_id = t.payment_id {FENCE}) AS p
    WHERE a.details ->> 'provider_total' IS NOT NULL
      AND a.acted_at BETWEEN statement_timestamp() - interval '180 days'
                         AND statement_timestamp() - interval '1 day'
      AND t.state <> 'cancelled' AND NOT {_is_dismissed_sql("a")}
      AND {provider_refunds_sql("p")} < CAST(a.details ->> 'provider_total' AS bigint)
"""


class Reminder(NamedTuple):
    order_id: OrderId
    is_dismissed: bool


def find_reminder(connection: Connection, refund_key: UUID) -> Reminder | None:
    """Return the state of a refund's to-do item; None unless it is a card refund that operators decided."""
    query = text(f"""
        SELECT a.details ->> 'order' AS order_id, {_is_dismissed_sql("a")} AS is_dismissed
        FROM operator_actions AS a
        WHERE a.details ->> 'refund_key' = :key AND a.details ->> 'provider_total' IS NOT NULL
    """)
    row = connection.execute(query, {"key": str(refund_key)}).first()
    return None if row is None else Reminder(**row._asdict())
