"""One operator downloads the waiting payments in Chromium, and another checks them before signing."""

from playwright.sync_api import expect

from tests.console.browser import inspect, log_in
from tests.workflow_support import iso_files as iso
from tests.workflow_support.takes import answering, connector_by_hand


def test_payment_file_is_downloaded_and_its_signer_is_warned_after_a_payout_pause(open_tab, office, tmp_path):
    with connector_by_hand(office.harness.engine, tmp_path) as connector, answering(connector):
        connector.pay("27b25d14a0c35e7f9b1d4c6e8f0a2b3c", 4_000)
        connector.pay("5c1e9a7b3d2f5048a6c8e0b2d4f61a3e", 125_050)
        ada = log_in(open_tab(office.url), office.ada)
        expect(ada.get_by_text("2 payments, in all 1,290.50 EUR")).to_be_visible()
        inspect(ada, "take-to-do")
        ada.get_by_role("link", name="Take payments to the bank").click()
        inspect(ada, "take-bank")
        ada.get_by_role("button", name="Take the payments").click()
        expect(ada.get_by_role("heading", name="Your payment files")).to_be_visible()
        inspect(ada, "take-files")
        with ada.expect_download() as download:
            ada.get_by_role("button", name="Download").click()
        [file] = connector.kept.names()
        assert download.value.suggested_filename == f"{file}.xml"
        assert download.value.path().read_bytes() == connector.kept.path(file).read_bytes()

        ben = log_in(open_tab(office.url), office.ben)
        ben.get_by_role("link", name="Bank", exact=True).click()
        ben.get_by_role("link", name=file).click()
        expect(ben.get_by_role("alert")).to_have_count(0)
        inspect(ben, "take-signer")
        ben.get_by_role("button", name="Show payees and accounts").click()
        expect(ben.get_by_role("cell", name=iso.BUYERS)).to_have_count(2)
        inspect(ben, "take-payees")

        connector.execute(
            "INSERT INTO payout_pauses (shop_id, paused_by, reason) VALUES ('*', 'sam', 'fraud')"
        )
        ben.get_by_role("link", name=file).click()
        expect(ben.get_by_role("alert")).to_contain_text("Do not sign this file.")
        inspect(ben, "take-do-not-sign")
        ben.get_by_role("link", name="Bank", exact=True).click()
        expect(ben.get_by_role("alert")).to_contain_text(f"Do not sign {file}.")
        inspect(ben, "take-paused")
