"""The first pass over a statement file: it finds each statement's account and totals, and books nothing."""

import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from datetime import date
from itertools import groupby
from pathlib import Path

from banks.amounts import decimal_text
from banks.iso20022.formats import camt, mt940
from banks.iso20022.formats.detection import Format, format_of
from banks.iso20022.formats.entries import Entry, EntryFormat, Statement
from banks.iso20022.formats.messages import Unreadable
from banks.iso20022.profile import Account, Profile
from banks.iso20022.statements.counting import Movement
from banks.iso20022.statements.duplicates import content_key
from ledger.references import comparable

_SHOWN_DIGITS = 4
_NAMED_ENTRIES = 3
_NAMED_SUSPECTS = 50
# A German bank code and account number, which a German IBAN consists of.
_GERMAN_ACCOUNT = re.compile(r"(\d{8})/0*(\d{1,10})")


@dataclass(slots=True)
class Survey:
    """A statement's totals from the first pass, in minor units; its account is Holdfast's account id."""

    statement: Statement
    # The account's number at the bank, and the format that its entries are booked from.
    number: str = ""
    book_by: EntryFormat = EntryFormat.STATEMENT
    is_listed: bool = False
    # An empty statement in a currency that the profile does not list.
    is_ignored: bool = False
    entries: int = 0
    # Net amounts by `Entry.id_day`, and the booking days.
    by_day: dict[date, int] = field(default_factory=lambda: defaultdict(int))
    days: set[date] = field(default_factory=set)
    currencies: set[str] = field(default_factory=set)
    # The entries that are booked, in the file's order.
    movements: list[Movement] = field(default_factory=list)
    # The booking day of each of these and, for MT940, its line in the file.
    movement_days: list[date] = field(default_factory=list)
    movement_lines: list[int] = field(default_factory=list)
    # False if an entry has only a value date, or a booking date that can't be read.
    has_booking_days: bool = True
    # Warnings about individual entries, with their line numbers in the file.
    oddities: dict[str, list[int]] = field(default_factory=lambda: defaultdict(list))

    @property
    def net_minor(self) -> int:
        return sum(self.by_day.values())

    @property
    def adds_up(self) -> bool:
        """Whether it has both balances, and its entries lead from one to the other."""
        opening = self.statement.opening_minor
        return opening is not None and opening + self.net_minor == self.statement.closing_minor

    @property
    def has_no_balance(self) -> bool:
        return self.statement.opening_minor is None and self.statement.closing_minor is None

    @property
    def earliest_day(self) -> date:
        """The first day on which it may overlap another: without a period, that of its first entry."""
        statement = self.statement
        return statement.first_day if statement.states_period else min([statement.first_day, *self.days])

    def scope(self, day: date) -> str:
        """Return a day's opening balance as text, or else the statement id, for use in entries' ids."""
        opening = self.statement.id_opening_minor
        if opening is None:
            return self.statement.statement_id
        return str(opening + sum(money for before, money in self.by_day.items() if before < day))

    def add(self, entry: Entry) -> None:
        if not entry.is_booked:
            self.oddities["not booked (status is not BOOK)"].append(entry.line)
            return
        if not entry.amount_minor:
            self.oddities["not booked (amount is zero)"].append(entry.line)
        elif entry.unreadable_day:
            self.oddities["booked on the statement's day (BookgDt is not a valid date)"].append(entry.line)
        self.entries += 1
        if entry.amount_minor:
            self.movements.append((content_key(entry), entry.signed_minor))
            self.movement_days.append(entry.booked_on)
            if entry.written_day is None or entry.unreadable_day:
                self.has_booking_days = False
            if self.statement.format is EntryFormat.MT940:
                self.movement_lines.append(entry.line)
        self.currencies.add(entry.currency)
        self.days |= {entry.booked_on, entry.id_day}
        self.by_day[entry.id_day] += entry.signed_minor

    def entry_warnings(self) -> Iterator[str]:
        for what, lines in self.oddities.items():
            shown_lines = ", ".join(map(str, lines[:_NAMED_ENTRIES])) + (
                ", …" if lines[_NAMED_ENTRIES:] else ""
            )
            counted = "1 entry" if len(lines) == 1 else f"{len(lines)} entries"
            yield f"statement {self.statement.statement_id}: {counted} {what}, at line {shown_lines}"


