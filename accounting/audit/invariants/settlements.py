"""Invariants for card payments: providers' settlements, their lines and the orders that they fund add up."""

from typing import Final

from accounting.audit.invariants.check import Check
from accounting.audit.invariants.signed_content import DISPUTE_SHARES_WERE_SIGNED
from accounting.derived_ids import derived_id, key_id
from accounting.journal.card_refunds import open_sql, reimbursed_sql
from infra.postgres.lookups import FENCE
from ledger.accounts import AccountKind
from ledger.postings import PostingKind

_KEY: Final = key_id(
    "settlement",
    "s.bank_id",
    "s.provider",
    "s.format",
    "s.settlement_id",
    "s.currency",
    "s.net_minor",
    "s.line_count",
    "s.digest",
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
                            AND i.type = 'provider.settled' {FENCE})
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
               WHERE (action, subject) = ('settlement_matched', s.provider || '/' || s.settlement_id)
                 AND details ->> 'from_shop' IS NOT NULL AND s.entry_id = {_PAID_BY_SHOP}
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

# The credited amount equals the order's movements and, while it is booked by pairing, its applied lines. No
# refund went to the bank.
_CARD_PAYMENTS_ADD_UP = f"""
    SELECT 'order ' || p.shop_id || '/' || p.order_id AS example,
           credited.minor <> (SELECT coalesce(sum(amount_minor), 0) FROM card_movements AS m
                              WHERE m.payment_id = p.payment_id)
                           + (SELECT coalesce(sum(amount_minor), 0) FROM card_adjustments AS a
                              WHERE a.payment_id = p.payment_id
                                AND a.kind = '{PostingKind.CARD_REFUND_OFFSET}')
           OR p.card_rest_minor IS NULL AND EXISTS (
               SELECT FROM card_adjustments AS a
               WHERE a.payment_id = p.payment_id AND a.kind <> '{PostingKind.CARD_REFUND_CANCELLED}')
           OR p.card_rest_minor IS NULL AND credited.minor <> (
               SELECT coalesce(sum(l.gross_minor), 0)
               FROM settlement_lines AS l JOIN settlements AS s USING (settlement_key)
               WHERE (l.provider, l.order_reference) = (p.provider, p.provider_reference)
                 AND s.currency = p.currency AND l.state = 'applied' AND l.kind <> 'reserve'
                 AND NOT l.is_for_shop AND NOT l.settles_refund AND NOT l.cancels_out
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

_K: Final = PostingKind
# All that names a seller of the order `p`, as booked. An assignment with a case's id replaces its shares.
_NAMED: Final = """
    SELECT share.* FROM losses AS l CROSS JOIN LATERAL (
        SELECT seller_id, amount, l.booked_as = 'standing' AS is_assigned
        FROM json_to_recordset(l.shares) AS assigned(seller_id text, amount bigint)
        WHERE l.booked_as IS NOT NULL
        UNION ALL
        SELECT seller_id, amount, false
        FROM json_to_recordset(l.booked_dispute_shares) AS directed(seller_id text, amount bigint)
        UNION ALL
        SELECT part ->> 0, CAST(part ->> 1 AS bigint), false
        FROM jsonb_array_elements(l.booked_card_case -> 'shares') AS part
        WHERE l.booked_card_case ->> 'kind' <> 'inquiry'
          AND (l.booked_as = 'withdrawn' OR l.booked_as = 'standing' AND l.shares IS NOT NULL) IS NOT TRUE
    ) AS share
    WHERE (l.shop_id, l.order_id) = (p.shop_id, p.order_id)
