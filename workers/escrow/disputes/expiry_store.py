"""
SQL for `--unpaid-days`: the transfer orders that were not paid in time.

An order expires only when statements prove that no transfer came. For an order of 1 March with a deadline of
15 March, the statement of 15 March that arrives on 16 March at 06:00 does. One that arrives on 15 March at
noon does not, because the bank may book the transfer that afternoon. If the statement of 9 March is missing,
the order stays open until it arrives.
"""

from collections.abc import Collection
from datetime import datetime
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.facts import is_awaited_sql
from accounting.reconciliation.standing_rule_store import (
    IS_RECOVERING,
    buyers_orders_sql,
    deadline_sql,
    is_buyers_credit_sql,
    lacks_timely_credit_sql,
    named_payment_sql,
    open_minor_sql,
    quoted_orders_sql,
)
from accounting.reconciliation.statement_store import HAS_ALL_LINES
from accounting.reconciliation.suspense import IS_OPEN_CREDIT
from infra.postgres.arrays import uuid_array
from infra.postgres.days import utc_day_sql
from infra.postgres.lookups import FENCE, filter_sql, lookup_sql
from workers.business_keys import OrderKey

_ACCOUNT: Final = "bank_id, account_key, currency"

# A statement's number is skipped, and so is a weekday. Its entries may add up to 0, so balances do not tell.
_FOLLOWS_A_LOST_DAY: Final = """(
    sequence - lag(sequence) OVER in_order > 1 AND first_day - lag(last_day) OVER in_order
        > CASE extract(isodow FROM lag(last_day) OVER in_order) WHEN 5 THEN 3 WHEN 6 THEN 2 ELSE 1 END)"""
# `accounts` are those into which a buyer may have paid. `covered` tells how far their statements reach, with
# `gap_day`, the last day on which a statement up to then lacks entries or its predecessor.
_STATEMENTS: Final = f"""
    accounts AS MATERIALIZED (
        SELECT {_ACCOUNT} FROM bank_statements UNION SELECT {_ACCOUNT} FROM bank_accounts
        EXCEPT SELECT {_ACCOUNT} FROM bank_accounts WHERE purpose = 'own' OR ended_at IS NOT NULL
    ),
    covered AS MATERIALIZED (
        SELECT {_ACCOUNT}, gap_day, max(last_day) AS last_day, max(received_at) AS received_at
        FROM (
            SELECT *, max(last_day) FILTER (WHERE has_gap) OVER in_order AS gap_day
            FROM (
                SELECT *, NOT {HAS_ALL_LINES} OR opening_minor <> lag(closing_minor) OVER in_order
                          OR {_FOLLOWS_A_LOST_DAY} AS has_gap
                FROM bank_statements AS s
                WINDOW in_order AS (PARTITION BY {_ACCOUNT} ORDER BY last_day, sequence, received_at)
            ) AS checked
            WINDOW in_order AS (PARTITION BY {_ACCOUNT} ORDER BY last_day, sequence, received_at)
        ) AS statements
        GROUP BY {_ACCOUNT}, gap_day
    )"""
# A statement that arrived before the deadline may have been one of several for that day.
_IS_COVERED: Final = f"""(
    SELECT bool_and(EXISTS (
        SELECT FROM covered
        WHERE ({_ACCOUNT}) = (a.bank_id, a.account_key, a.currency)
          AND last_day >= {utc_day_sql("p.deadline")} AND covered.received_at > p.deadline
          AND coalesce(gap_day < {utc_day_sql("p.received_at")}, true)))
    FROM accounts AS a WHERE a.currency = p.currency)"""

# Credits in suspense, and the orders that they may pay besides the one that they name.
_SUSPENSE: Final = f"""
    suspense AS MATERIALIZED (
        SELECT *, sum(open_minor) OVER (PARTITION BY named_id) AS together_minor FROM (
            SELECT c.*, {open_minor_sql("c")} AS open_minor, {named_payment_sql("c")} AS named_id
            FROM (SELECT * FROM bank_credits WHERE {IS_OPEN_CREDIT} {FENCE}) AS c
            WHERE {filter_sql(is_buyers_credit_sql("c"))} {FENCE}
        ) AS open_
    ),
    quotes AS MATERIALIZED (
        SELECT other.payment_id, c.credit_id, c.open_minor FROM suspense AS c
        LEFT JOIN LATERAL (SELECT * FROM payments WHERE payment_id = c.named_id {FENCE}) AS p ON true
        CROSS JOIN LATERAL ({quoted_orders_sql("c", "p")}) AS other
    ),
    also_paid AS MATERIALIZED (
        SELECT payment_id FROM quotes
        UNION ALL
        SELECT other.payment_id FROM (
            SELECT credit_id, named_id, together_minor FROM suspense
            UNION ALL SELECT credit_id, payment_id, open_minor FROM quotes
        ) AS reading
        CROSS JOIN LATERAL (SELECT * FROM payments WHERE payment_id = reading.named_id {FENCE}) AS p
        CROSS JOIN LATERAL (SELECT * FROM bank_credits WHERE credit_id = reading.credit_id {FENCE}) AS c
        CROSS JOIN LATERAL ({buyers_orders_sql("c", "p", "reading.together_minor")}) AS other
    )"""
# A credit of the order's amount that names no order may be its payment with a damaged reference.
_MAY_BE_PAID: Final = f"""(
    p.payment_id IN (SELECT payment_id FROM also_paid) OR EXISTS (
        SELECT FROM suspense AS c
        WHERE c.named_id IS NULL AND (c.open_minor, c.currency) = (p.amount_minor, p.currency)
          AND {utc_day_sql("c.booked_at")}
              BETWEEN {utc_day_sql("p.received_at")} - 1 AND {utc_day_sql("p.deadline")}))"""


def _expired_sql(payments: str) -> str:
    return f"""
        WITH {_STATEMENTS}, {_SUSPENSE}
        SELECT p.payment_id, p.shop_id, p.order_id
        FROM shops AS shop
        CROSS JOIN LATERAL (
            SELECT *, {deadline_sql("unpaid")} AS deadline FROM {payments} AS unpaid
            WHERE unpaid.shop_id = shop.shop_id AND unpaid.provider IS NULL AND {is_awaited_sql("unpaid")}
            {FENCE}
        ) AS p
        WHERE shop.unpaid_days > 0 AND shop.state = 'active' AND NOT {IS_RECOVERING}
          AND CASE WHEN p.deadline < :now AND {_IS_COVERED} THEN
              {lacks_timely_credit_sql("p")} AND NOT {_MAY_BE_PAID}
              AND EXISTS (SELECT FROM holds WHERE payment_id = p.payment_id) END
        LIMIT :limit"""


_OF_ALL: Final = _expired_sql("payments")
_OF_GIVEN: Final = _expired_sql(f"({lookup_sql('payments', '*', {'payment_id': 'CAST(:ids AS uuid[])'})})")


def find_expired(connection: Connection, *, now: datetime, limit: int) -> list[UUID]:
    """Return payments that their shops' rules cancel."""
    return list(connection.scalars(text(_OF_ALL), {"now": now, "limit": limit}))


def find_expired_orders(
    connection: Connection, payment_ids: Collection[UUID], *, now: datetime
) -> list[OrderKey]:
    """Return the shop and order id of each of these payments that its shop's rule cancels."""
    values = {"ids": uuid_array(payment_ids), "now": now, "limit": len(payment_ids)}
    return sorted((row.shop_id, row.order_id) for row in connection.execute(text(_OF_GIVEN), values))
