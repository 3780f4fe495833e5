"""Invariants for card payments: providers' settlements, their lines and the orders that they fund add up."""

from typing import Final

from accounting.audit.invariants.case_losses import borne_through_cases_sql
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
# The booked shares of the order `p`: those of assignments, and of the disputes that none replaces.
_SHARES: Final = """
    SELECT share.* FROM losses AS l CROSS JOIN LATERAL (
        SELECT seller_id, l.booked_as AS kind, amount, 0 AS until
        FROM json_to_recordset(l.shares) AS assigned(seller_id text, amount bigint)
        UNION ALL
        SELECT seller_id, CASE kind WHEN 'lost' THEN coalesce(l.booked_as, 'standing') ELSE kind END,
               amount, until
        FROM json_to_recordset(l.booked_dispute_shares)
            AS directed(seller_id text, kind text, amount bigint, until bigint)
        WHERE NOT EXISTS (
            SELECT FROM json_to_recordset(l.shares) AS assigned(seller_id text)
            WHERE l.booked_as IS NOT NULL AND (kind <> 'lost' OR assigned.seller_id = directed.seller_id))
    ) AS share
    WHERE (l.shop_id, l.order_id) = (p.shop_id, p.order_id)
"""
# Each of these takes what those before it have left of the loss.
_TURNS: Final = ("standing", "reported", "disputed_rest", "(disputed - disputed_rest)", "withdrawn")
_ASSIGNED: Final = " + ".join(
    f"""coalesce(least(greatest(lost.minor - sum({" + ".join(("0", *_TURNS[:at]))}) OVER (), 0),
                       sum({turn}) OVER ()) * {turn} / nullif(sum({turn}) OVER (), 0), 0)"""
    for at, turn in enumerate(_TURNS)
)
# The booked cases of the order `p`. An assignment with a case's id replaces its shares.
_CASES: Final = """
    SELECT CASE WHEN l.booked_as = 'withdrawn' OR l.booked_as = 'standing' AND l.shares IS NOT NULL
                THEN l.booked_card_case - 'shares' ELSE l.booked_card_case END AS card_case
    FROM losses AS l
    WHERE (l.shop_id, l.order_id) = (p.shop_id, p.order_id) AND l.booked_card_case IS NOT NULL
"""
_THROUGH_CASES: Final = borne_through_cases_sql(
    _CASES,
    "SELECT seller_id, room - standing AS room, split - room AS declared FROM of_holds",
    {
        "refunds_minor": "(lines.deducted - lines.charged_back + greatest(p.amount_minor - lines.paid, 0))",
        "chargebacks_minor": "lines.charged_back",
        "own_refunds_minor": "asked.declared + asked.reimbursed + greatest(lines.paid - p.amount_minor, 0)",
        "refund_reversals_minor": "lines.refund_reversed",
        "chargeback_reversals_minor": "lines.reversed",
    },
    "greatest(lost.minor - (SELECT sum(standing + won) FROM of_holds), 0)",
)
# For each hold `h` of the order `p`: what falls on its seller's shares of `lost.minor`, before rounding,
# what the hold has left after refunds, and what it bears.
_OF_SELLERS: Final = f"""
    WITH of_holds AS (
        SELECT h.seller_id, h.amount_minor AS split, room, own.*, h.taken_back_minor + clawed.minor AS borne,
               clawed.by_operators
        FROM holds AS h
        CROSS JOIN LATERAL (
            SELECT h.amount_minor - coalesce(sum(part.amount_minor - part.cancelled_minor), 0) AS room
            FROM refunds AS r JOIN refund_parts AS part USING (refund_key)
            WHERE (r.shop_id, r.order_id, part.hold_id) = (p.shop_id, p.order_id, h.hold_id)
        ) AS unrefunded
        CROSS JOIN LATERAL (
            SELECT coalesce(sum(amount) FILTER (WHERE kind = 'standing'), 0) AS standing,
                   coalesce(sum(greatest(least(amount, until - lines.reversed), 0))
                            FILTER (WHERE kind = 'won'), 0) AS won,
                   coalesce(max(amount) FILTER (WHERE kind = 'open'), 0) AS disputed,
                   coalesce(sum(amount) FILTER (WHERE kind = 'withdrawn'), 0) AS withdrawn
            FROM ({_SHARES}) AS share WHERE share.seller_id = h.seller_id
        ) AS own
        CROSS JOIN LATERAL (
            SELECT coalesce(sum(amount_minor + fee_minor) FILTER (WHERE cause = 'chargeback'), 0) AS minor,
                   coalesce(sum(amount_minor) FILTER (WHERE cause = 'operator'), 0) AS by_operators
            FROM claims WHERE hold_id = h.hold_id AND returned_at IS NULL
        ) AS clawed
        WHERE h.payment_id = p.payment_id
    ), of_cases AS MATERIALIZED ({_THROUGH_CASES})
    SELECT {_ASSIGNED} AS assigned, standing + reported + disputed + withdrawn > 0 AS is_named, room, borne,
           by_operators
    FROM of_holds LEFT JOIN of_cases USING (seller_id)
    CROSS JOIN LATERAL (SELECT won + coalesce(of_cases.minor, 0) AS reported) AS second
    CROSS JOIN LATERAL (
        SELECT greatest(least(disputed, room - standing - reported), 0) AS disputed_rest
    ) AS rest
    WHERE lost.minor > 0
"""
# The rule of `ledger.cards.totals`, stated again from the rows. `lost` is what is deducted beyond the
# declared refunds. Sellers bear it, up to the order's amount, except what does not fit the named ones. Each
# share may be rounded twice. An order whose losses wait for cover is only checked for adding up.
_CARD_LOSSES_COUNT_ONCE = f"""
    SELECT 'order ' || p.shop_id || '/' || p.order_id AS example,
           lines.is_unmatched
           OR NOT back.is_paid AND (credited.minor, asked.declared - asked.open) <> (0, 0)
           OR back.is_paid AND NOT total.is_waiting AND (
               abs(booked.chargeback - due.chargeback) > 2 * sellers.named
               OR asked.declared - asked.open <> least(asked.declared, back.minor))
           OR p.card_rest_minor <> lines.paid - lines.deducted - credited.minor + asked.declared - asked.open
           OR (greatest(p.card_rest_minor, 0), greatest(-p.card_rest_minor, 0))
              <> (adjusted.surplus, adjusted.excess)
           -- Once the chargeback is divided. Operators' clawbacks from the order count towards it.
           OR back.is_paid AND booked.chargeback > 0 AND p.shared_minor = booked.chargeback AND (
               booked.chargeback NOT BETWEEN sellers.borne AND sellers.borne + sellers.by_operators
               OR NOT total.is_waiting AND sellers.most_missed > 2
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
               coalesce(sum(l.gross_minor) FILTER (WHERE l.kind = 'chargeback_reversal'), 0) AS reversed,
               coalesce(sum(l.gross_minor) FILTER (WHERE l.kind = 'refund_reversal'), 0) AS refund_reversed,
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
    CROSS JOIN LATERAL (SELECT greatest(back.minor - asked.declared, 0) AS minor) AS lost
    CROSS JOIN LATERAL (
        SELECT coalesce(bool_or(waits_since IS NOT NULL), false) AS is_waiting FROM losses AS l
        WHERE (l.shop_id, l.order_id) = (p.shop_id, p.order_id)
    ) AS total
    CROSS JOIN LATERAL (
        SELECT coalesce(sum(borne), 0) AS borne, coalesce(sum(by_operators), 0) AS by_operators,
               coalesce(sum(greatest(assigned - room, 0)), 0) AS unborne,
               count(*) FILTER (WHERE is_named) AS named,
               coalesce(max(least(assigned, room) - borne - by_operators), 0) AS most_missed
        FROM ({_OF_SELLERS}) AS seller
    ) AS sellers
    CROSS JOIN LATERAL (
        SELECT least(lost.minor - sellers.unborne, p.amount_minor - asked.declared - asked.reimbursed)
            AS chargeback
    ) AS due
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
        "sellers of a card order bear the larger of its declared refunds and its provider's deductions",
        _CARD_LOSSES_COUNT_ONCE,
    ),
)
