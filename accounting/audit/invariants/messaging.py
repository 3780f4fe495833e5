"""Messaging invariants: every fact has its event, every inbound event its answer, and all are published."""

from typing import Final

from accounting.audit.invariants.check import BOUND, Check, listed
from accounting.derived_ids import attempt_suffix, derived_id, key_id
from accounting.retention.horizon_store import Kind, removed_before_sql
from infra.postgres.tables import IS_ANSWER
from schemas.answers import KEPT_DAYS
from schemas.inbound import INBOUND
from schemas.questions import Question

# Answers to queries are deleted after a retention period.
_QUESTIONS: Final = listed([type_ for type_, model in INBOUND.items() if issubclass(model, Question)])
# The reason for waiting that the shop of a withdrawal `w` receives.
_REPORTED_REASON = (
    "CASE WHEN w.pending_reason = 'over_limit'"
    " AND w.over_limit IN ('password_changed', 'name_mismatch', 'account_refused', 'new_after_reset')"
    " THEN 'under_review' ELSE w.pending_reason END"
)
_WITHDRAWAL_ANSWER: Final = key_id("withdrawal_answer", "shop_id", "withdrawal_id")
_WITHDRAWAL_ANSWER_OF_W: Final = key_id("withdrawal_answer", "w.shop_id", "w.withdrawal_id")

_ORDER_FUNDED: Final = derived_id("'order_funded'", "coalesce(c.combined_with, c.match_id, c.credit_id)")

# Retention may have deleted `order.funded` and `hold.released` before this. The hash chain says which.
_KEPT_SINCE: Final = removed_before_sql(Kind.EVENTS)

