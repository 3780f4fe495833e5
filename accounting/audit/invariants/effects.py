"""Idempotency invariants: one effect per business key, and every effect from an authentic event."""

from typing import Final

from accounting.audit.invariants.check import Check
from accounting.audit.invariants.conditions import is_ended_by_case_sql
from accounting.audit.invariants.signed_content import CANCELLATION_HASH, LOSSES_ARE_AUTHORIZED
from accounting.audit.invariants.standing_rules import had_term_sql
from accounting.derived_ids import key_id
from accounting.retention.horizon_store import Kind, removed_before_sql
from infra.postgres.lookups import FENCE

# Before these times retention has deleted the signed messages, and the inbox rows of orders and credits.
# `accounting.audit.archives` verifies the rows of that period, so a later row must not rely on one of them.
_MESSAGES_SINCE: Final = removed_before_sql(Kind.MESSAGES)
_INBOX_SINCE: Final = removed_before_sql(Kind.INBOX)

# Label, table, business key, and the condition that selects the rows in which the key is unique.
_BUSINESS_KEYS: Final = (
    ("order", "payments", "shop_id, order_id", "true"),
    ("bank reference", "payments", "shop_id, bank_reference", "state = 'received'"),
    (
        "compared reference",
        "payments",
        "shop_id, reference_key",
        "state = 'received' AND reference_key IS NOT NULL",
    ),
    ("withdrawal", "withdrawals", "shop_id, withdrawal_id", "true"),
    ("statement line", "bank_credits", "bank_id, statement_line", "true"),
    ("debit of statement line", "bank_debits", "bank_id, statement_line", "true"),
    ("dispute", "disputes", "shop_id, dispute_id", "true"),
    ("refund", "refunds", "origin, shop_id, refund_id", "true"),
    ("hold", "holds", "payment_id, seller_id", "true"),
)
_ONE_EFFECT_PER_BUSINESS_KEY = " UNION ALL ".join(
    f"SELECT '{name} ' || concat_ws('/', {key}) AS example, count(*) > 1 AS broken"
    f" FROM {table} WHERE {among} GROUP BY {key}"
    for name, table, key, among in _BUSINESS_KEYS
)

_EFFECTS_COME_FROM_EVENTS = f"""
    SELECT 'order ' || p.shop_id || '/' || p.order_id AS example,
           (i.type, i.content_hash) IS DISTINCT FROM ('order.paid', p.content_hash)
           OR (i.received_at < {_MESSAGES_SINCE} AND p.received_at >= {_MESSAGES_SINCE}) AS broken
    FROM payments AS p
    LEFT JOIN inbox AS i ON (i.source, i.event_id) = ('/shops/' || p.shop_id, p.event_id)
    WHERE p.received_at >= {_INBOX_SINCE}
    UNION ALL
    -- The answer names the event. Its content is only the order's id.
    SELECT 'cancellation ' || p.shop_id || '/' || p.order_id,
           i.content_hash IS DISTINCT FROM {CANCELLATION_HASH}
           AND NOT (e.data ->> 'expired' IS NOT NULL AND p.provider IS NULL
                    AND {had_term_sql("p.shop_id", "unpaid_days", "p.cancelled_at")})
    FROM payments AS p
    LEFT JOIN events AS e ON e.event_id = {key_id("order_closed", "p.shop_id", "p.order_id")}
    LEFT JOIN inbox AS i ON (i.source, i.event_id) = ('/shops/' || p.shop_id, e.data ->> 'event_id')
    WHERE p.cancelled_at IS NOT NULL AND NOT EXISTS (
        SELECT FROM operator_actions
        WHERE (subject, action) = (p.shop_id || '/' || p.order_id, 'order_cancelled'))
    UNION ALL
    SELECT 'withdrawal ' || w.shop_id || '/' || w.withdrawal_id,
           -- Imported withdrawals and payouts for closed shops come from operators and have their own checks.
           w.adopted_at IS NULL
           AND NOT EXISTS (SELECT FROM seller_payouts AS s WHERE s.payout_id = w.payout_id)
           AND (i.type, i.content_hash) IS DISTINCT FROM ('withdrawal.requested', w.content_hash)
    FROM withdrawals AS w
    -- Earlier releases stored seller events without a scope in the source.
    LEFT JOIN inbox AS i ON i.event_id = w.event_id AND i.type = 'withdrawal.requested'
        AND i.source IN ('/shops/' || w.shop_id || '#sellers', '/shops/' || w.shop_id)
    UNION ALL
    SELECT 'dispute ' || d.shop_id || '/' || d.dispute_id,
           CASE WHEN d.case_id IS NULL
                THEN (i.type, i.content_hash) IS DISTINCT FROM ('dispute.opened', d.content_hash)
                -- A freeze, which Holdfast opened for a notice.
                ELSE NOT EXISTS (
                    SELECT FROM card_notices AS n
                    WHERE (n.shop_id, n.order_id, n.case_id, n.event_id, n.content_hash)
                        = (d.shop_id, d.order_id, d.case_id, d.event_id, d.content_hash) {FENCE}) END
    FROM disputes AS d
    LEFT JOIN inbox AS i ON (i.source, i.event_id) = ('/shops/' || d.shop_id, d.event_id)
    UNION ALL
    SELECT r.origin || ' refund ' || r.shop_id || '/' || r.refund_id,
           (i.type, i.content_hash) IS DISTINCT FROM (
               CASE r.origin WHEN 'dispute' THEN 'dispute.resolved' ELSE 'refund.requested' END,
               r.content_hash)
           AND NOT EXISTS (SELECT FROM operator_actions AS o
                           WHERE o.action IN ('refund_adopted', 'refund_requested', 'dispute_resolved')
                             AND o.details ->> 'refund_key' = r.refund_key::text)
    FROM refunds AS r
    LEFT JOIN inbox AS i ON (i.source, i.event_id) = ('/shops/' || r.shop_id, r.event_id)
    UNION ALL
    {LOSSES_ARE_AUTHORIZED}
"""