"""
# For each hold of the order `p`: what it has left after refunds, what names its seller, and what it bears.
_OF_SELLERS: Final = f"""
    SELECT room, named.*, h.taken_back_minor + clawed.minor AS borne, clawed.by_operators
    FROM holds AS h
    CROSS JOIN LATERAL (
        SELECT h.amount_minor - coalesce(sum(part.amount_minor - part.cancelled_minor), 0) AS room
        FROM refunds AS r JOIN refund_parts AS part USING (refund_key)
        WHERE (r.shop_id, r.order_id, part.hold_id) = (p.shop_id, p.order_id, h.hold_id)
    ) AS unrefunded
    CROSS JOIN LATERAL (
        SELECT coalesce(sum(amount), 0) AS named,
               coalesce(sum(amount) FILTER (WHERE is_assigned), 0) AS assigned
        FROM ({_NAMED}) AS share WHERE share.seller_id = h.seller_id
    ) AS named
    CROSS JOIN LATERAL (
        SELECT coalesce(sum(amount_minor + fee_minor) FILTER (WHERE cause = 'chargeback'), 0) AS minor,
               coalesce(sum(amount_minor) FILTER (WHERE cause = 'operator'), 0) AS by_operators
        FROM claims WHERE hold_id = h.hold_id AND returned_at IS NULL
    ) AS clawed
    WHERE h.payment_id = p.payment_id AND back.minor > 0
