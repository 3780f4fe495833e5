"""Batches, charges, references and dates of camt entries."""

from datetime import date
from zoneinfo import ZoneInfo

import pytest

from banks.iso20022.formats.camt import read_statements
from banks.iso20022.formats.messages import Unreadable
from banks.iso20022.formats.references import ReferenceFinder
from banks.iso20022.statements.decisions import Known, OurTransfer, Rules, explain
from tests.workflow_support.iso_files import OURS
from tests.workflow_support.statement_files import (
    block,
    camt053,
    camt054,
    charges,
    code,
    entry,
    money,
    size,
    statement,
    tag,
    tx,
)

A = "ACME-100001"
B = "ACME-100002"
DEBIT = tag("CdtDbtInd", "DBIT")


@pytest.fixture
def read(tmp_path):
    def read(content):
        (tmp_path / "file.xml").write_bytes(content)
        return [*read_statements(tmp_path / "file.xml", zone=ZoneInfo("Europe/Amsterdam"))]

    return read


@pytest.fixture
def lines(read):
    def lines(written, known=None, patterns=("ACME-[0-9]{6}",)):
        [(_, found), _] = read(statement("0", "0", written))
        explained = explain(found, OURS, known or Known(), Rules(ReferenceFinder(patterns), {OURS}))
        assert sum(line.shown[0] for line in explained) == found.signed_minor
        return [(line.kind.value, line.shown[0], line.bank_reference) for line in explained]

    return lines


def instructed(amount):
    return tag("AmtDtls/InstdAmt", money(amount))


BOTH = [("payment", 1000, A), ("payment", 2000, B)]
CONVERTED = tag("AmtDtls", tag("TxAmt", money("11.00", "USD")) + tag("CntrValAmt", money("10.00")))


@pytest.mark.parametrize(
    ("written", "expected"),
    [
        (entry("30.00", tx("", A, more=instructed("10.00")), tx("", B, more=instructed("20.00"))), BOTH),
        (entry("30.00", tx("", A, more=CONVERTED), tx("20.00", B)), BOTH),
        (entry("30.00", size(2), tx("10.00", A), tx("", B)), BOTH),
        (entry("30.00", tx("10.00", A), tx("0.00", "nothing"), tx("20.00", B)), BOTH),
        (entry("29.60", tx("10.00", A), tx("20.00", B), more=charges("0.40")), [*BOTH, ("charge", -40, "")]),
        (
            entry("29.70", tx("10.00", A, more=charges("0.10")), tx("20.00", B, more=charges("0.20"))),
            [*BOTH, ("charge", -30, "")],
        ),
        (entry("30.00", tx("10.00", A), tx("20.00", B), more=charges("0.40")), BOTH),
        (
            entry("29.00", tx("10.00", A), tx("20.00", B), tx("1.00", more=DEBIT + code("ACMT/MDOP/CHRG"))),
            [*BOTH, ("charge", -100, "")],
        ),
        (
            entry("-30.40", tx("10.00"), tx("20.00"), more=charges("0.40")),
            [("other", -1000, ""), ("other", -2000, ""), ("charge", -40, "")],
        ),
        (entry("60.00", size(3), tx("10.00", A)), [("payment", 1000, A), ("payment", 5000, "")]),
        (entry("60.00", size(3), tx("10.00", A), tx("20.00", B)), [*BOTH, ("payment", 3000, "")]),
        (entry("60.00", size(3), tx("", A)), [("payment", 6000, "")]),
        (entry("60.00", size(3), tx("60.00", A)), [("payment", 6000, "")]),
        (entry("60.00", size(3), more=tag("AddtlNtryInf", A)), [("payment", 6000, "")]),
        (entry("29.00", tx("10.00", A), tx("20.00", B), more=charges("0.40")), [("payment", 2900, "")]),
        (
            entry("30.00", tx("10.00", A), tx("20.00"), more=tag("AddtlNtryInf", f"{A} and others")),
            [("payment", 1000, A), ("payment", 2000, "")],
        ),
    ],
)
def test_each_payer_of_a_batch_gets_only_their_own_amount(lines, written, expected):
    assert lines(written) == expected


def test_batch_debit_that_details_one_payment_settles_the_whole_file(lines):
    transfers = {f"w-{n}": OurTransfer(f"w-{n}", n * 1000, "EUR", OURS) for n in (1, 2)}
    known = Known(transfers=transfers, files={"HF-1": [*transfers.values()]})
    written = entry("-30.00", size(2, "HF-1"), tx("10.00", e2e="w-1"))
    assert lines(written, known) == [("transfer", -1000, ""), ("transfer", -2000, "")]


