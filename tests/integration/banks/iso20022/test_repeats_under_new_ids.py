"""Where a repeat cannot be told from a new entry, the file is refused, and its remedy works."""

from collections import Counter
from dataclasses import replace
from datetime import datetime, time, timedelta
from itertools import permutations
from random import Random

import pytest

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
from tests.workflow_support.statement_files import OTHER_BUYER, camt054, entry, tx
from tests.workflow_support.true_bank import DAYS, Ids, Style, TrueBank, random_deliveries

MONDAY, TUESDAY, WEDNESDAY, _, FRIDAY = DAYS
NEW_IDS = Ids.NEW_IN_EACH_EXPORT
WHOLE_DAY = "whole day"
READ_ANYWAY = "holdfast bank files read-anyway"


@pytest.fixture
def bank(engine, tmp_path):
    bank = BankByHand.in_folder(engine, tmp_path)
    yield bank
    bank.kept.close()


def with_equal_transfers(*days_euros):
    """Return a bank whose entries of one amount have the same payer and text."""
    transfers = TrueBank.with_days(*days_euros).transfers
    return TrueBank([replace(one, reference="ACME-100000") if one.payer else one for one in transfers])


# --- repeats ---


@pytest.mark.parametrize("is_numbered", [False, True], ids=["unnumbered", "numbered downloads"])
@pytest.mark.parametrize("states_period", [True, False], ids=["with times", "without times"])
def test_middle_part_of_a_booked_day_is_refused(bank, states_period, is_numbered):
    true_bank = TrueBank.with_days((25, 40, 10))
    style = {"ids": NEW_IDS, "states_period": states_period, "is_numbered": is_numbered}
    deliver(bank, true_bank.export_days(MONDAY, MONDAY, **style))
    reason = deliver(bank, true_bank.export_intraday(MONDAY, [9, 11], **style)[1])
    assert bank.amounts() == [2_500, 4_000, 1_000]
    assert "40.00 EUR on 2026-12-07" in reason
    assert WHOLE_DAY in reason
    assert READ_ANYWAY not in reason


@pytest.mark.parametrize("euros", [(25, 40, 10), (25, 40, -40, -25)], ids=str)
@pytest.mark.parametrize("has_balances", [True, False])
def test_booked_day_in_pages_is_refused(bank, euros, has_balances):
    true_bank = TrueBank.with_days(euros)
    style = {"ids": NEW_IDS, "is_numbered": True}
    deliver(bank, true_bank.export_days(MONDAY, MONDAY, **style))
    deliver(bank, *true_bank.export_pages(MONDAY, 2, has_balances=has_balances, **style))
    assert booked(bank) == as_booked(true_bank.transfers)
    assert len(refusals(bank)) == 2


def test_part_within_a_booked_period_is_refused_although_its_number_and_balance_follow(bank):
    true_bank = TrueBank.with_days((25, 40, -40))
    style = {"ids": NEW_IDS, "is_numbered": True}
    deliver(bank, true_bank.export_days(MONDAY, MONDAY, **style))
    deliver(bank, true_bank.export_intraday(MONDAY, [9, 11], **style)[1])
    assert booked(bank) == as_booked(true_bank.transfers)


@pytest.mark.parametrize("form", ["camt.052", "camt.054"])
def test_file_without_balances_is_refused_if_only_its_ids_are_new(bank, form):
    true_bank = TrueBank.with_days((25, 40, 10))
    style = {"form": form, "ids": NEW_IDS, "has_balances": False, "is_numbered": True}
    deliver(bank, true_bank.export_days(MONDAY, MONDAY, **style))
    reason = deliver(bank, true_bank.export_intraday(MONDAY, [11], **style)[0])
    assert bank.amounts() == [2_500, 4_000, 1_000]
    assert READ_ANYWAY in reason


def test_batch_is_recognised_although_it_lists_its_transactions_in_another_order(bank):
    bank.configure('book_by = "camt.054"')
    parts = [tx("25.00", "ACME-100001"), tx("40.00", "ACME-100002")]
    bank.send(camt054(entry("65.00", *parts, reference="A")))
    bank.send(camt054(entry("65.00", *parts[::-1], reference="B"), id_="N-2"))
    assert bank.amounts() == [2_500, 4_000]