_EVERY_FACT_HAS_ITS_EVENT = f"""
    WITH facts AS (
        SELECT p.shop_id, {key_id("order_answer", "p.shop_id", "p.order_id")} AS event_id,
               CASE p.state WHEN 'rejected' THEN 'order.rejected' ELSE 'order.held' END AS type
        FROM payments AS p
        WHERE p.state = 'rejected' OR EXISTS (SELECT FROM holds AS h WHERE h.payment_id = p.payment_id)
        UNION ALL
        SELECT p.shop_id, {_ORDER_FUNDED}, 'order.funded'
        FROM bank_credits AS c JOIN payments AS p ON p.payment_id = c.payment_id
        WHERE c.matched_at >= {_KEPT_SINCE}
        UNION ALL
        SELECT p.shop_id, {derived_id("'order_' || told.what", "m.movement_id")}, 'order.' || told.what
        FROM card_movements AS m JOIN payments AS p ON p.payment_id = m.payment_id
        CROSS JOIN LATERAL (
            SELECT CASE WHEN m.amount_minor > 0 THEN 'funded' ELSE 'unfunded' END AS what
        ) AS told
        WHERE told.what = 'unfunded' OR m.moved_at >= {_KEPT_SINCE}
        UNION ALL
        SELECT shop_id, {derived_id("'hold_released'", "hold_id")}, 'hold.released'
        FROM holds WHERE state = 'released' AND coalesce(released_at >= {_KEPT_SINCE}, true)
        UNION ALL
        SELECT shop_id, {key_id("order_closed", "shop_id", "order_id")}, 'order.closed'
        FROM payments WHERE cancelled_at IS NOT NULL
        UNION ALL
        -- Older releases published no event for this.
        SELECT p.shop_id, {derived_id("'order_unfunded'", "d.debit_id")}, 'order.unfunded'
        FROM bank_debits AS d JOIN payments AS p ON p.payment_id = d.payment_id
        WHERE d.remaining_minor IS NOT NULL
        UNION ALL
        SELECT shop_id, {derived_id("'seller_debited'", "claim_id")}, 'seller.debited'
        FROM claims WHERE owed_minor IS NOT NULL AND amount_minor > 0
        UNION ALL
        SELECT shop_id, {derived_id("'seller_debit_reversed'", "claim_id")}, 'seller.debit_reversed'
        FROM claims WHERE returned_owed_minor IS NOT NULL
        UNION ALL
        SELECT shop_id, {derived_id("'seller_frozen'", "freeze_id")}, 'seller.frozen'
        FROM seller_freezes WHERE NOT is_silent
        UNION ALL
        SELECT shop_id, {derived_id("'seller_payout_proposed'", "payout_id")}, 'seller.payout_proposed'
        FROM seller_payouts
        UNION ALL
        SELECT shop_id, {_WITHDRAWAL_ANSWER}, 'withdrawal.' || state
        FROM withdrawals WHERE state IN ('accepted', 'rejected') AND adopted_at IS NULL
        UNION ALL
        -- Imported after a published rejection. That event stays, and a second one is published.
        SELECT w.shop_id, CASE WHEN told.type = 'withdrawal.rejected'
                               THEN {derived_id("'withdrawal_adopted'", "told.event_id")}
                               ELSE {_WITHDRAWAL_ANSWER_OF_W} END, 'withdrawal.accepted'
        FROM withdrawals AS w LEFT JOIN events AS told ON told.event_id = {_WITHDRAWAL_ANSWER_OF_W}
        WHERE w.adopted_at IS NOT NULL
        UNION ALL
        SELECT shop_id,
               {derived_id("'withdrawal_pending:' || " + _REPORTED_REASON, _WITHDRAWAL_ANSWER)},
               'withdrawal.pending'
        FROM withdrawals AS w WHERE pending_reason IS NOT NULL
        UNION ALL
        SELECT w.shop_id, {derived_id("said.type", "t.payout_id")}, said.type
        FROM transfers AS t
        JOIN withdrawals AS w ON w.payout_id = t.payout_id
        JOIN (VALUES ('submitted', 'payout.submitted'), ('settled', 'payout.submitted'),
                     ('settled', 'payout.settled'), ('failed', 'payout.failed'),
                     ('returned', 'payout.submitted'), ('returned', 'payout.settled'),
                     ('returned', 'payout.returned')) AS said(state, type) ON said.state = t.state
        UNION ALL
        SELECT shop_id, {key_id("answer:dispute.opened", "shop_id", "dispute_id")},
               CASE state WHEN 'rejected' THEN 'dispute.rejected' ELSE 'dispute.accepted' END
        FROM disputes
        UNION ALL
        SELECT shop_id, {key_id("answer:dispute.resolved", "shop_id", "dispute_id")}, 'dispute.accepted'
        FROM disputes WHERE state = 'resolved'
        UNION ALL
        SELECT d.shop_id, {derived_id("'hold_frozen:' || f.hold_id", "f.dispute_key")}, 'hold.frozen'
        FROM dispute_holds AS f JOIN disputes AS d ON d.dispute_key = f.dispute_key
        UNION ALL
        SELECT shop_id, {key_id("answer:loss.assigned", "shop_id", "order_id", "loss_id")}, 'loss.accepted'
        FROM losses WHERE shares IS NOT NULL
        UNION ALL
        SELECT shop_id, {key_id("answer:loss.withdrawn", "shop_id", "order_id", "loss_id")}, 'loss.accepted'
        FROM losses WHERE withdrawn_at IS NOT NULL
        UNION ALL
        SELECT shop_id, {key_id("answer:refund.requested", "shop_id", "refund_id")},
               CASE state WHEN 'rejected' THEN 'refund.rejected' ELSE 'refund.accepted' END
        FROM refunds WHERE origin = 'refund'
        UNION ALL
        SELECT shop_id, {derived_id("'refund.settled:settled' || " + attempt_suffix("r"), "refund_key")},
               'refund.settled'
        FROM refunds AS r WHERE state = 'settled'
        UNION ALL
        SELECT r.shop_id, {derived_id("'hold_refunded:' || p.hold_id", "p.refund_key")}, 'hold.refunded'
        FROM refund_parts AS p JOIN refunds AS r ON r.refund_key = p.refund_key
    )
    SELECT f.type || ' ' || f.event_id AS example,
           (e.shop_id, e.type) IS DISTINCT FROM (f.shop_id, f.type) AS broken
    FROM facts AS f LEFT JOIN events AS e ON e.event_id = f.event_id
"""

