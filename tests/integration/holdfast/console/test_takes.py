"""Operators download waiting payments as a file ("take" them) in the console and on the command line."""

import json
import stat
from concurrent.futures import ThreadPoolExecutor

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from sqlalchemy import Engine, event

from banks.iso20022.added.delivery import Delivery
from holdfast.cli.app import main
from holdfast.office.bank import taking_pages as taking
from tests.integration.holdfast.console.office import text_of, value_of
from tests.workflow_support import iso_files as iso
from tests.workflow_support.by_hand import answering_dry_runs
from tests.workflow_support.events import fresh
from tests.workflow_support.takes import answering, connector_by_hand


@pytest.fixture
def connector(office, tmp_path):
    with connector_by_hand(office.harness.engine, tmp_path) as connector:
        connector.pay(fresh("w"), 4_000, type="iban", iban=iso.BUYERS, holder_name="Zoe Seller")
        yield connector


@pytest.fixture
def file(connector, ada):
    """The id of a file that ada has taken."""
    with answering(connector):
        ada.submit("/bank/take")
    [file] = connector.kept.names()
    return file


def resolve(office, ada, ben, file, outcome):
    form = {"outcome": outcome, "evidence": "the portal", "why": "not at the bank"}
    proposal = ada.run(f"/actions/bank-files-resolve?file={file}", **form)
    return lambda: ben.approve(proposal.url.params["id"], office.ben.password)


def test_only_finance_sees_the_button_to_take_the_listed_waiting_payments(connector, ada, sam):
    connector.pay("w-2", 10_000)
    overview = ada.read("/")
    assert "2 payments, in all 140.00 EUR" in overview
    assert "15:00 (Europe/Berlin)" in overview
    assert "Take the payments" in overview
    assert "Take the payments" not in sam.read("/")


def test_taking_payments_requires_the_finance_role(connector, sam):
    with answering(connector):
        response = sam.submit("/bank/take")
    assert "needs the role finance" in response.text
    assert connector.kept.names() == set()


def test_only_the_operator_who_requested_a_payment_file_can_download_it(office, connector, file, ada, ben):
    first = ada.submit(f"/bank/download?id={file}")
    with office.logged_in(office.ada) as later:
        second = later.submit(f"/bank/download?id={file}")
    assert first.content == connector.kept.path(file).read_bytes()
    assert first.headers["content-disposition"] == f'attachment; filename="{file}.xml"'
    assert "no-store" in first.headers["cache-control"]
    assert second.content == first.content
    assert ben.submit(f"/bank/download?id={file}").status_code == 404


def test_payment_file_download_after_a_console_restart_returns_404_and_suggests_resending(office, file):
    with office.another_console() as url, office.logged_in(office.ada, url) as ada:
        response = ada.submit(f"/bank/download?id={file}")
    assert response.status_code == 404
    assert "resend" in response.text


def test_slowly_written_payment_file_appears_after_a_reload(connector, ada, monkeypatch):
    monkeypatch.setattr(taking, "_WAIT_SECONDS", 0)
    assert "still being written" in ada.submit("/bank/take").text
    monkeypatch.undo()
    with answering(connector):
        # It is answered after the first.
        ada.submit("/bank/take")
    [file] = connector.kept.names()
    assert file in ada.read("/bank/taken")


def test_viewing_payee_accounts_needs_the_finance_role_and_is_logged(connector, file, ben, sam):
    page = ben.read(f"/bank/file?id={file}")
    assert f"File id {file} Payments 1 Sum 40.00 EUR" in page
    assert iso.BUYERS not in page
    with answering(connector):
        shown = ben.submit(f"/bank/payees?id={file}")
        refused = sam.submit(f"/bank/payees?id={file}")
    assert iso.BUYERS in shown.text
    assert "Zoe Seller" in shown.text
    assert "needs the role finance" in refused.text
    assert "Bank file payees shown" in ben.read("/activity")


def test_signer_is_warned_until_an_added_statement_is_decided(connector, file, ada, ben):
    delivery = Delivery(connector.engine, connector.profile, Ed25519PrivateKey.generate())
    delivery.publish_terms()
    connector.execute("UPDATE connector.payment_files SET created_at = created_at - interval '1 day'")
    export = {"upload": ("export.xml", iso.statement([], "0.00", "0.00"))}
    review = ada.post("/actions/bank-files-add", data={"csrf": ada.csrf, "why": "daily"}, files=export)
    with answering_dry_runs(connector.engine, connector.profile, connector.vault, delivery):
        assert ada.submit("/confirm", token=value_of(review, "token")).status_code == 200
    page = ben.read(f"/bank/file?id={file}")
    assert "may show it as paid: export.xml. Have that statement approved or rejected" in page

    connector.execute("UPDATE proposals SET state = 'rejected' WHERE state = 'proposed'")
    assert "Do not sign" not in ben.read(f"/bank/file?id={file}")


