"""
Pure rules that find an export which shows booked entries in another form, and so would book them twice.

Entries are told apart by details that no online banking shows, such as the bank's references. These rules use
only what an approver can compare with the bank: days, balances and amounts.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import date

from banks.iso20022.statements.continuity import ReadStatement, sort_by_number
from banks.iso20022.statements.duplicates import BookedEntry
from ledger.statement_order import in_order


@dataclass(frozen=True, slots=True)
class Export:
    """A statement or page that has new entries; amounts are signed minor units."""

    statement: ReadStatement
    is_page: bool
    new_days: Collection[date]
    # Its entries that were recognised as booked.
    repeats_minor: Sequence[int]


def lacks_booked_entries(
    export: Export, stored: Sequence[ReadStatement], booked: Sequence[BookedEntry]
) -> bool:
    """
    Whether an export lacks entries that it must have.

    Args:
        export: what is being read.
        stored: the statements that share a day with it, and do not adjoin it by their balances.
        booked: their entries of the shared days.
    """
    if not any(_overlaps(export.statement, other, booked) for other in stored):
        return False
    if _continues(export, stored):
        return False
    # The entries of its other days may be on another page.
    expected_minor = [
        entry.signed_minor for entry in booked if not export.is_page or entry.booked_on in export.new_days
    ]
    lacks_credits = _credited(expected_minor) > _credited(export.repeats_minor)
    return lacks_credits or _debited(expected_minor) > _debited(export.repeats_minor)


def _overlaps(statement: ReadStatement, other: ReadStatement, booked: Sequence[BookedEntry]) -> bool:
    """Whether two statements surely share entries. With one day in common, they may be two parts of it."""
    if other.first_day < statement.last_day and statement.first_day < other.last_day:
        return True
    if other.opening_minor is None or other.closing_minor is None:
        return False
    if other.closing_minor == statement.opening_minor or other.opening_minor == statement.closing_minor:
        return False
    shared_minor = sum(entry.signed_minor for entry in booked if entry.statement_id == other.statement_id)
    begins_alike = other.closing_minor - shared_minor == statement.opening_minor
    return begins_alike or other.opening_minor + shared_minor == statement.closing_minor


def _continues(export: Export, stored: Sequence[ReadStatement]) -> bool:
    """Whether the balances show that it has all of the overlap. Value dates can lie outside a period."""
    statement = export.statement
    if statement.opening_minor is None or statement.closing_minor is None:
        return False
    ordered = in_order(sort_by_number(stored))
    repeated_minor = sum(export.repeats_minor)
    if statement.opening_minor + repeated_minor == ordered[-1].closing_minor:
        return True
    ends_within = statement.last_day < ordered[-1].last_day
    return ends_within and statement.closing_minor - repeated_minor == ordered[0].opening_minor


def _credited(amounts_minor: Sequence[int]) -> int:
    return sum(amount_minor for amount_minor in amounts_minor if amount_minor > 0)


def _debited(amounts_minor: Sequence[int]) -> int:
    return -sum(amount_minor for amount_minor in amounts_minor if amount_minor < 0)
