"""Invariants for orders, their holds and the bank credits that fund them: the amounts add up."""

from typing import Final

from accounting.audit.invariants.check import OVERLAP, Check
from accounting.audit.invariants.conditions import IS_OPEN_TRANSFER, IS_UNMATCHED_CREDIT, IS_UNMATCHED_DEBIT
from accounting.derived_ids import posting_of
from accounting.reconciliation.statement_store import STATEMENT_TOTALS
from infra.postgres.references import comparable_sql, prefixes_sql
from ledger.accounts import AccountKind
from ledger.postings import PostingKind

# --- orders ---------------------------------------------------------------------------------------

_ORDERS_ADD_UP = f"""
    SELECT concat_ws('/', p.shop_id, p.order_id) AS example,
           CASE p.state
               WHEN 'received' THEN
                   received.amount_minor IS DISTINCT FROM p.amount_minor
                   OR coalesce(held.amount_minor, p.amount_minor) <> p.amount_minor
                   OR split.amount_minor <> p.amount_minor
                   OR coalesce(held.sellers, split.sellers) <> split.sellers
                   -- An order is cancelled with all its unreleased holds, and has no credit.
                   OR coalesce(held.cancelled, 0)
                      <> CASE WHEN p.cancelled_at IS NULL THEN 0 ELSE split.sellers - held.released END
                   OR (p.cancelled_at IS NOT NULL AND p.funded_at IS NOT NULL)
               ELSE received.amount_minor IS NOT NULL OR held.amount_minor IS NOT NULL
           END AS broken
    FROM payments AS p
    CROSS JOIN LATERAL (
        SELECT sum((part ->> 'amount')::numeric) AS amount_minor, count(*) AS sellers
        FROM json_array_elements(p.splits) AS part
    ) AS split
    LEFT JOIN postings AS received
        ON received.cause_id = p.payment_id AND received.kind = '{PostingKind.PAYMENT_RECEIVED}'
    LEFT JOIN (
        SELECT payment_id, sum(amount_minor) AS amount_minor, count(*) AS sellers,
               count(*) FILTER (WHERE state = 'cancelled') AS cancelled,
               count(*) FILTER (WHERE state = 'released') AS released
        FROM holds GROUP BY payment_id
    ) AS held ON held.payment_id = p.payment_id
"""

_HOLDS_ADD_UP = f"""
    SELECT h.hold_id::text AS example,
           coalesce(booked.held, 0) <> h.amount_minor
           OR coalesce(booked.fee, 0) + coalesce(late.fee, 0) <> h.fee_minor
           OR coalesce(booked.released, 0) + coalesce(late.released, 0)
              <> CASE h.state WHEN 'released' THEN h.amount_minor - h.refunded_minor - h.fee_minor ELSE 0 END
           OR (h.state <> 'released' AND h.fee_minor <> 0)
           OR (h.state <> 'cancelled' AND (h.state = 'refunded') <> (h.refunded_minor = h.amount_minor))
           OR coalesce(booked.cancelled, 0)
              <> CASE h.state WHEN 'cancelled' THEN h.amount_minor - h.refunded_minor ELSE 0 END
           AS broken
    FROM holds AS h
    LEFT JOIN (
        SELECT cause_id,
               sum(amount_minor) FILTER (WHERE kind = '{PostingKind.HELD}') AS held,
               sum(amount_minor) FILTER (WHERE kind = '{PostingKind.RELEASED}') AS released,
               sum(amount_minor) FILTER (WHERE kind = '{PostingKind.FEE_TAKEN}') AS fee,
               sum(amount_minor) FILTER (WHERE kind = '{PostingKind.HOLD_CANCELLED}') AS cancelled
        FROM postings
        WHERE kind IN ('{PostingKind.HELD}', '{PostingKind.RELEASED}', '{PostingKind.FEE_TAKEN}',
                       '{PostingKind.HOLD_CANCELLED}')
        GROUP BY cause_id
    ) AS booked ON booked.cause_id = h.hold_id
    -- Partial chargebacks that the bank credited again after the release.
    LEFT JOIN (
        SELECT hold_id, sum(released_minor) AS released, sum(amount_minor - released_minor) AS fee
        FROM taken_parts WHERE released_minor IS NOT NULL GROUP BY hold_id
    ) AS late ON late.hold_id = h.hold_id
"""

