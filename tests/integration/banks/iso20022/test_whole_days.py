"""Whole days are compared with the booked ones by amount, so each entry is booked once in any export."""

from dataclasses import replace
from itertools import permutations
from random import Random

import pytest

from banks.iso20022.statements import statement_files
from tests.integration.banks.iso20022.exported_ranges import events
from tests.integration.banks.iso20022.true_exports import (
    add_as_previewed,
    as_booked,
    booked,
    check_complete,
    deliver,
    refusals,
)
from tests.workflow_support.by_hand import BankByHand
from tests.workflow_support.statement_files import OTHER_BUYER
from tests.workflow_support.true_bank import DAYS, FORMATS, Ids, TrueBank, any_style, random_exports

MONDAY, TUESDAY, WEDNESDAY, THURSDAY, FRIDAY = DAYS
NEW_IDS = Ids.NEW_IN_EACH_EXPORT


@pytest.fixture
def bank(engine, tmp_path):
    bank = BankByHand.in_folder(engine, tmp_path)
    yield bank
    bank.kept.close()


@pytest.mark.matrix(keep=4)
@pytest.mark.parametrize("seed", range(150))
def test_each_true_entry_is_booked_once_however_the_bank_exports_it(bank, harness, seed):
    random = Random(seed)  # noqa: S311 - repeatable test data
    true_bank = TrueBank.at_random(random)
    exported = set()
    for export in random_exports(true_bank, random):
        if export.is_whole and random.random() < 0.5:
            add_as_previewed(bank, harness, export)
        else:
            deliver(bank, export)
        exported.update(export.transfers)
        assert refusals(bank) == []
        assert booked(bank) == as_booked(exported)
    add_as_previewed(bank, harness, true_bank.export_days(MONDAY, FRIDAY, **any_style(random)))
    check_complete(bank, true_bank)


@pytest.mark.parametrize("form", FORMATS)
def test_day_that_nets_zero_is_not_booked_again_under_other_references(bank, form):
    true_bank = TrueBank.with_days((25, -25), (40,))
    style = {"form": form, "ids": NEW_IDS, "is_numbered": True}
    deliver(bank, *(true_bank.export_days(MONDAY, last, **style) for last in (MONDAY, MONDAY, TUESDAY)))
    check_complete(bank, true_bank)


def test_day_that_a_client_delivers_again_with_new_ids_books_nothing(bank):
    true_bank = TrueBank.with_days((100,))
    summary = deliver(bank, *(true_bank.export_days(MONDAY, MONDAY, ids=NEW_IDS) for _ in range(2)))
    assert summary == "0 lines booked from 1 entries"
    check_complete(bank, true_bank)


@pytest.mark.parametrize("order", [(0, 1), (1, 0)])
def test_adjoining_statements_book_two_buyers_under_one_bank_reference(bank, order):
    true_bank = TrueBank.with_days((25, 25))
    parts = true_bank.export_intraday(MONDAY, [9], ids=Ids.BY_POSITION, states_period=False)
    deliver(bank, *(parts[at] for at in order))
    deliver(bank, *(replace(part, content=part.content + b"\n") for part in parts))
    check_complete(bank, true_bank)


def test_statement_within_a_booked_one_is_not_taken_for_its_sequel(bank):
    """It opens with the booked closing balance of 125.00, and has the bank references of booked entries."""
    true_bank = TrueBank.with_days((25, 40, -40))
    second = true_bank.export_intraday(MONDAY, [9, 11], states_period=False, is_numbered=True)[1]
    deliver(bank, true_bank.export_days(MONDAY, MONDAY), second)
    check_complete(bank, true_bank)


def test_entries_that_net_zero_are_booked_after_a_change_of_format(bank):
    true_bank = TrueBank.with_days((100,), (40,), (-40,))
    deliver(
        bank, true_bank.export_days(MONDAY, MONDAY), true_bank.export_days(MONDAY, WEDNESDAY, form="mt940")
    )
    check_complete(bank, true_bank)


def test_pages_in_another_format_are_refused_if_they_have_further_days(bank):
    true_bank = TrueBank.with_days((100,), (40,), (-40,))
    export = true_bank.export_days(MONDAY, WEDNESDAY, form="mt940")
    page = replace(export, content=export.content.replace(b":62F:", b":62M:"))
    assert "the other days only" in deliver(bank, true_bank.export_days(MONDAY, MONDAY), page)
    deliver(bank, true_bank.export_days(TUESDAY, WEDNESDAY, form="mt940"))
    assert booked(bank) == as_booked(true_bank.transfers)


def test_mt940_with_value_dates_books_no_entry_of_a_camt_statement_again(bank):
    true_bank = TrueBank.with_days((10,), (100,), (5,), (7,))
    export = true_bank.export_days(MONDAY, WEDNESDAY, form="mt940")
    value_dated = replace(export, content=export.content.replace(b":61:2612081208", b":61:261209"))
    deliver(bank, value_dated, true_bank.export_days(MONDAY, TUESDAY))
    assert bank.amounts().count(10_000) == 1


@pytest.mark.parametrize("form", FORMATS)
def test_day_that_is_listed_newest_first_leaves_no_gap_when_added_again(bank, form):
    true_bank = TrueBank.with_days((25, 40), (10, 25, 7), (5, 6))
    style = {"form": form, "ids": Ids.NONE, "is_newest_first": True}
    deliver(bank, true_bank.export_days(MONDAY, WEDNESDAY, **style))
    assert "warning" not in deliver(bank, true_bank.export_days(TUESDAY, TUESDAY, **style))
    check_complete(bank, true_bank)


