"""Entries without a bank id on a real journal: counted across files, and unchanged by an upgrade."""

from collections import Counter
from operator import itemgetter

import pytest

from tests.integration.banks.iso20022.release_0_3 import FILES, credit, page
from tests.workflow_support.downloads import Scenario, cut
from tests.workflow_support.iso_files import DAY
from tests.workflow_support.statement_files import entry, mt940, statement, tx

A = "ACME-100001"
B = "ACME-100002"
SWEEP = (":61:2612181218D25,00NTRFNONREF", ":86:Sweep")


@pytest.fixture
def bank(bank):
    bank.configure('book_by = "mt940"')
    return bank


def start_again(bank):
    bank.forget_everything()
    for path in bank.profile.folders.done.iterdir():
        path.unlink()


def written(page):
    """Write a page as MT940, with value dates only."""
    fields = [
        f":61:{b.value_date:%y%m%d}{'C' if b.amount > 0 else 'D'}{abs(b.amount)},NTRFNONREF\n:86:{b.text}"
        for b in page.bookings
    ]
    ends = "".join("F" if is_end else "M" for is_end in (page.is_first, page.is_last))
    content = mt940(
        f"{page.opening}", f"{page.closing}", *fields, number=f"{page.number}/{page.page}", ends=ends
    )
    for tag, day in ((f":60{ends[0]}:", page.first_day), (f":62{ends[1]}:", page.last_day)):
        for sign in "CD":
            content = content.replace(
                f"{tag}{sign}{DAY:%y%m%d}".encode(), f"{tag}{sign}{day:%y%m%d}".encode()
            )
    return content


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("scenario", Scenario)
def test_entries_in_overlapping_files_are_booked_once_or_reported_as_ambiguous(bank, scenario):
    for seed in range(6):
        start_again(bank)
        files = cut(seed, scenario)
        bank.send(*(b"".join(map(written, pages)) for pages in files))
        bookings = {booking for pages in files for page in pages for booking in page.bookings}
        history = Counter((f"{b.value_date}", b.text, abs(b.amount) * 100) for b in bookings)
        booked = Counter((line["value_date"], line["text"], line["amount"]) for line in bank.emitted())
        assert not [*bank.profile.folders.refused.iterdir()], seed
        assert booked <= history, seed
        if "RECURRING" not in scenario.name:
            assert booked == history, seed
        summaries = " ".join(bank.query("SELECT sentence FROM connector.received_files"))
        for day, _, _ in history - booked:
            assert f"entries of {day} without a bank reference" in summaries, seed


@pytest.mark.parametrize("order", [(0, 1, 2), (1, 2, 0), (2, 0, 1), (1, 0, 2)])
def test_statement_downloaded_again_with_different_page_breaks_books_nothing_twice(bank, order):
    files = [
        mt940("100", "165", *credit(25, A), *credit(40, B)),
        mt940("100", "125", *credit(25, A), number="1/1", ends="FM"),
        mt940("125", "165", *credit(40, B), number="1/2", ends="MF"),
    ]
    bank.send(*(files[at] for at in order))
    assert sorted(bank.booked()) == [(2500, A), (4000, B)]
    assert bank.breaks() == []
    assert sum(closing - opening for opening, closing in bank.closed()) == 6500


def test_equal_credit_after_a_zero_sum_statement_is_booked_as_new(bank):
    bank.send(mt940("100", "100", *credit(25, A), *SWEEP), mt940("100", "125", *credit(25, A), number="8"))
    assert bank.booked().count((2500, A)) == 2
    assert bank.closed() == [(10000, 10000), (10000, 12500)]


@pytest.mark.parametrize("proof", ["the statement between", "the whole day"])
def test_possible_duplicate_credit_is_booked_once_the_preceding_statement_gap_closes(bank, proof):
    bank.send(mt940("0", "25", *credit(25, A), number="1"))
    assert "may be repeats" in bank.send(mt940("65", "95", *credit(25, A), *credit(5, B), number="3"))
    assert bank.booked() == [(2500, A), (500, B)]
    assert bank.breaks() == ["gap"]
    if proof == "the whole day":
        bank.send(mt940("0", "95", *credit(25, A), *credit(40, B), *credit(25, A), *credit(5, B)))
    else:
        assert "1 lines booked from 1.dat" in bank.send(mt940("25", "65", *credit(40, B), number="2"))
    assert sorted(bank.booked()) == [(500, B), (2500, A), (2500, A), (4000, B)]
    assert bank.breaks() == []
    assert sum(closing - opening for opening, closing in bank.closed()) == 9500
    lines = bank.emitted()
    bank.forget_everything()
    bank.reader.start()
    assert bank.emitted() == lines, "after a restore"


def test_deleted_file_with_unbooked_entries_is_reported(bank):
    bank.send(mt940("0", "25", *credit(25, A), number="1"), mt940("65", "90", *credit(25, A), number="3"))
    (bank.profile.folders.done / "1.dat").unlink()
    assert "1.dat has entries that are not booked yet" in bank.send(
        mt940("25", "65", *credit(40, B), number="2")
    )


def test_ambiguous_entry_is_booked_when_the_previous_page_arrives(bank):
    bank.send(page(0, 25, 1, "FM", *credit(25, A)), page(65, 95, 3, "MF", *credit(25, A), *credit(5, B)))
    assert "warning" not in bank.send(page(25, 65, 2, "MM", *credit(40, B)))
    assert bank.closed() == [(0, 2500), (2500, 6500), (6500, 9500)]
    assert bank.breaks() == []


def test_growing_intraday_reports_book_their_booked_entries_once(bank):
    bank.configure('book_by = "camt.052"')
    first = entry("25.00", tx("25.00", A))
    pending = entry("40.00", tx("40.00", B), more="<Sts>PDNG</Sts>")
    files = [
        statement("0", "25", first, pending),
        statement("0", "90", first, pending.replace("PDNG", "BOOK"), first),
        statement("0", "25", first),
    ]
    for content in files:
        report = content.replace(b"BkToCstmrStmt", b"BkToCstmrAcctRpt").replace(b"Stmt>", b"Rpt>")
        bank.send(report.replace(b"CLBD", b"ITBD"), content)
    assert bank.booked() == [(2500, A), (4000, B), (2500, A)]
    assert bank.closed() == [(0, 2500), (2500, 9000)]
    assert not [*bank.profile.folders.refused.iterdir()]


# --- release 0.3.1 ---


@pytest.mark.parametrize("has_files", [True, False], ids=["done kept", "done emptied"])
def test_files_that_release_0_3_booked_book_nothing_again(bank, released, has_files):
    for path in [] if has_files else [*bank.profile.folders.done.iterdir()]:
        path.unlink()
    for content in FILES.values():
        summary = bank.send(content + b"\n")
        assert summary.startswith("0 lines booked")
        assert ("can't be read from the folder done" in summary) is not has_files
    assert bank.emitted() == released


def test_differently_split_pages_do_not_rebook_entries_from_version_0_3(bank, released):
    more = page(25, 50, 2, "MM", *credit(25, A)), page(50, 115, 3, "MF", *credit(40, B), *credit(25, A))
    bank.send(page(0, 25, 1, "FM", *credit(25, A)) + b"".join(more))
    assert bank.booked()[len(released) :] == [(2500, A)]


def test_files_read_by_version_0_3_publish_same_entries_after_restore(bank, released):
    """
    Holdfast may still have these entries. If they were published under new ids, it would book their
    money again.
    """
    bank.forget_everything()
    bank.reader.start()
    by_id = itemgetter("statement_line")
    assert sorted(bank.emitted(), key=by_id) == sorted(released, key=by_id)
