"""What `bank files add` refuses, what its preview shows, and that the connector books exactly that."""

import gzip
import zipfile
from contextlib import closing
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from accounting.errors import CommandFailed
from banks.iso20022.added import dry_run
from banks.iso20022.added.members import MAX_BYTES, Refused
from banks.iso20022.profile import Pgp
from tests.workflow_support import iso_files as iso
from tests.workflow_support.by_hand import BankByHand, as_report, zipped
from tests.workflow_support.harness import Harness
from tests.workflow_support.iso_connector import TABLES, written
from tests.workflow_support.statement_files import mt940
from tests.workflow_support.true_bank import DAYS, TrueBank

CREDIT = iso.Entry("200.00", text=["ACME-100001"], servicer_reference="B-1")
STATEMENT = iso.statement([CREDIT], "0.00", "200.00")
MT940 = (
    f":20:S-1\r\n:25:{iso.OURS}\r\n:28C:1/1\r\n:60F:C261218EUR0,00\r\n:61:2612181218C200,00NTRFNONREF\r\n"
    ":86:ACME-100001\r\n:62F:C261218EUR200,00\r\n-\r\n"
).encode()
PDF = b"%PDF-1.7\n"
CSV = b"Buchungstag;Betrag;Verwendungszweck\n18.12.2026;200,00;ACME-100001\n"
STRIPE = (
    b"balance_transaction_id,created_utc,currency,gross,fee,net,reporting_category,source_id,"
    b"automatic_payout_id\ntxn_1,2026-12-18 10:00:00,eur,1.00,0.00,1.00,charge,ch_1,po_1\n"
)
RETURNS = b"<Document><PmtRtr><GrpHdr><MsgId>R-1</MsgId></GrpHdr></PmtRtr></Document>"
PAYMENT_FILE = b"<Document><CstmrCdtTrfInitn><GrpHdr><MsgId>H</MsgId></GrpHdr></CstmrCdtTrfInitn></Document>"


@pytest.fixture
def bank(engine, tmp_path):
    bank = BankByHand.in_folder(engine, tmp_path)
    yield bank
    bank.kept.close()


@pytest.fixture
def add(engine, bank):
    with closing(Harness(engine)) as harness:
        yield partial(bank.add, harness)


def preview(bank, content, added_at=None):
    answer = bank.dry_run(content, added_at=added_at)
    if answer.refusal:
        raise Refused(answer.refusal)
    return answer.members


def changes(bank, content):
    payments = (payment for member in preview(bank, content) for payment in member.payments)
    return {payment.end_to_end_id: payment.change.value for payment in payments}


def debit(amount, **fields):
    return iso.Entry(amount, "DBIT", code="PMNT/ICDT/ESCT", payer="", **fields)


def in_one_file(*documents):
    return b"<Files>" + b"".join(document.rpartition(b"?>")[2] for document in documents) + b"</Files>"


@pytest.mark.parametrize(
    "content",
    [
        pytest.param(STATEMENT, id="plain"),
        pytest.param(gzip.compress(STATEMENT), id="gzip"),
        pytest.param(zipped({"inner.zip": zipped({"a.xml": STATEMENT})}), id="nested"),
        pytest.param(zipped({"a.xml": STATEMENT, "copy/a.xml": STATEMENT}), id="twice in one"),
        pytest.param(
            zipped(
                {"Auszüge/": b"", "Auszüge/März.xml": STATEMENT, "__MACOSX/._a": b"\0", ".DS_Store": b"\0"}
            ),
            id="macOS",
        ),
        pytest.param(zipped({"Export\\a.XML": STATEMENT, "Export\\Thumbs.db": b"\0"}), id="Windows"),
        pytest.param(zipped({"../.a.xml.part": STATEMENT}), id="a name that the reader would skip"),
    ],
)
def test_statement_is_booked_once_however_it_is_packed(bank, add, content):
    add(content, name=".export.tmp")
    bank.read_added()
    assert bank.booked() == [(20_000, "ACME-100001")]
    assert bank.query("SELECT file FROM connector.added_files") == []


