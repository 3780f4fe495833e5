"""However an account's history is split into files, no entry is booked twice or dropped without a warning."""

from collections import Counter
from datetime import date

import pytest

from banks.iso20022.statements.counting import Extract, count_entries
from tests.workflow_support.downloads import Scenario, cut

ROUNDS = 400


def book(files):
    """Deliver files in their order; yield what is booked so far, and the entries in doubt."""
    extracts = []
    for number, pages in enumerate(files):
        extracts += [
            Extract(
                file=f"file-{number}",
                position=position,
                statement_id=str(page.number),
                sequence=page.number,
                page=page.page,
                is_first_page=page.is_first,
                is_last_page=page.is_last,
                first_day=page.first_day,
                last_day=page.last_day,
                opening_minor=page.opening,
                closing_minor=page.closing,
                entries=[(booking.key, booking.amount) for booking in page.bookings],
            )
            for position, page in enumerate(pages)
        ]
        count = count_entries(extracts, lambda _: True)
        for extract, indexes in count.to_book.items():
            extract.lines += [(index, f"{extract.file} {extract.position} {index}") for index in indexes]
        yield (
            Counter(extract.entries[index][0] for extract in extracts for index, _ in extract.lines),
            {*count.doubts},
        )


def shown(files):
    return Counter(
        booking.key for booking in {booking for pages in files for page in pages for booking in page.bookings}
    )


@pytest.mark.parametrize("scenario", Scenario)
def test_each_entry_is_booked_once_or_reported_as_ambiguous(scenario):
    for seed in range(ROUNDS):
        files = cut(seed, scenario)
        for delivered, (booked, doubts) in enumerate(book(files), start=1):  # noqa: B007 - the last is used
            assert booked <= shown(files[:delivered]), seed
        assert (shown(files) - booked).keys() <= doubts, seed


@pytest.mark.parametrize("scenario", [Scenario.WINDOWS, Scenario.STATEMENTS, Scenario.BACK_VALUED])
def test_every_entry_is_booked_if_the_files_are_unambiguous(scenario):
    for seed in range(ROUNDS):
        files = cut(seed, scenario)
        *_, (booked, doubts) = book(files)
        assert (booked, doubts) == (shown(files), set()), seed


def extract(name, opening, entries, number=1, day=22):
    closing = opening + sum(amount for _, amount in entries)
    on = date(2026, 12, day)
    return Extract(
        file=name,
        position=0,
        statement_id=str(number),
        sequence=number,
        page=1,
        is_first_page=True,
        is_last_page=True,
        first_day=on,
        last_day=on,
        opening_minor=opening,
        closing_minor=closing,
        entries=entries,
    )


def outcome(*extracts):
    count = count_entries(extracts, "credit".__eq__)
    return sum(map(len, count.to_book.values())), bool(count.doubts)


CREDIT = ("credit", 25)
SWEEP = ("sweep", -25)
OTHER = ("other", 40)


@pytest.mark.parametrize(
    ("second", "expected"),
    [
        (extract("follows by balance", 125, [CREDIT]), (2, False)),
        (extract("a later download", 100, [CREDIT, OTHER], number=2), (1, False)),
        (extract("back-valued entry first", 100, [OTHER, CREDIT], number=2), (1, False)),
        (extract("after a gap, or shifted by a back-dated entry", 140, [CREDIT], number=3), (1, True)),
        (extract("after a gap of days", 140, [CREDIT], number=5, day=28), (2, False)),
    ],
    ids=lambda value: getattr(value, "file", ""),
)
def test_equal_entry_in_another_file_is_booked_only_if_balances_or_dates_differentiate_it(second, expected):
    assert outcome(extract("first", 100, [CREDIT]), second) == expected


@pytest.mark.parametrize(
    ("entries", "number", "expected"),
    [([CREDIT], 2, (2, False)), ([CREDIT], 1, (1, True)), ([CREDIT, SWEEP], 1, (1, False))],
    ids=["the next statement", "an earlier download, or not", "a copy"],
)
def test_entry_repeated_after_a_zero_sum_statement_needs_a_new_statement_number(entries, number, expected):
    assert (
        outcome(extract("first", 100, [CREDIT, SWEEP]), extract("second", 100, entries, number)) == expected
    )
