"""
Verification invariants: no payout to an unverified seller, and none to another name without approval.

The rule for which verdict counts is written separately from the view that the workers read.
"""

from typing import Final

from accounting.audit.invariants.check import OVERLAP, Check


def was_verified_sql(row: str, moment: str) -> str:
    """SQL for whether the seller of `row` was verified by the verdicts recorded until `moment`."""
    of_seller = f"(shop_id, seller_id) = ({row}.shop_id, {row}.seller_id) AND recorded_at <= {moment}"
    return f"""coalesce((
        SELECT bool_and(status = 'verified' AND coalesce(valid_until > {moment}, true))
        FROM seller_verdicts
        WHERE {of_seller} AND (
            decided_at = (SELECT max(decided_at) FROM seller_verdicts WHERE {of_seller})
            OR status = 'unverified' AND event_id IS NULL AND coalesce(lifted_at > {moment}, true))
    ), false)"""


def awaits_verification_sql(row: str) -> str:
    """SQL for whether the payout `row` waits for its seller to be verified."""
    return f"""({row}.seller_id <> '' AND NOT {was_verified_sql(row, "statement_timestamp()")} AND EXISTS (
        SELECT FROM shops WHERE shop_id = {row}.shop_id AND verification_since IS NOT NULL))"""


# A transfer is timestamped before it waits for the lock under which verdicts change, so a verdict or the end
# of the requirement that follows within `OVERLAP` may be what allowed it.
_NOTHING_LEFT_TO_UNVERIFIED_SELLERS: Final = f"""
    WITH required AS MATERIALIZED (
        SELECT shop_id, verification_since AS since, CAST('infinity' AS timestamptz) AS until
        FROM shops WHERE verification_since IS NOT NULL
        UNION ALL
        SELECT row_key[1], CAST(before ->> 'verification_since' AS timestamptz), changed_at - {OVERLAP}
        FROM safeguard_changes
        WHERE table_name = 'shops' AND before ->> 'verification_since' IS NOT NULL
          AND after ->> 'verification_since' IS NULL
    )
    SELECT w.shop_id || '/' || w.withdrawal_id AS example,
           NOT {was_verified_sql("w", "t.sent_at")} AND NOT EXISTS (
               SELECT FROM seller_verdicts AS next
               WHERE (next.shop_id, next.seller_id) = (w.shop_id, w.seller_id)
                 AND next.recorded_at BETWEEN t.sent_at AND t.sent_at + {OVERLAP}
                 AND {was_verified_sql("w", "next.recorded_at")}) AS broken
    FROM required
    JOIN withdrawals AS w ON w.shop_id = required.shop_id AND w.adopted_at IS NULL
    JOIN transfers AS t ON t.payout_id = w.payout_id
    WHERE t.sent_at > required.since AND t.sent_at < required.until
      -- A transfer that is refused as it is marked was cancelled, not submitted.
      AND t.refused_at IS DISTINCT FROM t.sent_at
"""

# `reviews_had_two_names` checks the review of each withdrawal that has `over_limit`.
_OTHER_HOLDERS_WERE_REVIEWED: Final = """
    SELECT w.shop_id || '/' || w.withdrawal_id AS example,
           (w.over_limit IS NULL AND NOT EXISTS (SELECT FROM seller_payouts WHERE payout_id = w.payout_id))
           OR NOT EXISTS (
               SELECT FROM seller_verdicts
               WHERE (shop_id, seller_id, verdict_id) = (w.shop_id, w.seller_id, w.mismatched_verdict)
           ) AS broken
    FROM withdrawals AS w WHERE w.mismatched_verdict IS NOT NULL OR w.over_limit = 'name_mismatch'
"""

CHECKS: Final = (
    Check(
        7,
        "nothing_left_to_unverified_sellers",
        "while a shop required verification, no payout was submitted to the bank for an unverified seller",
        _NOTHING_LEFT_TO_UNVERIFIED_SELLERS,
    ),
    Check(
        7,
        "other_holders_were_reviewed",
        "each withdrawal whose account was found not to be in the verified name went to operators",
        _OTHER_HOLDERS_WERE_REVIEWED,
    ),
)