def balance_warning(
    statement_id: str, currency: str, opening_minor: int | None, closing_minor: int | None, net_minor: int
) -> str | None:
    """Return a warning if a statement lacks a booked balance, or its entries and balances disagree."""
    if opening_minor is None or closing_minor is None:
        balances = {"opening balance (OPBD or PRCD)": opening_minor, "closing balance (CLBD)": closing_minor}
        missing = " and no ".join(f"booked {name}" for name, value in balances.items() if value is None)
        return f"statement {statement_id} has no {missing}, so its day cannot be reconciled"
    if difference := closing_minor - opening_minor - net_minor:
        return (
            f"statement {statement_id} does not add up: its balances and its entries differ by"
            f" {decimal_text(difference, currency)} {currency}"
        )
    return None


def refuse_imitated_entries(surveys: Sequence[Survey], *, as_release_0_12: bool = False) -> None:
    """
    Refuse MT940 in which a payer's text may have been read as an entry.

    Where a bank wraps a text just before `:61:`, only the balances show that the line is no entry.

    Raises:
        Unreadable: a statement or page does not add up; for release 0.12, only if one entry is to blame.
    """
    of_mt940 = (surveyed for surveyed in surveys if surveyed.statement.format is EntryFormat.MT940)
    for _, with_same_balances in groupby(of_mt940, key=_name_and_balances):
        pages = [*with_same_balances]
        suspects = [[page] for page in pages if _excess_minor([page])]
        # Some banks repeat a statement's balances on each of its pages.
        if suspects and all(page.statement.is_paged for page in pages):
            if not _excess_minor(pages):
                continue
            suspects.insert(0, pages)
        for suspect in suspects:
            _refuse_excess_entry(suspect)
        if suspects and not as_release_0_12:
            raise _does_not_add_up(suspects[0])


def _name_and_balances(surveyed: Survey) -> tuple[str, str, int | None, int | None]:
    statement = surveyed.statement
    return statement.account, statement.statement_id, statement.opening_minor, statement.closing_minor


def _excess_minor(pages: Sequence[Survey]) -> int:
    """Return by how much the entries exceed the change of the balance; MT940 always has both balances."""
    statement = pages[0].statement
    change_minor = (statement.closing_minor or 0) - (statement.opening_minor or 0)
    return sum(page.net_minor for page in pages) - change_minor


def _refuse_excess_entry(pages: Sequence[Survey]) -> None:
    excess_minor = _excess_minor(pages)
    lines = [
        line
        for page in pages
        for line, (_, amount_minor) in zip(page.movement_lines, page.movements, strict=True)
        if amount_minor == excess_minor
    ]
    if not lines:
        return
    statement = pages[0].statement
    suspects = "the entry at line" if len(lines) == 1 else "one of the entries at lines"
    named = ", ".join(map(str, lines[:_NAMED_SUSPECTS]))
    if more := len(lines[_NAMED_SUSPECTS:]):
        named += f" and {more} more"
    raise _imitation(
        f"statement {statement.statement_id} does not add up, but would without {suspects} {named}"
        f" ({decimal_text(excess_minor, statement.currency)} {statement.currency}), which may be a payer's"
        " text"
    )


def _does_not_add_up(pages: Sequence[Survey]) -> Unreadable:
    statement = pages[0].statement
    difference = decimal_text(-_excess_minor(pages), statement.currency)
    return _imitation(
        f"statement {statement.statement_id} does not add up (its balances and its entries differ by"
        f" {difference} {statement.currency}), so payers' texts may have been read as entries",
        otherwise=", with all its pages in one file" if statement.is_paged else "",
    )


def _imitation(cause: str, *, otherwise: str = "") -> Unreadable:
    compare = (
        "compare with the account at the bank. If the bank has no such entry, put a space before its :61:"
    )
    correct = f"otherwise ask for a corrected statement{otherwise}"
    return Unreadable(
        cause,
        f"{compare} in the refused file and run `holdfast bank files retry`; {correct}",
        upload_remedy=f"{compare} in the file and add that; {correct}",
    )