def test_preview_has_the_account_days_balances_and_totals(bank):
    exported = iso.statement([CREDIT, replace(CREDIT, amount="5.00"), debit("30.00")], "10.00", "185.00")
    [member] = preview(bank, exported)
    [statement] = member.statements
    assert statement.account == iso.OURS
    assert statement.first_day == statement.last_day == iso.DAY
    assert statement.opening == 1_000
    assert statement.credits == 2
    assert statement.credited == 20_500
    assert statement.debited == 3_000
    assert statement.closing == 18_500
    assert statement.warnings == []


def test_added_statement_that_does_not_add_up_gives_a_warning(add):
    result = add(iso.statement([CREDIT], "0.00", "0.00"))
    assert "does not add up" in result.warning


@pytest.mark.parametrize("offset", ["charges", "a debit"])
def test_small_batch_entry_netting_a_large_credit_against_deductions_gives_warning(bank, add, offset):
    if offset == "charges":
        parts = [("ACME-100001", "1000.00"), ("ACME-100002", "1.00")]
        entry = iso.Entry("1.00", batch="B", parts=parts, charges="500.00")
    else:
        entry = iso.Entry("1.00", batch="B", parts=[("ACME-100001", "1000.00"), ("ACME-100002", "999.00")])
    exported = iso.statement([entry], "0.00", "1.00")
    result = add(exported.replace(b"999.00</Amt><CdtDbtInd>CRDT", b"999.00</Amt><CdtDbtInd>DBIT"))
    bank.read_added()
    assert bank.booked()[0] == (100_000, "ACME-100001")
    assert "such as 1.00 EUR on 2026-12-18, with credits of 100" in result.warning


ALTERED = replace(CREDIT, servicer_reference="B-2")
RENUMBERED = STATEMENT.replace(b"<Ntry>", b"<Ntry><NtryRef>123456789</NtryRef>")
# Each with the number of its new credits.
LATER_EXPORTS = {
    "the same entry": (iso.statement([CREDIT], "0", "200", sequence=2), 0),
    "the same entry with more detail": (RENUMBERED.replace(b"S-1", b"S-2"), 0),
    "the whole day with a second such entry": (iso.statement([CREDIT, ALTERED], "0", "400", sequence=2), 1),
    "the day's next statement": (iso.statement([ALTERED], "200", "400", sequence=2), 1),
    "an altered reference": (iso.statement([ALTERED], "0", "200", sequence=2), 0),
    "a removed reference": (
        iso.statement([replace(CREDIT, servicer_reference="")], "0", "200", sequence=2),
        0,
    ),
}


@pytest.mark.parametrize("is_one_upload", [False, True], ids=["after the first is booked", "in one upload"])
@pytest.mark.parametrize("name", LATER_EXPORTS)
def test_preview_shows_as_new_only_the_credits_that_are_then_booked(bank, add, name, is_one_upload):
    later, new_credits = LATER_EXPORTS[name]
    if not is_one_upload:
        bank.receive("first.xml", STATEMENT)
    upload = zipped({"a.xml": STATEMENT, "b.xml": later})
    [statement] = preview(bank, upload)[-1].statements
    assert statement.new.credits == new_credits
    assert statement.warnings == []
    add(upload)
    bank.read_added()
    assert bank.amounts() == [20_000] * (1 + new_credits)


def test_approver_is_warned_if_a_notification_has_a_booked_amount_under_another_reference(bank, add):
    bank.configure('book_by = "camt.054"')
    bank.receive("first.xml", iso.notification([CREDIT]))
    assert add(iso.notification([CREDIT]) + b"\n").warning is None
    assert "may book entries twice" in add(iso.notification([ALTERED])).warning


