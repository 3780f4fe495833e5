"""MT940 gives the same statements and entries as camt.053, or is refused with the cause."""

from datetime import date

import pytest

from banks.iso20022.formats.messages import Unreadable
from banks.iso20022.formats.mt940 import read_statements
from banks.iso20022.formats.references import ReferenceFinder
from banks.iso20022.profile import read_profile
from banks.iso20022.statements.decisions import Known, OurTransfer, Rules, explain
from banks.iso20022.statements.duplicates import content_key, identity_of
from banks.iso20022.statements.surveys import survey
from tests.workflow_support.iso_connector import PROFILE
from tests.workflow_support.iso_files import BUYERS, DAY, OURS
from tests.workflow_support.statement_files import OTHER_BUYER, mt940

A = "ACME-100001"
CREDIT = ":61:2612181218C12,50NTRFNONREF"
GERMAN = f":86:166?00GUTSCHRIFT?20EREF+E-1?21SVWZ+ACME-1?220\r\n0001?30BYLADEM1001?31{BUYERS}?32Jörg Fern"
PLAIN = mt940("-1.00", "11.50", CREDIT, GERMAN)


@pytest.fixture
def read(tmp_path):
    def read(content):
        (tmp_path / "file.sta").write_bytes(content)
        return [*read_statements(tmp_path / "file.sta")]

    return read


@pytest.fixture
def lines(read):
    def lines(*fields):
        ours = OurTransfer("w-1", 1250, "EUR", OURS)
        known = Known(transfers={"w-1": ours}, files={"HF-1": [ours]})
        rules = Rules(ReferenceFinder(["ACME-[0-9]{6}"]), {OURS})
        entries = [entry for _, entry in read(mt940("0", "0", *fields)) if entry]
        return [line for entry in entries for line in explain(entry, OURS, known, rules)]

    return lines


@pytest.mark.parametrize(
    "content",
    [
        PLAIN,
        PLAIN.replace(b"\r\n", b"\n"),
        PLAIN.replace(b"\r\n", b"\r"),
        PLAIN.replace(b"\r\n", b"@@"),
        PLAIN.replace(b"\r\n", b"  \r\n"),
        PLAIN.decode().encode("latin-1"),
        PLAIN.decode().encode("utf-8-sig"),
        b"{1:F01BANKDEFFAXXX0000000000}{2:I940BANKDEFFXXXXN}{4:\r\n" + PLAIN.rstrip() + b"}{5:}",
        PLAIN.replace(b"\r\n-", b"\r\n:86:ACME-999999 is no text of the last entry\r\n-"),
    ],
)
def test_statement_is_read_with_any_line_ending_encoding_or_swift_envelope(read, content):
    [(_, entry), (statement, _)] = read(content)
    assert (statement.account, statement.currency, statement.sequence) == (OURS, "EUR", 7)
    assert (statement.opening_minor, statement.closing_minor, statement.last_day) == (-100, 1150, DAY)
    assert (entry.signed_minor, entry.booked_on) == (1250, DAY)
    [detail] = entry.details
    assert (detail.text, detail.end_to_end_id) == ((A,), "E-1")
    assert (detail.debtor.name, detail.debtor.account) == ("Jörg Fern", BUYERS)


@pytest.mark.parametrize(
    ("movement", "narrative", "kind", "amount"),
    [
        ("C12,50NTRFNONREF", "thanks", "payment", 1250),
        ("CR12,5NTRFNONREF", "thanks", "payment", 1250),
        ("RC12,50NTRFNONREF", "storno", "reversal", -1250),
        ("RD12,50NTRFNONREF", "storno", "other", 1250),
        ("D12,50NTRFNONREF", "116?20EREF+w-1", "transfer", -1250),
        ("D12,50NTRFHF-1", "191?00SAMMLER", "transfer", -1250),
        ("D12,50NTRFNONREF", "/PREF/HF-1/", "transfer", -1250),
        ("D12,50NDDTNONREF", "105?20EREF+w-1", "other", -1250),
        ("C12,50NTRFNONREF", "159?20EREF+w-1", "transfer_return", 1250),
        ("C12,50NTRFNONREF", "/RTRN/AC04//EREF/w-1//REMI/USTD//back/", "transfer_return", 1250),
        ("C12,50NTRFNONREF", "166?20EREF+w-1", "payment", 1250),
        ("C12,50NTRFNONREF", "/EREF/w-1//REMI/USTD//a payer writes /RTRN/AC04/", "payment", 1250),
        ("D0,35NCHGNONREF", "fee", "charge", -35),
        ("C0,35NINTNONREF", "interest", "interest", 35),
    ],
)
def test_sign_and_kind_follow_the_debit_credit_mark_and_transaction_code(
    lines, movement, narrative, kind, amount
):
    [line] = lines(f":61:2612181218{movement}", f":86:{narrative}")
    assert (line.kind.value, line.shown[0]) == (kind, amount)