@pytest.mark.parametrize("family", ["RCDT", "RRCT", "IDDT", "ICDT"])
@pytest.mark.parametrize(
    ("sub_family", "kind"), [("CHRG", "charge"), ("FEES", "charge"), ("COMM", "charge"), ("INTR", "interest")]
)
def test_fee_that_quotes_a_payments_id_is_classified_as_a_fee(lines, family, sub_family, kind):
    known = Known(transfers={"w-1": OurTransfer("w-1", 35, "EUR", OURS)})
    [(found, *_)] = lines(entry("-0.35", tx("0.35", e2e="w-1"), kind=f"PMNT/{family}/{sub_family}"), known)
    assert found == kind


def test_a_refunded_fee_is_not_the_return_of_its_payout(lines):
    known = Known(transfers={"w-1": OurTransfer("w-1", 1000, "EUR", OURS)})
    assert lines(entry("0.35", tx("0.35", e2e="w-1"), kind="PMNT/ICDT/CHRG"), known)[0][0] == "other"


@pytest.mark.parametrize(
    ("of_entry", "of_detail"), [(tag("RvslInd", "true"), ""), ("", tag("RtrInf/Rsn/Cd", "MD06"))]
)
def test_entry_with_a_return_indicator_is_a_reversal_whatever_its_code(lines, of_entry, of_detail):
    written = entry("-5.00", tx("5.00", more=of_detail), kind="PMNT/RCDT/CHRG", more=of_entry)
    assert lines(written)[0][0] == "reversal"


@pytest.mark.parametrize("path", ["RmtInf/Strd/AddtlRmtInf", "RmtInf/Strd/RfrdDocInf/Nb", "AddtlTxInf"])
def test_reference_lookup_falls_back_to_additional_text_or_document_number(lines, path):
    assert lines(entry("1.00", tx("1.00", "Transfer", more=tag(path, A))))[0][2] == A
    assert lines(entry("1.00", tx("1.00", more=tag(path, A))), patterns=())[0][2] == A
    assert lines(entry("1.00", tx("1.00", B, more=tag(path, A))))[0][2] == B


def test_a_reference_is_found_in_the_entry_text_beside_remittance_text(lines):
    assert lines(entry("1.00", tx("1.00", "Transfer"), more=tag("AddtlNtryInf", f"for {A}")))[0][2] == A
    assert lines(entry("1.00", tx("1.00", "Transfer"), more=tag("AddtlNtryInf", f"{A} {B}")))[0][2] == ""


@pytest.mark.parametrize(
    ("written", "day"),
    [
        ("2026-12-16T23:20:00Z", 17),
        ("2026-12-16T23:20:00", 16),
        ("2026-12-16T23:59:59Z", 16),
        ("2026-12-16T00:00:00+02:00", 16),
        ("16.12.2026", 16),
    ],
)
def test_booking_day_is_in_the_banks_time_zone(read, written, day):
    [(_, found), _] = read(statement("0", "1", entry("1.00", booked=written)))
    assert found.booked_on == date(2026, 12, day)


@pytest.mark.parametrize("end", ["2026-12-18T22:59:59Z", "2026-12-18T23:00:00Z"])
def test_statement_period_in_utc_maps_to_the_banks_local_day(read, end):
    period = tag("FrToDt", tag("FrDtTm", "2026-12-17T23:00:00Z") + tag("ToDtTm", end))
    [(found, _)] = read(camt053(block("0", "0", more=period)))
    assert found.first_day == found.last_day == date(2026, 12, 18)


def test_document_inherits_no_header_fields_from_the_previous_document(read):
    headless = tag("Document/BkToCstmrStmt", block("0", "0")).encode()
    documents = camt053(block("0", "0"), page=2) + headless + camt054()
    found = [
        (extract.format, extract.message_id, extract.page, extract.is_paged)
        for extract, _ in read(tag("All", documents.decode()).encode())
    ]
    assert found == [("camt.053", "M", 2, True), ("camt.053", "", 1, False), ("camt.054", "N-1", 1, False)]


@pytest.mark.parametrize(
    "content", [statement("0", "1", tx("1.00", A), entry("1.00")), camt053(entry("1.00"), block("0", "0"))]
)
def test_a_stray_element_is_not_given_to_the_next_entry_or_statement(read, content):
    with pytest.raises(Unreadable, match="is outside any"):
        read(content)