def test_dry_run_changes_neither_the_journal_nor_a_folder(bank, tmp_path):
    def state():
        tables = [bank.query(f"SELECT t::text FROM connector.{table} AS t") for table in TABLES.split(", ")]
        return tables, {path: path.stat().st_mtime_ns for path in tmp_path.rglob("*")}

    file = written(bank, "w-1", "w-2")
    members = {
        "a.xml": iso.statement([CREDIT, debit("10.00", end_to_end_id="w-1")], "0", "190"),
        "b.xml": iso.status_report(file, "RJCT"),
    }
    before = state()
    assert changes(bank, zipped(members)) == {"w-1": "settles", "w-2": "fails"}
    assert state() == before


def test_preview_has_an_entry_of_an_earlier_member_that_a_later_one_proves(bank, add):
    def statement(number, opening, euros):
        credit = (f":61:2612181218C{euros},NTRFNONREF", ":86:ACME-100001")
        return mt940(f"{opening}", f"{opening + euros}", *credit, number=f"{number}")

    bank.configure('book_by = "mt940"')
    upload = zipped({"1": statement(1, 0, 25), "3": statement(3, 65, 25), "2": statement(2, 25, 40)})
    assert [member.earlier_lines for member in preview(bank, upload)] == [0, 0, 1]
    add(upload)
    bank.read_added()
    assert bank.amounts() == [2_500, 4_000, 2_500]


@pytest.mark.parametrize(
    ("member", "cause"),
    [
        (CSV, "looks like CSV: export the statement as camt.053"),
        (PDF, "looks like a PDF document: export the statement as camt.053"),
        (STRIPE, "is a payment provider's report"),
        (RETURNS, "announces returns .pacs.004.: leave it out"),
        (PAYMENT_FILE, "CstmrCdtTrfInitn is not a supported message type: export"),
        (zipped({"[Content_Types].xml": b"<Types/>"}), "looks like a spreadsheet"),
        (b"", "is empty"),
        (STATEMENT[:-40], "is not well-formed XML"),
        (STATEMENT.replace(b"UTF-8", b"idna"), "export"),
        (iso.statement([], account=iso.BUYERS), "account …5030 is not in the profile"),
        (in_one_file(STATEMENT, RETURNS), "announces returns"),
        (STATEMENT.replace(b"</Document>", RETURNS[10:]), "several kinds"),
    ],
    ids=range(12),
)
@pytest.mark.parametrize("is_packed", [False, True], ids=["alone", "beside a statement"])
def test_zip_member_without_a_preview_refuses_the_whole_upload(bank, add, member, cause, is_packed):
    with pytest.raises(CommandFailed, match=cause):
        add(zipped({"a.xml": STATEMENT, "more.zip": zipped({"b": member})}) if is_packed else member)
    bank.read_added()
    assert bank.emitted() == []


def test_mt940_with_an_injected_entry_is_refused_until_corrected(bank, add):
    bank.configure('book_by = "mt940"')
    imitated = MT940.replace(b":62F:", b":61:261218C900,00NTRFACME-100002\r\n:62F:")
    with pytest.raises(CommandFailed, match="put a space before its :61: in the file and add that"):
        add(imitated)
    add(imitated.replace(b":61:261218C900", b" :61:261218C900"))
    bank.read_added()
    assert bank.amounts() == [20_000]


def test_damaged_zip_member_refuses_the_whole_upload(add):
    packed = zipped({"a.xml": STATEMENT, "b.xml": b"second member"}, zipfile.ZIP_STORED)
    with pytest.raises(CommandFailed, match=r"member b\.xml can't be unpacked"):
        add(packed.replace(b"second", b"broken"))


