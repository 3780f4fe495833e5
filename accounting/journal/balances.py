"""Sellers' balances, read from the ledger: the rolled-up subtotals plus the postings since."""

from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final

from sqlalchemy import Connection, text

from accounting.journal.day_subtotals import (
    GROUP_COLUMNS,
    booked_before_sql,
    booked_since_sql,
    is_in_first_half_sql,
)
from ledger.ids import SellerId, ShopId


@dataclass(frozen=True, slots=True)
class SellerBalance:
    """One seller's balances in one currency; minor units, may exceed 64 bits."""

    seller_id: SellerId
    currency: str
    held: int
    available: int
    in_payout: int
    paid_out: int
    owed: int


# Reads rows shaped like the view `balance_lines`, grouped by seller and currency.
_BALANCES: Final = """
    seller_id, currency,
    coalesce(sum(net_minor) FILTER (WHERE account = 'held'), 0) AS held,
    coalesce(sum(net_minor) FILTER (WHERE account = 'available'), 0) AS available,
    coalesce(sum(net_minor) FILTER (WHERE account = 'in_payout'), 0) AS in_payout,
    -coalesce(sum(net_minor) FILTER (WHERE account = 'receivable'), 0) AS owed,
    coalesce(sum(net_minor) FILTER (
        WHERE account = 'bank_cash'
          AND kind IN ('payout_settled', 'payout_paid_late', 'payout_returned', 'difference_returned')
    ), 0) AS paid_out
"""


# The predicate of `postings_by_seller_idx`. A plain `seller_id <> ''` would attract every query of a current
# balance, which would then read all of a seller's postings in place of those since the rollup.
IS_SELLERS_POSTING: Final = "length(seller_id) > 0"


def lines_at_sql(*, of_named_sellers: bool = False) -> str:
    """
    SQL for `balance_lines` as of `:at`: the current balances minus later postings.

    `moved_minor` is positive if anything was booked by then.
    """
    return f"""(
        SELECT shop_id, seller_id, currency, kind, account, net_minor, abs(net_minor) AS moved_minor
        FROM balance_lines
        UNION ALL
        SELECT shop_id, seller_id, currency, kind, account, debit_minor - credit_minor,
               -debit_minor - credit_minor
        FROM entries WHERE booked_at >= :at AND {IS_SELLERS_POSTING if of_named_sellers else "true"}
    ) AS lines"""


def _day_lines_sql(booked: str, *, sign: int) -> str:
    """SQL for the lines that add sums by day to balances, or subtract them."""
    return f"""
        SELECT shop_id, currency, kind, side.account, side.net_minor, total_minor
        FROM (
            SELECT {GROUP_COLUMNS}, {sign} * sum(total_minor) AS total_minor
            FROM {booked} AS booked GROUP BY {GROUP_COLUMNS}
        ) AS sums, LATERAL (VALUES (debit, -total_minor), (credit, total_minor)) AS side(account, net_minor)
    """


_AT: Final = "CAST(:at AS timestamptz)"
# As `lines_at_sql`, without the seller. It adds up the days from the nearer end, and needs `:day_horizon`.
SHOP_LINES_AT: Final = f"""(
    SELECT * FROM (
        SELECT shop_id, currency, kind, account, net_minor, abs(net_minor) AS moved_minor FROM balance_lines
        UNION ALL {_day_lines_sql(booked_since_sql(_AT), sign=-1)}
    ) AS from_today WHERE NOT {is_in_first_half_sql(_AT)}
    UNION ALL
    {_day_lines_sql(booked_before_sql(_AT), sign=1)} WHERE {is_in_first_half_sql(_AT)}
) AS lines"""


def read_seller_balances(
    connection: Connection, shop_id: ShopId, seller_ids: set[str] | None = None, *, at: datetime | None = None
) -> list[SellerBalance]:
    """
    Return the balances of some or all sellers of a shop, by seller and currency.

    `paid_out` is settled payouts minus returned ones; it excludes refunds to buyers. With `at`, only earlier
    postings count, and sellers without any are omitted. One statement, so one snapshot.
    """
    # Add only the filters in use: an optional condition spoils the query plan.
    chosen = "seller_id <> ''" if seller_ids is None else "seller_id = ANY(CAST(:sellers AS text[]))"
    lines = "balance_lines" if at is None else lines_at_sql(of_named_sellers=all(seller_ids or [""]))
    rows = connection.execute(
        text(f"""
            SELECT {_BALANCES} FROM {lines}
            WHERE shop_id = :shop AND {chosen}
            GROUP BY seller_id, currency {"" if at is None else "HAVING sum(moved_minor) > 0"}
            ORDER BY seller_id, currency
        """),
        {"shop": shop_id, "sellers": sorted(seller_ids or ()), "at": at},
    )
    return [_balance_of(row) for row in rows]


def _balance_of(row: Any) -> SellerBalance:  # noqa: ANN401 - a result row
    """Convert a row of the `_BALANCES` query to a `SellerBalance`."""
    return SellerBalance(
        seller_id=row.seller_id,
        currency=row.currency,
        held=int(row.held),
        available=int(row.available),
        in_payout=int(row.in_payout),
        paid_out=int(row.paid_out),
        owed=int(row.owed),
    )
