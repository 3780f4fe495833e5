"""Banking by hand, in Chromium: the to-do list asks for the last statement, and suspense names a payer."""

from contextlib import closing

from playwright.sync_api import expect

from banks.iso20022.statements.payers import answer_payer_requests
from tests.console.browser import inspect, log_in
from tests.integration.holdfast.console.chores import a_credit
from tests.workflow_support import iso_files as iso
from tests.workflow_support.by_hand import BankByHand, repeating
from tests.workflow_support.takes import connector_by_hand


def test_quiet_days_are_asked_for_until_an_operator_answers(office, open_tab, tmp_path):
    harness = office.harness
    with connector_by_hand(harness.engine, tmp_path) as connector:
        harness.execute("INSERT INTO banks (bank_id) VALUES ('haus') ON CONFLICT DO NOTHING")
        harness.execute(
            """INSERT INTO bank_accounts (bank_id, account_key, account, currency, purpose, is_iban, added_at)
               VALUES ('haus', :account, :account, 'EUR', 'clients', true, now() - interval '6 days')""",
            account=iso.OURS,
        )
        ada = log_in(open_tab(office.url), office.ada)
        inspect(ada, "statement-overview")
        ada.get_by_role("link", name="Add the bank's statement").click()
        expect(ada.get_by_role("link", name="Add a statement")).to_be_visible()
        expect(ada.get_by_role("link", name="It had no entries")).to_have_count(0)

        connector.execute("UPDATE connector.calendars SET every_business_day = false")
        ada.reload()
        inspect(ada, "statement-to-do")
        ada.get_by_role("link", name="It had no entries").click()
        inspect(ada, "statement-quiet")
        ada.get_by_label("Reason").fill("The online banking shows none")
        ada.get_by_role("button", name="Review").click()
        ada.locator("#confirm").click()
        expect(ada.get_by_role("status")).to_contain_text("had no entries")
        ada.goto("/")
        expect(ada.get_by_role("link", name="Add the bank's statement")).to_have_count(0)


def test_only_finance_sees_the_payers_name(office, open_tab, tmp_path):
    harness = office.harness
    with closing((bank := BankByHand.in_folder(harness.engine, tmp_path)).kept):
        bank.add(harness, iso.statement([iso.Entry("12.00", text=["Bestellung o-1002"])], "0.00", "12.00"))
        bank.read_added()
        [line] = [data["statement_line"] for data in bank.emitted()]
        harness.execute("UPDATE connector.journal SET bank_id = 'sim'")
        a_credit(harness, line, 1_200, text="Bestellung o-1002")
        path = f"/suspense?id={line}"
        with repeating(lambda: answer_payer_requests(harness.engine, bank.vault)):
            with office.logged_in(office.sam) as sam:
                assert "payer's name" not in sam.read(path)
                refused = sam.submit(f"/suspense/payer?bank=sim&id={line}")
                assert "needs the role finance" in refused.text
            ada = log_in(open_tab(office.url), office.ada)
            ada.goto(path)
            inspect(ada, "payer-suspense")
            ada.get_by_role("button", name="Show the payer's name").click()
            expect(ada.get_by_text("A Buyer", exact=True)).to_be_visible()
            inspect(ada, "payer")
    assert harness.execute("SELECT operator FROM operator_actions WHERE action = 'payer_viewed'") == [
        ("ada",)
    ]
    for table in ("proposals", "operator_actions", "connector.payer_requests"):
        assert not harness.execute(f"SELECT 1 FROM {table} AS t WHERE CAST(t AS text) LIKE '%A Buyer%'")
