"""Finding days without a bank statement, and ordering the statements of one day."""

from datetime import UTC, date, datetime
from itertools import permutations

import pytest

from accounting.reconciliation.store import OperatingAccount, Statement
from banks.calendars import StatementCalendar
from holdfast.office.books.day_close import days_without_statement
from ledger.statement_order import in_order

# A Friday; the Thursday and Friday after it are the holidays of Christmas.


def an_account(currency: str = "EUR", *, ended: date | None = None) -> OperatingAccount:
    ended_at = ended and datetime(ended.year, ended.month, ended.day, 9, tzinfo=UTC)
    added_at = datetime(2026, 12, 18, 9, tzinfo=UTC)
    return OperatingAccount(
        bank_id="first",
        key="ACC",
        account="acc",
        currency=currency,
        opening_minor=None,
        opening_day=None,
        added_at=added_at,
        ended_at=ended_at,
    )


def closed(first, last=None, *, opening=0, closing=0, number=None):
    days = (date(2026, 12, first), date(2026, 12, last or first))
    return Statement(*days, opening, closing, is_complete=True, sequence=number)


@pytest.mark.parametrize(
    ("statements", "today", "missing"),
    [
        ([closed(18)], 21, []),  # a weekend
        ([closed(18)], 22, [21]),
        ([closed(18), closed(21, 23)], 24, []),  # one statement of three days
        ([closed(18), closed(22)], 23, [21]),
        ([], 18, []),  # registered today: no day is over
        ([], 22, [21]),
    ],
)
def test_past_business_day_without_a_statement_is_missing(
    statements: list[Statement], today: int, missing: list[int]
) -> None:
    found = days_without_statement(an_account(), statements, today=date(2026, 12, today))
    assert [day.day for day in found] == missing


@pytest.mark.parametrize(
    ("opening", "number", "is_missing_if_daily", "is_missing_otherwise"),
    [
        (500, 42, False, False),
        (500, 43, True, True),
        (500, None, True, False),
        (500, 1, True, False),
        (500, 41, True, False),
        (501, 42, True, True),
        (501, None, True, True),
    ],
)
def test_day_between_statements_is_missing_unless_balances_and_numbers_or_calendar_explain_it(
    opening, number, is_missing_if_daily, is_missing_otherwise
):
    statements = [closed(18, closing=500, number=41), closed(22, opening=opening, number=number)]
    for is_daily, is_missing in ((True, is_missing_if_daily), (False, is_missing_otherwise)):
        calendar = StatementCalendar((), every_business_day=is_daily)
        found = days_without_statement(an_account(), statements, today=date(2026, 12, 23), calendar=calendar)
        assert found == ([date(2026, 12, 21)] if is_missing else [])


@pytest.mark.parametrize(("is_daily", "missing"), [(True, [22]), (False, [])])
def test_days_after_the_last_statement_are_flagged_only_if_statements_are_daily(is_daily, missing):
    calendar = StatementCalendar({date(2026, 12, 21)}, every_business_day=is_daily)
    for statements in ([], [closed(18, number=41)]):
        found = days_without_statement(an_account(), statements, today=date(2026, 12, 23), calendar=calendar)
        assert [day.day for day in found] == missing


def test_target_holiday_needs_no_statement_only_for_euro_accounts() -> None:
    """
    TARGET, the euro payment system, is closed on 25 December. For other currencies only weekends
    count as closed by default.
    """
    after = date(2026, 12, 29)
    assert date(2026, 12, 25) not in days_without_statement(an_account("EUR"), [closed(23)], today=after)
    assert date(2026, 12, 25) in days_without_statement(an_account("CHF"), [closed(23)], today=after)


def test_closed_account_needs_no_statement() -> None:
    account = an_account(ended=date(2026, 12, 22))
    assert days_without_statement(account, [closed(18), closed(21)], today=date(2026, 12, 31)) == []


def test_statements_of_one_day_are_ordered_by_their_balances() -> None:
    """Banks need not number their statements, and statements can arrive in any order."""
    before = closed(18, opening=0, closing=5)
    of_day = [closed(21, opening=5, closing=9), closed(21, opening=9, closing=2), closed(21, opening=2)]
    for emitted in permutations(of_day):
        assert in_order([before, *emitted]) == [before, *of_day]
