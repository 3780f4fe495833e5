"""
The orders whose money at the bank differs from what the ledger holds for them at the end of a bank day.

An order of 100.00 whose buyer has not paid has `missing` 100.00 and `held` 100.00. If it was paid and
released, and 30.00 were then recalled, it has `missing` 30.00 and `reversed` 30.00, and nothing held.
"""

from collections.abc import Iterator, Mapping
from typing import Final

from sqlalchemy import Connection, text

from accounting.derived_ids import derived_id
from accounting.facts import lacks_money_sql
from accounting.reconciliation.bank_day_store import REFUND_PART, RETURN_PART
from accounting.safeguarding.cutoff_store import (
    COUNTED_LATER,
    MIDNIGHT,
    SIDES,
    Cutoff,
    counted_sql,
    postings_near_sql,
)
from accounting.safeguarding.decisions import OrderBalances
from ledger.posting_causes import CauseKind

_ORDERS_PER_FETCH: Final = 1_000


def find_unfunded_orders(connection: Connection, cutoff: Cutoff) -> Iterator[OrderBalances]:
    """Yield them from a cursor, because an order that was charged back stays among them for ever."""
    # All rows are read, so a plan that only starts quickly is of no use.
    connection.execute(text("SET LOCAL cursor_tuple_fraction = 1"))
    options = {"yield_per": _ORDERS_PER_FETCH}
    with connection.execute(text(_ORDERS), cutoff, execution_options=options) as rows:
        for row in rows:
            yield OrderBalances(
                shop_id=row.shop_id,
                payment_id=row.payment_id,
                missing_minor=int(row.missing),
                reversed_minor=int(row.reversed),
                received_minor=int(row.received),
                recovered_minor=int(row.recovered),
                held_minor=int(row.held),
                refundable_minor=int(row.refundable),
                reversed_refunds_minor=int(row.reversed_refunds),
                uncaptured_minor=None if row.uncaptured is None else int(row.uncaptured),
            )


def settlement_lines_sql(payment_id: str) -> str:
    """Return FROM and WHERE for an order `p`, its provider's lines `l` and their settlements `s`."""
    return f"""
        FROM payments AS p
        JOIN settlement_lines AS l ON (l.provider, l.order_reference) = (p.provider, p.provider_reference)
        JOIN settlements AS s USING (settlement_key)
        WHERE p.payment_id = {payment_id}
    """


# Step 1: the orders that may lack a credit. One that has its credit now had it then, unless one of its
# postings counts later or some of its money was returned. An entry may be reported, and matched, some days
# before or after the day on which the bank booked it.
_CANDIDATES: Final = f"""
    WITH later AS MATERIALIZED ({COUNTED_LATER}),
    changed AS MATERIALIZED (
        SELECT cause_id AS payment_id FROM later WHERE kind = 'payment_received'
        UNION SELECT payment_id FROM holds WHERE hold_id IN (SELECT cause_id FROM later)
        UNION SELECT payment_id FROM bank_credits WHERE credit_id IN (SELECT cause_id FROM later)
        UNION SELECT unnest(freed_from || payment_id) FROM bank_credits WHERE freed_from <> '{{}}'
        UNION SELECT payment_id FROM bank_debits WHERE payment_id IS NOT NULL
        UNION SELECT payment_id FROM taken_parts
        UNION SELECT payment_id FROM refunds
    )
    SELECT payment_id FROM payments
    WHERE currency = :currency AND state = 'received' AND {lacks_money_sql("payments")}
    UNION
    SELECT payment_id FROM payments JOIN changed USING (payment_id)
    WHERE currency = :currency AND state = 'received'
      AND greatest(received_at, funded_at) >= CAST(:day AS date) - 7
    UNION
    SELECT payment_id FROM bank_credits JOIN changed USING (payment_id)
    WHERE currency = :currency AND matched_at >= CAST(:day AS date) - 7
    UNION SELECT payment_id FROM card_movements WHERE movement_id IN (SELECT cause_id FROM later)
    UNION SELECT payment_id FROM card_adjustments WHERE adjustment_id IN (SELECT cause_id FROM later)
"""

