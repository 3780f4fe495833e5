"""Two operators add a bank's files: on the command line and in the console, under their own logins."""

import tempfile
from contextlib import closing
from dataclasses import replace
from datetime import date

import pytest
from sqlalchemy import text
from sqlalchemy.exc import ProgrammingError

from accounting.actions.fields import RawFile
from banks.iso20022.added.members import MAX_BYTES
from holdfast.office.bank.files.adding_commands import AddBankFiles
from tests.integration.holdfast.approvals.staff import KEY, is_stored, logged
from tests.integration.holdfast.console.office import Browser, text_of, value_of
from tests.workflow_support import iso_files as iso
from tests.workflow_support.by_hand import BankByHand, zipped
from tests.workflow_support.iso_connector import written
from tests.workflow_support.schemas import group_roles
from tests.workflow_support.statement_files import OTHER_BUYER
from tests.workflow_support.true_bank import DAYS, Ids, TrueBank

TEXT = "ACME-100001 <script>alert(1)</script> from Erika Mustermann"
CREDIT = iso.Entry("200.00", text=[TEXT], servicer_reference="B-1")
STATEMENT = iso.statement([CREDIT], "0.00", "200.00")
EXPORT = zipped({"2026-12-18.xml": STATEMENT})
FORM = "/actions/bank-files-add"


@pytest.fixture
def bank(staff, tmp_path):
    bank = BankByHand.in_folder(staff.harness.engine, tmp_path)
    with bank.answering():
        yield bank
    bank.kept.close()


@pytest.fixture
def propose(staff, bank, tmp_path):
    def propose(content=EXPORT, who=staff.ada):
        (tmp_path / "export.zip").write_bytes(content)
        return staff.propose(who, "bank", "files", "add", tmp_path / "export.zip")[0]

    return propose


def approve(staff, number, who=None):
    return staff.run(who or staff.ben, "proposal", "approve", number)


def upload(browser, content, name="export.zip"):
    return browser.post(FORM, data={"csrf": browser.csrf, "why": "daily"}, files={"upload": (name, content)})


def test_uploaded_file_is_booked_only_after_another_finance_operator_approves(staff, bank, propose):
    number = propose()
    assert "your own" in approve(staff, number, staff.ada).err
    assert "takes the role finance" in approve(staff, number, staff.sam).err
    bank.read_added()
    assert bank.emitted() == []
    assert approve(staff, number).exit_code == 0
    bank.read_added()
    assert bank.booked() == [(20_000, "ACME-100001")]
    assert staff.unapproved() == set()


def test_support_can_add_a_statement_for_a_finance_operator_to_approve(staff, bank, propose):
    assert approve(staff, propose(who=staff.sam)).exit_code == 0
    bank.read_added()
    assert bank.booked() == [(20_000, "ACME-100001")]


def test_rejected_file_is_erased_and_books_nothing(staff, bank, propose):
    number = propose()
    assert staff.run(staff.ben, "proposal", "reject", number).exit_code == 0
    bank.read_added()
    assert bank.emitted() == []
    assert staff.harness.value("SELECT sealed FROM proposals WHERE proposal_id = :id", id=number) is None


def test_same_zip_added_again_books_nothing(staff, bank, propose, tmp_path):
    first = propose()
    second = propose(who=staff.ben)
    assert approve(staff, first).exit_code == 0
    assert "was added before" in approve(staff, second, staff.ada).out
    bank.read_added()
    assert "was added before" in staff.run(staff.ada, "bank", "files", "add", tmp_path / "export.zip").out
    bank.read_added()
    assert bank.amounts() == [20_000]


