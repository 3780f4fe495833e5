"""Refuses exports of a day that was not over. Such a statement would pass for the whole day's."""

from collections.abc import Sequence
from datetime import datetime, tzinfo
from typing import Final

from banks.iso20022.formats.entries import EntryFormat, Statement
from banks.iso20022.formats.messages import Unreadable
from banks.iso20022.statements.whole_days import is_end_of_day

_REMEDY: Final = "export up to yesterday"


def require_ended_days(statements: Sequence[Statement], added_at: datetime, zone: tzinfo) -> None:
    """
    Check a file's statements, by the bank's time zone. A notification closes no day, and may be of today.

    Raises:
        Unreadable: one ends on the day on which it was added or later, or is a camt.052 of its own last day.
    """
    today = added_at.astimezone(zone).date()
    for statement in statements:
        if statement.format is not EntryFormat.NOTIFICATION and statement.last_day >= today:
            raise Unreadable(f"its last day, {statement.last_day}, has not ended at the bank", _REMEDY)
    for report in (statement for statement in statements if statement.format is EntryFormat.REPORT):
        if report.created_on is None:
            raise Unreadable("is a camt.052 that does not say when it was created", "export camt.053 instead")
        if report.created_on <= report.last_day:
            raise Unreadable(
                f"is a camt.052 that was created before its last day, {report.last_day}, had ended", _REMEDY
            )


def require_whole_days(statements: Sequence[Statement], of_upload: Sequence[Statement]) -> None:
    """
    Check a file's camt.053. One that ends at 21:00 is the whole day's if it was created on a later day.

    Raises:
        Unreadable: one was made before its day had ended, and the upload lacks the rest of that day.
    """
    for statement in filter(_is_cut_short, statements):
        if not any(_ends_day_of(statement, other) for other in of_upload):
            raise Unreadable(
                f"was created on its last day, {statement.last_day}, and ends at {statement.ends_at:%H:%M}",
                "export that day again, now that it has ended",
            )


def _is_cut_short(statement: Statement) -> bool:
    if statement.format is not EntryFormat.STATEMENT or not (statement.created_on and statement.ends_at):
        return False
    return statement.created_on <= statement.last_day and not is_end_of_day(statement.ends_at)


def _ends_day_of(statement: Statement, other: Statement) -> bool:
    if (other.account, other.format) != (statement.account, statement.format):
        return False
    if other.last_day == statement.last_day:
        return not _is_cut_short(other)
    return other.first_day <= statement.last_day < other.last_day