@pytest.mark.parametrize("states_period", [True, False], ids=["with times", "without times"])
@pytest.mark.parametrize("days_back", [1, 9])
@pytest.mark.parametrize("first_read", ["day", "morning", "two days"])
def test_whole_day_with_a_back_dated_entry_is_compared_by_amount(bank, first_read, days_back, states_period):
    true_bank = TrueBank.with_days((40,), (25, 40, 10))
    true_bank.date_back(2, days_back)
    style = {"ids": NEW_IDS, "states_period": states_period}
    monday = true_bank.export_days(MONDAY, MONDAY, **style)
    earlier = {
        "day": [monday, true_bank.export_days(TUESDAY, TUESDAY, **style)],
        "morning": [monday, true_bank.export_intraday(TUESDAY, [9], **style)[0]],
        "two days": [true_bank.export_days(MONDAY, TUESDAY, **style)],
    }
    deliver(bank, *earlier[first_read], true_bank.export_days(TUESDAY, TUESDAY, **style))
    check_complete(bank, true_bank)


# --- remedies ---


@pytest.mark.parametrize("is_added", [False, True], ids=["delivered", "added by operators"])
@pytest.mark.parametrize("refused", ["part", "pages", "without balances"])
def test_whole_day_books_the_new_entries_of_a_refused_file(bank, harness, refused, is_added):
    true_bank = TrueBank.with_days((25, 40, 10, 7))
    exports = {
        "part": true_bank.export_intraday(MONDAY, [9], ids=NEW_IDS)[1:],
        "pages": true_bank.export_pages(MONDAY, 3, ids=NEW_IDS),
        "without balances": [
            true_bank.export_days(MONDAY, MONDAY, ids=NEW_IDS, has_balances=False, is_numbered=True)
        ],
    }
    deliver(bank, true_bank.export_intraday(MONDAY, [11], ids=NEW_IDS)[0], *exports[refused])
    [reason] = refusals(bank)
    assert WHOLE_DAY in reason
    bank.execute("DELETE FROM connector.received_files WHERE state = 'refused'")
    for path in bank.profile.folders.refused.iterdir():
        path.unlink()
    whole = true_bank.export_days(MONDAY, MONDAY, ids=NEW_IDS)
    if is_added:
        add_as_previewed(bank, harness, whole)
    else:
        bank.receive("whole.xml", whole.content)
    check_complete(bank, true_bank)


def test_part_after_a_gap_is_read_once_the_missing_part_is_there(bank):
    true_bank = TrueBank.with_days((25, 40, 25))
    first, second, third = true_bank.export_intraday(MONDAY, [9, 11], states_period=False)
    assert "retry" in deliver(bank, first, third)
    deliver(bank, second)
    bank.execute("UPDATE connector.received_files SET state = 'retry' WHERE state = 'refused'")
    bank.reader.read_new()
    check_complete(bank, true_bank)


def test_numbered_part_that_repeats_a_balance_is_read_once_the_missing_part_is_there(bank):
    """Two buyers each pay 25.00 at a balance of 10.00, and the refund between them is reported last."""
    true_bank = TrueBank.with_days((10, 25, -25, 25))
    first, second, third = true_bank.export_intraday(MONDAY, [11, 13], states_period=False, is_numbered=True)
    assert "retry" in deliver(bank, first, third)
    deliver(bank, second)
    bank.execute("UPDATE connector.received_files SET state = 'retry' WHERE state = 'refused'")
    bank.reader.read_new()
    check_complete(bank, true_bank)


@pytest.mark.parametrize("order", [(0, 2, 1), (2, 0, 1)], ids=str)
@pytest.mark.parametrize("make_bank", [TrueBank.with_days, with_equal_transfers], ids=["two orders", "one"])
def test_numbered_part_after_a_gap_is_not_taken_for_a_repeated_download(bank, make_bank, order):
    """The first and the last part have the same balances and amount, and only the second tells them apart."""
    true_bank = make_bank((25, -25, 25))
    parts = true_bank.export_intraday(MONDAY, [9, 11], states_period=False, is_numbered=True)
    early, overtaking, late = (parts[at] for at in order)
    assert "retry" in deliver(bank, early, overtaking)
    deliver(bank, late)
    bank.execute("UPDATE connector.received_files SET state = 'retry' WHERE state = 'refused'")
    bank.reader.read_new()
    check_complete(bank, true_bank)


@pytest.mark.parametrize("ids", Ids)
def test_export_with_the_days_around_books_what_a_part_after_a_gap_has_left_open(bank, ids):
    true_bank = TrueBank.with_days((10,), (25, -25, 25), (5,))
    style = {"ids": ids, "states_period": False, "is_numbered": True}
    monday = true_bank.export_days(MONDAY, MONDAY, **style)
    first, _, third = true_bank.export_intraday(TUESDAY, [9, 11], **style)
    assert WHOLE_DAY in deliver(bank, monday, first, third)
    deliver(bank, true_bank.export_days(MONDAY, WEDNESDAY, **style))
    assert booked(bank) == as_booked(true_bank.transfers)