def test_approver_sees_every_zip_member_and_payment(staff, bank, propose):
    file = written(bank, "w-1", "w-2")
    debit = iso.Entry("10.00", "DBIT", end_to_end_id="w-1", code="PMNT/ICDT/ESCT")
    members = {f"{number}.xml": iso.statement([], sequence=number) for number in range(2, 30)}
    members["last.xml"] = iso.statement([CREDIT, debit], "0.00", "190.00")
    members["status.xml"] = iso.status_report(file, payments=[("w-2", "RJCT")])
    shown = staff.run(staff.ben, "proposal", "show", propose(zipped(members))).out
    assert shown.count("Statement of 2026-12-18:") == 29
    assert f"Account: {iso.OURS}" in shown
    assert "Credits: 200.00 EUR in 1 entry" in shown
    assert "Closing balance: 190.00 EUR" in shown
    assert "Settles: 10.00 EUR, payment w-1" in shown
    assert "Fails: 10.00 EUR, payment w-2 (AC04)" in shown


def test_approver_sees_statements_in_the_order_of_their_days(staff, propose):
    members = {
        "10.xml": iso.statement([], day=date(2026, 12, 18), sequence=10),
        "9.xml": iso.statement([], day=date(2026, 12, 17), sequence=9),
    }
    shown = staff.run(staff.ben, "proposal", "show", propose(zipped(members))).out
    assert shown.index("Statement of 2026-12-17") < shown.index("Statement of 2026-12-18")


def test_proposed_entries_are_shown_only_to_finance_logged_and_not_stored(staff, propose, monkeypatch):
    monkeypatch.delenv(KEY)
    number = propose()
    assert "Mustermann" not in staff.run(staff.ben, "proposal", "show", number).out
    assert "needs the role finance" in staff.run(staff.sam, "proposal", "show", number, "--entries").err
    [entry] = staff.run(staff.ben, "proposal", "show", number, "--entries", "--json").json["entries"]
    assert entry["amount"] == 20_000
    assert entry["account"] == iso.BUYERS
    assert entry["references"] == ["ACME-100001"]
    assert entry["text"] == TEXT
    assert logged(staff, "proposed_entries_viewed")[-1] == ("ben", f"proposal {number}")
    assert approve(staff, number).exit_code == 0
    assert "is done" in staff.run(staff.ben, "proposal", "show", number, "--entries").err
    for personal in ("Mustermann", "A Buyer", iso.BUYERS, "ACME-100001"):
        assert not is_stored(staff, personal)


def test_payers_text_cannot_control_the_terminal_or_the_page(staff, propose):
    number = propose(iso.statement([replace(CREDIT, text=[f"\x9b2J\u202e{TEXT}"])], "0.00", "200.00"))
    printed = staff.run(staff.ben, "proposal", "show", number, "--entries").out
    page = staff.browser(staff.ben).submit(f"/proposal/entries?id={number}").text
    assert "Mustermann" in printed
    assert "\x9b" not in printed
    assert "&lt;script&gt;" in page
    assert "\u202e" not in page


def test_approval_is_refused_if_the_profile_changed_since_the_preview(staff, bank, propose):
    number = propose()
    bank.configure("ignore_separators = true")
    assert "profile has changed" in staff.run(staff.ben, "proposal", "show", number, "--entries").err
    assert "profile has changed" in approve(staff, number).err
    bank.read_added()
    assert bank.emitted() == []


def test_approval_is_refused_if_the_file_would_settle_an_unpreviewed_payment(staff, bank, propose):
    bank.pay("w-1")
    debit = iso.Entry("10.00", "DBIT", end_to_end_id="w-1", code="PMNT/ICDT/ESCT")
    number = propose(iso.statement([debit], "10.00", "0.00"))
    bank.write()
    assert "now settles payment w-1" in approve(staff, number).err
    bank.read_added()
    assert bank.state("w-1") == ("pending", None)


def test_altered_copy_of_an_approved_statement_is_not_booked(staff, bank, propose):
    true = propose()
    altered = propose(iso.statement([replace(CREDIT, servicer_reference="B-2")], "0", "200", sequence=2))
    assert approve(staff, true).exit_code == 0
    assert "stays open" in approve(staff, altered).err
    bank.read_added()
    assert approve(staff, altered).exit_code == 0
    bank.read_added()
    assert bank.amounts() == [20_000]