# Step 2: the causes of their postings, as rows of (cause_id, payment_id, funds). Each match of a credit has
# its own id, which is also that of undoing the previous match: `funds` says which of the two is the order's.
_MATCH: Final = derived_id("'match_undone' || chr(58) || n - 1", "c.credit_id")
_BANK_ENTRIES: Final = f"""
    SELECT CASE n WHEN 0 THEN c.credit_id ELSE {_MATCH} END, turn.payment_id, turn.funds
    FROM bank_credits AS c
    LEFT JOIN LATERAL (
        SELECT payment_id FROM bank_debits AS taken
        WHERE c.payment_id IS NULL AND taken.credit_id = c.credit_id AND taken.payment_id IS NOT NULL
        LIMIT 1
    ) AS d ON true
    CROSS JOIN generate_series(0, cardinality(c.freed_from)) AS n
    CROSS JOIN LATERAL (
        VALUES ((c.freed_from || coalesce(c.payment_id, d.payment_id))[n + 1], true), (c.freed_from[n], false)
    ) AS turn(payment_id, funds)
    WHERE c.currency = :currency AND c.credit_id IN (
        SELECT credit_id FROM bank_credits JOIN candidates USING (payment_id)
        UNION ALL SELECT credit_id FROM bank_debits WHERE payment_id IS NOT NULL
        UNION ALL SELECT credit_id FROM bank_credits WHERE freed_from <> '{{}}'
    )
    UNION ALL SELECT debit_id, payment_id, false FROM bank_debits
"""
_REFUND_PARTS: Final = f"""
    SELECT {REFUND_PART}, r.payment_id, NULL
    FROM refunds AS r JOIN refund_parts AS part ON part.refund_key = r.refund_key
    CROSS JOIN generate_series(0, r.attempt) AS tried(attempt)
    WHERE r.payment_id IN (TABLE candidates)
    UNION ALL
    SELECT {RETURN_PART}, whole.payment_id, NULL
    FROM credit_returns AS r JOIN refund_parts AS part ON part.refund_key = r.refund_key
    JOIN refunds AS whole ON whole.refund_key = r.refund_key
    WHERE whole.payment_id IN (TABLE candidates)
"""
CAUSES_OF_ORDERS: Final[Mapping[CauseKind, str]] = {
    CauseKind.ORDER: "SELECT payment_id, payment_id, CAST(NULL AS boolean) FROM candidates",
    CauseKind.HOLD: "SELECT hold_id, payment_id, NULL FROM holds",
    CauseKind.DEDUCTION: "SELECT part_id, payment_id, NULL FROM taken_parts",
    # Of a refund's clawback, only its correction counts: that takes money out of `refundable`.
    CauseKind.CLAWBACK: """
        SELECT claim_id, payment_id, nullif(cause = 'refund', false) FROM claims JOIN holds USING (hold_id)
    """,
    CauseKind.CARD_MOVEMENT: "SELECT movement_id, payment_id, NULL FROM card_movements",
    CauseKind.CARD_ADJUSTMENT: "SELECT adjustment_id, payment_id, NULL FROM card_adjustments",
    CauseKind.BANK_ENTRY: _BANK_ENTRIES,
    CauseKind.REFUND_PART: _REFUND_PARTS,
}

# Step 3: each candidate's balances.
_BALANCES: Final = f"""
    WITH candidates AS MATERIALIZED ({_CANDIDATES}),
    causes AS MATERIALIZED (
        SELECT found.*
        FROM ({" UNION ALL ".join(CAUSES_OF_ORDERS.values())}) AS found(cause_id, payment_id, funds)
        JOIN candidates USING (payment_id)
    )
    SELECT shop_id, payment_id,
           -coalesce(sum(minor) FILTER (WHERE side.account = 'incoming'), 0) AS missing,
           -coalesce(sum(minor) FILTER (
               WHERE side.account = 'incoming' AND kind IN ('payment_unfunded', 'card_unfunded')
           ), 0) AS reversed,
           coalesce(sum(minor) FILTER (WHERE side.account = 'received'), 0) AS received,
           coalesce(sum(minor) FILTER (
               WHERE side.account = 'recovered' AND 'refundable' NOT IN (debit, credit)
           ), 0) AS recovered,
           coalesce(sum(minor) FILTER (WHERE side.account = 'held'), 0) AS held,
           coalesce(sum(minor) FILTER (WHERE side.account = 'refundable'), 0) AS refundable
    FROM ({counted_sql(postings_near_sql("TABLE causes"))}) AS p
    JOIN causes ON causes.cause_id = p.cause_id
     AND coalesce(funds = (kind IN ('payment_funded', 'shortage_borne', 'refund_corrected')), true)
    CROSS JOIN {SIDES}
    GROUP BY shop_id, payment_id
"""

# Step 4: what `clearing` has for those that are not simply paid.
_ORDERS: Final = f"""
    SELECT orders.*, in_clearing.* FROM ({_BALANCES}) AS orders CROSS JOIN LATERAL (
        SELECT coalesce(-sum(l.gross_minor) FILTER (WHERE l.settles_refund AND s.counted_at IS NULL), 0),
               max(p.amount_minor) - sum(l.gross_minor) FILTER (
                   WHERE l.kind = 'payment' AND NOT l.is_for_shop AND s.counted_at < {MIDNIGHT}
                     AND (l.state = 'waiting' OR l.state = 'applied' AND l.changed_at >= {MIDNIGHT})
               )
        {settlement_lines_sql("orders.payment_id")}
    ) AS in_clearing(reversed_refunds, uncaptured)
    WHERE missing <> 0 OR least(received, held, refundable) < 0
"""
