"""A month's sales for its page: the sum of the sellers' totals, so that both show the same figures."""

from collections import Counter, defaultdict
from typing import Final

from sqlalchemy import Connection

from holdfast.office.books.bank_day import end_of
from holdfast.office.books.month import MonthReport
from holdfast.office.books.reports import Interval, report_sellers
from ledger.accounts import HOUSE
from ledger.ids import ShopId

# These totals are computed from each posting. A page reads no more, and links to the sellers' report instead.
MAX_POSTINGS: Final = 100_000
_FIGURES: Final = ("orders", "gross", "refunds", "clawbacks", "fees", "net")


def sum_month_sales(
    connection: Connection, report: MonthReport
) -> dict[tuple[str, str], Counter[str]] | None:
    """Return the sellers' totals by shop and currency; None if the month has too many postings."""
    if sum(posting.count for shop in report.shops for posting in shop.postings) > MAX_POSTINGS:
        return None
    shop_ids = {ShopId(shop.shop_id) for shop in report.shops if shop.postings} - {HOUSE}
    start = end_of(report.month.previous.last_day)
    totals = report_sellers(connection, shop_ids, start, end_of(report.month.last_day), by=Interval.MONTH)
    sales: dict[tuple[str, str], Counter[str]] = defaultdict(Counter)
    for seller in totals.records:
        sales[seller["shop"], seller["currency"]].update({name: seller[name] for name in _FIGURES})
    return dict(sales)
