"""Protection period invariants: no hold is released early, while frozen, or without required funding."""

from typing import Final

from accounting.audit.invariants.check import BOUND, OVERLAP, Check
from accounting.derived_ids import derived_id, posting_of
from ledger.postings import PostingKind

_SCHEDULED: Final = derived_id("'hold_scheduled'", "h.hold_id")
_UNFROZEN: Final = derived_id("'hold_unfrozen' || chr(58) || f.hold_id", "f.dispute_key")


def deadline_sql(h: str) -> str:
    """SQL for the deadline of a hold's delivery."""
    return f"""greatest({h}.postponed_until,
        {h}.held_at + make_interval(secs => coalesce({h}.delivery_days, 0) * {h}.day_seconds))"""


def latest_end_sql(h: str) -> str:
    """SQL for a hold's `release_at` as long as it is not delivered."""
    return f"""(greatest({h}.period_started_at, {h}.renewed_at, {deadline_sql(h)})
        + make_interval(secs => {h}.protection_days * {h}.day_seconds))"""


_PERIOD: Final = "make_interval(secs => h.protection_days * h.day_seconds)"


def _start_was_reported_sql(start: str) -> str:
    """SQL for whether an event gives the end of the period that the hold `h` began at `start`."""
    label = f"'hold_scheduled' || chr(58) || CAST(extract(epoch FROM {start}) * 1000000 AS bigint)"
    return f"""coalesce((
        SELECT CAST(e.data ->> 'release_at' AS timestamptz) = {start} + {_PERIOD}
        FROM events AS e WHERE e.event_id = {derived_id(label, "h.hold_id")}), false)"""


# For a renewed hold `h`: the resolution of one of its disputes has asked for that, or a refund was corrected.
_RENEWAL_WAS_REQUESTED: Final = """EXISTS (
    SELECT FROM dispute_holds AS f JOIN disputes AS d USING (dispute_key)
    WHERE f.hold_id = h.hold_id AND d.new_period
    UNION ALL
    SELECT FROM refund_parts WHERE hold_id = h.hold_id AND corrected_minor < amount_minor
)"""

# For a postponed hold `h`: its event gives this deadline, and has the shop's request or operators behind it.
_POSTPONEMENT_WAS_REPORTED: Final = f"""EXISTS (
    SELECT FROM events AS e
    CROSS JOIN json_to_recordset(e.data -> 'holds') AS part(hold_id uuid, release_at timestamptz)
    WHERE e.event_id = h.postponed_by[1] AND part.hold_id = h.hold_id AND h.delivery_days IS NOT NULL
      AND part.release_at BETWEEN {deadline_sql("h")} + {_PERIOD} AND {latest_end_sql("h")}
      AND CASE e.type
          WHEN 'postponement.accepted' THEN (
              SELECT type = 'order.postponed' FROM inbox
              WHERE source = '/shops/' || h.shop_id AND event_id = e.data ->> 'event_id')
          WHEN 'postponement.ended' THEN h.postponed_until > e.occurred_at - {OVERLAP} AND EXISTS (
              SELECT FROM operator_actions
              WHERE (subject, action) = (h.shop_id, 'postponement_ended')
                AND acted_at > e.occurred_at - {OVERLAP}) END
)"""

# For a delivered hold `h` and its answer `e`: the shop has reported it, or operators have recorded it.
_DELIVERY_WAS_REPORTED: Final = """CASE
    WHEN (SELECT type = 'order.delivered' FROM inbox
          WHERE source = '/shops/' || h.shop_id AND event_id = e.data ->> 'event_id') THEN true
    ELSE EXISTS (
        SELECT FROM operator_actions
        WHERE (subject, action) = (h.shop_id || '/' || h.order_id, 'delivery_recorded')
          AND details -> 'sellers' @> to_jsonb(h.seller_id)) END"""