@pytest.mark.parametrize(
    ("pack", "cause"),
    [
        (lambda: zipped({}), "contains no file"),
        (lambda: STATEMENT.ljust(MAX_BYTES + 1), "larger than 10 MiB: export fewer days"),
        (lambda: zipped({"a": STATEMENT.ljust(MAX_BYTES), "b": b" "}), "more than 10 MiB: export fewer days"),
        (lambda: gzip.compress(STATEMENT.ljust(MAX_BYTES + 1)), "more than 10 MiB: export fewer days"),
        (lambda: zipped(dict.fromkeys(map(str, range(1_001)), MT940)), "more than 1,000 files"),
    ],
)
def test_upload_past_a_limit_is_refused(add, pack, cause):
    with pytest.raises(CommandFailed, match=cause):
        add(pack())


def test_entries_of_all_zip_members_count_against_one_limit(add, monkeypatch):
    monkeypatch.setattr(dry_run, "MAX_ENTRIES", 3)
    days = {f"{number}.xml": iso.statement([CREDIT, CREDIT], sequence=number) for number in (1, 2)}
    with pytest.raises(CommandFailed, match="more than 3 entries: export fewer days"):
        add(zipped(days))


def test_zip_of_exactly_10_mib_is_booked(bank, add):
    padding = b"<!--" + b" " * 1_017 + b"-->"
    padded = (STATEMENT + padding * 10_000).ljust(MAX_BYTES)
    add(zipped({"a.xml": padded}))
    bank.read_added()
    assert bank.amounts() == [20_000]


@pytest.mark.parametrize(
    ("book_by", "content"),
    [("camt.053", as_report(STATEMENT)), ("camt.053", MT940), ("mt940", STATEMENT), ("camt.052", STATEMENT)],
    ids=["camt.052", "MT940", "camt.053 for MT940", "camt.053 for camt.052"],
)
def test_file_is_refused_until_the_book_by_setting_names_its_format(bank, add, book_by, content):
    bank.configure(f'book_by = "{book_by}"')
    with pytest.raises(CommandFailed, match="would book nothing, because `book_by`") as refusal:
        add(content)
    bank.configure(str(refusal.value).split("`")[3])
    add(content)
    bank.read_added()
    assert bank.amounts() == [20_000]


def test_batch_is_booked_as_its_parts_when_uploaded_with_an_itemising_notification(bank, add):
    batch = iso.Entry("30.00", batch="B", servicer_reference="B-7")
    itemised = replace(batch, parts=[("ACME-100001", "10.00"), ("ACME-100002", "20.00")])
    add(zipped({"c54.xml": iso.notification([itemised]), "c53.xml": iso.statement([batch], "0.00", "30.00")}))
    bank.read_added()
    assert bank.amounts() == [1_000, 2_000]


# In Berlin, 18 December ends at 23:00 UTC.
END_OF_DAY = datetime(2026, 12, 18, 23, tzinfo=UTC)


@pytest.mark.parametrize(
    ("book_by", "content"), [("camt.053", STATEMENT), ("mt940", MT940)], ids=["camt", "MT"]
)
def test_statement_is_refused_until_its_last_day_has_ended_at_the_bank(bank, book_by, content):
    bank.configure(f'book_by = "{book_by}"')
    with pytest.raises(Refused, match="2026-12-18, has not ended at the bank: export up to yesterday"):
        preview(bank, content, END_OF_DAY - timedelta(seconds=1))
    assert preview(bank, content, END_OF_DAY)


def test_camt_052_is_refused_unless_created_after_its_last_day(bank):
    bank.configure('book_by = "camt.052"')
    at_noon = as_report(STATEMENT)
    next_week = END_OF_DAY + timedelta(days=7)
    with pytest.raises(Refused, match=r"created before its last day.*export up to yesterday"):
        preview(bank, at_noon, next_week)
    with pytest.raises(Refused, match="does not say when it was created"):
        preview(bank, at_noon.replace(b"CreDtTm", b"Other"), next_week)
    assert preview(bank, at_noon.replace(b"18T21:00:00+01:00", b"18T23:00:01Z"), next_week)