# A partial chargeback comes off holds or refunds, is clawed back, or is the shop's loss: never counted twice.
_PARTS_ADD_UP = f"""
    SELECT 'part ' || t.part_id AS example,
           booked.taken IS DISTINCT FROM t.amount_minor
           OR coalesce(booked.restored, 0) <> CASE WHEN t.returned_at IS NULL THEN 0 ELSE t.amount_minor END
           OR coalesce(booked.released, 0) <> coalesce(t.released_minor, 0) AS broken
    FROM taken_parts AS t
    LEFT JOIN (
        SELECT cause_id,
               sum(amount_minor) FILTER (WHERE kind IN ('{PostingKind.HELD_TAKEN_BACK}',
                                                        '{PostingKind.REFUND_TAKEN_BACK}')) AS taken,
               sum(amount_minor) FILTER (WHERE kind NOT IN ('{PostingKind.HELD_TAKEN_BACK}',
                                                            '{PostingKind.REFUND_TAKEN_BACK}')) AS restored,
               sum(amount_minor) FILTER (WHERE kind = '{PostingKind.PART_RELEASED}') AS released
        FROM postings
        WHERE kind IN ('{PostingKind.HELD_TAKEN_BACK}', '{PostingKind.REFUND_TAKEN_BACK}',
                       '{PostingKind.HELD_RESTORED}', '{PostingKind.REFUND_RESTORED}',
                       '{PostingKind.PART_RELEASED}', '{PostingKind.PART_FEE_TAKEN}')
        GROUP BY cause_id
    ) AS booked ON booked.cause_id = t.part_id
    UNION ALL
    SELECT 'hold ' || h.hold_id, h.taken_back_minor <> coalesce(standing.minor, 0)
    FROM holds AS h
    FULL JOIN (
        SELECT hold_id, sum(amount_minor) AS minor FROM taken_parts
        WHERE returned_at IS NULL AND refund_key IS NULL GROUP BY hold_id
    ) AS standing ON standing.hold_id = h.hold_id
    WHERE h.taken_back_minor IS DISTINCT FROM 0 OR standing.hold_id IS NOT NULL
    UNION ALL
    SELECT 'order ' || p.shop_id || '/' || p.order_id,
           p.missing_minor NOT BETWEEN 0 AND p.amount_minor - 1
           OR coalesce(standing.minor, 0) + coalesce(claimed.minor, 0) > p.missing_minor
    FROM payments AS p
    LEFT JOIN (
        SELECT payment_id, sum(amount_minor) AS minor FROM taken_parts WHERE returned_at IS NULL
        GROUP BY payment_id
    ) AS standing ON standing.payment_id = p.payment_id
    LEFT JOIN (
        SELECT h.payment_id, sum(c.amount_minor + c.fee_minor) AS minor
        FROM claims AS c JOIN holds AS h ON h.hold_id = c.hold_id
        WHERE c.cause = 'chargeback' AND c.returned_at IS NULL GROUP BY h.payment_id
    ) AS claimed ON claimed.payment_id = p.payment_id
    WHERE p.missing_minor > 0 AND p.missing_minor = p.shared_minor
"""

_HELD_EQUALS_OPEN_HOLDS = f"""
    SELECT concat_ws('/', shop_id, seller_id, currency) AS example,
           coalesce(ledger.balance, 0) <> coalesce(open_.amount_minor, 0) AS broken
    FROM (
        SELECT shop_id, seller_id, currency, sum(credit_minor - debit_minor) AS balance
        FROM entries WHERE account = '{AccountKind.HELD}' GROUP BY shop_id, seller_id, currency
    ) AS ledger
    FULL JOIN (
        SELECT shop_id, seller_id, currency, sum(amount_minor - refunded_minor) AS amount_minor
        FROM holds WHERE state IN ('held', 'frozen') GROUP BY shop_id, seller_id, currency
    ) AS open_ USING (shop_id, seller_id, currency)
"""


# --- the bank's credits ---------------------------------------------------------------------------

