"""Liveness invariants: no work that could proceed is stuck."""

from typing import Final

from accounting.audit.invariants.check import BANK_BOUND, BOUND, Check
from accounting.audit.invariants.conditions import (
    AWAITS_DEBIT,
    AWAITS_UNFREEZING,
    DUE_AT,
    IS_OPEN_TRANSFER,
    IS_RELEASABLE,
    is_frozen_sql,
)
from accounting.audit.invariants.verification import awaits_verification_sql
from accounting.facts import awaits_division_sql
from accounting.journal.debts import CHARGEBACKS, makes_a_clawback_sql
from infra.postgres.lookups import FENCE
from infra.postgres.references import comparable_sql

_RECEIVED_PAYMENTS_ARE_HELD = f"""
    SELECT p.shop_id || '/' || p.order_id AS example,
           p.received_at < transaction_timestamp() - {BOUND}
           AND NOT EXISTS (SELECT FROM holds AS h WHERE h.payment_id = p.payment_id) AS broken
    FROM payments AS p WHERE p.state = 'received'
"""

# The grace period restarts if a hold became releasable only after its due time.
_DUE_HOLDS_ARE_RELEASED = f"""
    WITH decided AS MATERIALIZED (
        SELECT payment_id, {comparable_sql("bank_reference")} AS reference, decided_at FROM bank_debits
        WHERE decided_at > transaction_timestamp() - {BOUND}
    )
    SELECT h.hold_id::text AS example,
           greatest({DUE_AT}, h.rearmed_at, p.funded_at, freed.resolved_at, known.decided_at)
               < transaction_timestamp() - {BOUND} AS broken
    FROM holds AS h
    JOIN payments AS p ON p.payment_id = h.payment_id
    JOIN shops AS s ON s.shop_id = h.shop_id
    LEFT JOIN LATERAL (
        SELECT max(d.resolved_at) AS resolved_at
        FROM dispute_holds AS f JOIN disputes AS d ON d.dispute_key = f.dispute_key
        WHERE f.hold_id = h.hold_id
    ) AS freed ON true
    -- An unmatched debit may have blocked any order with its reference until it was matched.
    LEFT JOIN LATERAL (
        SELECT max(decided_at) AS decided_at FROM decided
        WHERE decided.payment_id = p.payment_id OR reference = {comparable_sql("p.bank_reference")}
    ) AS known ON true
    WHERE {IS_RELEASABLE}
"""

_PASSWORDS_ARE_DECIDED = f"""
    SELECT attempt_id::text AS example,
           coalesce(counted_at, requested_at) < transaction_timestamp() - {BOUND} AS broken
    FROM password_attempts WHERE state IN ('waiting', 'counted')
    UNION ALL
    SELECT w.shop_id || '/' || w.withdrawal_id,
           CASE WHEN w.schedule_id IS NOT NULL THEN w.requested_at < transaction_timestamp() - {BOUND}
                ELSE NOT EXISTS (SELECT FROM password_attempts AS a
                                 WHERE (a.shop_id, a.seller_id) = (w.shop_id, w.seller_id)
                                   AND a.payout_id = w.payout_id AND a.state IN ('waiting', 'counted')) END
    FROM withdrawals AS w WHERE w.state = 'checking'
"""

# A withdrawal proceeds automatically once its cooling-off ends or its seller is unfrozen. Withdrawals over a
# limit, or proposed for rejection, wait for operators, who see them in `holdfast withdrawal list` and
# `holdfast doctor`.
_COOLED_OFF_WITHDRAWALS_GO_ON = f"""
    SELECT w.shop_id || '/' || w.withdrawal_id AS example,
           greatest(w.pending_until, unfrozen.ended_at) < transaction_timestamp() - {BOUND}
           AND NOT EXISTS (SELECT FROM withdrawal_reviews AS r
                           WHERE r.payout_id = w.payout_id AND r.decided_at IS NULL) AS broken
    FROM withdrawals AS w
    LEFT JOIN LATERAL (
        SELECT max(ended_at) AS ended_at FROM seller_freezes AS f
        WHERE (f.shop_id, f.seller_id) = (w.shop_id, w.seller_id)
    ) AS unfrozen ON {AWAITS_UNFREEZING}
    WHERE w.state = 'pending' AND w.pending_reason = 'cooling_off'
       OR {AWAITS_UNFREEZING} AND NOT {is_frozen_sql("w")}
"""

