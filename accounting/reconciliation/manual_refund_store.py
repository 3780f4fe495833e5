"""
SQL for refunds that operators pay outside Holdfast, and for the debits that may be those payments.

Such a payment reaches the ledger twice: `refund settle` takes it out of cash that names no account, and its
debit, which has none of our ids, goes to suspense. `suspense match-refund` makes one payment of the two.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.facts import left_of_refund_sql
from accounting.reconciliation.suspense import is_unmatched_debit_sql
from infra.postgres.lookups import FENCE
from ledger.ids import OrderId, ShopId

# How long the payment may be on its way to a statement.
IN_TRANSIT_FOR: Final = timedelta(days=7)
_IN_TRANSIT: Final = f"interval '{IN_TRANSIT_FOR.days} days'"
# The values of `booked_as` with which operators have booked a debit as the company's own.
OWN_BOOKINGS: Final = ("charge", "interest", "difference", "write_off", "funding")

# The end-to-end ids of the attempts that were settled by hand. None was ever sent to a bank.
MANUAL_REFUND_IDS: Final = """
    SELECT details ->> 'end_to_end_id' FROM operator_actions WHERE action = 'refund_settled_by_hand'
"""
# The refunds that are settled by hand, and lack their debit. A card refund moves no cash.
UNMATCHED_MANUAL_REFUNDS: Final = f"""
    SELECT r.*, a.details ->> 'end_to_end_id' AS end_to_end_id, a.acted_at AS settled_at,
           CAST(a.details ->> 'amount' AS bigint) AS amount_minor
    FROM operator_actions AS a CROSS JOIN LATERAL (
        SELECT refund_key, shop_id, order_id, origin, refund_id, currency, requested_at FROM refunds
        WHERE refund_key = CAST(a.details ->> 'refund_key' AS uuid)
          AND (SELECT provider IS NULL FROM payments WHERE payment_id = refunds.payment_id) {FENCE}
    ) AS r
    WHERE a.action = 'refund_settled_by_hand' AND NOT EXISTS (
        SELECT FROM bank_debits
        WHERE booked_as = 'transfer' AND end_to_end_id = a.details ->> 'end_to_end_id' {FENCE})
"""
_REFUND: Final = "refund_key, shop_id, order_id, origin, refund_id, currency, requested_at"
_WITHOUT_DEBIT: Final = f"""
    SELECT {_REFUND}, amount_minor, true AS is_settled FROM ({UNMATCHED_MANUAL_REFUNDS}) AS settled
    UNION ALL
    SELECT {_REFUND}, {left_of_refund_sql("refunds")}, false FROM refunds WHERE state = 'failed'
"""


def _fits_sql(d: str, r: str) -> str:
    """The debit `d` has the amount of the refund `r`, and is not older. Some banks give only its day."""
    return f"""(({d}.amount_minor, {d}.currency) = ({r}.amount_minor, {r}.currency)
                AND {d}.booked_at > {r}.requested_at - interval '3 days'
                AND coalesce({d}.kind, 'other') IN ('other', 'transfer'))"""


def fitting_debits_sql(r: str) -> str:
    """SQL for the debits that fit a row of `UNMATCHED_MANUAL_REFUNDS`: in suspense, or wrongly booked."""
    bookings = ", ".join(f"'{booking}'" for booking in OWN_BOOKINGS)
    return f"""
        SELECT bank_id, statement_line, booked_as FROM bank_debits AS d
        WHERE {is_unmatched_debit_sql("d")} AND {_fits_sql("d", r)}
        UNION ALL
        SELECT bank_id, statement_line, booked_as FROM bank_debits AS d
        WHERE d.booked_as IN ({bookings}) AND {_fits_sql("d", r)}
    """


def is_overdue_sql(r: str) -> str:
    """The debit of a row of `UNMATCHED_MANUAL_REFUNDS` should have been matched by now."""
    return f"{r}.settled_at < statement_timestamp() - {_IN_TRANSIT}"


@dataclass(frozen=True, slots=True)
class RefundFit:
    """A debit in suspense, and a refund of its amount that has failed or was settled by hand."""

    bank_id: str
    statement_line: str
    day: date
    received_at: datetime
    shop_id: ShopId
    order_id: OrderId
    # `refund`, or `dispute` if `refund_id` is a dispute's.
    origin: str
    refund_id: str
    is_settled: bool
    amount_minor: int
    currency: str


def find_refund_fits(connection: Connection, *, lines: Sequence[str] | None = None) -> list[RefundFit]:
    """Return the pairs that fit, settled refunds first; with `lines`, only those of these entries."""
    rows = connection.execute(
        text(f"""
            SELECT d.bank_id, d.statement_line, d.received_at, d.amount_minor, d.currency,
                   least(CAST(d.booked_at AT TIME ZONE 'UTC' AS date), (
                       SELECT min(last_day) FROM bank_statements AS s
                       WHERE (s.bank_id, s.statement_id) = (d.bank_id, d.statement_id))) AS day,
                   r.shop_id, r.order_id, r.origin, r.refund_id, r.is_settled
            FROM bank_debits AS d JOIN ({_WITHOUT_DEBIT}) AS r ON {_fits_sql("d", "r")}
            WHERE {is_unmatched_debit_sql("d")}
              AND coalesce(d.statement_line = ANY(CAST(:lines AS text[])), true)
            ORDER BY r.is_settled DESC, r.requested_at DESC, r.refund_key, d.statement_line
        """),
        {"lines": None if lines is None else [*lines]},
    )
    return [RefundFit(**row._asdict()) for row in rows]


@dataclass(frozen=True, slots=True)
class ManualRefund:
    """An attempt that was settled by hand."""

    end_to_end_id: str
    amount_minor: int


def find_unmatched_attempts(connection: Connection, refund_key: UUID) -> list[ManualRefund]:
    """Return a refund's attempts that were settled by hand and lack their debit, oldest first."""
    query = text(f"""
        SELECT end_to_end_id, amount_minor FROM ({UNMATCHED_MANUAL_REFUNDS}) AS r
        WHERE refund_key = :key ORDER BY settled_at
    """)
    return [ManualRefund(**row._asdict()) for row in connection.execute(query, {"key": refund_key})]


def sum_in_transit(connection: Connection, currency: str, day: date) -> int:
    """Return what was settled by hand in the week up to a day's end, and lacks its debit; minor units."""
    end = datetime(day.year, day.month, day.day, tzinfo=UTC) + timedelta(days=1)
    query = text(f"""
        SELECT coalesce(sum(amount_minor), 0) FROM ({UNMATCHED_MANUAL_REFUNDS}) AS r
        WHERE currency = :currency AND settled_at >= :start AND settled_at < :end
    """)
    values = {"currency": currency, "start": end - IN_TRANSIT_FOR, "end": end}
    return int(connection.execute(query, values).scalar_one())


def sum_booked_twice(connection: Connection) -> Counter[str]:
    """Return, by currency, the refunds settled by hand that a debit seems to book again; minor units."""
    query = text(f"""
        SELECT currency, sum(amount_minor) FROM ({UNMATCHED_MANUAL_REFUNDS}) AS r
        WHERE EXISTS ({fitting_debits_sql("r")}) GROUP BY currency
    """)
    return Counter({currency: int(total) for currency, total in connection.execute(query)})
