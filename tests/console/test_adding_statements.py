"""Two operators add a statement in Chromium."""

from contextlib import closing

import pytest
from playwright.sync_api import expect

from tests.console.browser import inspect, log_in
from tests.workflow_support import iso_files as iso
from tests.workflow_support.by_hand import BankByHand, zipped
from tests.workflow_support.iso_connector import written

PAYOUT = "0192b7c1e4a07d3f9c5b2a8e6f104d77"
REFUSED_PAYOUT = "0192b7c1e4a07d3f9c5b2a8e6f104e88"


@pytest.fixture
def bank(office, tmp_path):
    bank = BankByHand.in_folder(office.harness.engine, tmp_path)
    with closing(bank.kept), bank.answering():
        yield bank


def add(tab, name, content):
    tab.get_by_label("File").set_input_files({"name": name, "mimeType": "", "buffer": content})
    tab.get_by_label("Reason").fill("Up to yesterday")
    tab.get_by_role("button", name="Review").click()
    tab.get_by_role("button", name="Add a statement").click()


def test_statement_is_booked_after_a_second_operator_compares_and_approves_it(office, bank, open_tab):
    file = written(bank, PAYOUT, REFUSED_PAYOUT)
    entries = [
        iso.Entry("120.00", text=["ACME-100001"]),
        iso.Entry("80.00", text=["Order ACME-100002, <b>thank you</b>"]),
        iso.Entry("10.00", "DBIT", end_to_end_id=PAYOUT, code="PMNT/ICDT/ESCT", payee=iso.BUYERS),
    ]
    members = {
        "2026-12-18.xml": iso.statement(entries, "0.00", "190.00"),
        "status.xml": iso.status_report(file, payments=[(REFUSED_PAYOUT, "RJCT")]),
    }
    ada = log_in(open_tab(office.url), office.ada)
    ada.goto("/bank")
    ada.get_by_role("link", name="Add a statement").click()
    inspect(ada, "add-statement")
    add(ada, "Umsätze.csv", b"Buchungstag;Betrag;Text\n18.12.2026;120,00;ACME-100001\n")
    expect(ada.get_by_role("alert")).to_contain_text("looks like CSV")
    inspect(ada, "add-statement-refused")
    add(ada, "Kontoauszug.zip", zipped(members))
    expect(ada.get_by_text("You cannot approve your own proposal.")).to_be_visible()
    bank.read_added()
    assert bank.emitted() == []

    ben = log_in(open_tab(office.url), office.ben)
    ben.goto(ada.url)
    expect(ben.get_by_text("200.00 EUR in 2 entries", exact=True)).to_be_visible()
    expect(ben.get_by_text(f"10.00 EUR, payment {REFUSED_PAYOUT} (AC04)")).to_be_visible()
    inspect(ben, "statement-proposal")
    with ben.context.expect_page() as opened:
        ben.get_by_role("button", name="Show the entries").click()
    expect(opened.value.get_by_text("Order ACME-100002, <b>thank you</b>")).to_be_visible()
    inspect(opened.value, "statement-entries")
    ben.get_by_label("Your password").fill(office.ben.password)
    ben.get_by_role("button", name="Approve and book the statements").click()
    expect(ben.get_by_text("is approved and executed")).to_be_visible()
    bank.read_added()
    assert bank.amounts() == [12_000, 8_000, 1_000]
    ben.goto("/bank")
    inspect(ben, "statement-added")


def test_operator_dismisses_a_refused_file(office, bank, open_tab):
    bank.receive("Auszug.pdf", b"%PDF-1.7")
    ada = log_in(open_tab(office.url), office.ada)
    ada.goto("/bank/file?id=Auszug.pdf")
    inspect(ada, "refused-file")
    ada.get_by_role("link", name="Dismiss it").click()
    ada.get_by_label("Reason").fill("Not a statement")
    ada.get_by_role("button", name="Review").click()
    ada.get_by_role("button", name="Dismiss a refused bank file").click()
    ada.goto("/bank/file?id=Auszug.pdf")
    expect(ada.get_by_text("Dismissed", exact=True)).to_be_visible()
