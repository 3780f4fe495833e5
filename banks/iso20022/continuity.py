"""
Whether an account's statements follow each other without a break: pure rules.

On real accounts each statement begins with the balance that the one before ended with. Where one does not,
something was not told, or was told twice.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import date
from enum import StrEnum

from banks.iso20022.amounts import decimal_text
from banks.iso20022.calendars import BankDays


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


@dataclass(frozen=True, slots=True)
class Problem:
    what: Break
    statement_id: str
    sentence: str


def own_problem(statement: ReadStatement) -> Problem | None:
    """Say whether a statement's entries lead from its opening to its closing balance."""
    opening, closing = statement.opening_minor, statement.closing_minor
    if opening is None or closing is None or opening + statement.entries_minor == closing:
        return None
    missing = decimal_text(closing - opening - statement.entries_minor, statement.currency)
    return Problem(
        Break.DOES_NOT_ADD_UP,
        statement.statement_id,
        f"statement {statement.statement_id} of {statement.last_day}: its entries and its balances differ by"
        f" {missing} {statement.currency}",
    )


def in_order(statements: Sequence[ReadStatement]) -> list[ReadStatement]:
    """Put statements of one account in the order in which the bank made them."""
    return sorted(statements, key=lambda s: (s.last_day, s.first_day, s.sequence or 0, s.page))


def find_problems(
    statements: Sequence[ReadStatement], days: BankDays, *, every_business_day: bool, until: date
) -> Iterator[Problem]:
    """
    Name every break of one account's statements.

    Args:
        statements: all that were read, in any order.
        days: the bank's calendar.
        every_business_day: whether a business day without a statement counts as a break.
        until: the first day of which no statement is expected yet.
    """
    before: ReadStatement | None = None
    for statement in in_order(statements):
        problem = own_problem(statement)
        if problem is not None:
            yield problem
        if before is not None:
            yield from _between(before, statement, days, every_business_day=every_business_day)
        before = statement
    if before is not None and every_business_day:
        yield from _missing(before, until, days)


def _between(
    before: ReadStatement, after: ReadStatement, days: BankDays, *, every_business_day: bool
) -> Iterator[Problem]:
    if every_business_day:
        yield from _missing(before, after.first_day, days)
    if before.closing_minor is None or after.opening_minor is None:
        return
    if before.closing_minor == after.opening_minor:
        return
    overlaps = after.first_day <= before.last_day and after.opening_minor == before.opening_minor
    difference = decimal_text(after.opening_minor - before.closing_minor, after.currency)
    yield Problem(
        Break.OVERLAP if overlaps else Break.GAP,
        after.statement_id,
        f"statement {after.statement_id} of {after.last_day} begins {difference} {after.currency} apart from"
        f" where {before.statement_id} of {before.last_day} ended",
    )


def _missing(before: ReadStatement, until: date, days: BankDays) -> Iterator[Problem]:
    for day in days.business_days(before.last_day, until):
        yield Problem(Break.MISSING_DAY, before.statement_id, f"there is no statement of {day}")