_CREDITS_ADD_UP = f"""
    SELECT c.bank_id || '/' || c.statement_line AS example,
           CASE WHEN c.payment_id IS NULL THEN
               (booked.funded IS NOT NULL AND c.taken_minor = 0)
               -- A credit that is booked as one of these has left suspense.
               OR (c.taken_minor = 0 AND booked.claimed IS DISTINCT FROM
                   CASE WHEN c.booked_as IN ('own_transfer', 'transfer_return', 'split', 'repayment',
                                             'settlement', 'deposit', 'carry_over')
                        THEN c.amount_minor END)
               -- A credit that was unmatched from an order may have had a surplus in suspense before.
               OR booked.suspended NOT BETWEEN CASE WHEN c.match_id IS NULL THEN c.amount_minor ELSE 1 END
                                           AND c.amount_minor
           ELSE
               -- The surplus over the order's amount stays in suspense.
               booked.funded NOT BETWEEN c.amount_minor - c.taken_minor - c.surplus_minor AND c.amount_minor
               OR booked.funded <> coalesce(booked.claimed, c.amount_minor)
               OR (booked.suspended IS NULL) <> (booked.claimed IS NULL)
               OR p.funded_at IS NULL OR p.provider IS NOT NULL
               OR p.currency <> c.currency
               OR credited.minor <> p.amount_minor - p.missing_minor - p.short_minor
               -- A different reference needs a recorded operator action.
               OR CASE WHEN c.assigned_payment_id IS NULL
                  -- Most references match without normalisation.
                  THEN p.bank_reference <> c.bank_reference
                       AND {comparable_sql("p.bank_reference")} <> ALL(
                           {comparable_sql("c.bank_reference")} || string_to_array(c.other_references, ' '))
                  ELSE c.assigned_payment_id <> c.payment_id
                       OR NOT EXISTS (SELECT FROM operator_actions AS o
                                      WHERE o.action IN ('credit_assigned', 'shortage_accepted',
                                                         'credit_combined')
                                        AND o.details ->> 'credit_id' = c.credit_id::text)
                  END
           END AS broken
    FROM bank_credits AS c
    LEFT JOIN payments AS p ON p.payment_id = c.payment_id
    LEFT JOIN (
        SELECT payment_id, sum(amount_minor - taken_minor - surplus_minor) AS minor FROM bank_credits
        WHERE payment_id IS NOT NULL GROUP BY payment_id
    ) AS credited ON credited.payment_id = c.payment_id
    LEFT JOIN (
        SELECT cause_id,
               sum(amount_minor) FILTER (WHERE kind = '{PostingKind.PAYMENT_FUNDED}') AS funded,
               sum(amount_minor) FILTER (WHERE kind = '{PostingKind.CREDIT_SUSPENDED}') AS suspended,
               sum(amount_minor) FILTER (WHERE kind = '{PostingKind.CREDIT_CLAIMED}') AS claimed
        FROM postings
        WHERE kind IN ('{PostingKind.PAYMENT_FUNDED}', '{PostingKind.CREDIT_SUSPENDED}',
                       '{PostingKind.CREDIT_CLAIMED}')
        GROUP BY cause_id
    ) AS booked ON booked.cause_id = coalesce(c.match_id, c.credit_id)
    -- A credit that the bank reversed is reversed in the ledger under the debit's id.
    WHERE c.taken_back_at IS NULL
"""

# A shortage is within the order's earlier refunds or a tolerance that its shop had, or operators accepted it.
_SHORTAGES_ADD_UP = f"""
    SELECT concat_ws('/', shop_id, currency) AS example,
           coalesce(booked.minor, 0) <> coalesce(standing.minor, 0) AS broken
    FROM (
        SELECT shop_id, currency, sum(
                   CASE kind WHEN '{PostingKind.SHORTAGE_BORNE}' THEN amount_minor ELSE -amount_minor END
               ) AS minor
        FROM postings WHERE kind IN ('{PostingKind.SHORTAGE_BORNE}', '{PostingKind.SHORTAGE_RETURNED}')
        GROUP BY shop_id, currency
    ) AS booked
    FULL JOIN (
        SELECT shop_id, currency, sum(short_minor) AS minor FROM payments WHERE short_minor <> 0
        GROUP BY shop_id, currency
    ) AS standing USING (shop_id, currency)
    UNION ALL
    SELECT 'order ' || p.shop_id || '/' || p.order_id, NOT EXISTS (
        SELECT FROM operator_actions AS o
        WHERE o.action IN ('shortage_accepted', 'credit_combined')
              AND o.subject = p.shop_id || '/' || p.order_id
           OR (o.action, o.subject) = ('shop_tolerance_changed', p.shop_id)
              AND o.details ->> 'currency' = p.currency
              AND CAST(o.details ->> 'after' AS bigint) >= p.short_minor)
        AND p.short_minor > (SELECT coalesce(sum(r.amount_minor), 0) FROM refunds AS r
                             WHERE (r.shop_id, r.order_id) = (p.shop_id, p.order_id)
                               AND r.payment_id = p.payment_id AND r.state <> 'rejected'
                               AND r.requested_at <= p.funded_at)
    FROM payments AS p WHERE p.short_minor <> 0
"""

