"""Invariants for credits to sellers: each was requested or carried over, allowed, and booked once."""

from typing import Final

from accounting.audit.invariants.check import Check
from accounting.audit.invariants.signed_content import CREDIT_HASH
from accounting.derived_ids import key_id, posting_of
from ledger.postings import PostingKind

_K: Final = PostingKind
_KEY: Final = key_id("seller_credit", "c.shop_id", "c.credit_id")
_ANSWER: Final = key_id("answer:credit.requested", "c.shop_id", "c.credit_id")


def highest_limit_sql(action: str, row: str) -> str:
    """SQL for the highest limit that operators have ever set for the row's shop and currency."""
    return f"""(
        SELECT coalesce(max(CAST(details ->> 'after' AS bigint)), 0) FROM operator_actions
        WHERE (subject, action) = ({row}.shop_id, '{action}') AND details ->> 'currency' = {row}.currency
    )"""


_SELLER_CREDITS_ADD_UP: Final = f"""
    SELECT 'credit ' || c.shop_id || '/' || c.credit_id AS example,
           c.credit_key <> {_KEY} OR booked.given IS DISTINCT FROM c.amount_minor
           OR coalesce(booked.netted, 0) > c.amount_minor
           OR booked.carried IS DISTINCT FROM CASE WHEN c.entry_id IS NOT NULL THEN c.amount_minor END
           OR NOT EXISTS (SELECT FROM events AS e WHERE e.event_id = {_ANSWER} AND e.type = 'credit.accepted')
           AS broken
    FROM seller_credits AS c
    LEFT JOIN (
        SELECT cause_id, sum(amount_minor) FILTER (WHERE kind <> '{_K.SELLER_CREDIT_NETTED}') AS given,
               sum(amount_minor) FILTER (WHERE kind = '{_K.SELLER_CREDIT_NETTED}') AS netted,
               sum(amount_minor) FILTER (WHERE kind = '{_K.CARRIED_OVER}') AS carried
        FROM postings
        WHERE kind IN ('{_K.SELLER_CREDITED}', '{_K.SELLER_CREDITED_RECOVERED}', '{_K.SELLER_CREDIT_NETTED}',
                       '{_K.CARRIED_OVER}')
        GROUP BY cause_id
    ) AS booked ON booked.cause_id = c.credit_key
"""

_SELLER_CREDITS_WERE_REQUESTED: Final = f"""
    SELECT 'credit ' || c.shop_id || '/' || c.credit_id AS example,
           CASE WHEN c.event_id IS NULL THEN NOT EXISTS (
               SELECT FROM operator_actions
               WHERE (subject, action) = (c.shop_id || '/' || c.seller_id, 'seller_credited')
                 AND (details ->> 'id', details ->> 'amount', details ->> 'currency')
                   = (c.credit_id, CAST(c.amount_minor AS text), c.currency))
           ELSE NOT EXISTS (
               SELECT FROM inbox AS i
               WHERE (i.source, i.event_id) = ('/shops/' || c.shop_id, c.event_id)
                 AND i.content_hash = {CREDIT_HASH})
           END AS broken
    FROM seller_credits AS c WHERE c.entry_id IS NULL
    UNION ALL
    SELECT concat_ws(' ', 'credits of', d.shop_id, 'in', d.currency, 'on', d.counted_on),
           d.minor > {highest_limit_sql("shop_credit_limit_changed", "d")}
    FROM (
        SELECT shop_id, currency, counted_on, sum(amount_minor) AS minor
        FROM seller_credits WHERE counted_on IS NOT NULL GROUP BY shop_id, currency, counted_on
    ) AS d
"""

_CARRY_OVER_RECEIVED: Final = posting_of(_K.CARRY_OVER_RECEIVED, "coalesce(c.match_id, c.credit_id)")
_CARRY_OVERS_ADD_UP: Final = f"""
    SELECT 'carry-over of ' || coalesce(c.bank_id || '/' || c.statement_line, CAST(credit_id AS text))
               AS example,
           (given.minor, given.currency) IS DISTINCT FROM (c.amount_minor, c.currency)
           OR given.minor IS DISTINCT FROM (SELECT amount_minor FROM {_CARRY_OVER_RECEIVED} AS posted)
           OR NOT EXISTS (
               SELECT FROM operator_actions
               WHERE action = 'balances_carried_over' AND details ->> 'credit_id' = CAST(c.credit_id AS text)
                 AND (details ->> 'shop', details -> 'balances') = (given.shop_id, given.balances)
           ) AS broken
    FROM (SELECT * FROM bank_credits WHERE booked_as = 'carry_over') AS c
    FULL JOIN (
        SELECT entry_id AS credit_id, shop_id, currency, sum(amount_minor) AS minor,
               jsonb_object_agg(seller_id, amount_minor) AS balances
        FROM seller_credits WHERE entry_id IS NOT NULL GROUP BY entry_id, shop_id, currency
    ) AS given USING (credit_id)
"""

CHECKS: Final = (
    Check(
        4,
        "seller_credits_add_up",
        "each credit to a seller was booked once, and reported to the shop",
        _SELLER_CREDITS_ADD_UP,
    ),
    Check(
        4,
        "carry_overs_add_up",
        "each transfer that was carried over went in full to the sellers in the list that operators approved",
        _CARRY_OVERS_ADD_UP,
    ),
    Check(
        6,
        "seller_credits_were_requested",
        "each credit to a seller is the operators', or was signed by the shop within a daily limit it had",
        _SELLER_CREDITS_WERE_REQUESTED,
    ),
)
