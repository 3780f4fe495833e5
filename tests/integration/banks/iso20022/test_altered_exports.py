"""An old export that an operator has altered books nothing twice, although its days and balances are true."""

from contextlib import closing, suppress
from dataclasses import replace
from itertools import permutations

import pytest

from accounting.errors import CommandFailed
from tests.integration.banks.iso20022.exported_ranges import (
    HISTORY,
    RANGES,
    check_books,
    december,
    start_again,
    with_bank_ids,
)
from tests.workflow_support import iso_files as iso
from tests.workflow_support.by_hand import BankByHand, zipped
from tests.workflow_support.exports import Booking, export
from tests.workflow_support.harness import Harness

LARGE = iso.Entry("200.00", text=["ACME-100001"], servicer_reference="B-1")
SMALL = iso.Entry("100.00", text=["ACME-100002"], servicer_reference="B-2")
MERGED = iso.Entry(
    "300.00",
    batch="B",
    servicer_reference="B-3",
    parts=[("ACME-100001", "200.00"), ("ACME-100002", "100.00")],
)
NOT_THE_LAST_PAGE = "<StmtPgntn><PgNb>1</PgNb><LastPgInd>false</LastPgInd></StmtPgntn>"
LAST_PAGE = "<StmtPgntn><PgNb>2</PgNb><LastPgInd>true</LastPgInd></StmtPgntn>"


@pytest.fixture
def bank(engine, tmp_path):
    bank = BankByHand.in_folder(engine, tmp_path)
    yield bank
    bank.kept.close()


@pytest.fixture
def add(engine, bank):
    def add(content):
        result = bank.add(harness, content)
        bank.read_added()
        return result

    with closing(Harness(engine)) as harness:
        yield add


def again(*entries, **header):
    return iso.statement(entries, "0", "300", sequence=2, **header)


def refusals(bank):
    return bank.query("SELECT sentence FROM connector.received_files WHERE state <> 'read'")


ALTERED = {
    "another bank reference": again(replace(LARGE, servicer_reference="B-9"), SMALL),
    "two entries as one batch": again(MERGED),
    "two entries as one batch, on a page": again(MERGED, pages=NOT_THE_LAST_PAGE),
    "a payer's account that looks the same": again(
        replace(LARGE, payer=iso.BUYERS.replace("E", "\N{CYRILLIC CAPITAL LETTER IE}")), SMALL
    ).replace(b"<Ntry>", b"<Ntry><NtryRef>123456789</NtryRef>", 1),
}


@pytest.mark.parametrize("name", ALTERED)
def test_altered_statement_books_nothing(bank, add, name):
    add(iso.statement([LARGE, SMALL], "0", "300"))
    if "batch" in name:
        with pytest.raises(CommandFailed, match="export only the days"):
            add(ALTERED[name])
    else:
        add(ALTERED[name])
    assert bank.amounts() == [20_000, 10_000]


def test_altered_statement_that_was_approved_early_is_refused_even_when_retried(engine, bank):
    with closing(Harness(engine)) as harness:
        bank.add(harness, ALTERED["two entries as one batch"])
    bank.send(iso.statement([LARGE, SMALL], "0", "300"))
    bank.read_added()
    bank.execute("UPDATE connector.received_files SET state = 'retry' WHERE state = 'refused'")
    bank.read_added()
    assert bank.amounts() == [20_000, 10_000]
    [refusal] = refusals(bank)
    assert "export only the days" in refusal


@pytest.mark.matrix(keep=8)
@pytest.mark.parametrize("form", ["camt.053", "mt940"])
@pytest.mark.parametrize("days", [(7, 10), (7, 14), (9, 14), (10, 10), (10, 14), (1, 10)])
@pytest.mark.parametrize("is_moved", [False, True], ids=["another text", "another day"])
def test_entry_that_is_altered_in_an_overlapping_export_is_booked_once(bank, add, form, days, is_moved):
    first, last = days
    bank.configure(f'book_by = "{form}"')
    history = [Booking(december(7), 70), Booking(december(10), 100), Booking(december(11), 5)]
    add(export(history, december(7), december(10), form))
    day = ({first, last} - {10} or {10}).pop() if is_moved else 10
    history[1] = Booking(december(day), 100, "ACME-100001.")
    with suppress(CommandFailed):
        add(export(history, december(first), december(last), form))
    assert bank.amounts().count(10_000) == 1


