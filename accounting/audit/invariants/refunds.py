"""Refund and clawback invariants: each is taken from the right hold or seller, exactly once."""

from typing import Final

from accounting.audit.invariants.check import OVERLAP, Check
from accounting.audit.invariants.shop_costs import highest_limit_sql
from accounting.derived_ids import attempt_suffix, derived_id, posting_of
from ledger.money import BASIS_POINTS
from ledger.postings import PostingKind

_CAUSE: Final = derived_id("'refund_part:' || one.hold_id || " + attempt_suffix("tried"), "one.refund_key")
_ADVANCE_LIMIT: Final = highest_limit_sql("shop_refund_advance_changed", "c")

# For a bank refund `r`: a part is not as operators last corrected it, or has returned more than they decided.
_LACKS_ITS_CORRECTION: Final = """EXISTS (
    SELECT FROM refund_parts AS part
    WHERE part.refund_key = r.refund_key AND (
        part.amount_minor - part.cancelled_minor >= part.corrected_minor AND part.corrected_minor = (
            SELECT CAST(o.details -> 'parts' ->> part.seller_id AS bigint) FROM operator_actions AS o
            WHERE o.action = 'refund_corrected' AND o.details ->> 'refund_key' = r.refund_key::text
            ORDER BY o.action_id DESC LIMIT 1)) IS NOT TRUE)"""

