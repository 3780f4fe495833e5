"""What the reader reports while it books a file, so that a dry run can show it."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import date
from typing import Protocol

from banks.iso20022.formats.entries import Entry
from banks.iso20022.statements.decisions import Line
from banks.iso20022.statements.surveys import Survey


@dataclass(frozen=True, slots=True)
class BookedStatement:
    """A statement or page after its booking."""

    surveyed: Survey
    # The stored statements that may share entries with it, and the days that their amounts have decided.
    overlapping: Collection[str]
    compared_days: Collection[date]
    warnings: Sequence[str]


class Observer(Protocol):
    """Receives each effect of a file, in the order of booking."""

    def note_entry(self, file: str, name: str, entry: Entry, lines: Collection[Line]) -> None:
        """Take a new entry with its id; `file` is an earlier one if the entry had been in doubt."""

    def note_split(self, day: date, lines: Collection[Line]) -> None:
        """Take the transactions that replace a booked batch."""

    def note_settlement(self, entry: Entry, lines: Collection[Line]) -> None:
        """Take a debit that settles payments, from a format whose entries are not booked."""

    def note_statement(self, booked: BookedStatement) -> None:
        """Take the statement of the entries since the last one."""

    def note_warnings(self, warnings: Sequence[str]) -> None:
        """Take the warnings about the file as a whole, after its last statement."""
