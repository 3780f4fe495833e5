"""Invariants for card payments: providers' settlements, their lines and the orders that they fund add up."""

from typing import Final

from accounting.audit.invariants.check import Check, derived_id, key_id
from ledger.accounts import AccountKind
from ledger.postings import PostingKind

_KEY: Final = key_id(
    *("settlement", "s.bank_id", "s.provider", "s.format", "s.settlement_id", "s.currency"),
    *("s.net_minor", "s.line_count", "s.digest"),
)
_LINE_KEY: Final = derived_id("'line' || chr(58) || l.line_id", "l.settlement_key")
_PAID_BY_SHOP: Final = derived_id("'paid_by_shop'", "s.settlement_key")

_PAYS: Final = "(bank_id, currency, booked_as) = (s.bank_id, s.currency, 'settlement')"

_SETTLEMENTS_ADD_UP = f"""
    SELECT 'settlement ' || s.provider || '/' || s.settlement_id AS example,
           s.settlement_key <> {_KEY}
           OR (s.lines_received, s.received_minor) <> (lines.count, coalesce(lines.net_minor, 0))
           OR lines.is_forged IS TRUE
           OR NOT EXISTS (SELECT FROM inbox AS i
                          WHERE (i.source, i.event_id) = ('/banks/' || s.bank_id, s.event_id)
                            AND i.type = 'provider.settled' OFFSET 0)
           OR s.entry_id IS NOT NULL AND (
               SELECT sum(other.net_minor) FROM settlements AS other WHERE other.entry_id = s.entry_id
           ) IS DISTINCT FROM (
               SELECT amount_minor FROM bank_credits
               WHERE credit_id = s.entry_id AND taken_minor = 0 AND {_PAYS}
               UNION ALL
               SELECT -amount_minor FROM bank_debits
               WHERE debit_id = s.entry_id AND {_PAYS}
               UNION ALL
               -- Operators decided that they offset each other.
               SELECT 0 FROM settlements AS first
               WHERE first.settlement_key = s.entry_id
                 AND (first.entry_id, first.provider, first.currency) = (s.entry_id, s.provider, s.currency)
                 AND EXISTS (SELECT FROM operator_actions WHERE action = 'settlement_matched'
                             AND subject = first.provider || '/' || first.settlement_id)
               UNION ALL
               -- Operators had the shop pay it.
               SELECT CAST(details ->> 'amount' AS bigint) FROM operator_actions
               WHERE (action, subject) = ('settlement_paid_by_shop', s.provider || '/' || s.settlement_id)
                 AND s.entry_id = {_PAID_BY_SHOP}
           ) AS broken
    FROM settlements AS s
    CROSS JOIN LATERAL (
        SELECT count(*), sum(l.gross_minor - l.fee_minor) AS net_minor,
               bool_or(l.line_key <> {_LINE_KEY} OR l.provider <> s.provider) AS is_forged
        FROM settlement_lines AS l WHERE l.settlement_key = s.settlement_key
    ) AS lines
"""

# A matched settlement's cash, less what its lines have moved out. After the reversal of its credit, the
# refunds and chargebacks that stay booked are money that the provider is owed.
_CLEARING_IS_EXPLAINED = f"""
    SELECT concat_ws('/', shop_id, currency) AS example,
           coalesce(booked.minor, 0) <> coalesce(expected.minor, 0) AS broken
    FROM (
        SELECT shop_id, currency, sum(credit_minor - debit_minor) AS minor
        FROM entries WHERE account = '{AccountKind.CLEARING}' GROUP BY shop_id, currency
    ) AS booked
    FULL JOIN (
        SELECT v.shop_id, s.currency, sum(
                   CASE WHEN s.counted_at IS NOT NULL THEN l.gross_minor - l.fee_minor ELSE 0 END
                   - CASE WHEN l.state = 'applied' OR l.is_suspended THEN l.gross_minor ELSE 0 END
                   + CASE WHEN l.is_suspended OR NOT l.is_fee_open THEN l.fee_minor ELSE 0 END
               ) AS minor
        FROM settlement_lines AS l JOIN settlements AS s USING (settlement_key)
        JOIN providers AS v ON v.provider = s.provider
        GROUP BY v.shop_id, s.currency
    ) AS expected USING (shop_id, currency)
"""

# The credited amount equals both the order's movements and its applied lines. No refund went to the bank.
_CARD_PAYMENTS_ADD_UP = f"""
    SELECT 'order ' || p.shop_id || '/' || p.order_id AS example,
           credited.minor <> (SELECT coalesce(sum(amount_minor), 0) FROM card_movements AS m
                              WHERE m.payment_id = p.payment_id)
           OR credited.minor <> (
               SELECT coalesce(sum(l.gross_minor), 0)
               FROM settlement_lines AS l JOIN settlements AS s USING (settlement_key)
               WHERE (l.provider, l.order_reference) = (p.provider, p.provider_reference)
                 AND s.currency = p.currency AND l.state = 'applied' AND l.kind <> 'reserve'
                 AND NOT l.is_for_shop AND NOT l.settles_refund
                 AND (l.gross_minor < 0 OR s.counted_at IS NOT NULL))
           OR NOT EXISTS (SELECT FROM providers AS v WHERE (v.provider, v.shop_id) = (p.provider, p.shop_id))
           OR EXISTS (SELECT FROM refunds AS r WHERE (r.shop_id, r.order_id) = (p.shop_id, p.order_id)
                      AND (r.sent_at IS NOT NULL OR r.state IN ('sending', 'submitted'))) AS broken
    FROM payments AS p
    CROSS JOIN LATERAL (
        SELECT CASE WHEN p.funded_at IS NULL THEN 0 ELSE p.amount_minor - p.missing_minor END AS minor
    ) AS credited
    WHERE p.state = 'received' AND p.provider IS NOT NULL
    UNION ALL
    SELECT 'movement ' || m.movement_id,
           CASE booked.kind WHEN '{PostingKind.CARD_FUNDED}' THEN booked.amount_minor
                            ELSE -booked.amount_minor END IS DISTINCT FROM m.amount_minor
    FROM card_movements AS m
    LEFT JOIN postings AS booked ON booked.cause_id = m.movement_id
         AND booked.kind IN ('{PostingKind.CARD_FUNDED}', '{PostingKind.CARD_UNFUNDED}')
"""

CHECKS: Final = (
    Check(
        4,
        "settlements_add_up",
        "each provider's settlement has its lines, and counts only with a bank entry of their sum",
        _SETTLEMENTS_ADD_UP,
    ),
    Check(
        4,
        "clearing_is_explained",
        "each clearing balance matches the lines of providers' settlements that are not booked yet",
        _CLEARING_IS_EXPLAINED,
    ),
    Check(
        5,
        "card_payments_add_up",
        "a card payment is funded only by its provider's lines, and is never refunded by bank transfer",
        _CARD_PAYMENTS_ADD_UP,
    ),
)