@pytest.mark.matrix(keep=4)
@pytest.mark.parametrize(
    ("form", "history"), [("camt.053", with_bank_ids(HISTORY)), ("mt940", HISTORY)], ids=["camt", "MT940"]
)
@pytest.mark.parametrize("case", RANGES)
def test_unaltered_exports_are_booked_in_any_order(bank, add, form, history, case):
    for ranges in sorted({*permutations(RANGES[case])})[::2]:
        start_again(bank, form)
        for number, (first, last) in enumerate(ranges):
            result = add(export(history, december(first), december(last), form) + b"\n" * number)
            assert result.warning is None
        check_books(bank, history, ranges)


def test_export_of_part_of_a_booked_day_is_refused(bank, add):
    third = replace(SMALL, servicer_reference="B-3")
    add(iso.statement([LARGE, SMALL, third], "0", "400"))
    altered = replace(SMALL, payer=iso.BUYERS.replace("E", "\N{CYRILLIC CAPITAL LETTER IE}"))
    middle = iso.statement([altered], "200", "300", sequence=3)
    parts = {
        "1.xml": iso.statement([LARGE], "0", "200", sequence=2),
        "2.xml": middle.replace(b"<Ntry>", b"<Ntry><NtryRef>123456789</NtryRef>"),
        "3.xml": iso.statement([third], "300", "400", sequence=4),
    }
    with pytest.raises(CommandFailed, match="export the whole day"):
        add(zipped(parts))
    assert bank.amounts() == [20_000, 10_000, 10_000]


def test_statements_of_one_day_are_booked_in_any_order(bank, add):
    statements = [
        iso.statement([LARGE], "0", "200"),
        iso.statement(
            [SMALL, iso.Entry("100.00", "DBIT", servicer_reference="B-3")], "200", "200", sequence=2
        ),
        iso.statement([replace(LARGE, servicer_reference="B-4")], "200", "400", sequence=3),
        iso.statement([replace(LARGE, servicer_reference="B-5")], "400", "600", sequence=4),
    ]
    for ordered in [*permutations(statements)][::3]:
        start_again(bank, "camt.053")
        for statement in ordered:
            add(statement)
        assert sorted(bank.amounts()) == [10_000, 10_000, 20_000, 20_000, 20_000]


def test_paged_export_that_overlaps_a_booked_statement_books_only_its_new_entry(bank, add):
    add(iso.statement([LARGE, SMALL], "0", "300"))
    add(iso.statement([LARGE], "0", "200", sequence=2, pages=NOT_THE_LAST_PAGE))
    later = replace(SMALL, servicer_reference="B-3", day=december(21))
    second = iso.statement([SMALL, later], "200", "400", sequence=2, pages=LAST_PAGE, day=december(21))
    period = b"<FrToDt><FrDtTm>2026-12-18T00:00:00</FrDtTm><ToDtTm>2026-12-21T23:59:59</ToDtTm></FrToDt>"
    add(second.replace(b"<Acct>", period + b"<Acct>"))
    assert bank.amounts() == [20_000, 10_000, 10_000]


def test_pages_of_several_days_may_have_different_ids_and_repeat_the_balances(bank, add):
    period = b"<FrToDt><FrDtTm>2026-12-14T00:00:00</FrDtTm><ToDtTm>2026-12-18T23:59:59</ToDtTm></FrToDt>"
    for number, (entry, pages) in enumerate([(LARGE, NOT_THE_LAST_PAGE), (SMALL, LAST_PAGE)]):
        page = again(entry, pages=pages, statement_id=f"P-{number}")
        add(page.replace(b"<Acct>", period + b"<Acct>"))
    assert bank.amounts() == [20_000, 10_000]


def test_mt940_export_may_omit_an_entry_value_dated_in_its_period(bank, add):
    def mt940(opening, entries, closing):
        lines = "".join(f":61:2612{entry},NTRFNONREF\r\n:86:ACME-100001\r\n" for entry in entries)
        header = f":20:X\r\n:25:{iso.OURS}\r\n:28C:0\r\n"
        return f"{header}:60F:{opening},\r\n{lines}:62F:{closing},\r\n-\r\n".encode()

    bank.configure('book_by = "mt940"')
    add(mt940("C261206EUR0", ["10C70", "10C100"], "C261211EUR170"))
    add(mt940("C261208EUR70", ["10C100", "14C5"], "C261214EUR175"))
    assert bank.amounts() == [7_000, 10_000, 500]
