"""Refuses exports of a day that was not over. Such a statement would pass for the whole day's."""

from collections.abc import Iterator, Sequence
from datetime import date, datetime, tzinfo
from pathlib import Path
from typing import Final

from banks.iso20022.formats.amounts import day_of, in_zone
from banks.iso20022.formats.entries import EntryFormat, Statement
from banks.iso20022.formats.messages import Unreadable
from banks.iso20022.formats.xml_files import Fields, read_elements

_REMEDY: Final = "export up to yesterday"


def require_ended_days(path: Path, statements: Sequence[Statement], added_at: datetime, zone: tzinfo) -> None:
    """
    Check a file's statements, by the bank's time zone. A notification closes no day, and may be of today.

    Raises:
        Unreadable: one ends on the day on which it was added or later, or is a camt.052 of its own last day.
    """
    today = added_at.astimezone(zone).date()
    for statement in statements:
        if statement.format is not EntryFormat.NOTIFICATION and statement.last_day >= today:
            raise Unreadable(f"its last day, {statement.last_day}, has not ended at the bank: {_REMEDY}")
    reports = [statement for statement in statements if statement.format is EntryFormat.REPORT]
    for report, created_on in zip(reports, _creation_days(path, zone) if reports else (), strict=True):
        if created_on is None:
            raise Unreadable("is a camt.052 that does not say when it was created: export camt.053 instead")
        if created_on <= report.last_day:
            raise Unreadable(
                f"is a camt.052 that was created before its last day, {report.last_day}, had ended: {_REMEDY}"
            )


def _creation_days(path: Path, zone: tzinfo) -> Iterator[date | None]:
    """Yield the day on which each report was created; if it names none, that of its message."""
    of_message = ""
    # Entries are asked for only so that the parser frees them.
    for name, element in read_elements(path, ("GrpHdr", "Rpt", "Ntry")):
        if name == "GrpHdr":
            of_message = Fields(element).first("CreDtTm")
        elif name == "Rpt":
            yield day_of(in_zone(Fields(element).first("CreDtTm") or of_message, zone))