# A ready transfer is not submitted while payouts are paused, its seller is frozen or unverified, it is in
# review, or data lost in a restore is outstanding.
# The grace period starts when payouts resume.
_IS_STOPPED: Final = "EXISTS (SELECT FROM stopped_payouts AS p WHERE p.shop_id IN ('*', {shop}))"
_IS_IN_REVIEW: Final = (
    "EXISTS (SELECT FROM transfer_gate"
    f" WHERE end_to_end_id = t.end_to_end_id AND is_open AND in_review {FENCE})"
)

_TRANSFERS_ARE_ASKED_FOR = f"""
    SELECT t.end_to_end_id AS example,
           greatest(t.touched_at, (
               SELECT max(f.ended_at) FROM seller_freezes AS f
               WHERE (f.shop_id, f.seller_id) = (o.shop_id, o.seller_id)
           ), (
               SELECT max(v.recorded_at) FROM seller_verdicts AS v
               WHERE (v.shop_id, v.seller_id) = (o.shop_id, o.seller_id)
           )) < transaction_timestamp()
               - CASE WHEN t.state IN ('submitted', 'unknown') THEN {BANK_BOUND} ELSE {BOUND} END
           AND NOT (t.state = 'ready' AND ({_IS_STOPPED.format(shop="o.shop_id")}
                                           OR {is_frozen_sql("o")} OR {_IS_IN_REVIEW}
                                           OR {awaits_verification_sql("o")})) AS broken
    FROM transfers AS t LEFT JOIN payouts AS o ON o.payout_id = t.payout_id
    WHERE t.{IS_OPEN_TRANSFER}
    UNION ALL
    SELECT end_to_end_id, touched_at < transaction_timestamp()
               - CASE WHEN state IN ('submitted', 'unknown') THEN {BANK_BOUND} ELSE {BOUND} END
           AND NOT (state = 'ready' AND EXISTS (SELECT FROM stopped_payouts WHERE shop_id = '*'))
    FROM credit_returns WHERE {IS_OPEN_TRANSFER}
    UNION ALL
    SELECT r.end_to_end_id, greatest(r.touched_at, CASE r.state WHEN 'waiting' THEN p.funded_at END)
               < transaction_timestamp()
               - CASE WHEN r.state IN ('submitted', 'unknown') THEN {BANK_BOUND} ELSE {BOUND} END
           AND NOT (r.state IN ('waiting', 'ready') AND {_IS_STOPPED.format(shop="r.shop_id")})
    FROM refunds AS r JOIN payments AS p ON p.payment_id = r.payment_id
    WHERE p.provider IS NULL AND (
        NOT r.by_credits AND r.{IS_OPEN_TRANSFER}
        OR (r.state = 'waiting' AND p.funded_at IS NOT NULL AND coalesce(r.open_minor, 1) > 0
            AND NOT {AWAITS_DEBIT}))
"""