_EVERY_EVENT_HAS_ITS_ANSWER = f"""
    SELECT i.source || ' ' || i.event_id AS example, e.event_id IS NULL
           AND i.received_at < transaction_timestamp() - {BOUND}
           -- Reported as pending. Another check verifies that it is not stuck.
           AND NOT (i.type = 'withdrawal.requested' AND EXISTS (
               SELECT FROM events AS told
               WHERE told.event_id IN (
                   {derived_id("'withdrawal_pending:over_limit'", "i.answer_id")},
                   {derived_id("'withdrawal_pending:under_review'", "i.answer_id")},
                   {derived_id("'withdrawal_pending:cooling_off'", "i.answer_id")})
           ))
           AND NOT (i.type IN ({_QUESTIONS})
                    AND i.received_at < transaction_timestamp() - interval '{KEPT_DAYS} days') AS broken
    FROM inbox AS i LEFT JOIN events AS e ON e.event_id = i.answer_id
    WHERE i.answer_id IS NOT NULL
"""

_OUTBOX_ROWS_ARE_WHOLE = f"""
    SELECT 'outbox ' || o.outbox_id AS example,
           -- Old answers to queries are deleted.
           CASE WHEN e.event_id IS NULL THEN NOT o.{IS_ANSWER}
                ELSE (e.shop_id, e.type) <> (o.shop_id, o.type) END AS broken
    FROM outbox AS o
    CROSS JOIN LATERAL unnest(o.event_ids) AS said(event_id)
    LEFT JOIN events AS e ON e.event_id = said.event_id
"""

# A row that the broker refuses (a full queue, for example) is retried within a minute. A row that has not
# been retried for the whole grace period is stuck.
_OUTBOX_IS_PUBLISHED = f"""
    SELECT 'outbox ' || outbox_id AS example,
           published_at IS NULL AND next_attempt_at < transaction_timestamp() - {BOUND}
           -- A full queue is probed with one row only.
           AND NOT EXISTS (SELECT FROM full_queues AS f WHERE f.shop_id = outbox.shop_id
                           AND f.probe_at > transaction_timestamp() - {BOUND}) AS broken
    FROM outbox
"""

# Only shops and banks still have data lost in a restore; the books recover only what they re-publish.
_DATA_LOSSES_ARE_RESOLVED = """
    SELECT 'from ' || coalesce(CAST(forgotten_from AS text), 'the beginning') || ' to ' || forgotten_until
           || coalesce(', at least ' || messages || ' messages', '')
           || '; see `holdfast recover report`' AS example,
           state <> 'ended' AS broken
    FROM forgotten
"""

_PENDING_EVENTS_MATCH_WITHDRAWALS: Final = """
    SELECT 'withdrawal ' || e.shop_id || '/' || (e.data ->> 'withdrawal_id') AS example,
           w.payout_id IS NULL OR w.pending_reason IS NULL
           OR (e.data ->> 'reason' = 'over_limit' AND w.over_limit IS NULL AND NOT EXISTS (
               -- A silent freeze is reported to the shop like an exceeded limit.
               SELECT FROM seller_freezes AS f
               WHERE (f.shop_id, f.seller_id) = (w.shop_id, w.seller_id) AND f.is_silent))
           OR (e.data ->> 'reason' = 'cooling_off' AND w.pending_until IS NULL) AS broken
    FROM events AS e
    LEFT JOIN withdrawals AS w ON (w.shop_id, w.withdrawal_id) = (e.shop_id, e.data ->> 'withdrawal_id')
    WHERE e.type = 'withdrawal.pending'
"""

CHECKS: Final = (
    Check(
        7,
        "what_waited_is_as_told",
        "each withdrawal reported as pending was pending for the reported reason",
        _PENDING_EVENTS_MATCH_WITHDRAWALS,
    ),
    Check(
        8,
        "every_fact_has_its_event",
        "every business fact has its event to the shop",
        _EVERY_FACT_HAS_ITS_EVENT,
    ),
    Check(8, "outbox_rows_are_whole", "every event that must be published exists", _OUTBOX_ROWS_ARE_WHOLE),
    Check(
        8,
        "outbox_is_published",
        "no outbox message is stuck without retries",
        _OUTBOX_IS_PUBLISHED,
    ),
    Check(
        10,
        "every_event_has_its_answer",
        "every authentic event was applied or rejected, and answered",
        _EVERY_EVENT_HAS_ITS_ANSWER,
    ),
    Check(
        10,
        "nothing_is_forgotten",
        "each data loss was replayed, or payouts were resumed under dual control",
        _DATA_LOSSES_ARE_RESOLVED,
    ),
)
