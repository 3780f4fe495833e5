"""A month's sales for its page: the sum of the sellers' totals, so that both show the same figures."""

from operator import add
from typing import Final

from sqlalchemy import Connection

from holdfast.office.books.bank_day import end_of
from holdfast.office.books.month import MonthReport
from holdfast.office.books.reports import Interval, report_sellers
from ledger.accounts import HOUSE
from ledger.ids import ShopId
from workers.query.sellers.sales import Figures

# These totals are computed from each posting. A page reads no more, and links to the sellers' report instead.
MAX_POSTINGS: Final = 100_000


def sum_month_sales(connection: Connection, report: MonthReport) -> dict[tuple[str, str], Figures] | None:
    """Return the sellers' totals by shop and currency; None if the month has too many postings."""
    if sum(posting.count for shop in report.shops for posting in shop.postings) > MAX_POSTINGS:
        return None
    shop_ids = {ShopId(shop.shop_id) for shop in report.shops if shop.postings} - {HOUSE}
    start = end_of(report.month.previous.last_day)
    totals = report_sellers(connection, shop_ids, start, end_of(report.month.last_day), by=Interval.MONTH)
    sales: dict[tuple[str, str], Figures] = {}
    for seller in totals.records:
        key = seller["shop"], seller["currency"]
        figures = Figures._make(seller[name] for name in Figures._fields)
        sales[key] = Figures._make(map(add, sales.get(key, Figures()), figures, strict=True))
    return sales
