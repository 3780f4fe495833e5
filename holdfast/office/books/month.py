"""
The month on a page: the adjusted journal summed by kind, and the platform's own income, costs and balance.

A month ends as the filed trial balance does: at 00:00 UTC, with cash on the bank's day and net chargebacks.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import date, timedelta
from typing import Final, NamedTuple, Self

from sqlalchemy import Connection, text

from accounting.journal.day_subtotals import booked_since_sql, find_day_horizon
from holdfast.office.books import month_names
from holdfast.office.books.adjustments import (
    OF_SHOP,
    AdjustmentKind,
    find_chargeback_adjustments,
    sum_shifted,
    swapped,
)
from holdfast.office.books.bank_day import end_of, find_provisional_reasons, find_shifted
from holdfast.office.books.journal import read_balances, with_status
from holdfast.office.books.month_names import KIND_NAMES, Heading, Layout, Section
from ledger.accounts import HOUSE, AccountKind
from ledger.ids import ShopId
from workers.query.listing.exports import Export, Record

_POSTINGS: Final = f"""
    SELECT currency, shop_id, kind, debit, credit, CAST(sum(postings) AS bigint), sum(total_minor)
    FROM {booked_since_sql("CAST(:start AS timestamptz)")} AS booked
    WHERE day <= :last_day AND {OF_SHOP} GROUP BY 1, 2, 3, 4, 5
"""
_COLUMNS: Final = (
    "date", "shop", "currency", "section", "key", "name", "debit_account", "credit_account", "count", "amount"
)  # fmt: skip
_POSITIONS: Final = {kind: position for position, kind in enumerate(KIND_NAMES)}
_OWED: Final = (AccountKind.HELD, AccountKind.AVAILABLE, AccountKind.IN_PAYOUT, AccountKind.RECEIVABLE)
_DAY: Final = timedelta(days=1)


@dataclass(frozen=True, slots=True)
class Month:
    first_day: date

    @classmethod
    def parse(cls, typed: str) -> Self:
        """Read a month such as `2026-12`; raise `ValueError` if it is none."""
        if not re.fullmatch(r"2[0-9]{3}-(0[1-9]|1[0-2])", typed):
            raise ValueError("must be a month such as 2026-12")
        return cls(date.fromisoformat(f"{typed}-01"))

    @property
    def previous(self) -> Month:
        return Month((self.first_day - _DAY).replace(day=1))

    @property
    def next(self) -> Month:
        return Month((self.first_day + 31 * _DAY).replace(day=1))

    @property
    def last_day(self) -> date:
        return self.next.first_day - _DAY

    def __str__(self) -> str:
        return f"{self.first_day:%Y-%m}"


class Line(NamedTuple):
    """A balance, or a change of it: income is positive, and a cost negative."""

    heading: Heading
    amount_minor: int


class Walk(NamedTuple):
    """The way of a balance through a month. The opening balance and the changes add up to the closing one."""

    opening: Line
    changes: Sequence[Line]
    closing: Line

    @property
    def lines(self) -> Sequence[Line]:
        """Return all its lines; none if there was neither a balance nor a change."""
        return (
            [self.opening, *self.changes, self.closing] if self.changes or self.closing.amount_minor else []
        )


class Movement(NamedTuple):
    """A kind of the journal, with a pair of accounts."""

    kind: str
    debit: str
    credit: str

    @property
    def key(self) -> str:
        return ":".join(self)

    @property
    def name(self) -> str:
        return KIND_NAMES[self.kind]


@dataclass(frozen=True, slots=True)
class PostingSum:
    movement: Movement
    count: int
    amount_minor: int


@dataclass(frozen=True, slots=True)
class ShopMonth:
    """One shop's month in one currency."""

    shop_id: str
    currency: str
    own: Walk
    recovered: Walk
    postings: Sequence[PostingSum]
    # The closing balances of the sellers' accounts, unless 0. Their debts are negative.
    owed: Mapping[AccountKind, int]

    @property
    def result_minor(self) -> int:
        """Income less costs."""
        earned = (Section.INCOME, Section.COST)
        return sum(line.amount_minor for line in self.own.changes if line.heading.section in earned)


@dataclass(frozen=True, slots=True)
class MonthReport:
    """`reasons` says for each currency why its figures may still change; a final one has none."""

    month: Month
    shops: Sequence[ShopMonth]
    reasons: Mapping[str, Sequence[str]]

    def as_export(self) -> Export:
        records = (record for shop in self.shops for record in _records(self.month, shop))
        return with_status(Export(_COLUMNS, ("amount",), records), self.reasons)


