"""The journal and the trial balance. Rows are streamed, so read them inside the caller's snapshot."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from datetime import date, datetime
from itertools import chain, groupby
from typing import Final

from sqlalchemy import Connection, text

from accounting.journal.balances import SHOP_LINES_AT
from accounting.journal.bank_entries import BankEntry, find_bank_entries
from accounting.journal.booked_postings import POSTING_COLUMNS, BookedPosting
from accounting.journal.causes import CauseReader, PostingCause
from accounting.journal.day_subtotals import find_day_horizon
from holdfast.office.books.adjustments import (
    OF_SHOP,
    Adjustments,
    DatedAdjustments,
    find_bank_day_adjustments,
    find_chargeback_adjustments,
    find_period_end_adjustments,
    last_day_before,
    swapped,
)
from holdfast.office.books.bank_day import end_of, find_provisional_reasons
from ledger.ids import ShopId, key_id
from schemas.fields import format_rfc3339
from workers.query.listing.exports import EARLIEST, LATEST, Export, Record, read_batches

_BALANCES: Final = f"""
    SELECT currency, shop_id, account, sum(net_minor) FROM {SHOP_LINES_AT}
    WHERE {OF_SHOP} GROUP BY 1, 2, 3 HAVING sum(moved_minor) > 0 ORDER BY 1, 2, 3
"""
_JOURNAL: Final = f"""
    SELECT {POSTING_COLUMNS} FROM postings WHERE booked_at >= :start AND booked_at < :end AND {OF_SHOP}
    ORDER BY booked_at, posting_id
"""

_SIDES: Final = ("debit", "credit")
_JOURNAL_COLUMNS: Final = (
    "booked_at", "posting_id", "kind", "shop", "seller", "account", "counter_account",
    "currency", *_SIDES, "bank_account", "cause_id", "order_id", "withdrawal_id",
    "credit_id", "credit_reason", "bank_day", "bank_entry",
)  # fmt: skip
_BALANCE_COLUMNS: Final = ("shop", "account", "currency", *_SIDES)

# Credits less debits, by currency, shop and account.
_Balances = dict[tuple[str, str, str], int]


def report_trial_balance(
    connection: Connection, shop_id: ShopId | None, at: datetime | None, *, net_chargebacks: bool = False
) -> Export:
    """Return the balances of what was booked before `at`. Each currency ends with a total."""
    balances = read_balances(connection, shop_id, at or LATEST, net_chargebacks=net_chargebacks)
    return Export(_BALANCE_COLUMNS, _SIDES, _balance_lines(balances))


def report_bank_day(
    connection: Connection, shop_id: ShopId | None, day: date, *, net_chargebacks: bool = False
) -> Export:
    """Return the trial balance at the end of a bank day, without empty accounts, and whether it is final."""
    balances = read_balances(connection, shop_id, end_of(day), net_chargebacks=net_chargebacks)
    _adjust(balances, find_bank_day_adjustments(connection, shop_id, day))
    balances = {key: balance_minor for key, balance_minor in sorted(balances.items()) if balance_minor}
    export = Export(_BALANCE_COLUMNS, _SIDES, _balance_lines(balances))
    currencies = {currency for currency, _, _ in balances}
    return with_status(export, find_provisional_reasons(connection, currencies, day))


def with_status(export: Export, reasons: Mapping[str, Sequence[str]]) -> Export:
    """Add a column that says whether a currency's figures are final, and warn with the reasons if not."""
    records = (
        line | {"status": "provisional" if reasons[line["currency"]] else "final"} for line in export.records
    )
    warnings = [f"{currency} is provisional: {why}" for currency in reasons for why in reasons[currency]]
    return Export((*export.columns, "status"), export.amounts, records, warnings)


def read_balances(
    connection: Connection, shop_id: ShopId | None, at: datetime, *, net_chargebacks: bool
) -> _Balances:
    """Return the balances of what was booked before `at`."""
    values = {"shop": shop_id, "at": at, "day_horizon": find_day_horizon(connection)}
    balances: _Balances = Counter()
    for currency, shop, account, balance_minor in connection.execute(text(_BALANCES), values):
        balances[currency, shop, account] = int(balance_minor)
    if net_chargebacks:
        _adjust(balances, find_chargeback_adjustments(connection, shop_id, at))
    return balances


def _adjust(balances: _Balances, adjustments: Adjustments) -> None:
    for accounts, amount_minor in adjustments.items():
        balances[accounts.currency, accounts.shop_id, accounts.debit] -= amount_minor
        balances[accounts.currency, accounts.shop_id, accounts.credit] += amount_minor


