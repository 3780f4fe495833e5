"""The console's bank pages: payout pauses, safeguarding, reconciliation, settlements and files."""

from collections.abc import Iterable
from datetime import date, timedelta
from typing import Final

from sqlalchemy import Connection
from starlette.responses import Response

from accounting.day_close.checks import sum_opening_balances
from accounting.day_close.store import DayRecord, DayRecordKind, find_day_records, find_newest_records
from accounting.reconciliation.store import find_operating_accounts
from banks.iso20022.calendar_store import find_days_by_hand
from banks.iso20022.payments.file_store import find_bank_file, find_bank_files
from banks.iso20022.payments.take_store import find_stopped_takes
from holdfast.console.web import PageError, Visit, page
from holdfast.office.bank.by_hand import find_not_takeable, find_payments_to_take
from holdfast.office.bank.files.signing import find_file_to_sign, find_open_debit
from holdfast.office.bank.takes import Takes
from holdfast.office.payouts.whereabouts import Place, find_whereabouts
from workers.payout.pauses.store import find_data_loss_stops, find_pauses
from workers.query.listing.paging import Page
from workers.query.receipts.settlements import find_open_lines, find_settlements
from workers.query.shops.deposits import find_missing_deposits

_DAYS_A_PAGE: Final = 14
_FILES_A_PAGE: Final = 15
_SETTLEMENTS_SHOWN: Final = 15
_LINES_SHOWN: Final = 200


def show_bank(visit: Visit) -> Response:
    with visit.reading() as connection:
        newest = find_newest_records(connection)
        last = visit.day("until", max((record.day for record in newest), default=date.max))
        first = _start(last)
        days = _latest(find_day_records(connection, DayRecordKind.RECONCILIATION, first, last))
        before = first - timedelta(days=1)
        has_earlier = any(find_day_records(connection, DayRecordKind.RECONCILIATION, _start(before), before))
        files = find_bank_files(connection, limit=_FILES_A_PAGE + 1, after=visit.query.get("files"))
        safeguarding = [record for record in newest if record.kind is DayRecordKind.SAFEGUARDING]
        is_by_hand = find_days_by_hand(connection) is not None
        return visit.render(
            "bank",
            is_by_hand=is_by_hand,
            not_takeable=find_not_takeable(connection) if is_by_hand else None,
            to_take=find_payments_to_take(connection),
            has_takes=bool(visit.console.state(Takes).of(visit.session.login)),
            pauses=find_pauses(connection),
            stopped_takes=find_stopped_takes(connection),
            data_loss_stops=find_data_loss_stops(connection),
            safeguarding=safeguarding,
            openings=_find_openings(connection, safeguarding),
            days=Page(days, str(before) if has_earlier else None),
            settlements=find_settlements(connection, None, limit=_SETTLEMENTS_SHOWN),
            files=Page(
                files[:_FILES_A_PAGE], files[_FILES_A_PAGE - 1]["file"] if files[_FILES_A_PAGE:] else None
            ),
        )


def _start(last: date) -> date:
    """Return the first day of the date range that a page shows, given its last day."""
    return date.fromordinal(max(2, last.toordinal() - _DAYS_A_PAGE + 1))


def show_day(visit: Visit) -> Response:
    day = visit.day("day")
    with visit.reading() as connection:
        accounts, safeguarding = (
            _latest(find_day_records(connection, kind, day, day))
            for kind in (DayRecordKind.RECONCILIATION, DayRecordKind.SAFEGUARDING)
        )
        openings = _find_openings(connection, safeguarding)
    return visit.render("bank_day", day=day, accounts=accounts, safeguarding=safeguarding, openings=openings)


def _find_openings(connection: Connection, safeguarding: Iterable[DayRecord]) -> dict[str, int]:
    """Return the opening balances in these records' resources, by currency; old records lack them."""
    accounts = find_operating_accounts(connection, None)
    return {
        record.currency: sum_opening_balances(accounts, record.currency, record.day)
        for record in safeguarding
    }


def _latest(records: Iterable[DayRecord]) -> list[DayRecord]:
    """Keep only the latest record per day, subject and currency; `records` come newest first."""
    found: dict[tuple[date, str, str], DayRecord] = {}
    for record in records:
        found.setdefault((record.day, record.subject, record.currency), record)
    return [*found.values()]


def show_file(visit: Visit) -> Response:
    with visit.reading() as connection:
        file = find_bank_file(connection, visit.need("id"))
        taken = find_file_to_sign(connection, visit.need("id"))
        debit = find_open_debit(connection, visit.need("id")) if taken is None else taken.open_debit
        if file is None:
            raise PageError.not_found(f"bank file {visit.need('id')}")
        failed = [payment for payment in file.get("payments", ()) if payment["state"] == "rejected"]
        whereabouts = find_whereabouts(connection, [payment["end_to_end_id"] for payment in failed])
    left_out = {id_ for id_, parts in whereabouts.items() if parts[0].place is Place.LEFT_OUT}
    return visit.render("bank_file", file=file, taken=taken, debit=debit, left_out=left_out)


def show_settlement(visit: Visit) -> Response:
    only = (visit.need("provider"), visit.need("id"))
    with visit.reading() as connection:
        versions = find_settlements(connection, None, limit=_SETTLEMENTS_SHOWN, only=only)
        if not versions:
            raise PageError.not_found(f"settlement {visit.need('id')}")
        settlement = next((version for version in versions if version.state != "replaced"), versions[0])
        lines = find_open_lines(connection, None, limit=_LINES_SHOWN, only=only)
        deposits = find_missing_deposits(connection) if lines else []
    shop_currency = (settlement.shop, settlement.currency)
    deposit = next(
        (missing for missing in deposits if (missing.shop, missing.currency) == shop_currency), None
    )
    return visit.render("settlement", settlement=settlement, lines=lines, deposit=deposit)


ROUTES: Final = (
    page("/bank", show_bank),
    page("/bank/day", show_day),
    page("/bank/file", show_file),
    page("/settlement", show_settlement),
)
