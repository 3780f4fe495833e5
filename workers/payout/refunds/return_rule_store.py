"""SQL for `--return-after-days`: the credits that are due to go back to their payers."""

from collections.abc import Collection
from dataclasses import dataclass
from datetime import datetime
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.reconciliation.standing_rule_store import IS_RECOVERING, any_shop_sql, returnable_sql
from infra.postgres.advisory_locks import AdvisoryLock, lock_key
from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import lookup_sql
from ledger.ids import OrderId, ShopId

_IDS: Final = {"credit_id": "CAST(:ids AS uuid[])"}
_DUE: Final = f"""
    SELECT due.credit_id, due.bank_id, due.statement_line, due.currency, due.amount_minor, due.shop_id,
           due.order_id, due.due_at, due.return_limit_minor - today.returned_minor AS headroom_minor
    FROM ({returnable_sql(f"({lookup_sql('bank_credits', '*', _IDS)})")}) AS due
    CROSS JOIN LATERAL (
        SELECT CAST(coalesce(sum(amount_minor), 0) AS bigint) AS returned_minor FROM credit_returns
        WHERE rule_shop_id = due.shop_id AND currency = due.currency
          AND created_at >= date_trunc('day', CAST(:now AS timestamptz), 'UTC')
    ) AS today
    WHERE {any_shop_sql("return_after_days > 0")} AND NOT {IS_RECOVERING} AND due.due_at <= :due_by
      AND due.amount_minor <= due.return_limit_minor - today.returned_minor
      AND NOT EXISTS (SELECT FROM payout_pauses WHERE shop_id = due.shop_id)
    ORDER BY due.due_at, due.credit_id
"""


@dataclass(frozen=True, slots=True)
class DueReturn:
    """A credit, or its surplus, that is due to be returned; minor units."""

    credit_id: UUID
    bank_id: str
    statement_line: str
    currency: str
    amount_minor: int
    shop_id: ShopId
    order_id: OrderId
    due_at: datetime
    # What is left of the shop's daily limit in this currency.
    headroom_minor: int


def find_due_returns(
    connection: Connection, credit_ids: Collection[UUID], *, now: datetime, due_by: datetime
) -> list[DueReturn]:
    """Return which of these credits are due, oldest first, with what is left of their shops' daily limits."""
    values = {"ids": uuid_array(credit_ids), "now": now, "due_by": due_by}
    return [DueReturn(**row._asdict()) for row in connection.execute(text(_DUE), values)]


def lock_for_returns(connection: Connection, credit_ids: Collection[UUID]) -> None:
    """Lock all daily limits, and then these credits in id order."""
    key = lock_key(connection, AdvisoryLock.RETURN_LIMITS)
    connection.execute(text("SELECT pg_advisory_xact_lock(:key)"), {"key": key})
    connection.execute(
        text("""
            SELECT 1 FROM bank_credits WHERE credit_id = ANY(CAST(:ids AS uuid[]))
            ORDER BY credit_id FOR UPDATE
        """),
        {"ids": uuid_array(credit_ids)},
    )