# The evidence of a delivery is its answer, which is in the hash chain, and its report.
# That of a start at funding, or of a renewal, is its event. Whichever comes last has the latest date.
_PROTECTION_PERIOD_IS_EXACT = f"""
    SELECT h.hold_id::text AS example,
           NOT (h.protection_days BETWEEN 3 AND 7
                AND h.protection_days = p.protection_days
                AND h.day_seconds = d.protection_day_seconds
                AND h.release_at = {_PERIOD} + greatest(h.period_started_at, h.renewed_at, CASE
                    WHEN (h.postponed_until IS NOT NULL OR h.requires_delivery IS NOT NULL)
                         AND h.delivered_at < coalesce(h.released_at, 'infinity')
                    THEN h.delivered_at
                    ELSE least(h.delivered_at, {deadline_sql("h")}) END)
                AND CASE WHEN h.postponed_until IS NULL THEN true ELSE {_POSTPONEMENT_WAS_REPORTED} END
                AND CASE WHEN h.period_started_at IS NULL THEN true
                    ELSE h.starts_at_funding IS TRUE AND {_start_was_reported_sql("h.period_started_at")} END
                AND CASE WHEN h.renewed_at IS NULL THEN true
                    ELSE {_RENEWAL_WAS_REQUESTED} AND {_start_was_reported_sql("h.renewed_at")} END
                AND CASE WHEN h.delivered_at IS NULL THEN true ELSE h.delivered_at >= h.held_at AND coalesce((
                    SELECT CAST(e.data ->> 'release_at' AS timestamptz) BETWEEN h.release_at
                               - (greatest(h.period_started_at, h.renewed_at, h.held_at) - h.held_at)
                               AND h.release_at
                           AND {_DELIVERY_WAS_REPORTED}
                    FROM events AS e WHERE e.event_id = {_SCHEDULED}), false) END) AS broken
    FROM holds AS h
    LEFT JOIN payments AS p ON p.payment_id = h.payment_id
    LEFT JOIN deployment AS d ON d.deployment_id = 1
"""

# For a released hold `h`: the postings of its order's credits, and of their reversals before the release.
_GIVEN: Final = f"""(
    SELECT given.* FROM (
        SELECT coalesce(match_id, credit_id) AS cause_id FROM bank_credits WHERE payment_id = h.payment_id
        UNION
        SELECT (SELECT coalesce(match_id, credit_id) FROM bank_credits WHERE credit_id = d.credit_id)
        FROM bank_debits AS d WHERE d.payment_id = h.payment_id
    ) AS c
    CROSS JOIN LATERAL {posting_of(PostingKind.PAYMENT_FUNDED, "c.cause_id")} AS given
) AS given"""
_LOST: Final = f"""(
    SELECT lost.* FROM bank_debits AS d
    CROSS JOIN LATERAL {posting_of(PostingKind.PAYMENT_UNFUNDED, "d.debit_id")} AS lost
    WHERE d.payment_id = h.payment_id AND lost.booked_at < h.released_at - {OVERLAP}
) AS lost"""

# For a released hold `h` whose period starts at funding: at the start of the period before its release, or
# after a reversal since, the order's credits did not exceed their reversals. The evidence is their postings.
_WAS_UNFUNDED_IN_PERIOD = f"""EXISTS (
    WITH moved AS (
        SELECT booked_at, amount_minor AS minor FROM {_GIVEN}
        UNION ALL
        SELECT booked_at, -amount_minor FROM {_LOST}
    ),
    period AS (SELECT h.released_at - make_interval(secs => h.protection_days * h.day_seconds) AS began_at)
    SELECT FROM (
        SELECT began_at FROM period
        UNION ALL
        SELECT booked_at FROM moved, period WHERE minor < 0 AND booked_at > began_at
    ) AS moments(at)
    WHERE (SELECT coalesce(sum(minor), 0) FROM moved WHERE booked_at <= moments.at) <= 0
)"""

