"""Whether the connector has read every statement in which a payment's debit could be."""

from datetime import date, timedelta

from sqlalchemy import Connection

from banks.calendars import StatementCalendar
from banks.iso20022.statements import reading_store
from banks.iso20022.statements.continuity import Break, find_problems

_MISSING = (Break.GAP, Break.MISSING_DAY)


def find_missing_statement(
    connection: Connection, account: str, calendar: StatementCalendar, *, since: date, today: date
) -> str | None:
    """Describe the first statement that is missing from a day up to yesterday; None if there is none."""
    rows = reading_store.find_statements_since(connection, account, since)
    statements = [reading_store.as_read_statement(row) for row in rows]
    if waiting := next((statement for statement in statements if statement.awaits_pages), None):
        return f"the statement for {waiting.last_day} lacks pages"
    first_day = min((statement.first_day for statement in statements), default=today)
    uncovered = next(calendar.days.business_days(since - timedelta(days=1), first_day), None)
    if uncovered is not None and calendar.every_business_day:
        return f"the statement for {uncovered} is missing"
    problems = find_problems(
        statements, calendar.days, every_business_day=calendar.every_business_day, until=today
    )
    return next((problem.message for problem in problems if problem.what in _MISSING), None)
