"""
Gaps between statements in which the bank may have paid pending payments. They count after one business day.

Wednesday's statement is added before Tuesday's, which has a payout of 100.00. Wednesday opens 100.00 lower
while the seller is still owed that money, so the day would find it missing and pause all payouts. A gap
explains no more than the balance has fallen and the bank may have paid, or withholding a statement could hide
a theft.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import date, datetime

from sqlalchemy import Connection

from accounting.reconciliation.store import OperatingAccount, find_operating_accounts
from banks.iso20022.calendar_store import find_paying_calendar
from infra.postgres.engine import read_now
from workers.banking.awaited_debits import waits_until
from workers.banking.gap_store import SettledStatement, find_settled_statements, sum_payable


@dataclass(frozen=True, slots=True)
class _Gap:
    """A fall of the balance between two statements, which Holdfast has known since `found_at`."""

    closed_on: date
    resumes_on: date
    fall_minor: int
    found_at: datetime


def sum_awaited_payments(
    connection: Connection, currency: str, day: date, *, settled_seconds: float
) -> Counter[OperatingAccount]:
    """
    Return by account how much of a day's missing money recent gaps can explain, in minor units.

    A statement fills its gap `settled_seconds` after it has closed, when its entries have been processed.
    """
    now = read_now(connection)
    days = find_paying_calendar(connection).days
    awaited_minor = Counter[OperatingAccount]()
    for account in find_operating_accounts(connection, None):
        if account.currency != currency:
            continue
        statements = find_settled_statements(connection, account, settled_seconds)
        gaps = [gap for gap in _find_gaps(account, statements, day) if now < waits_until(gap.found_at, days)]
        if gaps:
            payable_minor = sum_payable(
                connection, account, statements, first_day=gaps[0].closed_on, last_day=gaps[-1].resumes_on
            )
            awaited_minor[account] = min(payable_minor, sum(gap.fall_minor for gap in gaps))
    return awaited_minor


def _find_gaps(
    account: OperatingAccount, statements: Sequence[SettledStatement], day: date
) -> Iterator[_Gap]:
    closed_on = account.opening_day
    closing_minor = account.opening_minor
    for position, statement in enumerate(statements):
        if statement.last_day > day:
            return
        if closed_on is not None and closing_minor is not None and statement.opening_minor < closing_minor:
            yield _Gap(
                closed_on=closed_on,
                resumes_on=statement.first_day,
                fall_minor=closing_minor - statement.opening_minor,
                # A statement that only narrows the gap does not begin the wait again.
                found_at=min(later.received_at for later in statements[position:]),
            )
        closed_on = statement.last_day
        closing_minor = statement.closing_minor