"""
# The most that all sellers of the order `p` share by a decision.
_DECIDED: Final = """(
    SELECT coalesce(sum(CAST(card_case ->> 'amount_minor' AS bigint)), 0) FROM losses AS l
    WHERE (l.shop_id, l.order_id) = (p.shop_id, p.order_id) AND l.is_shared
) + (SELECT coalesce(max(dismissed_minor), 0) FROM unnamed_losses WHERE payment_id = p.payment_id)"""
# What `ledger.cards.division` promises, stated from the rows. `lost` is what is deducted beyond the settled
# refunds. An order whose losses wait for cover is only checked for adding up, and so is the division of one
# that a release before 0.14 has left.
_CARD_LOSSES_COUNT_ONCE = f"""
    SELECT 'order ' || p.shop_id || '/' || p.order_id AS example,
           lines.is_unmatched
           OR NOT back.is_paid AND (credited.minor, settled.minor) <> (0, 0)
           OR back.is_paid AND NOT total.is_waiting AND (
               -- A refund line settles a declared refund, unless it may be that of a named loss.
               settled.minor NOT BETWEEN
                   least(asked.declared, back.minor - lines.charged_back - sellers.named) AND back.minor
               OR booked.chargeback > least(lost.minor, undeclared.minor)
               -- The shop bears only what the named sellers, or all of them, have not got.
               OR booked.chargeback < least(lost.minor - sellers.unbearable, undeclared.minor))
           OR p.card_rest_minor <> lines.paid - lines.deducted - credited.minor + settled.minor
           OR (greatest(p.card_rest_minor, 0), greatest(-p.card_rest_minor, 0))
              <> (adjusted.surplus, adjusted.excess)
           -- Once the chargeback is divided. Operators' clawbacks from the order count towards it.
           OR back.is_paid AND booked.chargeback > 0
              AND p.shared_minor + coalesce(p.undivided_minor, 0) = booked.chargeback AND (
               p.shared_minor NOT BETWEEN sellers.borne AND sellers.borne + sellers.by_operators
               OR p.undivided_minor > 0 AND NOT total.is_waiting AND sellers.unborne_assignments > 0
               OR p.undivided_minor IS NOT NULL AND sellers.count > 1
                  AND p.shared_minor + sellers.by_operators < undeclared.minor
                  AND sellers.beyond_named > 0 AND NOT total.is_waiting AND sellers.beyond_named > {_DECIDED}
           ) AS broken
    FROM payments AS p
    CROSS JOIN LATERAL (
        SELECT CASE WHEN p.funded_at IS NULL THEN 0 ELSE p.amount_minor - p.missing_minor END AS minor
    ) AS credited
    CROSS JOIN LATERAL (
        SELECT coalesce(sum(l.gross_minor) FILTER (WHERE l.kind IN ('payment', 'capture_reversal')), 0)
                   AS paid,
               coalesce(-sum(l.gross_minor) FILTER (WHERE l.kind NOT IN ('payment', 'capture_reversal')), 0)
                   AS deducted,
               coalesce(-sum(l.gross_minor) FILTER (WHERE l.kind IN ('chargeback', 'chargeback_reversal')), 0)
                   AS charged_back,
               coalesce(bool_or(l.gross_minor > 0 AND s.counted_at IS NULL), false) AS is_unmatched
        FROM settlement_lines AS l JOIN settlements AS s USING (settlement_key)
        WHERE (l.provider, l.order_reference) = (p.provider, p.provider_reference)
          AND s.currency = p.currency AND l.state = 'applied' AND l.kind <> 'reserve' AND NOT l.is_for_shop
          AND NOT l.cancels_out
    ) AS lines
    CROSS JOIN LATERAL (
        SELECT coalesce(sum(part.amount_minor - part.cancelled_minor - {reimbursed_sql("r", "part")}), 0)
                   AS declared,
               coalesce(sum({reimbursed_sql("r", "part")}), 0) AS reimbursed,
               coalesce(sum({open_sql("r", "part")}), 0) AS open
        FROM refunds AS r JOIN refund_parts AS part USING (refund_key)
        WHERE (r.shop_id, r.order_id, r.payment_id) = (p.shop_id, p.order_id, p.payment_id)
          AND p.cancelled_at IS NULL
    ) AS asked
    CROSS JOIN LATERAL (
        -- A refund that completes a short payment is booked before the order is funded.
        SELECT p.cancelled_at IS NULL AND lines.paid >= greatest(
                   1, p.amount_minor - CASE WHEN p.funded_at IS NULL THEN 0 ELSE asked.declared END
               ) AS is_paid,
               greatest(lines.deducted - (lines.paid - p.amount_minor), 0) AS minor
    ) AS back
    CROSS JOIN LATERAL (SELECT asked.declared - asked.open AS minor) AS settled
    CROSS JOIN LATERAL (SELECT back.minor - settled.minor AS minor) AS lost
    CROSS JOIN LATERAL (SELECT p.amount_minor - asked.declared - asked.reimbursed AS minor) AS undeclared
    CROSS JOIN LATERAL (
        SELECT coalesce(bool_or(waits_since IS NOT NULL), false) AS is_waiting FROM losses AS l
        WHERE (l.shop_id, l.order_id) = (p.shop_id, p.order_id)
    ) AS total
    CROSS JOIN LATERAL (
        SELECT coalesce(sum(borne), 0) AS borne, coalesce(sum(by_operators), 0) AS by_operators,
               count(*), coalesce(sum(named), 0) AS named,
               coalesce(sum(greatest(named - room, 0)), 0) AS unbearable,
               coalesce(sum(greatest(borne - named, 0)), 0) AS beyond_named,
               coalesce(sum(greatest(least(assigned, room) - borne - by_operators, 0)), 0)
                   AS unborne_assignments
        FROM ({_OF_SELLERS}) AS seller
    ) AS sellers
    CROSS JOIN LATERAL (SELECT p.amount_minor - credited.minor AS chargeback) AS booked
    CROSS JOIN LATERAL (
        SELECT coalesce(sum(CASE kind WHEN '{_K.CARD_SURPLUS_RECEIVED}' THEN amount_minor
                                      WHEN '{_K.CARD_SURPLUS_RETURNED}' THEN -amount_minor END), 0)
                   AS surplus,
               coalesce(sum(CASE kind WHEN '{_K.CARD_EXCESS_BORNE}' THEN amount_minor
                                      WHEN '{_K.CARD_EXCESS_RETURNED}' THEN -amount_minor END), 0) AS excess
        FROM card_adjustments WHERE payment_id = p.payment_id
    ) AS adjusted
    WHERE p.card_rest_minor IS NOT NULL
    UNION ALL
    SELECT 'adjustment ' || a.adjustment_id,
           (booked.kind, booked.amount_minor) IS DISTINCT FROM (a.kind, a.amount_minor)
           OR a.refund_key IS NOT NULL AND NOT EXISTS (
               SELECT FROM refunds AS r JOIN refund_parts AS part USING (refund_key)
               WHERE (r.refund_key, r.payment_id, part.seller_id)
                   = (a.refund_key, a.payment_id, booked.seller_id))
    FROM card_adjustments AS a LEFT JOIN postings AS booked ON booked.cause_id = a.adjustment_id
    UNION ALL
    {DISPUTE_SHARES_WERE_SIGNED}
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
    Check(
        4,
        "card_losses_count_once",
        "a card order's sellers bear each refund and chargeback once, and in a cart only what names them",
        _CARD_LOSSES_COUNT_ONCE,
    ),
)
