"""Pure rules that check the continuity of an account's statements.

Each statement must open with the previous one's closing balance. If it does not, an entry is missing or was
reported twice.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import date
from enum import StrEnum
from itertools import accumulate, pairwise

from banks.amounts import decimal_text
from banks.calendars import BankDays, StatementCalendar
from ledger.statement_order import Extent, in_order


class Break(StrEnum):
    """The kinds of inconsistency between statements or within one."""

    GAP = "gap"
    OVERLAP = "overlap"
    MISSING_DAY = "missing_day"
    DOES_NOT_ADD_UP = "does_not_add_up"


@dataclass(frozen=True, slots=True)
class ReadStatement:
    """A statement that was read; minor units, `entries_minor` is credits less debits."""

    statement_id: str
    currency: str
    first_day: date
    last_day: date
    sequence: int | None
    page: int
    opening_minor: int | None
    closing_minor: int | None
    entries_minor: int
    # For a page: the bank's statement id, its position as in `Statement`, and whether pages are missing.
    page_of: str | None = None
    is_first_page: bool | None = True
    is_last_page: bool | None = True
    awaits_pages: bool = False


@dataclass(frozen=True, slots=True)
class Problem:
    what: Break
    statement_id: str
    message: str


def is_gap_explained(before: Extent, after: Extent, *, every_business_day: bool) -> bool:
    """
    Whether the bank issued no statement for the business days between two statements.

    The balances must continue. Consecutive numbers then prove it, and a skipped number disproves it. Numbers
    that are absent or start again prove nothing, so the bank must be one that leaves out days.
    """
    balances = (before.closing_minor, after.opening_minor)
    if None not in balances and balances[0] != balances[1]:
        return False
    if before.sequence is None or after.sequence is None or after.sequence <= before.sequence:
        return not every_business_day
    return after.sequence == before.sequence + 1


def days_to_export(closed_on: date, resumes_on: date, days: BankDays) -> tuple[date, date]:
    """
    Return the first and last day of the export that fills a gap between two statements.

    If no business day lies between them, the first may have been exported before its day had ended.
    """
    between = [*days.business_days(closed_on, resumes_on)] or sorted((closed_on, resumes_on))
    return between[0], between[-1]


def export_advice(first_day: date, last_day: date) -> str:
    """Tell an operator which days' statement to get from the bank."""
    return f"export {first_day}" if first_day == last_day else f"export {first_day} to {last_day}"


def own_problem(statement: ReadStatement) -> Problem | None:
    """Check that a statement's entries account for the change from its opening to its closing balance."""
    opening = statement.opening_minor
    closing = statement.closing_minor
    if opening is None or closing is None or opening + statement.entries_minor == closing:
        return None
    missing = decimal_text(closing - opening - statement.entries_minor, statement.currency)
    return Problem(
        Break.DOES_NOT_ADD_UP,
        statement.statement_id,
        f"statement {statement.statement_id} of {statement.last_day}: its entries and its balances differ by"
        f" {missing} {statement.currency}",
    )


def sort_by_number(statements: Iterable[ReadStatement]) -> list[ReadStatement]:
    """Sort statements by period, number and page, which `in_order` keeps where the balances allow it."""
    return sorted(
        statements,
        key=lambda statement: (
            statement.last_day,
            statement.first_day,
            statement.sequence or 0,
            statement.page,
        ),
    )


def adjoining(statement: ReadStatement, others: Sequence[ReadStatement]) -> set[str]:
    """Return the ids of the statements that chain to this one by opening and closing balances.

    They come before or after it, so they cannot contain any of its entries.
    """
    opening = statement.opening_minor
    closing = statement.closing_minor
    if opening is None or closing is None or opening == closing:
        return set()
    by_opening = defaultdict(list)
    by_closing = defaultdict(list)
    for other in others:
        overlaps = other.first_day <= statement.last_day and statement.first_day <= other.last_day
        # A statement of the same days with the same opening or closing balance is another version of this
        # one.
        is_version = other.opening_minor == opening or other.closing_minor == closing
        is_empty = other.opening_minor == other.closing_minor
        if None not in (other.opening_minor, other.closing_minor) and not (
            overlaps and is_version and not is_empty
        ):
            by_opening[other.opening_minor].append(other)
            by_closing[other.closing_minor].append(other)
    before = [statement]
    after = [statement]
    for linked in before:
        before += [
            earlier
            for earlier in by_closing.pop(linked.opening_minor, ())
            if earlier.last_day <= linked.first_day
        ]
    for linked in after:
        after += [
            later for later in by_opening.pop(linked.closing_minor, ()) if linked.last_day <= later.first_day
        ]
    return {linked.statement_id for linked in (*before[1:], *after[1:])}


def complete_statements(
    statements: Sequence[ReadStatement], message_pages: set[tuple[date, int]]
) -> Iterator[list[ReadStatement]]:
    """Yield the pages of each multi-page statement that has now fully arrived, with per-page balances.

    Args:
        statements: one account's waiting pages, and its statements of the days around them.
        message_pages: the day and number of every page that was read, of any account.
    """
    closed = [statement for statement in statements if not statement.awaits_pages]
    for pages in _runs([statement for statement in statements if statement.awaits_pages]):
        first = pages[0]
        last = pages[-1]
        opening = first.opening_minor
        closing = last.closing_minor
        adds_up = opening is not None and opening + sum(page.entries_minor for page in pages) == closing
        begins = first.is_first_page or (first.is_first_page is None and adds_up)
        begins = begins or any(_joins(statement, first) for statement in closed)
        is_followed = (last.last_day, last.page + 1) in message_pages
        ends = last.is_last_page or (last.is_last_page is None and adds_up and is_followed)
        ends = ends or any(_joins(last, statement) for statement in closed)
        if begins and ends:
            yield _with_balances(pages, adds_up=adds_up)