def _balance_lines(balances: _Balances) -> Iterator[Record]:
    for currency, accounts in groupby(balances.items(), lambda balance: balance[0][0]):
        total: Counter[str] = Counter()
        for (_, shop, account), balance_minor in accounts:
            sides = {"debit": max(-balance_minor, 0), "credit": max(balance_minor, 0)}
            total.update(sides)
            yield {"shop": shop, "account": account, "currency": currency, **sides}
        yield {"shop": None, "account": "total", "currency": currency, **total}


def report_journal(
    connection: Connection, shop_id: ShopId | None, start: datetime | None, end: datetime | None
) -> Export:
    """
    Return a debit line and a credit line for each posting from `start` to `end` (excluded).

    They say only what was known at `end`, so a closed period's journal never changes.
    """
    records = _read_journal(connection, shop_id, start or EARLIEST, end or LATEST)
    return Export(_JOURNAL_COLUMNS, _SIDES, records)


def report_adjusted_journal(
    connection: Connection, shop_id: ShopId | None, start: datetime | None, end: datetime
) -> Export:
    """
    Return the journal between two local midnights, with period-end adjustments.

    It begins by reversing the adjustments of the period that ended at `start`, and ends with its own. So the
    journals of consecutive periods add up to the last one's trial balance by bank day, net of chargebacks.
    """
    opening = [*find_period_end_adjustments(connection, shop_id, start)] if start else []
    closing = [*find_period_end_adjustments(connection, shop_id, end)]
    records = chain(
        *(_adjustment_lines(adjustments, is_reversal=True) for adjustments in reversed(opening)),
        _read_journal(connection, shop_id, start or EARLIEST, end),
        *(_adjustment_lines(adjustments, is_reversal=False) for adjustments in closing),
    )
    balances = read_balances(connection, shop_id, end, net_chargebacks=False)
    currencies = {currency for currency, _, _ in balances}
    currencies |= {
        accounts.currency for adjustments in (*opening, *closing) for accounts in adjustments.amounts
    }
    export = Export(_JOURNAL_COLUMNS, _SIDES, records)
    return with_status(export, find_provisional_reasons(connection, currencies, last_day_before(end)))


def _adjustment_lines(adjustments: DatedAdjustments, *, is_reversal: bool) -> Iterator[Record]:
    """Each has an id that is the same at every reading, and is the cause of its reversal."""
    made_at, reversed_at = map(format_rfc3339, (adjustments.made_at, adjustments.reversed_at))
    kind = adjustments.kind.value
    reversal_kind = adjustments.kind.reversal
    for accounts, amount_minor in sorted(adjustments.amounts.items()):
        id_ = key_id(kind, made_at, *accounts)
        both = dict.fromkeys(_JOURNAL_COLUMNS) | {
            "booked_at": reversed_at if is_reversal else made_at,
            "posting_id": key_id(reversal_kind, made_at, *accounts) if is_reversal else id_,
            "kind": reversal_kind if is_reversal else kind,
            "shop": accounts.shop_id,
            "seller": accounts.seller_id or None,
            "currency": accounts.currency,
            "bank_account": accounts.bank_account or None,
            "cause_id": id_ if is_reversal else None,
        }
        sides = swapped(accounts) if is_reversal else accounts
        yield from _both_sides(both, sides.debit, sides.credit, amount_minor)


def _read_journal(
    connection: Connection, shop_id: ShopId | None, start: datetime, end: datetime
) -> Iterator[Record]:
    causes = CauseReader(connection, before=end)
    for batch in read_batches(connection, text(_JOURNAL), {"shop": shop_id, "start": start, "end": end}):
        postings = [BookedPosting._make(row) for row in batch]
        entries = find_bank_entries(connection, postings, before=end)
        for posting, cause in zip(postings, causes.name(postings), strict=True):
            yield from _journal_lines(posting, cause, entries.get(posting.posting_id))


def _journal_lines(posting: BookedPosting, cause: PostingCause, entry: BankEntry | None) -> Iterator[Record]:
    both = {
        "booked_at": format_rfc3339(posting.booked_at),
        "posting_id": posting.posting_id,
        "kind": posting.kind,
        "shop": posting.shop_id,
        "seller": posting.seller_id or cause.seller_id,
        "currency": posting.currency,
        "bank_account": posting.account,
        "cause_id": posting.cause_id,
        "order_id": cause.order_id,
        "withdrawal_id": cause.withdrawal_id,
        "credit_id": cause.credit_id,
        "credit_reason": cause.credit_reason,
        "bank_day": entry.day if entry else None,
        "bank_entry": entry.name if entry else None,
    }
    return _both_sides(both, posting.debit, posting.credit, posting.amount_minor)


def _both_sides(both: Record, debit: str, credit: str, amount_minor: int) -> Iterator[Record]:
    yield both | {"account": debit, "counter_account": credit, "debit": amount_minor, "credit": 0}
    yield both | {"account": credit, "counter_account": debit, "debit": 0, "credit": amount_minor}