# Rows without an event id are matched by content hash. Hashed once, since every bank line is looked up.
_LINES_COME_FROM_BANKS = f"""
    WITH told AS MATERIALIZED (
        SELECT source, type, content_hash, max(received_at) AS received_at FROM inbox
        WHERE type IN ('bank.credited', 'bank.debited', 'bank.statement_closed', 'dispute.resolved')
        GROUP BY source, type, content_hash
    )
    SELECT line.example,
           told.source IS NULL
           OR (told.received_at < {_MESSAGES_SINCE} AND line.received_at >= {_MESSAGES_SINCE}) AS broken
    FROM (
        SELECT 'credit ' || bank_id || '/' || statement_line AS example, bank_id, 'bank.credited' AS type,
               content_hash, received_at
        FROM bank_credits WHERE part_of IS NULL AND received_at >= {_INBOX_SINCE}
        UNION ALL
        SELECT 'debit ' || bank_id || '/' || statement_line, bank_id, 'bank.debited', content_hash,
               received_at
        FROM bank_debits WHERE part_of IS NULL
        UNION ALL
        SELECT 'statement ' || bank_id || '/' || statement_id, bank_id, 'bank.statement_closed', content_hash,
               received_at
        FROM bank_statements
    ) AS line
    LEFT JOIN told ON (told.source, told.type, told.content_hash)
                    = ('/banks/' || line.bank_id, line.type, line.content_hash)
    UNION ALL
    -- Operators resolve a dispute without an event from the shop.
    SELECT 'resolution of dispute ' || d.shop_id || '/' || d.dispute_id,
           told.source IS NULL AND NOT EXISTS (
               SELECT FROM operator_actions AS o
               WHERE o.subject = d.shop_id || '/' || d.dispute_id AND o.action = 'dispute_resolved')
    FROM disputes AS d
    LEFT JOIN told ON (told.source, told.type, told.content_hash)
                    = ('/shops/' || d.shop_id, 'dispute.resolved', d.resolution_hash)
    WHERE d.state = 'resolved' AND NOT {is_ended_by_case_sql("d")}
"""

# Until `migrate --finalize`, processes of the previous release accepted events without storing the messages.
_EVENTS_HAVE_THEIR_MESSAGES = f"""
    SELECT i.source || ' ' || i.event_id AS example,
           CASE WHEN i.proof_id IS NULL THEN coalesce(i.received_at > d.signed_since, false)
                ELSE m.events IS DISTINCT FROM counted.events END AS broken
    FROM inbox AS i
    LEFT JOIN deployment AS d ON d.deployment_id = 1
    LEFT JOIN signed_messages AS m ON m.proof_id = i.proof_id
    LEFT JOIN (SELECT proof_id, count(*) AS events FROM inbox GROUP BY proof_id) AS counted
        ON counted.proof_id = i.proof_id
    WHERE i.received_at >= {_MESSAGES_SINCE}
"""

# The relay verifies and drops encrypted payloads within minutes; the guarantee is one week.
_NOTHING_SEALED_IS_KEPT = """
    SELECT 'signed messages ' || proof_id AS example,
           proven_at IS NULL AND received_at < transaction_timestamp() - interval '7 days' AS broken
    FROM signed_messages WHERE is_sealed
"""

CHECKS: Final = (
    Check(
        6,
        "one_effect_per_business_key",
        "no order, hold, withdrawal, dispute, refund or statement line is duplicated",
        _ONE_EFFECT_PER_BUSINESS_KEY,
    ),
    Check(
        6,
        "effects_come_from_events",
        "every effect has an authentic event with exactly the same content",
        _EFFECTS_COME_FROM_EVENTS,
    ),
    Check(
        6,
        "lines_come_from_banks",
        "every credit, debit, statement and resolution has an event with exactly the same content",
        _LINES_COME_FROM_BANKS,
    ),
    Check(
        6,
        "events_have_their_messages",
        "every event has its stored signed message, and each message has exactly its events",
        _EVENTS_HAVE_THEIR_MESSAGES,
    ),
    Check(
        6,
        "nothing_sealed_is_kept",
        "encrypted payloads were verified and deleted within 7 days",
        _NOTHING_SEALED_IS_KEPT,
    ),
)
