"""SQL for `--accept-overpayments`: the credits in suspense that together pay for an order."""

from collections import defaultdict
from collections.abc import Collection, Sequence
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, text, update

from accounting.reconciliation.standing_rule_store import (
    any_shop_sql,
    credits_like_sql,
    is_buyers_credit_sql,
    is_unpaid_transfer_sql,
    lacks_timely_credit_sql,
    named_payment_sql,
    other_orders_sql,
)
from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import FENCE, filter_sql, lookup_sql
from infra.postgres.references import comparable_sql
from infra.postgres.tables import bank_credits
from workers.payment.statement_entries.decisions import Match
from workers.payment.statement_entries.store import unsent_refunds_sql

_GIVEN: Final = lookup_sql("bank_credits", "bank_reference", {"credit_id": "CAST(:ids AS uuid[])"})
_PAID_IN_FULL: Final = f"""
    SELECT p.payment_id, credited.credit_ids
    FROM (SELECT DISTINCT {comparable_sql("bank_reference")} AS reference FROM ({_GIVEN}) AS c) AS given
    CROSS JOIN LATERAL (
        SELECT * FROM payments WHERE state = 'received' AND reference_key = given.reference {FENCE}
    ) AS p
    JOIN shops AS shop ON shop.shop_id = p.shop_id
    CROSS JOIN LATERAL (
        SELECT array_agg(c.credit_id) AS credit_ids, sum(c.amount_minor) - p.amount_minor AS surplus_minor
        FROM {credits_like_sql("p")} AS c
        WHERE c.payment_id IS NULL AND c.currency = p.currency
          AND {filter_sql(is_buyers_credit_sql("c"))} AND {named_payment_sql("c")} = p.payment_id
    ) AS credited
    WHERE {any_shop_sql("accept_overpayments")} AND shop.accept_overpayments
      AND {is_unpaid_transfer_sql("p")} AND NOT {lacks_timely_credit_sql("p")}
      AND credited.surplus_minor + coalesce({unsent_refunds_sql("p")}, 0) >= 0
      -- Operators split one transfer for several orders.
      AND NOT EXISTS ({other_orders_sql("p", "credited.surplus_minor")})
"""


def find_paid_in_full(connection: Connection, credit_ids: Collection[UUID]) -> dict[UUID, list[UUID]]:
    """Return, by payment, all credits of the unfunded orders that these credits name and that are paid."""
    rows = connection.execute(text(_PAID_IN_FULL), {"ids": uuid_array(credit_ids)})
    return {row.payment_id: row.credit_ids for row in rows}


def mark_combined(connection: Connection, matches: Sequence[Match]) -> None:
    """Record, on each further credit of an order, the credit that is reported to the shop."""
    further = defaultdict[UUID, list[UUID]](list)
    for match in matches:
        if match.reported_credit is not None:
            further[match.reported_credit].append(match.credit.credit_id)
    for reported, credit_ids in further.items():
        chosen = update(bank_credits).where(bank_credits.c.credit_id.in_(credit_ids))
        connection.execute(chosen.values(combined_with=reported))