def read_statements(
    path: Path, profile: Profile, *, as_release_0_12: bool = False
) -> Iterator[tuple[Statement, Entry | None]]:
    """Read a camt or MT940 file: each entry with its statement, and each statement alone at its end."""
    if format_of(path) is Format.MT940:
        return mt940.read_statements(path, profile.statements.mt940_encoding, as_release_0_12=as_release_0_12)
    return camt.read_statements(path, zone=profile.days.zone, as_release_0_12=as_release_0_12)


def survey(
    path: Path,
    profile: Profile,
    keep_alive: Callable[[], object] = lambda: None,
    *,
    as_release_0_12: bool = False,
) -> list[Survey]:
    """Validate a whole file without booking anything; `keep_alive` is called for each entry.

    Raises:
        Unreadable: it lacks or contradicts data needed for booking, or its account is not in the profile.
    """
    return survey_entries(
        read_statements(path, profile, as_release_0_12=as_release_0_12), profile, keep_alive
    )


def survey_entries(
    read: Iterable[tuple[Statement, Entry | None]],
    profile: Profile,
    keep_alive: Callable[[], object] = lambda: None,
) -> list[Survey]:
    """Like `survey`, for what `read_statements` yields."""
    found: list[Survey] = []
    current: Survey | None = None
    first_currencies: dict[str, str] = {}
    for statement, entry in read:
        keep_alive()
        current = current or Survey(statement)
        if entry is None:
            found.append(_with_account(replace(current, statement=statement), profile, first_currencies))
            current = None
        else:
            current.add(entry)
    return found


def _with_account(surveyed: Survey, profile: Profile, first_currencies: dict[str, str]) -> Survey:
    statement = surveyed.statement
    shown = f"…{statement.account[-_SHOWN_DIGITS:]}"
    # Many notifications give the currency only on their entries.
    currencies = sorted({statement.currency, *surveyed.currencies} - {""})
    currency = currencies[0] if currencies else ""
    account = _find_account(statement, currency, profile)
    if account is None:
        if not profile.any_account:
            hint = (
                "; set its `mt940_id` to the content of :25:" if statement.format is EntryFormat.MT940 else ""
            )
            raise Unreadable(f"account {shown} is not in the profile{hint}")
        is_first = first_currencies.setdefault(statement.account, currency) == currency
        registered = statement.account if is_first else f"{statement.account}/{currency}"
        return replace(
            surveyed,
            statement=replace(statement, account=registered, currency=currency),
            number=statement.account,
            book_by=EntryFormat(profile.statements.book_by),
        )
    others = [used for used in currencies if used != account.currency]
    if others and surveyed.entries:
        raise Unreadable(
            f"is in {others[0]}, and the account is in {account.currency}; if account {shown} has several"
            " currencies, list it in the profile once for each"
        )
    return replace(
        surveyed,
        statement=replace(
            statement, account=profile.registered_id(account), currency=currency or account.currency
        ),
        number=account.id,
        book_by=EntryFormat(account.book_by or profile.statements.book_by),
        is_listed=True,
        is_ignored=bool(others),
    )


def _find_account(statement: Statement, currency: str, profile: Profile) -> Account | None:
    numbers = [statement.account]
    if statement.format is EntryFormat.MT940:
        # Banks put their own code before the number, and the currency after it.
        written = comparable(statement.account)
        bare = written.removesuffix(currency).rstrip("/")
        numbers = [
            account.id for account in profile.accounts if comparable(account.mt940_id or "") == written
        ]
        numbers += [written, bare, bare.rpartition("/")[2]]
        if german := _GERMAN_ACCOUNT.fullmatch(bare):
            iban = re.compile(rf"DE\d\d{german[1]}{german[2]:0>10}")
            numbers += [account.id for account in profile.accounts if iban.fullmatch(comparable(account.id))]
    return next(filter(None, (profile.account(number, currency) for number in numbers if number)), None)