_REFUNDS_ADD_UP = f"""
    SELECT 'hold ' || h.hold_id AS example,
           h.refunded_minor - h.taken_back_minor + coalesce(late.minor, 0) <> coalesce(given.amount_minor, 0)
           AS broken
    FROM holds AS h
    FULL JOIN (
        SELECT hold_id, sum(amount_minor - cancelled_minor) AS amount_minor FROM refund_parts GROUP BY hold_id
    ) AS given ON given.hold_id = h.hold_id
    -- Refunds after the release are clawed back instead.
    LEFT JOIN (
        SELECT hold_id, sum(amount_minor + fee_minor) AS minor FROM claims
        WHERE cause = 'refund' AND returned_at IS NULL GROUP BY hold_id
    ) AS late ON late.hold_id = h.hold_id
    WHERE h.refunded_minor IS DISTINCT FROM 0 OR given.hold_id IS NOT NULL OR late.hold_id IS NOT NULL
    UNION ALL
    SELECT 'refund ' || r.shop_id || '/' || r.refund_id,
           CASE r.state WHEN 'rejected' THEN coalesce(parts.amount_minor, 0) <> 0
           ELSE parts.amount_minor IS DISTINCT FROM r.amount_minor
                OR parts.reserved IS DISTINCT FROM r.amount_minor
                OR coalesce(parts.cancelled, 0) <> 0 AND (p.cancelled_at IS NULL OR r.state <> 'cancelled')
                OR r.state = 'cancelled' AND coalesce(r.open_minor, r.amount_minor) <> 0
                -- Only a refund that was sent before its order's payment was reversed outlasts the order.
                OR p.cancelled_at IS NOT NULL AND r.state NOT IN ('cancelled', 'settled', 'failed')
                   AND NOT (r.state = 'waiting' AND r.attempt > 0)
                OR r.state = 'cancelled' AND p.cancelled_at IS NULL AND card.withdrawn = 0
                OR CASE WHEN card.withdrawn = 0 AND r.correction_stage IS NULL THEN false
                        WHEN p.provider IS NULL THEN {_LACKS_ITS_CORRECTION}
                        ELSE card.withdrawn <> (
                            SELECT sum(CAST(o.details ->> 'amount' AS bigint)) FROM operator_actions AS o
                            WHERE o.action = 'refund_cancelled'
                              AND o.details ->> 'refund_key' = r.refund_key::text) END
                OR coalesce(parts.settled, 0) - coalesce(parts.returned, 0) + coalesce(parts.cancelled, 0)
                   + coalesce(adjusted.minor, 0) + card.withdrawn
                   <> r.amount_minor - coalesce(taken.minor, 0)
                      - CASE r.state WHEN 'settled' THEN 0 ELSE coalesce(r.open_minor, r.amount_minor) END
                -- Each further attempt needs a recorded operator action.
                OR r.attempt <> CASE r.attempt WHEN 0 THEN 0 ELSE (
                       SELECT count(*) FILTER (WHERE o.action IN ('refund_retried', 'refund_settled_by_hand'))
                              + count(DISTINCT o.details -> 'attempt') FILTER (
                                  WHERE o.action = 'refund_corrected' AND o.details ->> 'stage' <> 'holdfast'
                                    AND CAST(o.details ->> 'attempt' AS integer) < r.attempt)
                       FROM operator_actions AS o WHERE o.details ->> 'refund_key' = r.refund_key::text) END
           END
    FROM refunds AS r
    LEFT JOIN payments AS p ON p.payment_id = r.payment_id
    LEFT JOIN (
        SELECT part.refund_key, sum(part.amount_minor) FILTER (WHERE part.is_first) AS amount_minor,
               sum(booked.reserved) AS reserved, sum(booked.settled) AS settled,
               sum(booked.returned) AS returned, sum(booked.cancelled) AS cancelled
        FROM (
            SELECT one.refund_key, one.amount_minor, tried.attempt = 0 AS is_first,
                   {_CAUSE} AS cause_id
            FROM refund_parts AS one JOIN refunds AS of_part ON of_part.refund_key = one.refund_key
            CROSS JOIN generate_series(0, of_part.attempt) AS tried(attempt)
            UNION ALL
            -- If several credits funded the order, each is returned separately.
            SELECT one.refund_key, one.amount_minor, false,
                   {derived_id("'refund_part:' || one.hold_id", "back.return_id")}
            FROM refund_parts AS one JOIN credit_returns AS back ON back.refund_key = one.refund_key
        ) AS part
        LEFT JOIN (
            SELECT cause_id,
                   sum(amount_minor) FILTER (WHERE kind IN ('{PostingKind.REFUND_RESERVED}',
                                                            '{PostingKind.REFUND_RECOVERED}')) AS reserved,
                   sum(amount_minor) FILTER (WHERE kind = '{PostingKind.REFUND_CANCELLED}') AS cancelled,
                   sum(amount_minor) FILTER (WHERE kind IN ('{PostingKind.REFUND_SETTLED}',
                                                            '{PostingKind.CARD_REFUND_SETTLED}',
                                                            '{PostingKind.CARD_REFUND_REIMBURSED}',
                                                            '{PostingKind.SHORTAGE_REFUNDED}')) AS settled,
                   sum(amount_minor) FILTER (WHERE kind IN ('{PostingKind.REFUND_RETURNED}',
                                                            '{PostingKind.SHORTAGE_REPAID}')) AS returned
            FROM postings
            WHERE kind IN ('{PostingKind.REFUND_RESERVED}', '{PostingKind.REFUND_SETTLED}',
                           '{PostingKind.REFUND_RETURNED}', '{PostingKind.SHORTAGE_REFUNDED}',
                           '{PostingKind.REFUND_RECOVERED}', '{PostingKind.REFUND_CANCELLED}',
                           '{PostingKind.CARD_REFUND_SETTLED}', '{PostingKind.CARD_REFUND_REIMBURSED}',
                           '{PostingKind.SHORTAGE_REPAID}')
            GROUP BY cause_id
        ) AS booked ON booked.cause_id = part.cause_id
        GROUP BY part.refund_key
    ) AS parts ON parts.refund_key = r.refund_key
    -- A card refund settles in parts, and may reopen. Operators may cancel what is open of any refund.
    LEFT JOIN (
        SELECT refund_key, sum(cancelled_minor) AS withdrawn FROM refund_parts GROUP BY refund_key
    ) AS card ON card.refund_key = r.refund_key
    LEFT JOIN (
        SELECT refund_key, sum(CASE kind WHEN '{PostingKind.CARD_REFUND_REOPENED}' THEN -amount_minor
                                         WHEN '{PostingKind.CARD_REFUND_CANCELLED}' THEN 0
                                         ELSE amount_minor END) AS minor
        FROM card_adjustments GROUP BY refund_key
    ) AS adjusted ON adjusted.refund_key = r.refund_key
    -- The amount that the bank had already reversed before the refund was submitted.
    LEFT JOIN (
        SELECT refund_key, sum(amount_minor) AS minor FROM taken_parts
        WHERE returned_at IS NULL AND refund_key IS NOT NULL GROUP BY refund_key
    ) AS taken ON taken.refund_key = r.refund_key
"""


