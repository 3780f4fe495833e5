"""
Cross-checks: each table is verified against another that is written independently.

Changing a hold, its order and its posting together still leaves a mismatch in id, terms or timestamp.
"""

from typing import Final

from accounting.audit.invariants.check import OVERLAP, Check
from accounting.derived_ids import derived_id
from accounting.journal.chain_records import CHAINED_WITHIN, IS_CHAINING, RECORDS_ARE_CHAINED_IN_TIME
from ledger.money import BASIS_POINTS
from ledger.postings import PostingKind

# Published rows are deleted after their retention, not all at one moment.
_DELETED_TOGETHER: Final = "interval '1 hour'"

_HOLDS_ARE_AS_POSTED = f"""
    SELECT 'hold ' || h.hold_id AS example,
           (p.shop_id, p.seller_id, p.currency, p.booked_at)
               IS DISTINCT FROM (h.shop_id, h.seller_id, h.currency, h.held_at) AS broken
    FROM holds AS h
    LEFT JOIN postings AS p ON p.cause_id = h.hold_id AND p.kind = '{PostingKind.HELD}'
    UNION ALL
    SELECT 'posting ' || p.posting_id, h.hold_id IS NULL
    FROM postings AS p LEFT JOIN holds AS h ON h.hold_id = p.cause_id
    WHERE p.kind = '{PostingKind.HELD}'
"""

_HOLDS_ARE_SPLITS = f"""
    SELECT 'hold ' || h.hold_id AS example,
           h.hold_id <> {derived_id("'hold:' || h.seller_id", "h.payment_id")}
           OR (p.shop_id, p.order_id, p.currency) IS DISTINCT FROM (h.shop_id, h.order_id, h.currency)
           OR NOT EXISTS (
               SELECT FROM json_array_elements(p.splits) AS part
               WHERE part ->> 'seller_id' = h.seller_id
                 AND CAST(part ->> 'amount' AS bigint) = h.amount_minor
                 AND CAST(part ->> 'fee' AS bigint) IS NOT DISTINCT FROM h.split_fee_minor
           ) AS broken
    FROM holds AS h LEFT JOIN payments AS p ON p.payment_id = h.payment_id
"""


def _days_of(terms: str) -> str:
    """
    SQL for a hold's days under JSON `terms`, as an array.

    These are the delivery days, the refund days (0 means none), and 1 if the period starts at funding.
    """
    return f"""ARRAY[
        CASE {terms} ->> 'period_starts' WHEN 'delivery' THEN CAST({terms} ->> 'delivery_days' AS integer)
                                         ELSE 0 END,
        coalesce(CAST({terms} ->> 'refund_days' AS integer), 0),
        CASE {terms} ->> 'period_starts' WHEN 'funding' THEN 1 ELSE 0 END]"""


# Rounded half to even, as `ledger.money.fee_minor` does. While terms change, a hold may have either.
_FEES_ARE_OF_THE_TERMS = f"""
    WITH changes AS NOT MATERIALIZED (
        SELECT subject AS shop_id, acted_at,
               CAST(details -> 'before' ->> 'fee_bps' AS integer) AS old,
               CAST(details -> 'after' ->> 'fee_bps' AS integer) AS new,
               {_days_of("details -> 'before'")} AS old_days, {_days_of("details -> 'after'")} AS new_days,
               details -> 'before' -> 'release_undelivered' IS NOT NULL AS old_undelivered,
               details -> 'after' -> 'release_undelivered' IS NOT NULL AS new_undelivered
        FROM operator_actions WHERE action = 'shop_terms_changed'
    ),
    fee_holds AS (
        SELECT h.*, s.fee_bps AS terms_bps, s.release_undelivered AS terms_undelivered,
               ARRAY[CASE s.period_starts WHEN 'delivery' THEN s.delivery_days ELSE 0 END, s.refund_days,
                     CASE s.period_starts WHEN 'funding' THEN 1 ELSE 0 END] AS terms_days,
               ARRAY[coalesce(h.delivery_days, 0), coalesce(h.refund_days, 0)]
                   || CASE WHEN h.starts_at_funding AND h.delivery_days IS NULL THEN ARRAY[1]
                           WHEN p.provider IS NULL THEN ARRAY[0] END
                   AS days,
               -- A card order's period starts at once, so the last of its shop's terms does not apply.
               CASE WHEN p.provider IS NULL THEN 3 ELSE 2 END AS width,
               (h.amount_minor - h.refunded_minor) * CAST(coalesce(h.split_fee_minor, h.fee_bps) AS numeric)
                   AS parts,
               CASE WHEN h.split_fee_minor IS NULL THEN {BASIS_POINTS} ELSE h.amount_minor END AS whole
        FROM holds AS h JOIN shops AS s ON s.shop_id = h.shop_id
        LEFT JOIN payments AS p ON p.payment_id = h.payment_id
    )
    SELECT 'hold ' || hold_id AS example,
           -- `named_fees_add_up` has the rule for a hold whose refunds name fees.
           (state = 'released' AND named_minor IS NULL AND fee_minor <> div(parts, whole)
                + CASE WHEN 2 * mod(parts, whole) > whole
                            OR (2 * mod(parts, whole) = whole AND mod(div(parts, whole), 2) = 1)
                       THEN 1 ELSE 0 END)
           OR (days <> (coalesce(
                   (SELECT old_days FROM changes
                    WHERE changes.shop_id = fee_holds.shop_id AND acted_at > held_at
                    ORDER BY acted_at LIMIT 1), terms_days))[1 : width]
               AND NOT EXISTS (
                   SELECT FROM changes
                   WHERE changes.shop_id = fee_holds.shop_id
                     AND days IN (old_days[1 : width], new_days[1 : width])
                     AND acted_at BETWEEN held_at - {OVERLAP} AND held_at + {OVERLAP}))
           OR (requires_delivery IS FALSE AND NOT coalesce(
                   (SELECT old_undelivered FROM changes
                    WHERE changes.shop_id = fee_holds.shop_id AND acted_at > held_at
                    ORDER BY acted_at LIMIT 1), terms_undelivered)
               AND NOT EXISTS (
                   SELECT FROM changes
                   WHERE changes.shop_id = fee_holds.shop_id AND (old_undelivered OR new_undelivered)
                     AND acted_at BETWEEN held_at - {OVERLAP} AND held_at + {OVERLAP}))
           OR (fee_bps <> coalesce(
                   (SELECT old FROM changes WHERE changes.shop_id = fee_holds.shop_id AND acted_at > held_at
                    ORDER BY acted_at LIMIT 1), terms_bps)
               AND NOT EXISTS (
                   SELECT FROM changes WHERE changes.shop_id = fee_holds.shop_id AND fee_bps IN (old, new)
                     AND acted_at BETWEEN held_at - {OVERLAP} AND held_at + {OVERLAP})) AS broken
    FROM fee_holds
"""

