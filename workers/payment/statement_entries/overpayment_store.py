"""SQL for `--accept-overpayments` and `--tolerance`: the credits in suspense that pay for an order."""

from collections import defaultdict
from collections.abc import Collection, Sequence
from datetime import datetime
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, text, update

from accounting.reconciliation.standing_rule_store import (
    any_shop_sql,
    buyers_orders_sql,
    credits_like_sql,
    is_buyers_credit_sql,
    is_unpaid_transfer_sql,
    lacks_timely_credit_sql,
    named_payment_sql,
    quoted_orders_sql,
)
from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import FENCE, filter_sql, lookup_sql
from infra.postgres.references import comparable_sql
from infra.postgres.tables import bank_credits
from workers.payment.statement_entries.decisions import Match
from workers.payment.statement_entries.store import unsent_refunds_sql

_GIVEN: Final = lookup_sql(
    "bank_credits", "credit_id, bank_reference, received_at", {"credit_id": "CAST(:ids AS uuid[])"}
)
# These are about the unpaid payment `p`.
_CREDITS: Final = f"""
    {credits_like_sql("p")} AS c
    WHERE c.payment_id IS NULL AND c.currency = p.currency
      AND {filter_sql(is_buyers_credit_sql("c"))} AND {named_payment_sql("c")} = p.payment_id"""
_CREDITED: Final = f"""(
    SELECT *, greatest(paid_minor - p.amount_minor, p.amount_minor - refunds_minor - paid_minor, 0)
        AS misfit_minor
    FROM (SELECT array_agg(c.credit_id) AS credit_ids, sum(c.amount_minor) AS paid_minor,
                 coalesce({unsent_refunds_sql("p")}, 0) AS refunds_minor
          FROM {_CREDITS}) AS summed
) AS credited"""
# An order that has ended since `p` was placed still counts: the buyer may have paid it again, or given up.
_HAS_OTHER_READING: Final = f"""(
    EXISTS (
        SELECT FROM ({lookup_sql("bank_credits", "*", {"credit_id": "credited.credit_ids"})}) AS c
        WHERE EXISTS ({buyers_orders_sql("c", "p", "credited.paid_minor", "credited.misfit_minor")})
           OR EXISTS ({quoted_orders_sql("c", "p")}))
    OR EXISTS (
        SELECT FROM (
            SELECT * FROM payments WHERE buyer_id = p.buyer_id AND provider IS NULL
              AND coalesce(funded_at, cancelled_at) >= p.received_at {FENCE}) AS o
        WHERE (o.shop_id, o.currency) = (p.shop_id, p.currency)
          AND abs(credited.paid_minor - o.amount_minor) < credited.misfit_minor))"""
_TOLERANCE: Final = (
    "(SELECT tolerance_minor FROM shop_tolerances WHERE (shop_id, currency) = (p.shop_id, p.currency))"
)
_PAID_IN_FULL: Final = f"""
    SELECT p.payment_id, credited.credit_ids
    FROM (SELECT DISTINCT {comparable_sql("bank_reference")} AS reference FROM ({_GIVEN}) AS c) AS given
    CROSS JOIN LATERAL (
        SELECT * FROM payments WHERE state = 'received' AND reference_key = given.reference {FENCE}
    ) AS p
    JOIN shops AS shop ON shop.shop_id = p.shop_id
    CROSS JOIN LATERAL {_CREDITED}
    WHERE {any_shop_sql("accept_overpayments")} AND shop.accept_overpayments
      AND {is_unpaid_transfer_sql("p")} AND NOT {lacks_timely_credit_sql("p")}
      AND CASE WHEN p.amount_minor - credited.paid_minor <= greatest(
              credited.refunds_minor, CASE WHEN cardinality(credited.credit_ids) > 1 THEN {_TOLERANCE} END)
          THEN NOT {_HAS_OTHER_READING} END
"""
_AMBIGUOUS: Final = f"""
    SELECT p.payment_id FROM ({lookup_sql("payments", "*", {"payment_id": "CAST(:ids AS uuid[])"})}) AS p
    CROSS JOIN LATERAL {_CREDITED} WHERE {_HAS_OTHER_READING}
"""


def find_paid_in_full(connection: Connection, credit_ids: Collection[UUID]) -> dict[UUID, list[UUID]]:
    """
    Return, by payment, all credits of the unfunded orders that these credits name and that are paid.

    Several parts may fall short by the shop's tolerance; the caller checks its cover.
    """
    rows = connection.execute(text(_PAID_IN_FULL), {"ids": uuid_array(credit_ids)})
    return {row.payment_id: row.credit_ids for row in rows}


def find_ambiguous(connection: Connection, payment_ids: Collection[UUID]) -> set[UUID]:
    """Return those of these unfunded payments whose credits may be meant for another order."""
    return set(connection.scalars(text(_AMBIGUOUS), {"ids": uuid_array(payment_ids)}) if payment_ids else ())


def find_arrivals(connection: Connection, credit_ids: Collection[UUID]) -> dict[UUID, datetime]:
    rows = connection.execute(text(_GIVEN), {"ids": uuid_array(credit_ids)})
    return {row.credit_id: row.received_at for row in rows}


def mark_combined(connection: Connection, matches: Sequence[Match]) -> None:
    """Record, on each further credit of an order, the credit that is reported to the shop."""
    further = defaultdict[UUID, list[UUID]](list)
    for match in matches:
        if match.reported_credit is not None:
            further[match.reported_credit].append(match.credit.credit_id)
    for reported, credit_ids in further.items():
        chosen = update(bank_credits).where(bank_credits.c.credit_id.in_(credit_ids))
        connection.execute(chosen.values(combined_with=reported))
