"""Statements of every version and bank variant give the same entries, or are refused with the cause."""

from datetime import UTC, date, datetime
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from banks.amounts import booked_at
from banks.iso20022.formats.camt import kind_of, read_statements
from banks.iso20022.formats.entries import Entry, Statement
from banks.iso20022.formats.messages import MessageKind, Unreadable
from banks.iso20022.profile import read_profile
from banks.iso20022.statements.surveys import survey
from tests.workflow_support import iso_files as iso
from tests.workflow_support.iso_connector import PROFILE

CREDIT = iso.Entry("12.50", text=["ACME-1"], servicer_reference="R-1")


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "statement.xml"


def read(file: Path, content: bytes) -> tuple[Statement, list[Entry]]:
    file.write_bytes(content)
    found = [*read_statements(file)]
    return found[-1][0], [entry for _, entry in found if entry is not None]


@pytest.mark.parametrize("version", [2, 4, 6, 8, 10])
def test_all_camt_053_versions_give_the_same_statement(file: Path, version: int) -> None:
    statement, [entry] = read(file, iso.statement([CREDIT], "1.00", "13.50", version=version))
    assert kind_of(file) == (MessageKind.STATEMENT, "M-1")
    assert (statement.account, statement.currency) == (iso.OURS, "EUR")
    assert (statement.opening_minor, statement.closing_minor) == (100, 1350)
    assert entry.is_credit is True
    assert entry.amount_minor == 1250
    assert entry.booked_on == iso.DAY
    [detail] = entry.details
    assert (detail.amount_minor, detail.end_to_end_id, detail.text) == (1250, "", ("ACME-1",))
    assert (detail.debtor.name, detail.debtor.account) == ("A Buyer", iso.BUYERS)


def test_reversal_indicator_does_not_flip_the_sign(file: Path) -> None:
    _, entries = read(
        file,
        iso.statement([iso.Entry("1.00", "CRDT", reversal=True), iso.Entry("1.00", "DBIT", reversal=True)]),
    )
    assert [entry.is_credit for entry in entries] == [True, False]


def test_pages_begin_and_end_with_interim_balances(file: Path) -> None:
    pages = "<StmtPgntn><PgNb>{}</PgNb><LastPgInd>{}</LastPgInd></StmtPgntn>"
    first, _ = read(
        file, iso.statement([], "1.00", "2.00", pages=pages.format(1, "false"), codes=("OPBD", "ITBD"))
    )
    second, _ = read(
        file, iso.statement([], "2.00", "3.00", pages=pages.format(2, "true"), codes=("ITBD", "CLBD"))
    )
    assert (first.opening_minor, first.closing_minor) == (100, 200)
    assert (second.opening_minor, second.closing_minor) == (200, 300)


def test_period_that_ends_at_midnight_excludes_the_next_day(file: Path) -> None:
    span = "<FrToDt><FrDtTm>2026-12-17T00:00:00</FrDtTm><ToDtTm>2026-12-18T00:00:00</ToDtTm></FrToDt>"
    statement, _ = read(file, iso.statement([], pages=span))
    assert (statement.first_day, statement.last_day) == (date(2026, 12, 17), date(2026, 12, 17))


def test_negative_balances_and_trailing_zeros_are_parsed(file: Path) -> None:
    statement, [entry] = read(file, iso.statement([iso.Entry("3.50000")], "-2.00", "1.500"))
    assert (statement.opening_minor, statement.closing_minor, entry.amount_minor) == (-200, 150, 350)


@pytest.mark.parametrize(
    ("content", "sentence"),
    [
        (b"", "not well-formed XML"),
        (b"PK\x03\x04 a zip", "not well-formed XML"),
        (iso.statement([CREDIT])[:-40], "not well-formed XML"),
        (iso.statement([iso.Entry("1.005")]), "line 4: Amt: 1.005 EUR has a fraction of a minor unit"),
        (iso.statement([iso.Entry("-1.00")]), "line 4: Amt: '-1.00' is not an amount"),
        (iso.statement([iso.Entry("1.00", "CREDIT")]), "line 4: Ntry/CdtDbtInd"),
        (iso.statement([iso.Entry("1.00", currency="USD")]), "line 4: Ntry/Amt: in USD"),
        (iso.statement([]).replace(b"<Acct>", b"<Other>").replace(b"</Acct>", b"</Other>"), "no account"),
        (b'<!DOCTYPE a [<!ENTITY b "c">]>' + iso.statement([])[39:], "document type"),
        (b"<Document><Other><GrpHdr/></Other></Document>", "not a supported message type"),
        (b"<Document><BkToCstmrStmt><GrpHdr/></BkToCstmrStmt></Document>", "no statement"),
    ],
)
def test_malformed_statement_is_refused_with_line_and_element(
    file: Path, content: bytes, sentence: str
) -> None:
    file.write_bytes(content)
    with pytest.raises(Unreadable) as refused:
        _ = kind_of(file), [*read_statements(file)]
    assert sentence in str(refused.value)


@pytest.mark.parametrize("between", [b"<!-- cents -->", b"<?cents?>", b"<![CDATA[]]>"])
def test_amount_split_by_xml_comments_or_cdata_is_read_whole(file: Path, between: bytes) -> None:
    content = iso.statement([iso.Entry("1000.00")]).replace(b">1000.00<", b">10" + between + b"00.00<")
    _, [entry] = read(file, content)
    assert entry.amount_minor == 100_000


def test_out_of_range_booking_time_falls_back_to_noon() -> None:
    """Some programs write an empty time as year 1 in their machine's time zone."""
    assert booked_at(date(1, 1, 1), "0001-01-01T00:00:00+01:00") == datetime(1, 1, 1, 12, tzinfo=UTC)


@given(position=st.integers(0, 2000), bit=st.integers(0, 7))
def test_flipped_bit_never_yields_an_amount_absent_from_the_file(
    tmp_path_factory: pytest.TempPathFactory, position: int, bit: int
) -> None:
    content = bytearray(iso.statement([CREDIT]))
    content[position % len(content)] ^= 1 << bit
    file = tmp_path_factory.mktemp("flipped") / "statement.xml"
    try:
        _, entries = read(file, bytes(content))
    except Unreadable:
        return
    written = bytes(content).replace(b".", b"")
    assert all(str(entry.amount_minor).encode() in written for entry in entries)


def test_entry_in_another_currency_than_the_account_is_refused(file: Path) -> None:
    """
    Many notifications state no account currency, so each entry's currency is compared with the
    profile.
    """
    (file.parent / "bank.toml").write_text(PROFILE)
    profile = read_profile(file.parent / "bank.toml")
    for currency in ("EUR", "JPY"):
        content = iso.notification([iso.Entry("1000", currency=currency)])
        file.write_bytes(content.replace(b"<Ccy>EUR</Ccy></Acct>", b"</Acct>"))
        if currency == "EUR":
            assert survey(file, profile)[0].entries == 1
        else:
            with pytest.raises(Unreadable, match="is in JPY, and the account is in EUR"):
                survey(file, profile)