_SUSPENSE_IS_EXPLAINED = f"""
    SELECT currency AS example, coalesce(booked.balance, 0) <> coalesce(open_.amount_minor, 0) AS broken
    FROM (
        SELECT currency, sum(credit_minor - debit_minor) AS balance
        FROM entries WHERE account = '{AccountKind.SUSPENSE}' GROUP BY currency
    ) AS booked
    FULL JOIN (
        SELECT currency, sum(amount_minor) AS amount_minor
        FROM (
            SELECT currency, amount_minor - taken_minor AS amount_minor FROM bank_credits
            WHERE {IS_UNMATCHED_CREDIT}
            UNION ALL
            SELECT currency, surplus_minor FROM bank_credits WHERE surplus_minor > 0
            UNION ALL
            SELECT currency, -amount_minor FROM bank_debits WHERE {IS_UNMATCHED_DEBIT}
            UNION ALL
            SELECT s.currency, l.gross_minor - CASE WHEN l.is_fee_open THEN l.fee_minor ELSE 0 END
            FROM settlement_lines AS l JOIN settlements AS s USING (settlement_key)
            WHERE l.state = 'review' AND l.is_suspended
            UNION ALL
            -- Credits that are being returned to their payers.
            SELECT currency, amount_minor FROM credit_returns
            WHERE refund_key IS NULL AND {IS_OPEN_TRANSFER}
        ) AS lines
        GROUP BY currency
    ) AS open_ USING (currency)
"""

# A credit that is being or has been returned funds no order; the next check proves that it is returned once.
_CREDITS_GO_BACK_ONCE = f"""
    SELECT c.bank_id || '/' || c.statement_line AS example,
           CASE c.booked_as WHEN 'sent_back' THEN coalesce(returns.standing, 0) = 0 ELSE false END
           OR returns.are_wrong AS broken
    FROM bank_credits AS c
    LEFT JOIN (
        SELECT r.credit_id, count(*) FILTER (WHERE r.state NOT IN ('failed', 'returned')) AS standing,
               bool_or(coalesce(booked.sent, 0)
                           <> CASE WHEN r.state IN ('settled', 'returned') THEN r.amount_minor ELSE 0 END
                       OR coalesce(booked.again, 0)
                           <> CASE r.state WHEN 'returned' THEN r.amount_minor ELSE 0 END) AS are_wrong
        FROM credit_returns AS r
        LEFT JOIN (
            SELECT cause_id, sum(amount_minor) FILTER (WHERE kind = '{PostingKind.CREDIT_SENT_BACK}') AS sent,
                   sum(amount_minor) FILTER (WHERE kind <> '{PostingKind.CREDIT_SENT_BACK}') AS again
            FROM postings
            WHERE kind IN ('{PostingKind.CREDIT_SENT_BACK}', '{PostingKind.CREDIT_CAME_AGAIN}',
                           '{PostingKind.RETURN_COST_BORNE}')
            GROUP BY cause_id
        ) AS booked ON booked.cause_id = r.return_id
        WHERE r.refund_key IS NULL GROUP BY r.credit_id
    ) AS returns ON returns.credit_id = c.credit_id
    WHERE c.credit_id IN (SELECT credit_id FROM credit_returns WHERE refund_key IS NULL
                          UNION SELECT credit_id FROM bank_credits WHERE booked_as = 'sent_back')
"""