def test_approver_sees_what_is_new_what_is_booked_and_what_is_missing(staff, bank, propose):
    true_bank = TrueBank.with_days((10,), (20,), (30,), (40, -5), (50,))
    monday, _, _, thursday, friday = DAYS
    for day in (monday, thursday):
        bank.send(true_bank.export_days(day, day).content)
    number = propose(true_bank.export_days(thursday, friday, ids=Ids.NONE).content)
    shown = staff.run(staff.ben, "proposal", "show", number).out
    assert "Credits: 90.00 EUR in 2 entries" in shown
    assert "New: credits of 50.00 EUR in 1 entry" in shown
    assert "Already booked: credits of 40.00 EUR in 1 entry; debits of 5.00 EUR in 1 entry" in shown
    assert "Missing before it: 2026-12-08 to 2026-12-09" in shown
    entries = staff.run(staff.ben, "proposal", "show", number, "--entries", "--json").json["entries"]
    assert [entry["amount"] for entry in entries] == [5_000]


def test_approver_is_warned_of_a_debit_that_names_another_account(staff, bank, propose):
    written(bank, "w-1")
    debit = iso.Entry("10.00", "DBIT", end_to_end_id="w-1", code="PMNT/ICDT/ESCT", payee=OTHER_BUYER)
    shown = staff.run(staff.ben, "proposal", "show", propose(iso.statement([debit], "10", "0"))).out
    assert "Warning: the debit of payment w-1 names another account" in shown
    assert bank.query("SELECT file FROM connector.payee_mismatches") == []


def test_approval_is_refused_if_the_reader_would_now_refuse_the_file(staff, bank, propose):
    number = propose(TrueBank.with_days((10,)).export_days(DAYS[0], DAYS[1]).content)
    bank.send(TrueBank.with_days((11,)).export_days(DAYS[0], DAYS[0]).content)
    assert "lacks entries that are booked" in approve(staff, number).err
    bank.read_added()
    assert bank.query("SELECT state FROM connector.received_files") == ["read"]


def test_approval_is_refused_if_the_file_would_book_more_than_was_shown(staff, bank, propose):
    bank.receive("earlier.xml", STATEMENT)
    number = propose(STATEMENT + b"\n")
    bank.execute("TRUNCATE connector.lines, connector.statements, connector.extracts CASCADE")
    assert "now books more than was shown" in approve(staff, number).err


def test_other_requests_are_executed_while_an_upload_waits_for_the_connector(staff, tmp_path):
    bank = BankByHand.in_folder(staff.harness.engine, tmp_path)
    with closing(bank.kept):
        bank.receive("a.pdf", b"%PDF-1.7")
        waiting = staff.operator(staff.ada).submit(AddBankFiles(upload=RawFile.of("a.zip", EXPORT)))
        assert staff.run(staff.ada, "bank", "files", "dismiss", "a.pdf").exit_code == 0
        assert staff.state_of(waiting) == "given"
        bank.execute("UPDATE connector.previews SET asked_at = asked_at - interval '3 minutes'")
        assert "connector has not read the file" in staff.operator(staff.ada).wait(waiting).complained


def test_approval_is_refused_if_it_would_add_an_unpreviewed_zip_member(staff, bank, propose):
    bank.receive("earlier.xml", STATEMENT)
    number = propose(zipped({"a.xml": STATEMENT, "b.xml": iso.statement([], sequence=2)}))
    bank.execute("DELETE FROM connector.received_files")
    assert "the proposal does not show" in approve(staff, number).err