# Checks both the hold's timestamp and the posting's, as independent evidence.
_NO_HOLD_RELEASED_EARLY = f"""
    SELECT h.hold_id::text AS example,
           h.released_at < h.release_at OR coalesce(p.booked_at < h.release_at, false)
           OR coalesce(p.booked_at <> h.released_at, false)
           OR h.requires_delivery IS TRUE AND (h.delivered_at < h.released_at) IS NOT TRUE
           OR CASE WHEN h.starts_at_funding THEN {_WAS_UNFUNDED_IN_PERIOD} ELSE false END AS broken
    FROM holds AS h
    LEFT JOIN postings AS p ON p.cause_id = h.hold_id AND p.kind = '{PostingKind.RELEASED}'
    WHERE h.state = 'released'
    UNION ALL
    -- What a resolution with a new period has unfrozen.
    SELECT h.hold_id::text, h.released_at < d.resolved_at + {_PERIOD} - {OVERLAP}
    FROM disputes AS d JOIN dispute_holds AS f USING (dispute_key) JOIN holds AS h USING (hold_id)
    WHERE d.new_period AND h.state = 'released' AND EXISTS (SELECT FROM events WHERE event_id = {_UNFROZEN})
"""

# The evidence is the credit's posting, because a later reversal clears the payment's funded mark. The shop's
# terms at the hold's creation apply, or at its release if an earlier version created the hold. Later changes
# of terms are read from `operator_actions`.
_NO_RELEASE_WITHOUT_CREDIT = f"""
    WITH credited AS (
        SELECT coalesce(c.payment_id, d.payment_id) AS payment_id, min(p.booked_at) AS since
        FROM postings AS p
        JOIN bank_credits AS c ON coalesce(c.match_id, c.credit_id) = p.cause_id
        LEFT JOIN bank_debits AS d ON d.credit_id = c.credit_id
        WHERE p.kind = '{PostingKind.PAYMENT_FUNDED}'
        GROUP BY 1
        UNION ALL
        SELECT m.payment_id, min(p.booked_at)
        FROM postings AS p JOIN card_movements AS m ON m.movement_id = p.cause_id
        WHERE p.kind = '{PostingKind.CARD_FUNDED}' GROUP BY 1
    ),
    changes AS NOT MATERIALIZED (
        SELECT subject AS shop_id, acted_at, details -> 'before' ->> 'funding' AS old,
               details -> 'after' ->> 'funding' AS new
        FROM operator_actions WHERE action = 'shop_terms_changed'
    )
    SELECT h.hold_id::text AS example,
           CASE WHEN credited.since <= h.released_at + {OVERLAP} THEN false
           ELSE coalesce(h.funding = 'confirmed', false)
                OR coalesce(
                    (SELECT old FROM changes
                     WHERE changes.shop_id = h.shop_id AND acted_at > agreed_at
                     ORDER BY acted_at LIMIT 1),
                    s.funding) <> 'announced'
                AND NOT EXISTS (
                    SELECT FROM changes
                    WHERE changes.shop_id = h.shop_id AND 'announced' IN (old, new)
                      AND acted_at BETWEEN agreed_at - {OVERLAP} AND agreed_at + {OVERLAP})
           END AS broken
    FROM holds AS h
    CROSS JOIN LATERAL (
        SELECT CASE WHEN h.funding IS NULL THEN h.released_at ELSE h.held_at END AS agreed_at
    ) AS terms
    JOIN payments AS p ON p.payment_id = h.payment_id
    JOIN shops AS s ON s.shop_id = h.shop_id
    LEFT JOIN credited ON credited.payment_id = p.payment_id
    WHERE h.state = 'released'
"""

_NO_HOLD_RELEASED_WHILE_FROZEN = f"""
    SELECT h.hold_id::text AS example,
           h.state = 'released' AND h.released_at > d.opened_at + {OVERLAP}
           AND coalesce(h.released_at < d.resolved_at - {OVERLAP}, true) AS broken
    FROM dispute_holds AS f
    JOIN disputes AS d ON d.dispute_key = f.dispute_key
    JOIN holds AS h ON h.hold_id = f.hold_id
"""