# Each debit reverses one credit. Debits and returns never exceed the credit's amount, and nothing is returned
# twice. Any excess of a debit is the operator's cost.
_CREDITS_GIVE_WHAT_THEY_BROUGHT = f"""
    SELECT c.bank_id || '/' || c.statement_line AS example,
           CASE c.booked_as WHEN 'sent_back' THEN c.amount_minor ELSE c.taken_minor END
               <> coalesce(taken.minor, 0) + coalesce(sent.minor, 0)
           OR c.taken_minor + c.surplus_minor > c.amount_minor
           OR (c.taken_back_at IS NOT NULL) <> (c.taken_minor = c.amount_minor) AS broken
    FROM bank_credits AS c
    LEFT JOIN (
        SELECT d.credit_id, sum(d.amount_minor - coalesce(cost.amount_minor, 0)) AS minor
        FROM bank_debits AS d
        LEFT JOIN postings AS cost ON cost.cause_id = d.debit_id AND cost.kind = '{PostingKind.COST_BOOKED}'
        WHERE d.credit_id IS NOT NULL GROUP BY d.credit_id
    ) AS taken ON taken.credit_id = c.credit_id
    LEFT JOIN (
        SELECT credit_id, sum(amount_minor) AS minor FROM credit_returns
        WHERE refund_key IS NULL AND state NOT IN ('failed', 'returned') GROUP BY credit_id
    ) AS sent ON sent.credit_id = c.credit_id
    -- Earlier releases did not record the reversed amount.
    WHERE c.taken_back_at IS NULL OR c.taken_minor > 0
"""


def _parts_make_the_whole(table: str, is_wrong: str) -> str:
    """SQL that checks each split statement entry against its parts, which carry no bank signature."""
    return f"""
        SELECT bank_id || '/' || statement_line AS example,
               whole.amount_minor IS NULL OR parts.minor IS NULL
               OR parts.contents <> ARRAY[concat_ws(' ', currency, booked_at, bank_reference)]
               OR {is_wrong} AS broken
        FROM (SELECT * FROM {table} WHERE booked_as = 'split' AND part_of IS NULL) AS whole
        FULL JOIN (
            SELECT bank_id, part_of AS statement_line, sum(amount_minor) AS minor,
                   array_agg(DISTINCT concat_ws(' ', currency, booked_at, bank_reference)) AS contents
            FROM {table} WHERE part_of IS NOT NULL GROUP BY bank_id, part_of
        ) AS parts USING (bank_id, statement_line)
    """


def _posted(kind: PostingKind, cause: str) -> str:
    return f"coalesce((SELECT amount_minor FROM {posting_of(kind, cause)} AS posted), 0)"


def _lacks_action(action: str, credit_id: str) -> str:
    return f"""NOT EXISTS (SELECT FROM operator_actions AS o
                           WHERE o.action = '{action}' AND o.details ->> 'credit_id' = {credit_id}::text)"""


_SPLITS_ADD_UP = " UNION ALL ".join(
    (
        _parts_make_the_whole(
            "bank_credits",
            f"parts.minor <> whole.amount_minor OR {_lacks_action('credit_split', 'whole.credit_id')}",
        ),
        # What a debit takes beyond the credit's remainder is the operator's cost.
        _parts_make_the_whole(
            "bank_debits",
            f"parts.minor + {_posted(PostingKind.COST_BOOKED, 'whole.debit_id')} <> whole.amount_minor",
        ),
    )
)

_REPAYMENTS_ADD_UP = f"""
    SELECT c.bank_id || '/' || c.statement_line AS example,
           c.amount_minor <> {_posted(PostingKind.REPAYMENT_RECEIVED, "coalesce(c.match_id, c.credit_id)")}
           OR c.taken_minor <> (
               SELECT coalesce(sum({_posted(PostingKind.REPAYMENT_REVERSED, "d.debit_id")}), 0)
               FROM bank_debits AS d WHERE d.credit_id = c.credit_id)
           OR {_lacks_action("debt_repaid", "c.credit_id")} AS broken
    FROM bank_credits AS c WHERE c.booked_as = 'repayment'
"""

_FUNDED_PAYMENTS_HAVE_THEIR_CREDIT = """
    SELECT p.shop_id || '/' || p.order_id AS example,
           NOT EXISTS (SELECT FROM bank_credits AS c WHERE c.payment_id = p.payment_id) AS broken
    FROM payments AS p WHERE p.funded_at IS NOT NULL AND p.provider IS NULL
"""