@pytest.mark.parametrize(
    ("statement", "allowed"),
    [
        (
            "INSERT INTO connector.added_files (sha256, file, terms_digest, sealed) VALUES ('', 'a', '', '')",
            {"approvals", "bank"},
        ),
        ("UPDATE connector.added_files SET sealed = ''", {"bank"}),
        ("INSERT INTO connector.previews (name, answer) SELECT '', '' WHERE false", {"bank"}),
        ("UPDATE connector.previews SET answer = ''", {"bank"}),
        ("SELECT answer FROM connector.previews", {"approvals", "bank"}),
        ("DELETE FROM connector.lines", {"bank"}),
        ("UPDATE connector.reading_terms SET public_key = ''", {"bank"}),
        ("INSERT INTO connector.reading_terms VALUES (true, '{}', '') ON CONFLICT DO NOTHING", {"bank"}),
        ("UPDATE proposals SET sealed = NULL, effect = NULL WHERE false", {"approvals"}),
    ],
)
def test_no_operator_login_can_write_the_connectors_input_tables(staff, statement, allowed):
    def may_run(role):
        with staff.harness.engine.connect() as connection:
            connection.execute(text(f"SET LOCAL ROLE {role}"))
            try:
                connection.execute(text(statement))
            except ProgrammingError:
                return False
            return True

    assert {process for process, role in group_roles().items() if may_run(role)} == allowed


def test_console_passes_on_a_files_exact_bytes(staff, bank):
    exported = STATEMENT.replace(b"\n", b"\r\n").replace(b"Erika", b"Zo\xeb\r\n--") + b"\r\n\r"
    exported = exported.replace(b"UTF-8", b"ISO-8859-1")
    ada = staff.browser(staff.ada)
    review = upload(ada, exported, name='März "1".xml')
    proposal = ada.submit("/confirm", token=value_of(review, "token"))
    assert "200.00 EUR in 1 entry" in text_of(proposal)
    staff.browser(staff.ben).approve(proposal.url.params["id"], staff.ben.password)
    bank.read_added()
    [read] = bank.profile.folders.done.glob("*.xml")
    assert read.read_bytes() == exported


@pytest.mark.usefixtures("bank")
def test_console_shows_a_refusal_on_the_form(staff):
    ada = staff.browser(staff.ada)
    refused = ada.submit("/confirm", token=value_of(upload(ada, b"%PDF-1.7", "Auszug.pdf"), "token"))
    assert refused.status_code == 422
    assert "Auszug.pdf: looks like a PDF document: export the statement as camt.053" in text_of(refused)


def test_oversized_file_is_refused_with_a_remedy(staff, tmp_path):
    (tmp_path / "large").write_bytes(large := bytes(MAX_BYTES + 20_000))
    assert "export fewer days" in staff.run(staff.ada, "bank", "files", "add", tmp_path / "large").err
    assert "larger than 10 MiB: export fewer days" in text_of(upload(staff.browser(staff.ada), large))


def test_largest_upload_reaches_no_disk(staff, monkeypatch, tmp_path):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))
    assert upload(staff.browser(staff.ada), bytes(MAX_BYTES)).status_code == 200


def test_upload_requires_a_login_and_the_forms_csrf_token(staff):
    ada = staff.browser(staff.ada)
    files = {"upload": ("a.xml", STATEMENT)}
    with Browser(staff.office.url) as stranger:
        assert upload(stranger, bytes(MAX_BYTES + 20_000)).url.path == "/login"
    assert ada.post(FORM, data={"why": "daily"}, files=files).status_code == 403
    assert ada.post("/actions/pause", files={"upload": ("a", bytes(20_000))}).status_code == 413
    assert "File: fill it in" in text_of(ada.submit(FORM, why="daily"))


@pytest.mark.parametrize(
    "body", [b"", b"--b\r\nContent-Disposition: form-data; name=why\r\n\r\ncut", b"--b\r\nno end\r\n--b--"]
)
def test_incomplete_upload_is_refused(staff, body):
    headers = {"content-type": "multipart/form-data; boundary=b"}
    assert staff.browser(staff.ada).post(FORM, content=body, headers=headers).status_code == 400