def _taken_by_clawbacks(row: str) -> str:
    """SQL for what the clawbacks of the row's `hold_id` have taken from seller and fee, less reversals."""
    return f"""
        SELECT coalesce(sum(o.amount_minor) FILTER (WHERE o.returned_at IS NULL), 0)
               + coalesce(sum(o.restored_fee_minor - o.fee_minor), 0) AS seller,
               coalesce(sum(o.fee_minor) FILTER (WHERE o.returned_at IS NULL), 0)
               - coalesce(sum(o.restored_fee_minor - o.fee_minor), 0) AS fee,
               count(*) AS clawbacks, bool_or(o.cause = 'operator') AS has_manual
        FROM claims AS o WHERE o.hold_id = {row}.hold_id
    """


def _rounded(dividend: str, divisor: str) -> str:
    """SQL for a quotient, rounded half to even."""
    whole = f"div({dividend}, {divisor})"
    twice_rest = f"2 * mod({dividend}, {divisor})"
    return f"({whole} + CASE WHEN {twice_rest} + mod({whole}, 2) > {divisor} THEN 1 ELSE 0 END)"


# The rule of `ledger.commission`, stated again from the rows. It is exact at the release, and each later step
# may be rounded by a cent. A manual clawback can leave the seller too little, so that the fee pays the rest.
_NAMED_FEES_ADD_UP = f"""
    SELECT 'hold ' || h.hold_id AS example,
           (h.named_minor, h.named_fee_minor) IS DISTINCT FROM (h.parts_minor, h.parts_fee) OR h.is_malformed
           OR h.state = 'released' AND taken.has_manual IS NOT TRUE
              AND abs(h.fee_minor - taken.fee - {_rounded("kept.minor * rest.fee", "rest.minor")})
                  > taken.clawbacks
                    + (SELECT count(released_minor) FROM taken_parts WHERE hold_id = h.hold_id) AS broken
    FROM (
        SELECT holds.*, named.minor AS parts_minor, named.fee AS parts_fee, named.is_malformed,
               CAST(coalesce(split_fee_minor, fee_bps) AS numeric) AS rate,
               CASE WHEN split_fee_minor IS NULL THEN {BASIS_POINTS} ELSE amount_minor END AS whole
        FROM holds LEFT JOIN (
            SELECT hold_id, sum(amount_minor - cancelled_minor) AS minor,
                   sum(div(CAST(named_fee_minor AS numeric) * (amount_minor - cancelled_minor), amount_minor))
                       AS fee,
                   bool_or(named_fee_minor NOT BETWEEN 0 AND amount_minor OR place IS NULL) AS is_malformed
            FROM refund_parts WHERE named_fee_minor IS NOT NULL GROUP BY hold_id
        ) AS named USING (hold_id)
        WHERE coalesce(named_minor, named_fee_minor, named.minor) IS NOT NULL OFFSET 0
    ) AS h
    CROSS JOIN LATERAL ({_taken_by_clawbacks("h")}) AS taken
    CROSS JOIN LATERAL (SELECT h.amount_minor - h.refunded_minor - taken.seller - taken.fee AS minor) AS kept
    CROSS JOIN LATERAL (
        SELECT CASE parts_minor WHEN 0 THEN whole ELSE greatest(h.amount_minor - parts_minor, 1) END AS minor,
               CASE parts_minor WHEN 0 THEN rate ELSE least(h.amount_minor - parts_minor, greatest(
                   {_rounded("h.amount_minor * rate", "whole")} - parts_fee, 0)) END AS fee
    ) AS rest
"""

