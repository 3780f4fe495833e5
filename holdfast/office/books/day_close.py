"""A day's reconciliation and safeguarding results, computed on request. Recorded days are in `accounting`."""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import UTC, date, timedelta

from sqlalchemy import Connection

from accounting.amounts import money
from accounting.day_close.checks import (
    Reconciled,
    Safeguarded,
    find_ordered_statements,
    reconcile_day,
    safeguard_day,
)
from accounting.reconciliation.store import (
    OperatingAccount,
    Statement,
    find_operating_accounts,
    find_statements,
)
from accounting.safeguarding.store import find_currencies
from banks.calendars import StatementCalendar
from banks.iso20022.calendar_store import find_calendar
from banks.iso20022.statements.continuity import days_to_export, export_advice, is_gap_explained
from infra.postgres.engine import lift_time_outs, read_now

_DAY = timedelta(days=1)


def reconcile_accounts(
    connection: Connection,
    accounts: Sequence[OperatingAccount],
    day: date | None = None,
    *,
    whole: bool = False,
) -> list[Reconciled]:
    """
    Reconcile accounts at the end of a day, by default each one's last closed day.

    A business day whose statement is missing is a result too. `whole` reads all cash postings, including
    those settled on a recorded day. Lifts the transaction's statement time-out.
    """
    # Without a recorded day, all of an account's cash postings are read.
    lift_time_outs(connection)
    today = _today(connection)
    return [
        reconciled
        for account in accounts
        for reconciled in _reconcile(connection, account, day, today, whole=whole)
    ]


def check_safeguarding(connection: Connection, day: date | None = None) -> list[Safeguarded]:
    """
    Check each currency's client money at the end of a day, by default its last closed day.

    Reads all postings, and so lifts the transaction's statement time-out.
    """
    lift_time_outs(connection)
    client_accounts = [
        account for account in find_operating_accounts(connection, None) if account.purpose == "clients"
    ]
    results = []
    for currency in find_currencies(connection):
        accounts = [account for account in client_accounts if account.currency == currency]
        checked_day = day or _last_closed_day(connection, accounts)
        results.append(safeguard_day(connection, currency, checked_day, accounts))
    return results


def describe_reconciliation_problems(reconciled: Reconciled) -> str:
    """Return why an account does not reconcile; empty if it does."""
    advice = f": {export_advice(*reconciled.days_to_export)}" if reconciled.days_to_export else ""
    if not reconciled.statements:
        return f"no statement{advice}"
    reasons = (
        ("entries are missing", not all(statement.is_complete for statement in reconciled.statements)),
        ("ledger and bank differ", reconciled.difference_minor != 0),
        (f"opening balance differs from the previous closing balance{advice}", not reconciled.continuous),
    )
    return ", ".join(reason for reason, holds in reasons if holds)


def describe_safeguarding_problems(safeguarded: Safeguarded) -> str:
    """Return why the safeguarding check fails; empty if it passes."""
    unnamed_minor = safeguarded.requirement.unnamed_minor
    reasons = (
        ("the bank balance is less than the money owed to clients", safeguarded.difference_minor < 0),
        (
            f"{money(unnamed_minor, safeguarded.currency)} of cash is not assigned to an account",
            unnamed_minor != 0,
        ),
    )
    return ", ".join(reason for reason, holds in reasons if holds)


def _reconcile(
    connection: Connection, account: OperatingAccount, day: date | None, today: date, *, whole: bool
) -> Iterator[Reconciled]:
    """Yield the account's result for the day, and each requested business day whose statement is missing."""
    statements = find_ordered_statements(connection, account)
    calendar = find_calendar(connection, account.bank_id)
    if day is None:
        missing = days_without_statement(account, statements, today=today, calendar=calendar)
    else:
        missing = _missing_days(account, statements, calendar, after=day - _DAY, before=day + _DAY)
    bank_days = _or_default(calendar, account).days
    for missing_day in missing:
        gap = _gap_around(missing_day, account, statements, today=today)
        yield Reconciled(account, missing_day, days_to_export=days_to_export(*gap, bank_days))
    at = day or max((statement.last_day for statement in statements), default=None)
    found = reconcile_day(connection, account, statements, at, whole=whole) if at else None
    if found is not None:
        balance_gap = _find_balance_gap(found, statements)
        yield replace(found, days_to_export=days_to_export(*balance_gap, bank_days) if balance_gap else None)


def _gap_around(
    day: date, account: OperatingAccount, statements: Sequence[Statement], *, today: date
) -> tuple[date, date]:
    """Return the day before a gap in the statements, and the day after it."""
    later = bisect_left(statements, day, key=lambda statement: statement.last_day)
    began_after = account.opening_day or account.added_at.astimezone(UTC).date()
    closed_on = statements[later - 1].last_day if later else min(began_after, day - _DAY)
    resumes_on = min((statement.first_day for statement in statements[later:]), default=today)
    return closed_on, max(resumes_on, day + _DAY)


def _find_balance_gap(reconciled: Reconciled, statements: Sequence[Statement]) -> tuple[date, date] | None:
    """Return the last day before a break in a day's balances, and the first day after it."""
    earlier = [statement for statement in statements if statement.last_day < reconciled.day]
    closed_on = earlier[-1].last_day if earlier else reconciled.account.opening_day
    closing_minor = earlier[-1].closing_minor if earlier else reconciled.account.opening_minor
    for statement in reconciled.statements:
        if closed_on is not None and statement.opening_minor != closing_minor:
            return closed_on, statement.first_day
        closed_on = statement.last_day
        closing_minor = statement.closing_minor
    return None


def _or_default(calendar: StatementCalendar | None, account: OperatingAccount) -> StatementCalendar:
    holidays = None if account.currency == "EUR" else frozenset[date]()
    return calendar or StatementCalendar(holidays, every_business_day=True)


def days_without_statement(
    account: OperatingAccount,
    statements: Sequence[Statement],
    *,
    today: date,
    calendar: StatementCalendar | None = None,
) -> list[date]:
    """
    Return an account's past business days whose statement is missing; `statements` must be `in_order`.

    They count from its first statement or, if it has none, from the day after it was registered.
    """
    first = min(
        (statement.first_day for statement in statements), default=account.added_at.astimezone(UTC).date()
    )
    ended = account.ended_at.astimezone(UTC).date() if account.ended_at else today
    return _missing_days(account, statements, calendar, after=first, before=min(today, ended))


def _missing_days(
    account: OperatingAccount,
    statements: Sequence[Statement],
    calendar: StatementCalendar | None,
    *,
    after: date,
    before: date,
) -> list[date]:
    """Return the business days strictly between two days for which the bank has a statement that we lack."""
    calendar = _or_default(calendar, account)

    def is_missing(day: date) -> bool:
        earlier = bisect_left(statements, day, key=lambda statement: statement.last_day)
        if any(statement.first_day <= day for statement in statements[earlier:]):
            return False
        if earlier in {0, len(statements)}:
            return calendar.every_business_day
        return not is_gap_explained(
            statements[earlier - 1], statements[earlier], every_business_day=calendar.every_business_day
        )

    return [*filter(is_missing, calendar.days.business_days(after, before))]


def _last_closed_day(connection: Connection, accounts: Sequence[OperatingAccount]) -> date:
    """Return the day of the accounts' newest statement, or today if they have none."""
    closed = [
        statement.last_day
        for account in accounts
        for statement in find_statements(connection, account)
        if statement.last_day > (account.opening_day or date.min)
    ]
    return max(closed) if closed else _today(connection)


def _today(connection: Connection) -> date:
    return read_now(connection).astimezone(UTC).date()
