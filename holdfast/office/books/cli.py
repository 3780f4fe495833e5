"""`holdfast report`: CSV in major units for accountants, or JSON in minor units."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, date, datetime, tzinfo
from typing import Annotated, Any
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import typer
from sqlalchemy import Connection

from accounting.actions.fields import read_instant
from accounting.actions.policy import Resource
from accounting.errors import BadUsage, unknown
from holdfast.cli.command_line import example
from holdfast.cli.declarations import Group, subcommand
from holdfast.cli.options import (
    AsOfOption,
    JsonOption,
    OptionalShopOption,
    ShopOption,
    parse_day,
    parse_instant,
)
from holdfast.cli.output import Printed, print_error
from holdfast.environment import Environment
from holdfast.office.books import journal as books
from holdfast.office.books import reports
from holdfast.office.books.adjustments import last_day_before
from holdfast.office.books.month import Month, read_month
from infra.documents import write_csv
from ledger.ids import ShopId
from workers.query.listing.exports import Export, prepare_export
from workers.shops.store import is_shop

REPORT_GROUP = Group("report", "Write reports for accountants, as CSV in major units.")
RETENTION_GROUP = Group("retention", "Archive and delete old events and messages.")


def _local_option(name: str, meaning: str) -> Any:  # noqa: ANN401 - typer's own type
    return typer.Option(
        name, help=f"{meaning} (RFC 3339, or a date for its start in --time-zone).", metavar="TIME"
    )


def _read_local(name: str, text: str, zone: tzinfo) -> datetime:
    try:
        moment = read_instant(text)
    except ValueError:
        raise BadUsage(f"{name} must be a date such as 2026-11-01, or an RFC 3339 time") from None
    return moment if ":" in text else moment.replace(tzinfo=zone)


@subcommand("report month")
@example("2026-12 --shop acme")
def report_month(
    typed: Annotated[str, typer.Argument(metavar="MONTH", help="A month such as 2026-12, in UTC.")],
    shop: OptionalShopOption = None,
    *,
    json: JsonOption = False,
) -> None:
    """
    Write a month on a page: your income, costs and balance, and the postings summed by kind.

    Book only the `posting` rows. Each sums the journal's entries of one KIND:DEBIT:CREDIT, with period-end
    adjustments, and `count` is their number. Rows without postings, and changes of 0, are left out.

    The other sections lead from the opening to the closing `balance` of the shop's fees, or for _house of
    income and own_money less costs. A `cost` is negative, unless more came back than was spent. A `transfer`,
    such as a deposit or an approved payout, is neither income nor cost. Nor is `recovered`, because most of
    it passes on to buyers; whether the rest is yours depends on why you clawed it back.

    It reads all bank entries and transfers, which takes minutes with millions of orders.
    """
    try:
        month = Month.parse(typed)
    except ValueError as error:
        raise BadUsage(f"MONTH {error}") from None
    with _reading(shop) as connection:
        _write(read_month(connection, shop, month).as_export(), as_json=json)


@subcommand("report sellers")
@example("--shop acme --year 2026 --by month --time-zone Europe/Berlin")
def report_sellers(
    shop: ShopOption,
    *,
    year: Annotated[
        int | None,
        typer.Option("--year", min=1970, max=9998, help="A calendar year, in place of --from and --to."),
    ] = None,
    first: Annotated[str | None, _local_option("--from", "Start of the period, inclusive")] = None,
    until: Annotated[str | None, _local_option("--to", "End of the period, exclusive")] = None,
    by: Annotated[
        reports.Interval, typer.Option("--by", help="The period of one row.")
    ] = reports.Interval.QUARTER,
    time_zone: Annotated[
        str,
        typer.Option("--time-zone", metavar="ZONE", help="The calendar's time zone, such as Europe/Berlin."),
    ] = "UTC",
    json: JsonOption = False,
) -> None:
    """
    Write each seller's sales, fees, refunds and credits, for invoices and tax reports (DAC7, 1099-K).

    A sale counts when its hold ends, and a later change counts in its own period. A sale that is refunded in
    full before its money arrives counts once the buyer is repaid. A period is final once every transaction
    that began in it has ended, usually within seconds.

    A payout that a restore lost, and whose id another request has taken, counts as a clawback, so `net` is
    too low by its amount.
    """
    try:
        zone = UTC if time_zone == "UTC" else ZoneInfo(time_zone)
    except ZoneInfoNotFoundError, ValueError, OSError:
        raise BadUsage(f"--time-zone {time_zone} is unknown; give a name such as Europe/Berlin") from None
    if year is not None and first is None and until is None:
        first = f"{year}-01-01"
        until = f"{year + 1}-01-01"
    elif year is not None or first is None or until is None:
        raise BadUsage("give either --year, or --from and --to")
    start = _read_local("--from", first, zone)
    end = _read_local("--to", until, zone)
    if end < start:
        raise BadUsage("--to is earlier than --from")
    with _reading(shop) as connection:
        _write(reports.report_sellers(connection, [shop], start, end, by=by, zone=zone), as_json=json)


@subcommand("report trial-balance")
@example("--bank-day 2026-11-30 --net-chargebacks")
def report_trial_balance(
    as_of: AsOfOption = None,
    bank_day: Annotated[
        date | None,
        typer.Option(
            "--bank-day",
            help="The last day, inclusive. Cash counts on the day of its bank entry.",
            parser=parse_day,
            metavar="DATE",
        ),
    ] = None,
    shop: OptionalShopOption = None,
    *,
    net: Annotated[
        bool, typer.Option("--net-chargebacks", help="Offset chargebacks against what sellers have borne.")
    ] = False,
    json: JsonOption = False,
) -> None:
    """
    Write the balance of every account of every shop, with totals for each currency.

    With --as-of, it is final five minutes after that time. With --bank-day, a currency is provisional until
    every registered account has complete statements up to that day; entries that go to suspense add 65
    minutes. Only a bank that then reports more entries for that period can change it.

    With --bank-day, bank_cash of all shops equals the statements' closing balances, less any --opening
    balance from outside the ledger. A credit that was matched over an hour after it arrived stays in suspense
    for that day, and a payout that the bank debited later stays in in_payout.

    --net-chargebacks offsets incoming against received and recovered. What a seller still owes stays in
    receivable. Unpaid orders and the shop's losses stay in incoming.
    """
    if as_of and bank_day:
        raise BadUsage("give either --as-of or --bank-day")
    if bank_day == date.max:
        raise BadUsage(f"--bank-day must be before {date.max}")
    with _reading(shop) as connection:
        if bank_day:
            export = books.report_bank_day(connection, shop, bank_day, net_chargebacks=net)
        else:
            export = books.report_trial_balance(connection, shop, as_of, net_chargebacks=net)
        _write(export, as_json=json)


def _parse_with_offset(text: str) -> datetime:
    """Keep the offset as it is written: it says which day ends at that time."""
    return parse_instant(text).astimezone(datetime.fromisoformat(text.upper()).tzinfo or UTC)


def _period_option(name: str, meaning: str) -> Any:  # noqa: ANN401 - typer's own type
    help_ = f"{meaning} (RFC 3339 or a date)."
    return typer.Option(name, help=help_, parser=_parse_with_offset, metavar="TIME")


@subcommand("report journal")
@example("--shop acme --from 2026-11-01T00:00:00Z --to 2026-12-01T00:00:00Z")
def report_journal(
    start: Annotated[datetime | None, _period_option("--from", "Start of the period, inclusive")] = None,
    end: Annotated[
        datetime | None, _period_option("--to", "End, exclusive: the first time or day left out")
    ] = None,
    shop: OptionalShopOption = None,
    *,
    adjustments: Annotated[
        bool,
        typer.Option(
            "--adjustments",
            help="Add period-end adjustments and reverse the previous period's, so that the imported books"
            " equal the trial balance with --bank-day and --net-chargebacks.",
        ),
    ] = False,
    json: JsonOption = False,
) -> None:
    """
    Write every posting of every shop as a debit line and a credit line.

    Commission is fee_taken, part_fee_taken and fee_restored, less fee_returned. `bank_day` and `bank_entry`
    are empty for a transfer that no statement had confirmed when the period ended.

    --adjustments needs midnights, and adds the trial balance's `status` as a last column. Each adjustment is
    a sum for one shop, currency, seller, bank account and pair of accounts. Its reversal has the same kind
    with _reversed at the end, and the adjustment's `posting_id` as its `cause_id`. Without the option, the
    imported books equal the trial balance with --as-of.

    Give each file its own name. For each name, hledger remembers the last imported date and how many entries
    it had, and skips as many in the next file. Two months share a date unless they end at 00:00 UTC.
    """
    if start is not None and end is not None and end < start:
        raise BadUsage("--to is earlier than --from")
    if not adjustments:
        with _reading(shop) as connection:
            _write(books.report_journal(connection, shop, start, end), as_json=json)
        return
    if end is None:
        raise BadUsage("--adjustments needs --to, the end of the period")
    _require_midnight("--from", start)
    _require_midnight("--to", end)
    with _reading(shop) as connection:
        _write(books.report_adjusted_journal(connection, shop, start, end), as_json=json)


def _require_midnight(name: str, limit: datetime | None) -> None:
    try:
        if limit is not None:
            last_day_before(limit)
    except ValueError as error:
        raise BadUsage(f"with --adjustments, {name} {error}") from None


@contextmanager
def _reading(shop: ShopId | None) -> Iterator[Connection]:
    with Environment(Resource.DATABASE).reading() as connection:
        if shop is not None and not is_shop(connection, shop):
            raise unknown("shop", shop)
        # The output may go to a pager.
        prepare_export(connection, idle_seconds=None)
        yield connection


def _write(export: Export, *, as_json: bool) -> None:
    for warning in export.warnings:
        print_error(warning)
    output = Printed()
    if not as_json:
        write_csv(output, export.columns, export.in_major_units())
        return
    output.write("[")
    for number, record in enumerate(export.records):
        ordered = {name: record[name] for name in export.columns}
        output.write(f"{',' if number else ''}\n  {json.dumps(ordered, default=str)}")
    output.write("\n]\n")