def test_taken_files_page_looks_once_for_a_debit_that_may_have_paid_it(connector, file, ben):
    [day] = connector.query("SELECT execution_day FROM connector.payment_files")
    debit = iso.Entry("15.00", "DBIT", batch=file, code="PMNT/ICDT/ESCT", day=day)
    connector.receive("day.xml", iso.statement([debit], "40.00", "25.00", day=day))
    statements = []

    def note(_connection, _cursor, statement, *_):
        statements.append(statement)

    event.listen(Engine, "before_cursor_execute", note)
    try:
        page = ben.read(f"/bank/file?id={file}")
    finally:
        event.remove(Engine, "before_cursor_execute", note)
    assert "so the bank may have paid it already" in page
    assert "A debit of 15.00 EUR" in page
    assert sum("AS debits WHERE account" in statement for statement in statements) == 1


def test_cancelled_file_warns_against_signing_and_cannot_be_downloaded(office, file, ada, ben):
    approve = resolve(office, ada, ben, file, "cancel")
    approve()
    page = ben.read(f"/bank/file?id={file}")
    assert page.index("Do not sign this file. It is cancelled.") < page.index("File to the bank")
    assert ada.submit(f"/bank/download?id={file}").status_code == 409


def test_stale_cancel_proposal_does_not_cancel_a_resent_payment(office, connector, file, ada, ben):
    approve_cancel = resolve(office, ada, ben, file, "cancel")
    approve_resend = resolve(office, ada, ben, file, "resend")
    approve_resend()
    connector.write()
    with answering(connector):
        ben.submit("/bank/take")
    approve_cancel()
    connector.write()
    assert connector.query("SELECT state FROM connector.transfers") == ["pending"]


def test_take_command_saves_files_readable_only_by_their_owner(
    office, connector, tmp_path, monkeypatch, capsys
):
    monkeypatch.setenv("HOLDFAST_DATABASE_URL", office.ben.url)
    with answering(connector):
        assert main(["bank", "files", "take", str(tmp_path / "downloads"), "--json"]) == 0
    [path] = (tmp_path / "downloads").iterdir()
    output = capsys.readouterr().out
    [saved] = json.loads(output[output.index("[\n") :])
    assert saved["amount"] == 4_000
    assert path.read_bytes() == connector.kept.path(saved["file"]).read_bytes()
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert main(["bank", "files", "take", str(tmp_path / "downloads")]) == 1
    assert "no payment waits" in capsys.readouterr().err


def test_take_command_leaves_payments_waiting_if_it_cannot_save(
    office, connector, tmp_path, monkeypatch, capsys
):
    monkeypatch.setenv("HOLDFAST_DATABASE_URL", office.ben.url)
    assert main(["bank", "files", "take", str(tmp_path / "bank.toml" / "downloads")]) == 1
    assert "nothing was taken" in capsys.readouterr().err
    assert connector.query("SELECT request_id FROM connector.file_requests") == []


@pytest.fixture
def taker(office):
    """Ada, at a console that remembers no take of an earlier test."""
    with office.another_console() as url, office.logged_in(office.ada, url) as ada:
        yield ada


@pytest.mark.parametrize("clicks_at_once", [1, 2])
def test_second_click_on_take_shows_the_first_clicks_file(connector, taker, clicks_at_once):
    token = value_of(taker.get("/bank"), "token")
    with answering(connector), ThreadPoolExecutor(clicks_at_once) as clicks:
        pages = [*clicks.map(lambda _: text_of(taker.submit("/bank/take", token=token)), range(2))]
    [file] = connector.kept.names()
    for page in pages:
        assert file in page
        assert "Your last take" not in page


def test_take_from_another_page_says_that_it_has_no_file(connector, taker):
    tokens = [value_of(taker.get("/bank"), "token") for _ in range(2)]
    with answering(connector):
        *_, second = [taker.submit("/bank/take", token=token) for token in tokens]
    assert "Your last take has no file" in text_of(second)


def test_pause_after_a_take_names_the_file_that_must_not_be_signed(office, connector, file, ada):
    assert "Do not sign" not in ada.read("/bank")
    done = ada.run("/actions/pause", why="a theft")
    office.harness.execute("DELETE FROM payout_pauses")
    assert f"Do not sign {file}." in text_of(done)


def test_paid_file_says_so_and_cannot_be_downloaded(connector, file, ada):
    debit = iso.Entry("40.00", "DBIT", batch=file, code="PMNT/ICDT/ESCT")
    connector.receive("day.xml", iso.statement([debit], "40.00", "0.00"))
    page = ada.read(f"/bank/file?id={file}")
    assert f"{file} Paid" in page
    assert "The bank has paid this file." in page
    assert "Do not sign" not in page
    assert "Do not upload" not in ada.read("/bank/taken")
    assert ada.submit(f"/bank/download?id={file}").status_code == 409
