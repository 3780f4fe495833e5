"""An account's history, the date ranges in which it is exported, and a check of the booked entries."""

from collections import Counter
from dataclasses import replace
from datetime import UTC, date, datetime

from banks.iso20022.statements import reading_store
from banks.iso20022.statements.feed import STATEMENT_CLOSED
from banks.iso20022.watch import statement_problems
from tests.workflow_support.exports import Booking, balance_at, export
from tests.workflow_support.iso_connector import publish


def december(day):
    return date(2026, 12, day)


# The 7th is a Monday. The 8th and 9th are quiet, and the 15th has two payments that look the same.
HISTORY = [
    Booking(december(day), euros)
    for day, euros in [(7, 70), (10, 100), (11, -30), (15, 25), (15, 25), (17, 40), (21, 210), (23, -5)]
]
RANGES = {
    "quiet days": [(7, 7), (7, 9), (10, 10), (7, 10)],
    "overlapping": [(7, 15), (10, 21), (15, 23)],
    "a day twice": [(7, 14), (15, 15), (15, 15), (16, 18)],
    "a skipped week, alone": [(7, 11), (21, 23), (14, 18)],
    "a skipped week, with the others": [(7, 11), (21, 23), (7, 23)],
    "quiet days within another": [(7, 7), (8, 21), (9, 9)],
    "quiet days between entries": [(7, 21), (18, 18), (12, 14)],
    "within another": [(8, 9), (15, 17), (7, 21)],
}


def with_bank_ids(history):
    return [replace(booking, bank_id=f"B-{number}") for number, booking in enumerate(history)]


def start_again(bank, form):
    bank.forget_everything()
    for path in bank.profile.folders.done.glob("[!.]*"):
        path.unlink()
    bank.configure(f'book_by = "{form}"')


def downloads(form, ranges, history=HISTORY):
    for number, (first, last) in enumerate(ranges):
        # No two downloads have the same bytes.
        yield export(history, december(first), december(last), form) + b"\n" * number


def send(bank, form, ranges, history=HISTORY):
    for download in downloads(form, ranges, history):
        bank.send(download)


def breaks(bank):
    with bank.engine.begin() as connection:
        rows = reading_store.find_statements(connection, days=100_000)
    before_the_history = datetime(2026, 12, 1, tzinfo=UTC)
    return [problem.message for problem in statement_problems(rows, bank.profile, before_the_history)]


def events(bank):
    return [(event.id, event.data) for event in publish(bank)]


def check_books(bank, history, ranges):
    """Compare what the connector publishes with the account's history."""
    first = december(min(first for first, _ in ranges))
    last = december(max(last for _, last in ranges))
    expected = Counter(
        (f"{booking.day}", 100 * abs(booking.euros)) for booking in history if first <= booking.day <= last
    )
    assert bank.query("SELECT sentence FROM connector.received_files WHERE state <> 'read'") == [], ranges
    assert Counter((line["booked_at"][:10], line["amount"]) for line in bank.emitted()) == expected, ranges
    assert breaks(bank) == [], ranges
    statements = [event.data for event in publish(bank) if event.type == STATEMENT_CLOSED]
    assert max(statement["to"] for statement in statements) == f"{last}", ranges
    for statement in statements:
        assert statement["closing"] == 100 * balance_at(history, date.fromisoformat(statement["to"])), ranges