def _joins(before: ReadStatement, after: ReadStatement) -> bool:
    is_joined = before.closing_minor is not None and before.closing_minor == after.opening_minor
    return is_joined and before.last_day <= after.last_day


def _runs(pages: Sequence[ReadStatement]) -> Iterator[list[ReadStatement]]:
    """Group pages into consecutive sequences: by page number or, if their ids differ, by balance."""
    ordered = sorted(pages, key=lambda page: (page.last_day, not page.is_first_page, page.page))
    by_number = defaultdict(list)
    by_opening = defaultdict(list)
    for page in ordered:
        by_number[page.page_of, page.last_day, page.page].append(page)
        by_opening[page.opening_minor].append(page)
    used: set[str] = set()
    for head in ordered:
        run: list[ReadStatement] = []
        current: ReadStatement | None = head
        while current is not None and current.statement_id not in used:
            run.append(current)
            used.add(current.statement_id)
            numbered = by_number[current.page_of, current.last_day, current.page + 1]
            joined = (
                []
                if numbered
                else [page for page in by_opening[current.closing_minor] if _joins(current, page)]
            )
            following = [
                page
                for page in (*numbered, *joined)
                if page.statement_id not in used and not page.is_first_page
                if page.page_of != current.page_of or page.page <= current.page + 1
            ]
            current = following[0] if following and not current.is_last_page else None
        if run:
            yield run


def _with_balances(pages: Sequence[ReadStatement], *, adds_up: bool) -> list[ReadStatement]:
    """Compute the balances between pages: banks omit them, or repeat the statement's on every page."""
    balance = pages[0].opening_minor
    has_page_balances = all(None not in (page.opening_minor, page.closing_minor) for page in pages)
    if balance is None or (has_page_balances and not adds_up):
        return [*pages]
    computed = []
    for page in pages[:-1]:
        computed.append(replace(page, opening_minor=balance, closing_minor=balance + page.entries_minor))
        balance += page.entries_minor
    return [*computed, replace(pages[-1], opening_minor=balance)]


def find_problems(
    statements: Sequence[ReadStatement], days: BankDays, *, every_business_day: bool, until: date
) -> Iterator[Problem]:
    """Yield the gaps and balance mismatches in one account's statements.

    Args:
        statements: all that were read, in any order.
        days: the bank's calendar.
        every_business_day: whether the bank issues a statement even for a day without entries.
        until: the first day of which no statement is expected yet.
    """
    ordered = in_order(sort_by_number(statements))
    # A later statement may cover days before the next one.
    earliest_days = [*accumulate((statement.first_day for statement in reversed(ordered)), min)]
    before: ReadStatement | None = None
    for statement, resumes_on in zip(ordered, reversed(earliest_days), strict=True):
        problem = own_problem(statement)
        if problem is not None:
            yield problem
        if before is not None:
            if not is_gap_explained(before, statement, every_business_day=every_business_day):
                yield from _missing(before, resumes_on, days)
            yield from _balance_break(before, statement, days)
        before = statement
    if before is not None and every_business_day:
        yield from _missing(before, until, days)


def find_export_gaps(
    statements: Sequence[ReadStatement], calendar: StatementCalendar
) -> Iterator[tuple[date, tuple[date, date]]]:
    """Yield for each gap in one account's statements the day on which they resume, and the days to export."""
    for before, after in pairwise(in_order(sort_by_number(statements))):
        problems = find_problems(
            [before, after], calendar.days, every_business_day=calendar.every_business_day, until=date.min
        )
        if any(problem.what in (Break.GAP, Break.MISSING_DAY) for problem in problems):
            yield after.first_day, days_to_export(before.last_day, after.first_day, calendar.days)


def _balance_break(before: ReadStatement, after: ReadStatement, days: BankDays) -> Iterator[Problem]:
    if before.closing_minor is None or after.opening_minor is None:
        return
    if before.closing_minor == after.opening_minor:
        return
    overlaps = after.first_day <= before.last_day and after.opening_minor == before.opening_minor
    difference = decimal_text(after.opening_minor - before.closing_minor, after.currency)
    advice = "" if overlaps else f": {export_advice(*days_to_export(before.last_day, after.first_day, days))}"
    yield Problem(
        Break.OVERLAP if overlaps else Break.GAP,
        after.statement_id,
        (
            f"statement {after.statement_id} of {after.last_day} opens {difference} {after.currency} "
            f"away from the closing balance of {before.statement_id} of {before.last_day}{advice}"
        ),
    )


def _missing(before: ReadStatement, until: date, days: BankDays) -> Iterator[Problem]:
    missing = [*days.business_days(before.last_day, until)]
    for day in missing:
        message = f"the statement for {day} is missing: {export_advice(missing[0], missing[-1])}"
        yield Problem(Break.MISSING_DAY, before.statement_id, message)
