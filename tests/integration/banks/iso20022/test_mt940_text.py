"""A payer's text in MT940 cannot inject an entry, and files that release 0.11 read keep their lines."""

import json
from pathlib import Path

import pytest

from banks.iso20022.payments import file_store, store
from tests.integration.banks.iso20022.release_0_11 import (
    CREDIT,
    FILES,
    IMITATED,
    WITH_CARETS,
    WITH_PLUSES,
)
from tests.workflow_support.iso_connector import written
from tests.workflow_support.statement_files import entry, mt940, statement

PENNY = IMITATED[:2]


@pytest.fixture
def bank(bank):
    bank.configure('book_by = "mt940"')
    return bank


@pytest.fixture
def lines_of_0_11(bank):
    """Leave the journal and folders of release 0.11.0, after the upgrade; return the journal's lines."""
    journal = json.loads(Path(__file__).with_name("release_0_11.json").read_text())
    with bank.engine.begin() as connection:
        for table, rows in journal.items():
            store.insert_rows(connection, table, rows, returning="1")
    folders = bank.profile.folders
    for name, content in FILES.items():
        (folders.done / name).write_bytes(content)
    (folders.kept / ".reading-order").write_text("".join(f"\n{name}" for name in FILES))
    for release in ("0.5", "0.6", "0.7"):
        (folders.kept / f".read-by-{release}.json").write_text("{}")
    return [row["data"] for row in journal["lines"]]


def refused(bank):
    return bank.query("SELECT file FROM connector.received_files WHERE state = 'refused'")


def payers(bank):
    return bank.query("SELECT payer_masked FROM connector.lines ORDER BY seq")


def restore(bank):
    bank.forget_everything()
    bank.configure('book_by = "mt940"')
    bank.reader.start()


def test_mt940_file_with_a_credit_injected_through_payer_text_is_refused_entirely(bank):
    honest = mt940("0", "25", CREDIT, ":86:ACME-100002", number="1")
    reason = bank.send(honest + mt940("25", "25.01", *IMITATED, number="2"))
    assert "statement 2 does not add up, but would without the entry at line 15" in reason
    assert refused(bank) == ["0.dat"]
    assert bank.booked() == []


@pytest.mark.parametrize("book_by", ["mt940", "camt.053"])
def test_debit_injected_through_payer_text_settles_no_payout(bank, book_by):
    bank.configure(f'book_by = "{book_by}"')
    written(bank, "w-1")
    bank.send(mt940("0", "0.01", *PENNY, ":61:261218D10,00NTRF", ":86:/EREF/w-1/"))
    assert bank.state("w-1") == ("pending", None)
    assert refused(bank) == ["0.dat"]


def test_mt940_refusal_names_every_entry_that_could_be_injected_payer_text(bank):
    reason = bank.send(mt940("0", "900.01", ":61:261218C900,00NTRF", ":86:ACME-100002", *IMITATED))
    assert "without one of the entries at lines 5, 9" in reason


def test_page_with_an_injected_entry_is_refused_before_the_other_pages_arrive(bank):
    bank.send(mt940("25", "25.01", *IMITATED, number="1/2", ends="MM"))
    assert refused(bank) == ["0.dat"]


def test_pages_that_repeat_the_statements_balances_are_checked_together(bank):
    first = mt940("0", "25.01", CREDIT, number="1/1", ends="FM")
    bank.send(first + mt940("0", "25.01", *IMITATED, number="1/2", ends="MF"))
    assert refused(bank) == ["0.dat"]


def test_pages_that_add_up_together_are_booked(bank):
    first = mt940("0", "25", CREDIT, ":61:261218D5,00NTRF", number="1/1", ends="FM")
    bank.send(first + mt940("0", "25", ":61:261218C5,00NTRF", number="1/2", ends="MF"))
    assert len(bank.booked()) == 3


def test_a_statement_twice_in_one_file_is_not_refused(bank):
    bank.send(mt940("0", "25", CREDIT, ":86:ACME-100002") * 2)
    assert refused(bank) == []
    assert bank.booked() == [(2500, "ACME-100002")]


def test_mt940_with_two_injected_credits_is_refused_until_both_are_corrected(bank):
    second = (*PENNY, ":61:261218C500,00NTRF", ":86:ACME-100002")
    imitated = mt940("0", "0.02", *IMITATED, *second)
    reason = bank.send(imitated)
    assert "differ by -1400.00 EUR" in reason
    assert "put a space before its :61:" in reason
    assert bank.booked() == []
    bank.send(
        imitated.replace(b":61:261218C900", b" :61:261218C900").replace(b":61:261218C5", b" :61:261218C5")
    )
    assert [amount for amount, _ in bank.booked()] == [1, 1]


def test_page_that_repeats_the_statements_balances_is_refused_without_the_others(bank):
    assert "with all its pages in one file" in bank.send(mt940("0", "30", CREDIT, number="1/1", ends="FM"))
    assert bank.booked() == []


def test_camt_balance_mismatch_only_warns_even_if_one_entry_explains_it(bank):
    bank.configure()
    summary = bank.send(statement("0", "25", entry("25.00"), entry("900.00")))
    assert "warning: statement S-1 does not add up" in summary


def test_refused_file_books_the_real_amount_once_corrected(bank):
    assert "put a space before its :61:" in bank.send(FILES["imitated.sta"])
    path = bank.profile.folders.refused / "0.dat"
    path.write_bytes(path.read_bytes().replace(b":61:261218C900", b" :61:261218C900"))
    with bank.engine.begin() as connection:
        assert file_store.retry_bank_file(connection, "0.dat")
    bank.reader.read_new()
    assert bank.booked() == [(1, "ACME-100001")]
    assert refused(bank) == []


@pytest.mark.parametrize("has_read_since", [False, True], ids=["at once", "after a new file"])
def test_files_read_by_version_0_11_publish_same_entries_after_restore(bank, lines_of_0_11, has_read_since):
    if has_read_since:
        bank.send(mt940("50.01", "50.01", number="3"))
    restore(bank)
    assert bank.emitted() == lines_of_0_11
    assert payers(bank) == [None] * 4
    assert refused(bank) == []


def test_new_download_does_not_rebook_romanian_entries_from_version_0_11(bank, lines_of_0_11):
    later = (CREDIT, WITH_CARETS[1].replace("100002", "100004"))
    bank.send(mt940("0.01", "75.01", *WITH_CARETS, *WITH_PLUSES, *later, number="3"))
    assert bank.booked()[len(lines_of_0_11) :] == [(2500, "ACME-100004")]
    assert payers(bank)[-1] is not None


def test_romanian_entry_from_version_0_11_is_not_rebooked_with_more_detail(bank, lines_of_0_11):
    movement, narrative = WITH_CARETS
    detailed = (movement, "DE89370400440532013000", narrative)
    bank.send(mt940("0.01", "50.01", *detailed, *WITH_PLUSES, number="3"))
    assert bank.emitted() == lines_of_0_11
