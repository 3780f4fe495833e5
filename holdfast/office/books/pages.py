"""The console's reports for accountants and auditors: the same tables as `holdfast report` writes."""

from datetime import UTC, datetime
from typing import Final

from sqlalchemy import Connection
from starlette.responses import Response

from holdfast.console.downloads import Download, read_period, read_shop
from holdfast.console.web import PageError, Visit, page
from holdfast.office.books import journal as books
from holdfast.office.books import reports
from holdfast.office.books.bank_day import end_of
from holdfast.office.books.month import Month, read_month
from holdfast.office.books.month_sales import sum_month_sales
from infra.postgres.engine import lift_time_outs
from ledger.accounts import HOUSE
from workers.query.listing.exports import Export
from workers.shops.store import find_shop_ids

_ALL: Final = "all-shops"


def show_reports(visit: Visit) -> Response:
    shop = read_shop(visit)
    today = datetime.now(UTC).date()
    with visit.reading() as connection:
        shops = find_shop_ids(connection)
    return visit.render("reports", shops=shops, shop=shop, today=today, month=_last_month())


def _last_month() -> Month:
    return Month(datetime.now(UTC).date().replace(day=1)).previous


def _read_chosen_month(visit: Visit) -> Month:
    try:
        return Month.parse(visit.query["month"]) if visit.query.get("month") else _last_month()
    except ValueError as error:
        raise PageError(f"`month` {error}. Go back and correct it.") from None


def show_month(visit: Visit) -> Response:
    shop = read_shop(visit)
    month = _read_chosen_month(visit)
    with visit.reading() as connection:
        # Without recorded days, its cut by the bank's day reads all transfers, which can take long.
        lift_time_outs(connection)
        report = read_month(connection, shop, month)
        sales = sum_month_sales(connection, report)
        shops = find_shop_ids(connection)
    return visit.render("month", report=report, sales=sales, month=month, shops=shops, shop=shop, house=HOUSE)


def download_month(visit: Visit) -> Response:
    shop = read_shop(visit)
    month = _read_chosen_month(visit)
    return Download(
        visit,
        lambda connection: read_month(connection, shop, month).as_export(),
        "month",
        shop or _ALL,
        month,
    )


def download_journal(visit: Visit) -> Response:
    shop = read_shop(visit)
    period = read_period(visit)
    is_adjusted = visit.query.get("adjustments") == "yes"

    def read(connection: Connection) -> Export:
        if not is_adjusted:
            return books.report_journal(connection, shop, period.start, period.end)
        if period.end is None:
            raise PageError("Adjustments need the end of the period. Go back and choose its last day.")
        return books.report_adjusted_journal(connection, shop, period.start, period.end)

    return Download(visit, read, "journal", shop or _ALL, is_adjusted and "adjusted", period, has_prose=True)


def download_trial_balance(visit: Visit) -> Response:
    shop = read_shop(visit)
    day = visit.day("to", datetime.now(UTC).date())
    by_bank = visit.query.get("cash") == "bank-day"
    net = visit.query.get("chargebacks") == "net"

    def read(connection: Connection) -> Export:
        if by_bank:
            return books.report_bank_day(connection, shop, day, net_chargebacks=net)
        return books.report_trial_balance(connection, shop, end_of(day), net_chargebacks=net)

    return Download(visit, read, "trial-balance", shop or _ALL, net and "net", by_bank and "bank-day", day)


def download_sellers(visit: Visit) -> Response:
    shop = read_shop(visit)
    period = read_period(visit)
    is_by_month = visit.query.get("by") == reports.Interval.MONTH
    by = reports.Interval.MONTH if is_by_month else reports.Interval.QUARTER

    def read(connection: Connection) -> Export:
        shop_ids = [shop] if shop else find_shop_ids(connection)
        return reports.report_sellers(connection, shop_ids, period.start, period.end, by=by)

    return Download(visit, read, "sellers-report", shop or _ALL, is_by_month and "by-month", period)


def download_safeguarding(visit: Visit) -> Response:
    period = read_period(visit)
    return Download(
        visit,
        lambda connection: reports.report_safeguarding(connection, period.first, period.last),
        "safeguarding",
        period,
    )


ROUTES: Final = (
    page("/reports", show_reports),
    page("/reports/month", show_month),
    page("/reports/month.csv", download_month),
    page("/reports/journal.csv", download_journal),
    page("/reports/trial-balance.csv", download_trial_balance),
    page("/reports/sellers.csv", download_sellers),
    page("/reports/safeguarding.csv", download_safeguarding),
)