@pytest.mark.parametrize("euros", [(25, 40, -40, 10), (25, -25, 25, -25)], ids=str)
@pytest.mark.parametrize(
    "style",
    [{"form": "camt.052"}, {"states_period": False, "is_numbered": True}],
    ids=["with times", "with numbers"],
)
def test_four_statements_of_a_day_are_booked_although_a_balance_recurs(bank, euros, style):
    true_bank = TrueBank.with_days(euros)
    deliver(bank, *true_bank.export_intraday(MONDAY, [9, 11, 13], **style))
    check_complete(bank, true_bank)


@pytest.mark.parametrize("read", [*permutations(range(4), 2)][::2], ids=str)
def test_whole_day_fills_each_gap_between_its_statements(bank, read):
    true_bank = TrueBank.with_days((25, 40, -40, 10), (5,))
    parts = true_bank.export_intraday(MONDAY, [9, 11, 13])
    deliver(bank, *(parts[at] for at in read), true_bank.export_days(MONDAY, TUESDAY, form="mt940"))
    check_complete(bank, true_bank)


def test_first_day_that_nets_zero_in_two_statements_leaves_no_gap(bank):
    true_bank = TrueBank.with_days((25, -25), (40,))
    morning = true_bank.export_intraday(MONDAY, [9], is_numbered=True)[0]
    deliver(bank, morning, true_bank.export_days(MONDAY, TUESDAY))
    check_complete(bank, true_bank)


@pytest.mark.parametrize("form", FORMATS)
def test_whole_day_books_the_one_of_two_equal_amounts_that_is_missing(bank, form):
    """The booked credit is the second, and its bank reference is that of the first in the new export."""
    true_bank = TrueBank.with_days((25, 25))
    afternoon = true_bank.export_intraday(MONDAY, [9], ids=Ids.BY_POSITION)[1]
    deliver(bank, afternoon, true_bank.export_days(MONDAY, MONDAY, form=form, ids=Ids.BY_POSITION))
    check_complete(bank, true_bank)


@pytest.mark.parametrize("held", [0, 100], ids=["parsed twice", "held in memory"])
def test_several_statements_of_one_file_each_book_their_missing_equal_amount(bank, monkeypatch, held):
    monkeypatch.setattr(statement_files, "MAX_HELD_TRANSACTIONS", held)
    true_bank = TrueBank.with_days((25, 25), (7,), (40, 40))
    deliver(bank, *(true_bank.export_intraday(day, [9])[1] for day in (MONDAY, WEDNESDAY)))
    bank.send(b"".join(true_bank.export_days(day, day, ids=NEW_IDS).content for day in DAYS[:3]))
    check_complete(bank, true_bank)


def test_export_is_refused_if_nothing_shows_which_equal_amount_is_new(bank):
    true_bank = TrueBank.with_days((25, 25))
    true_bank.transfers[1] = replace(true_bank.transfers[1], payer=OTHER_BUYER)
    blank = TrueBank([replace(transfer, reference="", payer="") for transfer in true_bank.transfers])
    deliver(bank, blank.export_intraday(MONDAY, [9])[0])
    reason = deliver(bank, true_bank.export_days(MONDAY, MONDAY, ids=NEW_IDS))
    assert "has 2 entries of 25.00 EUR on 2026-12-07 and Holdfast has booked 1" in reason
    assert bank.amounts() == [2_500]
    deliver(bank, true_bank.export_days(MONDAY, MONDAY))
    assert bank.booked() == [(2_500, ""), (2_500, "ACME-100002")]


@pytest.mark.parametrize("changed", [(25, -30), (25,), (30, -30)], ids=str)
def test_whole_day_that_lacks_a_booked_amount_is_refused_and_the_other_days_can_follow(bank, changed):
    deliver(bank, TrueBank.with_days((25, -25)).export_days(MONDAY, MONDAY))
    revised = TrueBank.with_days(changed, (40,))
    reason = deliver(bank, revised.export_days(MONDAY, TUESDAY, ids=NEW_IDS))
    assert "lacks entries that are booked for 2026-12-07" in reason
    assert bank.amounts() == [2_500, 2_500]
    deliver(bank, revised.export_days(TUESDAY, TUESDAY, ids=NEW_IDS))
    assert bank.amounts() == [2_500, 2_500, 4_000]


def test_morning_report_with_new_ids_books_nothing_after_the_whole_day(bank):
    true_bank = TrueBank.with_days((25, 40))
    morning = true_bank.export_intraday(MONDAY, [9], ids=NEW_IDS)[0]
    deliver(bank, true_bank.export_days(MONDAY, MONDAY, is_numbered=True), morning)
    check_complete(bank, true_bank)


@pytest.mark.matrix(keep=4)
@pytest.mark.parametrize("seed", range(20))
def test_exports_in_changing_formats_give_the_same_events_after_a_restore(bank, seed):
    random = Random(seed)  # noqa: S311 - repeatable test data
    true_bank = TrueBank.at_random(random)
    deliver(
        bank, *random_exports(true_bank, random), true_bank.export_days(MONDAY, FRIDAY, **any_style(random))
    )
    before = events(bank)
    bank.forget_everything()
    bank.reader.start()
    assert events(bank) == before
