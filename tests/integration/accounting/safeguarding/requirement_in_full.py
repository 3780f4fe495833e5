"""The safeguarding requirement summed from every posting: the slow reference for the real query."""

from datetime import UTC, datetime, timedelta
from typing import Final

from sqlalchemy import Connection, text

from accounting.derived_ids import derived_id
from accounting.reconciliation.bank_day_store import REFUND_PART, RETURN_PART, with_bank_days_sql
from accounting.safeguarding.store import find_currencies, read_requirement, require_snapshot


def assert_equal_on_each_day(connection: Connection, days: range = range(-2, 2)) -> None:
    """Compare both in each currency, on these days counted from today."""
    require_snapshot(connection)
    today = datetime.now(UTC).date()
    for currency in find_currencies(connection):
        for day in (today + timedelta(days=number) for number in days):
            in_full = connection.execute(text(_REQUIREMENT), {"currency": currency, "day": day})
            found = read_requirement(connection, currency, day)
            parts = {"clearing": 0, **found.by, "unnamed": found.unnamed_minor}
            expected = dict(in_full.mappings().one())
            assert parts == expected, (day, parts, expected)


# Orders that may lack a credit at the end of the day: all others are covered in full. A line may be told, and
# matched, some days before or after the day on which the bank booked it.
_ORDERS: Final = """
    open_orders AS MATERIALIZED (
        SELECT payment_id FROM payments
        WHERE currency = :currency AND state = 'received'
          AND (funded_at IS NULL OR missing_minor > 0
               OR greatest(received_at, funded_at) >= CAST(:day AS date) - 7)
        UNION
        SELECT payment_id FROM bank_credits
        WHERE currency = :currency AND payment_id IS NOT NULL AND matched_at >= CAST(:day AS date) - 7
    )
"""
# Each match of a credit has an id of its own, by which its postings go; undoing one begins the next.
_MATCH: Final = derived_id("'match_undone' || chr(58) || n - 1", "c.credit_id")
# The posting causes of those orders. `confirms` distinguishes a match from the undoing of the previous one.
_ORDER_CAUSES: Final = f"""
    matches AS (
        SELECT CASE n WHEN 0 THEN c.credit_id ELSE {_MATCH} END AS cause_id,
               (c.freed_from || coalesce(c.payment_id, d.payment_id))[n + 1] AS payment_id,
               (c.freed_from)[n] AS undone_id
        FROM bank_credits AS c
        LEFT JOIN LATERAL (
            SELECT payment_id FROM bank_debits AS taken
            WHERE c.payment_id IS NULL AND taken.credit_id = c.credit_id AND taken.payment_id IS NOT NULL
            LIMIT 1
        ) AS d ON true
        CROSS JOIN generate_series(0, cardinality(c.freed_from)) AS n
        WHERE c.currency = :currency
          AND (c.payment_id IN (SELECT payment_id FROM open_orders) OR d.payment_id IS NOT NULL
               OR c.freed_from <> '{{}}')
    ),
    order_causes AS MATERIALIZED (
        SELECT found.* FROM (
            SELECT payment_id AS cause_id, payment_id, CAST(NULL AS boolean) AS confirms FROM open_orders
            UNION ALL SELECT hold_id, payment_id, NULL FROM holds
            UNION ALL SELECT part_id, payment_id, NULL FROM taken_parts
            UNION ALL
            SELECT claim_id, payment_id, NULL FROM claims JOIN holds USING (hold_id) WHERE cause <> 'refund'
            UNION ALL SELECT movement_id, payment_id, NULL FROM card_movements
            UNION ALL SELECT adjustment_id, payment_id, NULL FROM card_adjustments
            UNION ALL SELECT debit_id, payment_id, false FROM bank_debits
            UNION ALL SELECT cause_id, payment_id, true FROM matches
            UNION ALL SELECT cause_id, undone_id, false FROM matches
            UNION ALL
            SELECT {REFUND_PART}, r.payment_id, NULL
            FROM refunds AS r JOIN refund_parts AS part ON part.refund_key = r.refund_key
            CROSS JOIN generate_series(0, r.attempt) AS tried(attempt)
            WHERE r.payment_id IN (SELECT payment_id FROM open_orders)
            UNION ALL
            SELECT {RETURN_PART}, whole.payment_id, NULL
            FROM credit_returns AS r JOIN refund_parts AS part ON part.refund_key = r.refund_key
            JOIN refunds AS whole ON whole.refund_key = r.refund_key
            WHERE whole.payment_id IN (SELECT payment_id FROM open_orders)
        ) AS found JOIN open_orders ON open_orders.payment_id = found.payment_id
    )
"""
# Maps each debit and each return to its credit.
_LINE_CAUSES: Final = """
    line_causes AS MATERIALIZED (
        SELECT match_id AS cause_id, credit_id FROM bank_credits
        WHERE match_id IS NOT NULL AND currency = :currency
        UNION ALL
        SELECT debit_id, credit_id FROM bank_debits WHERE credit_id IS NOT NULL AND currency = :currency
        UNION ALL
        SELECT return_id, credit_id FROM credit_returns WHERE refund_key IS NULL AND currency = :currency
    )
"""
# Sums of all postings up to the end of the day, grouped by order or line where that matters.
_SUMS: Final = """
    moved AS (
        SELECT kind, cause_id, shop_id, debit, credit, amount_minor FROM cash WHERE day <= :day
        UNION ALL
        SELECT kind, cause_id, shop_id, debit, credit, amount_minor FROM postings
        WHERE currency = :currency AND 'bank_cash' NOT IN (debit, credit)
          AND booked_at < CAST(CAST(:day AS date) + 1 AS timestamp) AT TIME ZONE 'UTC'
    ),
    sums AS MATERIALIZED (
        SELECT p.shop_id, side.account, sum(side.minor) AS minor,
               CASE side.account WHEN 'suspense' THEN coalesce(of_line.credit_id, p.cause_id)
                                 ELSE of_order.payment_id END AS about
        FROM moved AS p
        CROSS JOIN LATERAL (VALUES (debit, -amount_minor), (credit, amount_minor)) AS side(account, minor)
        LEFT JOIN order_causes AS of_order
            ON of_order.cause_id = p.cause_id
           AND (side.account IN ('incoming', 'received', 'held', 'refundable')
                OR side.account = 'recovered' AND 'refundable' NOT IN (debit, credit))
           AND coalesce(of_order.confirms = (p.kind IN ('payment_funded', 'shortage_borne')), true)
        LEFT JOIN line_causes AS of_line ON of_line.cause_id = p.cause_id AND side.account = 'suspense'
        GROUP BY p.shop_id, side.account, about
    )
"""
# An order's unfunded amount is allocated to `received` first, then to its clawbacks, `held` and `refundable`.
# The shop is liable for the clawbacks and the rest. A negative amount is a credit from before its order.
_UNCOVERED: Final = """
    orders AS (
        SELECT shop_id, -coalesce(sum(minor) FILTER (WHERE account = 'incoming'), 0) AS missing,
               coalesce(sum(minor) FILTER (WHERE account = 'received'), 0) AS received,
               coalesce(sum(minor) FILTER (WHERE account = 'held'), 0) AS held,
               coalesce(sum(minor) FILTER (WHERE account = 'refundable'), 0) AS refundable,
               greatest(sum(minor) FILTER (WHERE account = 'recovered'), 0) AS recovered
        FROM sums WHERE account <> 'suspense' AND about IS NOT NULL
        GROUP BY shop_id, about
    ),
    uncovered AS (
        SELECT shop_id, sum(off.received) AS received, sum(off_held.held) AS held,
               sum(off_refundable.refundable) AS refundable,
               sum(missing - off.received - off_held.held - off_refundable.refundable) AS lost
        FROM orders
        CROSS JOIN LATERAL (SELECT least(orders.received, missing) AS received) AS off
        CROSS JOIN LATERAL (SELECT greatest(0, missing - off.received - recovered) AS minor) AS unrecovered
        CROSS JOIN LATERAL (SELECT least(orders.held, unrecovered.minor) AS held) AS off_held
        CROSS JOIN LATERAL (
            SELECT least(orders.refundable, unrecovered.minor - off_held.held) AS refundable
        ) AS off_refundable
        GROUP BY shop_id
    )
"""
_CASH: Final = "SELECT * FROM postings WHERE currency = :currency AND 'bank_cash' IN (debit, credit)"
_REQUIREMENT: Final = f"""
    {with_bank_days_sql(_CASH, "currency = :currency")},
    cash AS (SELECT postings.*, minor, day FROM booked JOIN postings USING (posting_id)),
    {_ORDERS}, {_ORDER_CAUSES}, {_LINE_CAUSES}, {_SUMS}, {_UNCOVERED},
    balances AS (SELECT account, sum(minor) AS minor FROM sums GROUP BY account),
    -- Each shop by itself: what one lacks is not another's to give.
    own AS (
        SELECT greatest(0, sum(minor) - coalesce(max(lost), 0)) AS minor
        FROM sums LEFT JOIN uncovered USING (shop_id)
        WHERE account IN ('fees', 'recovered', 'receivable') GROUP BY shop_id
    )
    SELECT coalesce(sum(minor) FILTER (WHERE account = 'available'), 0) AS available,
           coalesce(sum(minor) FILTER (WHERE account = 'in_payout'), 0) AS in_payout,
           coalesce(sum(minor) FILTER (WHERE account = 'shop_in_payout'), 0) AS shop_in_payout,
           (SELECT coalesce(sum(minor), 0) FROM (
                SELECT greatest(0, sum(minor)) AS minor FROM sums WHERE account = 'suspense' GROUP BY about
            ) AS of_lines) AS suspense,
           coalesce(sum(minor) FILTER (WHERE account = 'received'), 0)
               - (SELECT coalesce(sum(received), 0) FROM uncovered) AS received,
           coalesce(sum(minor) FILTER (WHERE account = 'held'), 0)
               - (SELECT coalesce(sum(held), 0) FROM uncovered) AS held,
           coalesce(sum(minor) FILTER (WHERE account = 'refundable'), 0)
               - (SELECT coalesce(sum(refundable), 0) FROM uncovered) AS refundable,
           (SELECT coalesce(sum(minor), 0) FROM own) AS shops,
           coalesce(sum(minor) FILTER (WHERE account = 'clearing'), 0) AS clearing,
           (SELECT coalesce(sum(minor), 0) FROM cash WHERE account IS NULL AND day <= :day) AS unnamed
    FROM balances
"""
