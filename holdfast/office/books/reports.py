"""Reports for accountants. Rows are streamed, so read them inside the caller's snapshot."""

from collections.abc import Iterable, Iterator
from datetime import UTC, date, datetime, tzinfo
from enum import StrEnum
from typing import Final

from sqlalchemy import Connection

from accounting.day_close.evidence import EVIDENCE_COLUMNS, read_evidence_rows
from ledger.ids import ShopId
from workers.query.listing.exports import Export, Record
from workers.query.sellers.balances import FIRST_KEY, find_keys
from workers.query.sellers.sales import sum_sales

# No movement lies outside these years.
_YEARS: Final = range(2000, 2200)
_SELLERS_AT_ONCE: Final = 2000
_SELLER_AMOUNTS: Final = ("gross", "fees", "refunds", "clawbacks", "net", "credits")


class Interval(StrEnum):
    MONTH = "month"
    QUARTER = "quarter"


def report_sellers(
    connection: Connection,
    shop_ids: Iterable[ShopId],
    start: datetime | None,
    end: datetime | None,
    *,
    by: Interval = Interval.QUARTER,
    zone: tzinfo = UTC,
) -> Export:
    """Return the totals by shop, seller, currency and calendar interval, from `start` to `end` (excluded)."""
    months = range(1, 13, 1 if by is Interval.MONTH else 3)
    calendar = [datetime(year, month, 1, tzinfo=zone) for year in _YEARS for month in months]
    first = max(start or calendar[0], calendar[0])
    until = end or calendar[-1]
    starts = [first, *(boundary for boundary in calendar if first < boundary < until)]

    def records(shop_id: ShopId) -> Iterator[Record]:
        keys = [FIRST_KEY]
        while keys := find_keys(
            connection, shop_id, seller_id=None, currency=None, after=keys[-1], limit=_SELLERS_AT_ONCE
        ):
            for total in sum_sales(connection, shop_id, keys, starts=starts, end=until):
                day = total.start.astimezone(zone)
                yield (
                    {"shop": shop_id, "seller": total.seller_id, "currency": total.currency}
                    | {"year": day.year, "quarter": (day.month + 2) // 3, "month": day.month}
                    | {"net": total.figures.net, **total.figures._asdict()}
                )

    columns = ("shop", "seller", "year", "quarter", "currency", "orders", *_SELLER_AMOUNTS)
    return Export(
        # New columns go last, so that a spreadsheet finds the others in their places.
        (*columns, *(["month"] if by is Interval.MONTH else []), "carried_over"),
        (*_SELLER_AMOUNTS, "carried_over"),
        (record for shop_id in shop_ids for record in records(shop_id)),
    )


def report_safeguarding(connection: Connection, first: date | None, last: date | None) -> Export:
    """Return the rows of each day's signed evidence file, unsigned; like those, in minor units."""
    columns = tuple("amount_minor" if name == "amount" else name for name in EVIDENCE_COLUMNS)
    rows = read_evidence_rows(connection, first, last)
    return Export(columns, (), (dict(zip(columns, row, strict=True)) for row in rows))