# If the credit arrives again, the clawback is reversed in full: paid to the seller, or offset against debt.
_CLAWBACKS_ADD_UP = f"""
    SELECT c.claim_id::text AS example,
           coalesce(booked.taken, 0) <> c.taken_minor
           OR coalesce(booked.owed, 0) <> c.amount_minor - c.taken_minor
           OR coalesce(booked.fee, 0) <> c.fee_minor
           OR coalesce(booked.given_back, 0) <> CASE WHEN c.returned_at IS NULL THEN 0
               ELSE c.amount_minor + c.fee_minor - coalesce(c.restored_fee_minor, c.fee_minor) END
           OR coalesce(booked.fee_restored, 0) <> CASE WHEN c.returned_at IS NULL THEN 0
               ELSE coalesce(c.restored_fee_minor, c.fee_minor) END
           OR c.restored_fee_minor IS NOT NULL AND (c.returned_at IS NULL OR NOT EXISTS (
               SELECT FROM holds WHERE hold_id = c.hold_id AND named_minor IS NOT NULL))
           AS broken
    FROM claims AS c
    LEFT JOIN (
        SELECT cause_id,
               sum(amount_minor) FILTER (WHERE kind = '{PostingKind.CLAIM_TAKEN}') AS taken,
               sum(amount_minor) FILTER (WHERE kind = '{PostingKind.CLAIM_OWED}') AS owed,
               sum(amount_minor) FILTER (WHERE kind = '{PostingKind.FEE_RETURNED}') AS fee,
               sum(amount_minor) FILTER (
                   WHERE kind IN ('{PostingKind.CLAIM_RETURNED}', '{PostingKind.CLAIM_WAIVED}')
               ) AS given_back,
               sum(amount_minor) FILTER (WHERE kind = '{PostingKind.FEE_RESTORED}') AS fee_restored
        FROM postings
        WHERE kind IN ('{PostingKind.CLAIM_TAKEN}', '{PostingKind.CLAIM_OWED}', '{PostingKind.FEE_RETURNED}',
                       '{PostingKind.CLAIM_RETURNED}', '{PostingKind.CLAIM_WAIVED}',
                       '{PostingKind.FEE_RESTORED}')
        GROUP BY cause_id
    ) AS booked ON booked.cause_id = c.claim_id
    UNION ALL
    -- A refund after the release is within its period and final, and leaves a debt only as an advance. With
    -- all other clawbacks, it takes no more than the seller and the shop received.
    SELECT 'refund clawback ' || c.claim_id,
           NOT (h.refund_days IS NOT NULL
                AND (undone.is_rest
                     OR least(c.made_at, c.arrived_after)
                        < h.released_at + make_interval(secs => h.refund_days * h.day_seconds)
                     -- After a data loss it is replayed or imported later than it was requested.
                     OR EXISTS (SELECT FROM replays
                                WHERE c.made_at BETWEEN asked_at - {OVERLAP}
                                                    AND coalesce(finished_at + {OVERLAP}, 'infinity'))
                     OR EXISTS (SELECT FROM refund_parts AS part JOIN refunds AS r USING (refund_key)
                                JOIN operator_actions AS o ON o.action = 'refund_adopted'
                                 AND o.details ->> 'refund_key' = r.refund_key::text
                                WHERE part.hold_id = c.hold_id AND r.requested_at = c.made_at))
                AND (c.taken_minor = c.amount_minor OR undone.is_rest
                     OR c.amount_minor - c.taken_minor <= {_ADVANCE_LIMIT})
                AND (c.returned_at IS NULL OR undone.is_cancelled)
                AND (c.amount_minor = 0 OR total.seller <= h.amount_minor - h.refunded_minor - h.fee_minor)
                AND total.fee <= h.fee_minor)
    FROM claims AS c
    LEFT JOIN holds AS h ON h.hold_id = c.hold_id
    CROSS JOIN LATERAL ({_taken_by_clawbacks("c")}) AS total
    -- Cancelling or correcting a refund reverses its clawback, and books another for the rest.
    CROSS JOIN LATERAL (
        SELECT coalesce(bool_or(a.booked_at = c.returned_at), false) AS is_cancelled,
               coalesce(bool_or(a.booked_at = c.made_at), false) AS is_rest
        FROM (
            SELECT booked_at FROM card_adjustments
            WHERE payment_id = h.payment_id AND kind = '{PostingKind.CARD_REFUND_CANCELLED}'
            UNION ALL
            SELECT corrected.booked_at FROM claims AS reversed
            CROSS JOIN LATERAL {posting_of(PostingKind.REFUND_CORRECTED, "reversed.claim_id")} AS corrected
            WHERE reversed.hold_id = c.hold_id AND reversed.returned_at IS NOT NULL
        ) AS a
    ) AS undone
    WHERE c.cause = 'refund'
"""

CHECKS: Final = (
    Check(
        4,
        "refunds_add_up",
        "each refund left its holds once, and is booked as the bank reported",
        _REFUNDS_ADD_UP,
    ),
    Check(
        4,
        "named_fees_add_up",
        "a hold keeps the commission on what is left, after the fees that its refunds name",
        _NAMED_FEES_ADD_UP,
    ),
    Check(4, "claims_add_up", "each clawback was taken from its seller or is still owed", _CLAWBACKS_ADD_UP),
)