_FROZEN_HOLDS_HAVE_THEIR_DISPUTE = """
    SELECT h.hold_id::text AS example, (h.state = 'frozen') <> (open_.hold_id IS NOT NULL) AS broken
    FROM holds AS h
    LEFT JOIN (
        SELECT DISTINCT f.hold_id FROM dispute_holds AS f
        JOIN disputes AS d ON d.dispute_key = f.dispute_key WHERE d.state = 'open'
    ) AS open_ ON open_.hold_id = h.hold_id
    -- A fully refunded hold is not checked further.
    WHERE h.state <> 'refunded' AND (h.state = 'frozen' OR open_.hold_id IS NOT NULL)
"""

# Compares sums, not order: a debit and its offsetting credit may be booked together, with one timestamp.
_NO_RELEASE_AFTER_CHARGE_BACK = f"""
    SELECT h.hold_id::text AS example,
           taken.minor > 0 AND taken.minor >= (
               SELECT coalesce(sum(given.amount_minor), 0) FROM {_GIVEN}
               WHERE given.booked_at <= h.released_at + {OVERLAP}
           ) AS broken
    FROM holds AS h
    JOIN payments AS p ON p.payment_id = h.payment_id
    CROSS JOIN LATERAL (SELECT coalesce(sum(lost.amount_minor), 0) AS minor FROM {_LOST}) AS taken
    WHERE h.state = 'released' AND EXISTS (SELECT FROM bank_debits AS d WHERE d.payment_id = p.payment_id)
    UNION ALL
    SELECT h.hold_id::text, (
        SELECT sum(m.amount_minor) <= 0 FROM (
            SELECT payment_id, amount_minor, moved_at FROM card_movements
            UNION ALL
            SELECT payment_id, amount_minor, booked_at FROM card_adjustments
            WHERE kind = '{PostingKind.CARD_REFUND_OFFSET}'
        ) AS m
        WHERE m.payment_id = h.payment_id
          AND m.moved_at < h.released_at + CASE WHEN m.amount_minor > 0 THEN {OVERLAP} ELSE -{OVERLAP} END
    ) IS TRUE
    FROM holds AS h
    WHERE h.state = 'released'
      AND h.payment_id IN (SELECT payment_id FROM card_movements WHERE amount_minor < 0)
"""

# The exposure limit relies on `is_unbacked`. A recent credit or chargeback is flagged by its own command.
_UNFUNDED_RELEASES_ARE_COUNTED = f"""
    SELECT 'hold ' || h.hold_id AS example,
           h.is_unbacked IS NOT TRUE
           AND greatest(h.released_at, p.charged_back_at) < transaction_timestamp() - {BOUND} AS broken
    FROM exposure_bounds AS b
    JOIN payments AS p ON p.shop_id = b.shop_id AND p.currency = b.currency AND p.funded_at IS NULL
    JOIN holds AS h ON h.payment_id = p.payment_id AND h.state = 'released'
"""

CHECKS: Final = (
    Check(
        5,
        "protection_period_is_exact",
        "every hold lasts 3 to 7 whole days of the stored day length, from its start, funding or delivery",
        _PROTECTION_PERIOD_IS_EXACT,
    ),
    Check(5, "no_hold_released_early", "no hold was released early", _NO_HOLD_RELEASED_EARLY),
    Check(
        5,
        "no_hold_released_while_frozen",
        "no hold was released during an open dispute",
        _NO_HOLD_RELEASED_WHILE_FROZEN,
    ),
    Check(
        5,
        "frozen_holds_have_their_dispute",
        "a hold is frozen exactly while one of its disputes is open",
        _FROZEN_HOLDS_HAVE_THEIR_DISPUTE,
    ),
    Check(
        5,
        "no_release_without_credit",
        "under confirmed funding, nothing was released before the bank's credit",
        _NO_RELEASE_WITHOUT_CREDIT,
    ),
    Check(
        5,
        "no_release_after_charge_back",
        "nothing was released while its credit was charged back",
        _NO_RELEASE_AFTER_CHARGE_BACK,
    ),
    Check(
        5,
        "releases_on_word_are_counted",
        "releases without a credit count against the shop's exposure limit",
        _UNFUNDED_RELEASES_ARE_COUNTED,
    ),
)
