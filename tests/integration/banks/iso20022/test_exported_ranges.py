"""Exports of overlapping ranges, without numbers, leave each day covered and each entry booked once."""

import random
from itertools import permutations

import pytest

from tests.integration.banks.iso20022.earlier_releases import read_as_release
from tests.integration.banks.iso20022.exported_ranges import (
    HISTORY,
    RANGES,
    breaks,
    check_books,
    december,
    downloads,
    events,
    send,
    start_again,
    with_bank_ids,
)
from tests.workflow_support.exports import FORMATS, Booking, export


@pytest.mark.matrix(keep=6)
@pytest.mark.parametrize("form", FORMATS)
@pytest.mark.parametrize("case", RANGES)
def test_exports_in_any_order_book_each_entry_once_without_statement_gaps(bank, form, case):
    for ranges in sorted({*permutations(RANGES[case])}):
        start_again(bank, form)
        send(bank, form, ranges)
        check_books(bank, HISTORY, ranges)


@pytest.mark.matrix(keep=6)
@pytest.mark.parametrize("form", FORMATS)
@pytest.mark.parametrize("seed", range(40))
def test_random_exports_plus_one_of_the_whole_period_leave_no_statement_gap(bank, form, seed):
    chance = random.Random(seed)  # noqa: S311
    days = sorted(chance.choices(range(7, 24), k=10))
    history = [Booking(december(day), chance.choice([25, 25, 40, -25, -7])) for day in days]
    if seed % 2:
        history = with_bank_ids(history)
    ranges = [sorted(chance.choices(range(7, 24), k=2)) for _ in range(4)]
    ranges.insert(chance.randrange(1, 5), (7, 23))
    start_again(bank, form)
    send(bank, form, ranges, history)
    check_books(bank, history, ranges)


@pytest.mark.parametrize("form", FORMATS)
def test_partial_days_export_is_completed_by_a_later_export(bank, form):
    start_again(bank, form)
    send(bank, form, [(7, 15)], HISTORY[:4])
    send(bank, form, [(10, 21)])
    assert bank.closed() == [(0, 165_00), (165_00, 190_00), (190_00, 440_00)]
    assert breaks(bank) == []


def test_closing_balances_stay_continuous_when_repeated_entry_has_later_value_date(bank):
    """
    The MT940 entry has no booking date, so although it was booked on the 10th, both exports show it
    on its value date, the 14th.
    """
    start_again(bank, "mt940")
    for first, last in [(7, 11), (7, 17)]:
        content = export(HISTORY, december(first), december(last), "mt940")
        bank.send(content.replace(b":61:2612101210", b":61:261214"))
    assert bank.closed() == [(0, 140_00), (140_00, 230_00)]


@pytest.mark.parametrize("ranges", [*permutations([(7, 11), (21, 23), (7, 23)])], ids=str)
def test_exports_without_a_period_fill_a_skipped_week(bank, ranges):
    for first, last in ranges:
        bank.send(export(HISTORY, december(first), december(last), "camt.053").replace(b"FrToDt", b"Othr"))
    assert len(bank.emitted()) == len(HISTORY)
    assert "gap" not in bank.breaks()


def test_export_without_a_period_fills_a_gap_of_empty_days_after_its_repeated_entries(bank):
    for first, last in [(7, 7), (10, 10), (7, 9)]:
        bank.send(export(HISTORY, december(first), december(last), "camt.053").replace(b"FrToDt", b"Othr"))
    assert breaks(bank) == []


def test_overlapping_export_omitting_booked_entry_is_refused_even_if_starting_later(bank):
    send(bank, "camt.053", [(14, 17)], with_bank_ids(HISTORY))
    send(bank, "camt.053", [(15, 17)], with_bank_ids(HISTORY[:5]))
    [reason] = bank.query("SELECT sentence FROM connector.received_files WHERE state = 'refused'")
    assert "lacks entries that are booked for 2026-12-17 (1, such as 40.00 EUR)" in reason


@pytest.mark.parametrize("form", FORMATS)
def test_statement_gap_of_a_week_is_reported_with_the_days_to_export(bank, form):
    start_again(bank, form)
    send(bank, form, [(7, 11), (21, 23)])
    assert len(breaks(bank)) == 5 + 1
    for message in breaks(bank):
        assert message.endswith("export 2026-12-14 to 2026-12-18")


def test_gap_between_adjacent_days_asks_to_export_both_days(bank):
    send(bank, "camt.053", [(7, 15)], HISTORY[:4])
    send(bank, "camt.053", [(16, 21)])
    [message] = breaks(bank)
    assert message.endswith("export 2026-12-15 to 2026-12-16")
    send(bank, "camt.053", [(15, 16)])
    assert breaks(bank) == []


@pytest.mark.matrix(keep=6)
@pytest.mark.parametrize("form", FORMATS)
@pytest.mark.parametrize("case", RANGES)
def test_exports_give_the_same_events_after_a_restore(bank, form, case):
    start_again(bank, form)
    send(bank, form, RANGES[case])
    before = events(bank)
    bank.forget_everything()
    bank.reader.start()
    assert events(bank) == before


@pytest.mark.parametrize("form", FORMATS)
def test_exports_read_by_version_0_11_publish_same_events_after_restore(bank, form):
    start_again(bank, form)
    read_as_release(bank, "0.11", *downloads(form, [(7, 7), (7, 9), (10, 10), (10, 15)]))
    before = events(bank)
    periods = [(data["from"], data["to"]) for _, data in before if "closing" in data]
    assert periods == [
        (f"{december(first)}", f"{december(last)}") for first, last in [(7, 7), (10, 10), (10, 15)]
    ]
    bank.forget_everything()
    bank.configure(f'book_by = "{form}"')
    bank.reader.start()
    assert events(bank) == before
    send(bank, form, [(8, 9)])
    assert breaks(bank) == []