# Skipped from a restore on another server until the relay's first round: transaction ids are meaningless.
_POSTINGS_ARE_OF_THIS_SERVER = """
    SELECT 'posting ' || p.posting_id || ' claims transaction ' || p.xact AS example,
           p.xact >= pg_snapshot_xmax(pg_current_snapshot()) AS broken
    FROM chain_progress
    JOIN postings AS p ON chained_below <= pg_snapshot_xmin(pg_current_snapshot())
"""

_POSTINGS_ARE_CHAINED_IN_TIME = f"""
    SELECT 'posting ' || p.posting_id || ' of ' || p.booked_at || ' is in no link' AS example,
           member.posting_id IS NULL AND p.booked_at < transaction_timestamp() - {CHAINED_WITHIN} AS broken
    FROM chain_progress
    JOIN postings AS p ON NOT {IS_CHAINING.format(progress="chained_below")}
    LEFT JOIN (SELECT unnest(posting_ids) AS posting_id FROM chain_links WHERE subject IS NULL) AS member
        ON member.posting_id = p.posting_id
    UNION ALL {RECORDS_ARE_CHAINED_IN_TIME}
"""

# The oldest published row shows how far back the outbox is complete; without one, check the last hour.
_EVENTS_WERE_PUBLISHED = f"""
    WITH since AS (
        SELECT coalesce(min(published_at), transaction_timestamp() - {_DELETED_TOGETHER} * 2)
               + {_DELETED_TOGETHER} AS moment
        FROM outbox WHERE published_at IS NOT NULL
    )
    SELECT e.type || ' ' || e.event_id AS example, said.event_id IS NULL AS broken
    FROM events AS e
    LEFT JOIN (SELECT DISTINCT unnest(event_ids) AS event_id FROM outbox) AS said
        ON said.event_id = e.event_id
    WHERE e.occurred_at > (SELECT moment FROM since)
"""

CHECKS: Final = (
    Check(
        2,
        "postings_are_of_this_server",
        "no posting has a future transaction id, which would keep it out of the hash chain",
        _POSTINGS_ARE_OF_THIS_SERVER,
    ),
    Check(
        2,
        "postings_are_chained_in_time",
        "every posting, action, bank line and event that is older than an hour is in the hash chain",
        _POSTINGS_ARE_CHAINED_IN_TIME,
    ),
    Check(
        4,
        "holds_are_as_posted",
        "each hold has the same shop, seller and timestamp as its posting",
        _HOLDS_ARE_AS_POSTED,
    ),
    Check(
        4,
        "holds_are_splits",
        "each hold is a split of its order, with an id derived from both",
        _HOLDS_ARE_SPLITS,
    ),
    Check(
        4,
        "fees_are_of_the_terms",
        "each hold has its shop's terms, and its fee is its remainder times the shop's or the split's rate",
        _FEES_ARE_OF_THE_TERMS,
    ),
    Check(
        8,
        "events_were_published",
        "every event is in the outbox or was published from it",
        _EVENTS_WERE_PUBLISHED,
    ),
)