# --- honest files ---


@pytest.mark.parametrize(("ids", "delivered"), [(NEW_IDS, (0, 1, 2)), (Ids.STABLE, (0, 2))], ids=str)
def test_numbered_downloads_without_times_are_repeats_if_none_is_missing_or_ids_stay(bank, ids, delivered):
    true_bank = TrueBank.with_days((10, 25))
    style = Style(ids=ids, states_period=False, is_numbered=True)
    start = datetime.combine(MONDAY, time(9))
    downloads = [true_bank.export(start, start + timedelta(hours=2), style) for _ in range(3)]
    deliver(bank, *(downloads[at] for at in delivered))
    assert refusals(bank) == []
    assert bank.amounts() == [2_500]


@pytest.mark.parametrize("euros", [(25, 25, 25), (-7, -7, -7), (25, -25, 25)], ids=str)
@pytest.mark.parametrize("is_cumulative", [False, True], ids=["increments", "growing"])
@pytest.mark.parametrize(
    "style",
    [{}, {"states_period": False, "is_numbered": True}, {"has_balances": False, "is_numbered": True}],
    ids=["with times", "with numbers", "without balances"],
)
def test_equal_entries_in_the_reports_of_a_day_are_all_booked(bank, euros, is_cumulative, style):
    true_bank = with_equal_transfers(euros)
    reports = true_bank.export_intraday(
        MONDAY, [9, 11], is_cumulative=is_cumulative, form="camt.052", **style
    )
    deliver(bank, *reports)
    assert refusals(bank) == []
    assert booked(bank) == as_booked(true_bank.transfers)


@pytest.mark.parametrize("order", [*permutations(range(3))], ids=str)
@pytest.mark.parametrize("divided_by", ["times", "numbers", "pages"])
def test_equal_transfers_are_all_booked_in_any_order_of_arrival(bank, divided_by, order):
    true_bank = with_equal_transfers((25, 25, 25))
    parts = {
        "times": true_bank.export_intraday(MONDAY, [9, 11]),
        "numbers": true_bank.export_intraday(MONDAY, [9, 11], states_period=False, is_numbered=True),
        "pages": true_bank.export_pages(MONDAY, 1),
    }[divided_by]
    deliver(bank, *(parts[at] for at in order))
    check_complete(bank, true_bank)


@pytest.mark.parametrize("euros", [(25, 25, 25), (25, 40, -40, 40)], ids=str)
def test_balances_alone_show_that_parts_follow_each_other(bank, euros):
    true_bank = TrueBank.with_days(euros)
    deliver(bank, *true_bank.export_intraday(MONDAY, [9, 13], states_period=False))
    check_complete(bank, true_bank)


def test_notifications_with_equal_amounts_are_booked_if_anything_else_differs(bank):
    bank.configure('book_by = "camt.054"')
    twice = (entry("25.00", tx(text="ACME-100001"), reference=bank_id) for bank_id in "AB")
    others = [
        entry("25.00", tx(text="ACME-100002"), reference="C"),
        entry("25.00", tx(text="ACME-100001", payer=OTHER_BUYER), reference="D"),
        entry("25.00", tx(text="ACME-100003", e2e="first"), reference="E"),
        entry("25.00", tx(text="ACME-100003", e2e="second"), reference="F"),
        entry("-5.00", reference="G", booked="2026-12-18T09:00:00Z"),
        entry("-5.00", reference="H", booked="2026-12-18T10:00:00Z"),
    ]
    bank.send(camt054(*twice), *(camt054(other, id_=f"N-{at}") for at, other in enumerate(others, start=2)))
    assert refusals(bank) == []
    assert len(bank.amounts()) == 8


# --- any deliveries ---


@pytest.mark.matrix(keep=6)
@pytest.mark.parametrize("seed", range(200))
def test_no_delivery_books_an_entry_twice_and_whole_days_book_the_rest(bank, seed):
    random = Random(seed)  # noqa: S311 - repeatable test data
    true_bank = TrueBank.at_random(random)
    for position, transfer in enumerate(true_bank.transfers):
        if transfer.day in (TUESDAY, WEDNESDAY) and random.random() < 0.15:
            true_bank.date_back(position)
    exports = random_deliveries(true_bank, random)
    for export in exports:
        deliver(bank, export)
        assert booked(bank) - as_booked(true_bank.transfers) == Counter()
    summary = deliver(bank, true_bank.export_days(MONDAY, FRIDAY, form=exports[0].form, ids=NEW_IDS))
    assert booked(bank) == as_booked(true_bank.transfers), summary
    before = events(bank)
    bank.forget_everything()
    bank.reader.start()
    assert events(bank) == before