def test_camt_053_of_a_morning_is_refused_unless_the_rest_of_the_day_comes_with_it(bank, add):
    morning, afternoon = TrueBank.with_days((10, 25)).export_intraday(DAYS[0], [9], is_numbered=True)
    with pytest.raises(CommandFailed, match="created on its last day, 2026-12-07, and ends at 09:00: export"):
        add(morning.content)
    add(zipped({"a.xml": morning.content, "b.xml": afternoon.content}))
    bank.read_added()
    assert bank.closed()[-1][1] == 13_500


def test_camt_053_that_ends_at_21_is_the_whole_day_if_created_later(bank, add):
    day = TrueBank.with_days((10, 25)).export_days(DAYS[0], DAYS[0])
    add(day.content.replace(b"T23:59:59</ToDtTm>", b"T21:00:00</ToDtTm>"))
    bank.read_added()
    assert bank.amounts() == [1_000, 2_500]


def test_day_that_has_not_ended_is_refused_only_in_production(bank, add):
    tomorrow = iso.statement([], day=datetime.now(UTC).date() + timedelta(days=1))
    bank.execute("UPDATE deployment SET production = true")
    try:
        with pytest.raises(CommandFailed, match="export up to yesterday"):
            add(tomorrow)
    finally:
        bank.execute("UPDATE deployment SET production = false")
    assert add(tomorrow).data["files"]


def statement_of(*entries):
    return iso.statement(entries)


UPLOADS = {
    "a debit": (lambda _: [statement_of(debit("10.00", end_to_end_id="w-1"))], {"w-1": "settles"}),
    "a batch debit": (
        lambda file: [statement_of(debit("30.00", batch=file))],
        {"w-1": "settles", "w-2": "settles", "w-3": "settles"},
    ),
    "a debit of another amount": (lambda _: [statement_of(debit("9.00", end_to_end_id="w-1"))], {}),
    "a notification": (
        lambda _: [iso.notification([debit("10.00", end_to_end_id="w-2")])],
        {"w-2": "settles"},
    ),
    "a return": (
        lambda _: [statement_of(iso.Entry("10.00", end_to_end_id="w-1", return_reason="AC04"))],
        {"w-1": "returns"},
    ),
    "a rejected file": (
        lambda file: [iso.status_report(file, "RJCT")],
        {"w-1": "fails", "w-2": "fails", "w-3": "fails"},
    ),
    "another program's rejection": (lambda _: [iso.status_report("SALARIES", "RJCT")], {}),
    "a hold": (lambda file: [iso.status_report(file, payments=[("w-3", "RVNM")])], {"w-3": "holds"}),
    "a rejection inside a statement's file": (
        lambda file: [in_one_file(STATEMENT, iso.status_report(file, payments=[("w-2", "RJCT")]))],
        {"w-2": "fails"},
    ),
    "a rejection, and then the debit of the rest": (
        lambda file: [
            iso.status_report(file, payments=[("w-1", "RJCT")]),
            statement_of(debit("20.00", batch=file)),
        ],
        {"w-1": "fails", "w-2": "settles", "w-3": "settles"},
    ),
}


@pytest.mark.parametrize("name", UPLOADS)
def test_preview_names_exactly_the_payments_that_the_connector_then_changes(bank, add, name):
    members_of, expected = UPLOADS[name]
    members = members_of(written(bank, "w-1", "w-2", "w-3"))
    upload = zipped({f"{9 - position}.xml": member for position, member in enumerate(members)})
    assert changes(bank, upload) == expected
    add(upload)
    bank.read_added()
    changed = bank.query("""
        SELECT ARRAY[end_to_end_id, CASE state WHEN 'settled' THEN 'settles' WHEN 'rejected' THEN 'fails'
                                               WHEN 'returned' THEN 'returns' ELSE 'holds' END]
        FROM connector.transfers WHERE state <> 'pending' OR hold_reason IS NOT NULL
    """)
    assert dict(changed) == expected