# Uses the registrations at the time of matching: an account or prefix added later has no effect, and one that
# has ended still belongs to no other shop.
_CREDITS_CONFIRM_THEIR_SHOPS_ORDERS = f"""
    SELECT c.bank_id || '/' || c.statement_line AS example,
           coalesce(collecting.shop_id, prefixed.shop_id, p.shop_id) <> p.shop_id AS broken
    FROM bank_credits AS c
    JOIN payments AS p ON p.payment_id = c.payment_id
    LEFT JOIN collection_accounts AS collecting
        ON collecting.bank_id = c.bank_id AND collecting.since < c.matched_at - {OVERLAP}
       AND collecting.account_key = {comparable_sql("coalesce(c.collection_account, c.account)")}
    LEFT JOIN LATERAL (
        SELECT min(prefixes.shop_id) AS shop_id FROM reference_prefixes AS prefixes
        WHERE prefixes.since < c.matched_at - {OVERLAP}
          AND prefixes.prefix = ANY({prefixes_sql(comparable_sql("c.bank_reference"))})
    ) AS prefixed ON true
"""


# Lines are never deleted. Extra lines that the bank reports later for the same statement are not checked.
_CLOSED_STATEMENTS_HAVE_THEIR_LINES = f"""
    SELECT 'statement ' || bank_id || '/' || statement_id AS example,
           s.closed_at IS NOT NULL AND s.entries > (
               SELECT count FROM {STATEMENT_TOTALS} AS told(credit_minor, debit_minor, count)
           ) AS broken
    FROM bank_statements AS s
"""

CHECKS: Final = (
    Check(
        4,
        "orders_add_up",
        "each order's payment is booked as received, and is held in full or not at all",
        _ORDERS_ADD_UP,
    ),
    Check(
        4,
        "holds_add_up",
        "each hold = still held + released + fee + refunded, in the ledger too",
        _HOLDS_ADD_UP,
    ),
    Check(
        4,
        "parts_add_up",
        "each partial chargeback is deducted from a hold or refund, clawed back, or a loss, exactly once",
        _PARTS_ADD_UP,
    ),
    Check(
        4,
        "credits_give_what_they_brought",
        "the reversals of a credit never exceed its amount",
        _CREDITS_GIVE_WHAT_THEY_BROUGHT,
    ),
    Check(
        4,
        "held_equals_open_holds",
        "each seller's held balance equals the sum of their open holds",
        _HELD_EQUALS_OPEN_HOLDS,
    ),
    Check(
        4,
        "credits_add_up",
        "each unreversed credit funds exactly one payment or is in suspense",
        _CREDITS_ADD_UP,
    ),
    Check(
        4,
        "credits_go_back_once",
        "a returned credit funds no order, and is booked as the bank reported",
        _CREDITS_GO_BACK_ONCE,
    ),
    Check(
        4,
        "splits_add_up",
        "the parts of a split credit or debit add up to it, and operators split the credit",
        _SPLITS_ADD_UP,
    ),
    Check(
        4,
        "repayments_add_up",
        "a seller's transfer reduces their debt by its amount, less what the bank reversed",
        _REPAYMENTS_ADD_UP,
    ),
    Check(
        4,
        "shortages_add_up",
        "each shortage is within refunds or a tolerance, or was accepted under dual control",
        _SHORTAGES_ADD_UP,
    ),
    Check(
        4,
        "credits_confirm_their_shops_orders",
        "no credit to one shop's account or reference funds another shop's order",
        _CREDITS_CONFIRM_THEIR_SHOPS_ORDERS,
    ),
    Check(
        4,
        "suspense_is_explained",
        "the suspense balance matches the unmatched credits and debits",
        _SUSPENSE_IS_EXPLAINED,
    ),
    Check(
        5,
        "funded_payments_have_their_credit",
        "no payment counts as funded without a bank credit",
        _FUNDED_PAYMENTS_HAVE_THEIR_CREDIT,
    ),
    Check(
        5,
        "closed_statements_have_lines",
        "every closed statement has all the lines that the bank reported for it",
        _CLOSED_STATEMENTS_HAVE_THEIR_LINES,
    ),
)