@pytest.mark.parametrize(
    ("narrative", "payer"),
    [
        (f"/EREF/NOTPROVIDED//CNTP/{BUYERS}/BYLADEM1001/Ida Quill///REMI/USTD//ACME-10\r\n0001/", BUYERS),
        (f"/TRTP/SEPA OVERBOEKING/IBAN/{BUYERS}/NAME/Ida Quill/REMI/{A}/EREF/NOTPROVIDED", BUYERS),
        (f"/NAME/Ida Quill/REMI/{A}/IBAN/{BUYERS}", ""),
        (f"166?20{A} ?21EREF+E-1", ""),
        (f"Ida Quill\r\n:86:for {A}", ""),
    ],
)
def test_reference_and_payer_are_found_in_each_dialect(lines, narrative, payer):
    [line] = lines(CREDIT, f":86:{narrative}")
    assert (line.bank_reference, line.payer.account) == (A, payer)


def test_an_entry_without_text_does_not_get_that_of_its_neighbour(lines):
    assert [line.bank_reference for line in lines(CREDIT, CREDIT, f":86:{A}", CREDIT)] == ["", A, ""]


def test_the_booking_date_may_be_in_the_year_after_the_value_date(read):
    [(_, entry), _] = read(mt940("0", "1", ":61:2512310102C1,NTRFNONREF"))
    assert (entry.value_date, entry.booked_on) == (date(2025, 12, 31), date(2026, 1, 2))


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (PLAIN.partition(b":62F:")[0], "the file is cut off"),
        (PLAIN.partition(b":62F:")[0] + PLAIN, "line 8: the previous statement has no closing balance"),
        (PLAIN.replace(b"C12,50", b"C1.250"), "line 5: :61: has no valid date, sign or amount"),
        (PLAIN.replace(b"C12,50", b"C12,505"), "line 5: :61: 12.505 EUR has a fraction of a minor unit"),
        (PLAIN.replace(b"EUR11,50", b"EUR1.011,50"), "line 8: :62F: has no valid"),
        (PLAIN.replace(b"2612181218", b"2613181318"), "line 5: :61: has no valid"),
        (PLAIN.replace(b"EUR11,50", b"USD11,50"), "closing balance is in USD"),
        (PLAIN + PLAIN.replace(b":25:", b":21:"), "names no account"),
        (PLAIN + CREDIT.encode(), "has no opening balance"),
        (PLAIN.replace(b"Fern", b"Fern\n" * 6000), "more than 20000 characters"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_malformed_file_is_refused_with_line_and_cause(read, content, message):
    with pytest.raises(Unreadable, match=message):
        read(content)


@pytest.mark.parametrize("written", [f"{OURS}EUR", f"BYLADEM1001/{OURS}", "12030000/202051", "own-7"])
def test_the_account_is_found_however_the_bank_writes_it(tmp_path, written):
    (tmp_path / "bank.toml").write_text(PROFILE.replace("[payments]", 'mt940_id = "own-7"\n[payments]'))
    (tmp_path / "file.sta").write_bytes(mt940("0", "0", account=written))
    [found] = survey(tmp_path / "file.sta", read_profile(tmp_path / "bank.toml"))
    assert found.statement.account == OURS


@pytest.mark.parametrize(
    ("fields", "payer"),
    [
        ((CREDIT, BUYERS, f":86:/TRCD/100/ORDP//NAME/Ida Quill/REMI/{A}"), BUYERS),
        ((f":61:2612181218C12,50N100{BUYERS}", f":86:{A}"), BUYERS),
        ((CREDIT, f":86:166?20{A}?3012345678?31900?38{BUYERS}"), BUYERS),
        ((CREDIT, f"{OURS} {BUYERS}", f":86:{A}"), BUYERS),
        ((CREDIT, BUYERS, f":86:166?20{A} {OTHER_BUYER}"), BUYERS),
        ((CREDIT, OTHER_BUYER, f":86:166?20{A}?31{BUYERS}"), BUYERS),
        ((CREDIT, f"{OTHER_BUYER} {BUYERS}", f":86:{A}"), ""),
        ((CREDIT, f"{BUYERS[:-1]}1", f":86:{A}"), ""),
        ((CREDIT, f":86:{A} refund to {BUYERS}"), ""),
        ((CREDIT, f":86:166?20{A}?21{BUYERS}?60{BUYERS}"), ""),
        ((CREDIT, f":86:166?20{A} ?ok {BUYERS}"), ""),
        ((CREDIT, f":86:/EREF/{BUYERS}/REMI/{A} {BUYERS}"), ""),
    ],
)
def test_payer_account_is_the_only_counterparty_iban_in_the_entry(lines, fields, payer):
    [line] = lines(*fields)
    assert (line.bank_reference, line.payer.account) == (A, payer)


@pytest.mark.parametrize(("shown", "payer"), [(OURS, ""), (f"{OURS} {BUYERS}", BUYERS)])
def test_our_iban_is_not_the_payer_if_configured_by_domestic_number(read, shown, payer):
    [(_, entry), _] = read(mt940("0", "0", CREDIT, shown, f":86:{A}"))
    [line] = explain(entry, OURS[-10:], Known(), Rules(ReferenceFinder([]), {OURS[-10:]}))
    assert line.payer.account == payer


@pytest.mark.parametrize("separator", "~<>^+")
def test_subfields_may_have_other_separators(lines, separator):
    narrative = f":86:020\r\n:86:020~00IN~20Is it? ACME-10\r\n~210001~32Ida Quill~38{BUYERS}"
    [line] = lines(CREDIT, narrative.replace("~", separator))
    assert (line.bank_reference, line.payer.name, line.payer.account) == (A, "Ida Quill", BUYERS)


@pytest.mark.parametrize(
    "narrative",
    [
        f"000^20{A}^24Ref.Doc 7/OP^30EXAMPLE\r\n BANK S.A.^31{BUYERS}^32Ida Q\r\nuill",
        f"000+20Incasare+3012345+31{BUYERS}\r\n+32Ida Quill+33/\r\n+23{A}",
        f"000+20Incasare+31{BUYERS}+32Ida Quill+3318547290/+23tel +40721000000 or +380441234567 {A}",
    ],
    ids=["carets", "pluses", "phone numbers"],
)
def test_romanian_subfields_give_the_reference_and_the_payer(lines, narrative):
    [line] = lines(CREDIT, f":86:{narrative}")
    assert line.bank_reference == A
    assert line.payer.name == "Ida Quill"
    assert line.payer.account == BUYERS


@pytest.mark.parametrize(
    "narrative",
    [
        f"000+20Incasare+31{BUYERS}+32Ida Quill+23{A} +31{OTHER_BUYER}",
        f"000+20{A} +31{OTHER_BUYER}+31{BUYERS}+32Ida Quill",
        f"159+31{OTHER_BUYER} {A}",
    ],
    ids=["after the bank's", "before the bank's", "plain text"],
)
def test_subfield_separator_in_the_payers_text_cannot_set_the_payer_account(lines, narrative):
    [line] = lines(CREDIT, f":86:{narrative}")
    assert line.bank_reference == A
    assert line.payer.account == ""


@pytest.mark.parametrize("encoding", ["cp852", "utf-8-sig"])
def test_configured_encoding_is_used_unless_the_file_has_a_byte_order_mark(tmp_path, encoding):
    (tmp_path / "file.sta").write_bytes(PLAIN.decode().replace("Jörg", "Łucja").encode(encoding))
    [(_, entry), _] = read_statements(tmp_path / "file.sta", "cp852")
    assert entry.details[0].debtor.name == "Łucja Fern"


@pytest.mark.parametrize(
    ("content", "encoding", "cause"),
    [
        (PLAIN.decode().encode("utf-16"), None, "is MT940 in UTF-16: .* save it as UTF-8"),
        (
            PLAIN.decode().encode("latin-1"),
            "utf-8",
            r"line \d+: cannot be decoded as utf-8: .*mt940_encoding",
        ),
    ],
    ids=["UTF-16", "not the configured one"],
)
def test_file_in_another_encoding_is_refused_unless_release_0_12_read_it(tmp_path, content, encoding, cause):
    (tmp_path / "file.sta").write_bytes(content)
    with pytest.raises(Unreadable, match=cause):
        [*read_statements(tmp_path / "file.sta", encoding)]
    [(_, entry), _] = read_statements(tmp_path / "file.sta", encoding, as_release_0_12=True)
    assert entry.details[0].debtor.name == "Jörg Fern"


@pytest.mark.parametrize(
    "text", ["Straß\u2019 für".encode("cp1252"), b"a\x81b"], ids=["partly UTF-8", "undefined"]
)
def test_entry_keeps_its_id_where_the_decoders_disagree(tmp_path, text):
    (tmp_path / "file.sta").write_bytes(mt940("0", "12.50", CREDIT, ":86:TEXT").replace(b"TEXT", text))
    [(_, entry), _] = read_statements(tmp_path / "file.sta")
    [(_, earlier), _] = read_statements(tmp_path / "file.sta", as_release_0_12=True)
    assert entry.details[0].text != earlier.details[0].text
    assert identity_of(entry, OURS, "0") == identity_of(earlier, OURS, "0")
    assert content_key(entry) == content_key(earlier)


@pytest.mark.parametrize(
    "content",
    [
        mt940("0", "12.50", CREDIT, f":86:{A} ordered at 9", ":20:15 and paid at 10", ":28:00"),
        mt940("0", "12.50", CREDIT, f":86:{A}").replace(b"\r\n-", b"\r\n:86:printed at 18\r\n:25:07\r\n-"),
        mt940("0", "12.50", ":61:2612181218CR", "12,50NTRFNONREF", f":86:{A}"),
        mt940("0", "12.50", ":61:2612181218C12,50", "NTRFNONREF", f":86:{A}"),
        mt940("0.00", "12.50", CREDIT, f":86:{A}").replace(b",", b"."),
    ],
    ids=["times", "time in remarks", "break before amount", "break before type", "decimal points"],
)
def test_statement_is_read_despite_stray_newlines_tag_like_text_or_decimal_points(read, content):
    [(_, entry), (statement, _)] = read(content)
    assert (entry.signed_minor, statement.closing_minor) == (1250, 1250)
    assert entry.details[0].text[0].startswith(A)


@pytest.mark.parametrize(
    ("subfields", "reference"),
    [
        ("?20SVWZ+ACME-100001?2122.12.2026", A),
        ("?20EREF+E-1?21SVWZ+acme 100?22001?2322.12.2026", A),
        ("?20SVWZ+Order?21RF185390075?2247034?2322.12.2026", "RF18539007547034"),
        ("?20SVWZ+for orders ACME-100001?217", ""),
    ],
)
def test_reference_is_found_within_or_across_subfields(lines, subfields, reference):
    [line] = lines(CREDIT, f":86:166{subfields}")
    assert line.bank_reference == reference


@pytest.mark.parametrize("rest", ["", "//B-1\r\nmore"])
def test_a_space_may_precede_the_transaction_type(read, rest):
    spaced, plain = (f":61:2612221222C25,00{gap}NTRFNONREF{rest}" for gap in (" ", ""))
    assert read(mt940("0", "25", spaced, GERMAN)) == read(mt940("0", "25", plain, GERMAN))