def test_rejection_after_a_booked_debit_fails_no_payment(bank, add):
    file = written(bank, "w-1", "w-2", "w-3")
    debited = statement_of(debit("30.00", batch=file))
    upload = zipped({"a.xml": debited, "b.xml": iso.status_report(file, "RJCT")})
    shown = [payment.change.value for member in preview(bank, upload) for payment in member.payments]
    add(upload)
    bank.read_added()
    assert bank.query("SELECT state FROM connector.transfers") == ["settled"] * 3
    assert shown == ["settles"] * 3


def test_upload_is_refused_whole_if_the_reader_refuses_one_statement(bank, add):
    file = written(bank, "w-1")
    bank.receive("first.xml", STATEMENT)
    revised = statement_of(debit("10.00", end_to_end_id="w-1"))
    with pytest.raises(CommandFailed, match="was read before"):
        add(zipped({"a.xml": revised, "b.xml": iso.status_report(file, "RJCT")}))
    bank.read_added()
    assert bank.state("w-1") == ("pending", None)


def test_disabling_manual_banking_refuses_new_files_but_still_books_approved_ones(bank, add):
    add(STATEMENT)
    bank.by_hand = False
    bank.configure()
    with pytest.raises(CommandFailed, match="set `by_hand = true`"):
        add(iso.statement([], sequence=2))
    bank.read_added()
    assert bank.amounts() == [20_000]


@pytest.mark.parametrize("change", ["bank profile", "signing key"])
def test_file_approved_before_a_profile_or_key_change_needs_adding_again(bank, add, change):
    add(STATEMENT)
    if change == "signing key":
        bank.signing_key = Ed25519PrivateKey.generate()
    bank.configure('charge_codes = ["805"]' if change == "bank profile" else "")
    bank.read_added()
    [sentence] = bank.query("SELECT sentence FROM connector.received_files WHERE state = 'refused'")
    assert f"another {change}" in sentence
    bank.execute("UPDATE connector.received_files SET state = 'retry'")
    bank.read_added()
    assert bank.emitted() == []
    add(STATEMENT, name="again")
    bank.read_added()
    assert bank.amounts() == [20_000]
    assert bank.query("SELECT state FROM connector.received_files") == ["read"]


def test_added_file_that_the_connector_refuses_is_removed_from_the_waiting_files(bank, add):
    add(STATEMENT)
    bank.receive("first.xml", iso.statement([CREDIT, replace(CREDIT, servicer_reference="B-2")], "0", "400"))
    bank.read_added()
    assert bank.query("SELECT state FROM connector.received_files ORDER BY received_at") == [
        "read",
        "refused",
    ]
    assert bank.query("SELECT file FROM connector.added_files") == []


def test_file_that_is_lost_with_its_folder_is_delivered_again(bank, add):
    add(STATEMENT)
    bank.delivery.deliver()
    [delivered] = bank.profile.folders.done.glob(".verified/*")
    delivered.unlink()
    bank.read_added()
    assert bank.amounts() == [20_000]


def test_added_file_needs_no_pgp_signature(bank, add):
    pgp = Pgp(key_file="ours", fingerprint="A" * 40, bank_key_file="theirs", bank_fingerprint="B" * 40)
    bank.keyring = object()
    bank.restart(pgp=pgp)
    add(STATEMENT)
    bank.read_added()
    assert bank.amounts() == [20_000]


def test_added_file_is_read_without_the_settle_delay(bank, add):
    bank.restart(folders=bank.profile.folders.model_copy(update={"settle_seconds": 3_600}))
    add(STATEMENT)
    bank.read_added()
    assert bank.amounts() == [20_000]


def test_waiting_file_is_encrypted(bank, add):
    add(STATEMENT)
    [sealed] = bank.query("SELECT sealed FROM connector.added_files")
    assert b"A Buyer" not in bytes(sealed)