# After a chargeback, released money is clawed back once; the clawback is reversed if the money arrives again.
# A partial debit or credit must show in holds, refunds and clawbacks within the grace period.
_CHARGEBACKS_ARE_CLAWED_BACK = f"""
    SELECT 'hold ' || h.hold_id AS example,
           standing.minor > h.amount_minor - h.refunded_minor
           OR CASE WHEN p.funded_at IS NULL
                   THEN p.charged_back_at < transaction_timestamp() - {BOUND} AND {makes_a_clawback_sql("h")}
                   ELSE p.funded_at < transaction_timestamp() - {BOUND} AND standing.minor > 0
                        AND (p.missing_minor, p.shared_minor) = (0, 0) END AS broken
    FROM payments AS p
    JOIN holds AS h ON h.payment_id = p.payment_id AND h.state = 'released'
    CROSS JOIN LATERAL (
        SELECT coalesce(sum(c.amount_minor + c.fee_minor), 0) AS minor FROM claims AS c
        WHERE c.hold_id = h.hold_id AND c.cause = 'chargeback' AND c.returned_at IS NULL
    ) AS standing
    WHERE EXISTS (SELECT FROM {CHARGEBACKS} AS d WHERE d.payment_id = p.payment_id)
    UNION ALL
    SELECT 'order ' || p.shop_id || '/' || p.order_id,
           {awaits_division_sql("p")} AND greatest(
               (SELECT greatest(max(d.decided_at), max(c.matched_at)) FROM bank_debits AS d
                LEFT JOIN bank_credits AS c ON c.payment_id = d.payment_id WHERE d.payment_id = p.payment_id),
               (SELECT max(moved_at) FROM card_movements WHERE payment_id = p.payment_id)
           ) < transaction_timestamp() - {BOUND}
           -- Waits for the bank's final status of a refund of this payment.
           AND NOT EXISTS (SELECT FROM refunds AS r WHERE r.payment_id = p.payment_id
                           AND (r.shop_id, r.order_id) = (p.shop_id, p.order_id)
                           AND r.state IN ('sending', 'unknown', 'submitted'))
    FROM payments AS p WHERE p.funded_at IS NOT NULL AND greatest(p.missing_minor, p.shared_minor) > 0
"""

# The relay looks back a week at most; older statements are not checked here.
_CLOSED_DAYS_ARE_ON_RECORD = f"""
    SELECT 'statement ' || s.bank_id || '/' || s.statement_id AS example,
           coalesce(s.closed_at < transaction_timestamp() - {BANK_BOUND}, false)
           AND s.received_at > transaction_timestamp() - interval '6 days'
           AND NOT EXISTS (
               SELECT FROM day_records AS r
               WHERE (r.kind, r.subject, r.currency, r.day)
                   = ('reconciliation', a.bank_id || '/' || a.account_key, s.currency, s.last_day)) AS broken
    FROM bank_statements AS s
    JOIN bank_accounts AS a
        ON (a.bank_id, a.account_key, a.currency) = (s.bank_id, s.account_key, s.currency)
       AND s.last_day > coalesce(a.opening_day, '-infinity') AND a.added_at < s.received_at
"""

CHECKS: Final = (
    Check(
        9,
        "closed_days_are_on_record",
        "every day with a closed statement has an end-of-day record",
        _CLOSED_DAYS_ARE_ON_RECORD,
    ),
    Check(
        9,
        "received_payments_are_held",
        "no received payment is stuck without its holds",
        _RECEIVED_PAYMENTS_ARE_HELD,
    ),
    Check(9, "due_holds_are_released", "no releasable hold is stuck", _DUE_HOLDS_ARE_RELEASED),
    Check(9, "passwords_are_decided", "no password check is stuck", _PASSWORDS_ARE_DECIDED),
    Check(
        9,
        "cooled_off_withdrawals_go_on",
        "no withdrawal is stuck after its cooling-off",
        _COOLED_OFF_WITHDRAWALS_GO_ON,
    ),
    Check(
        9,
        "transfers_are_asked_for",
        "no payout or refund is stuck without a request to the bank",
        _TRANSFERS_ARE_ASKED_FOR,
    ),
    Check(
        9,
        "charge_backs_are_claimed",
        "released money of a charged-back payment is clawed back",
        _CHARGEBACKS_ARE_CLAWED_BACK,
    ),
)