class _Books:
    """Collects one shop's month in one currency."""

    def __init__(self) -> None:
        # The journal's entries.
        self.counts: Counter[Movement] = Counter()
        self.sums: Counter[Movement] = Counter()
        # The same money, with each bank-day adjustment under the kind of the posting that it moves.
        self.changes: Counter[Movement] = Counter()
        # Credits less debits at the end of the month, by account.
        self.closing: Counter[str] = Counter()

    def add_entries(self, movement: Movement, count: int, amount_minor: int) -> None:
        self.counts[movement] += count
        self.sums[movement] += amount_minor

    def add_adjustment(self, movement: Movement, amount_minor: int, *, is_reversal: bool) -> None:
        """Apply an adjustment of this month's end, or reverse one of the previous month's."""
        self.changes[movement] += -amount_minor if is_reversal else amount_minor
        if not is_reversal:
            self.closing[movement.debit] -= amount_minor
            self.closing[movement.credit] += amount_minor

    def walk(self, layout: Layout) -> Walk:
        heading_of = {kind: heading for heading, kinds in layout.changes.items() for kind in kinds}
        sums = dict.fromkeys(layout.changes, 0)
        for movement, amount_minor in self.changes.items():
            if movement.credit in layout.accounts:
                sums[heading_of[movement.kind]] += amount_minor
            if movement.debit in layout.accounts:
                sums[heading_of[movement.kind]] -= amount_minor
        closing_minor = sum(self.closing[account] for account in layout.accounts)
        return Walk(
            opening=Line(layout.opening, closing_minor - sum(sums.values())),
            changes=[Line(heading, amount_minor) for heading, amount_minor in sums.items() if amount_minor],
            closing=Line(layout.closing, closing_minor),
        )


# By currency and shop.
_AllBooks = defaultdict[tuple[str, str], _Books]


def read_month(connection: Connection, shop_id: ShopId | None, month: Month) -> MonthReport:
    """Return the month of each shop and currency with a posting, an adjustment or a platform balance."""
    start = end_of(month.previous.last_day)
    end = end_of(month.last_day)
    books: _AllBooks = defaultdict(_Books)
    values = {"shop": shop_id, "start": start, "last_day": month.last_day}
    rows = connection.execute(text(_POSTINGS), values | {"day_horizon": find_day_horizon(connection)})
    for currency, shop, kind, debit, credit, count, amount_minor in rows:
        movement = Movement(kind, debit, credit)
        books[currency, shop].add_entries(movement, count, int(amount_minor))
        books[currency, shop].changes[movement] += int(amount_minor)
    balances = read_balances(connection, shop_id, end, net_chargebacks=False)
    for (currency, shop, account), balance_minor in balances.items():
        books[currency, shop].closing[account] += balance_minor
    _add_adjustments(connection, books, shop_id, month.previous.last_day, is_reversal=True)
    _add_adjustments(connection, books, shop_id, month.last_day, is_reversal=False)

    shops = [_summarize(shop, currency, books[currency, shop]) for currency, shop in sorted(books)]
    shops = [shop for shop in shops if shop.postings or shop.own.lines or shop.recovered.lines]
    # The house's id sorts first, and its figures matter least.
    shops.sort(key=lambda shop: (shop.currency, shop.shop_id == HOUSE))
    reasons = find_provisional_reasons(connection, {shop.currency for shop in shops}, month.last_day)
    return MonthReport(month, shops, reasons)


def _add_adjustments(
    connection: Connection, books: _AllBooks, shop_id: ShopId | None, day: date, *, is_reversal: bool
) -> None:
    chargebacks = find_chargeback_adjustments(connection, shop_id, end_of(day))
    for accounts, amount_minor in chargebacks.items():
        movement = Movement(AdjustmentKind.CHARGEBACKS, accounts.debit, accounts.credit)
        shop_books = books[accounts.currency, accounts.shop_id]
        shop_books.add_adjustment(movement, amount_minor, is_reversal=is_reversal)
    shifted = [*find_shifted(connection, shop_id, day)]
    for posting, sign in shifted:
        movement = Movement(posting.kind, posting.debit, posting.credit)
        shop_books = books[posting.currency, posting.shop_id]
        shop_books.add_adjustment(movement, sign * posting.amount_minor, is_reversal=is_reversal)

    entries = {AdjustmentKind.CHARGEBACKS: chargebacks, AdjustmentKind.BANK_DAY: sum_shifted(shifted)}
    for kind, adjustments in entries.items():
        for accounts, amount_minor in adjustments.items():
            sides = swapped(accounts) if is_reversal else accounts
            movement = Movement(kind.reversal if is_reversal else kind.value, sides.debit, sides.credit)
            books[accounts.currency, accounts.shop_id].add_entries(movement, 1, amount_minor)


def _summarize(shop_id: str, currency: str, books: _Books) -> ShopMonth:
    movements = sorted(books.sums, key=lambda movement: (_POSITIONS[movement.kind], movement))
    return ShopMonth(
        shop_id=shop_id,
        currency=currency,
        own=books.walk(month_names.OWN),
        recovered=books.walk(month_names.RECOVERED),
        postings=[
            PostingSum(movement, books.counts[movement], books.sums[movement]) for movement in movements
        ],
        owed={account: books.closing[account] for account in _OWED if books.closing[account]},
    )


def _records(month: Month, shop: ShopMonth) -> Iterator[Record]:
    shared = dict.fromkeys(_COLUMNS) | {
        "date": month.last_day.isoformat(),
        "shop": shop.shop_id,
        "currency": shop.currency,
    }
    for line in (*shop.own.lines, *shop.recovered.lines):
        yield shared | line.heading._asdict() | {"amount": line.amount_minor}
    for posting in shop.postings:
        yield shared | {
            "section": Section.POSTING,
            "key": posting.movement.key,
            "name": posting.movement.name,
            "debit_account": posting.movement.debit,
            "credit_account": posting.movement.credit,
            "count": posting.count,
            "amount": posting.amount_minor,
        }
