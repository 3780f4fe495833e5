"""Two operators assign a debit without our ids to its payment file, in Chromium."""

from playwright.sync_api import expect

from tests.console.browser import inspect, log_in
from tests.integration.command_support.file_debits import add_debit_without_ids, add_submitted_file


def test_two_operators_match_a_debit_to_one_of_several_payment_files(open_tab, office):
    harness = office.harness
    other, _ = add_submitted_file(harness, 12_345)
    file, payment = add_submitted_file(harness, 12_345)
    line = add_debit_without_ids(harness, 12_345)
    ada = log_in(open_tab(office.url), office.ada)
    ada.get_by_role("link", name="Match bank entries").click()
    entry = ada.get_by_role("article").filter(has_text=line)
    expect(entry).to_contain_text(other)
    inspect(ada, "debit-suspense")
    entry.locator(f"a[href*='suspense-match-file'][href*='{file}']").click()
    ada.get_by_label("Reason").fill("The bank's letter of today")
    inspect(ada, "debit-form")
    ada.get_by_role("button", name="Review").click()
    ada.locator("#confirm").click()
    expect(ada.get_by_text("You cannot approve your own")).to_be_visible()

    ben = log_in(open_tab(office.url), office.ben)
    ben.goto(ada.url)
    expect(ben.get_by_text("Other payment files that fit this debit: 1.")).to_be_visible()
    inspect(ben, "debit-proposal")
    ben.get_by_label("Your password").fill(office.ben.password)
    ben.locator("#approve").click()
    expect(ben.get_by_role("status")).to_contain_text("approved and executed")
    decided = "SELECT statement_line, message_id, end_to_end_ids FROM connector.payment_decisions"
    assert harness.execute(decided) == [(line, file, [payment])]
