"""
Two operators exchange bank files manually in Chromium, from the first statement to the first payment file
after a restore.

A `site` is the installation with its shop. It has `shop_id`, `sell`, `withdraw`, `wait_for_event`, `count`
and `check_books`. The sellers `s-1` and `s-2` are enrolled, with the accounts below.
"""

import re

from playwright.sync_api import expect

from tests.console.browser import inspect, log_in
from tests.workflow_support.child_processes import wait_until

FIRST_ACCOUNT = "DE89370400440532013000"
SECOND_ACCOUNT = "DE02100500000054540402"
# The business days that the steps end at the bank.
BANK_DAYS = 4
TIMEOUT_SECONDS = 180


def submit(tab, button):
    """Send a request. The console waits only seconds for `approvals`, and then asks for a reload."""
    with tab.expect_navigation(timeout=TIMEOUT_SECONDS * 1000):
        tab.locator(button).click(timeout=TIMEOUT_SECONDS * 1000)

    def has_outcome():
        if not tab.get_by_text("It is not executed yet, and stays queued.").count():
            return True
        tab.reload()
        return False

    wait_until(has_outcome, "the request is executed", timeout_s=TIMEOUT_SECONDS, poll_seconds=1)


class Operators:
    """
    Ada proposes and downloads payment files; Ben approves and signs. Each has a `login`, `password` and
    `url`.
    """

    def __init__(self, open_tab, ada, ben, *, inspects=False):
        self.ada = log_in(open_tab(ada.url), ada)
        self.ben = log_in(open_tab(ben.url), ben)
        self._passwords = {self.ada: ada.password, self.ben: ben.password}
        self._inspects = inspects

    def check_screen(self, tab, name):
        if self._inspects:
            inspect(tab, f"by-hand-{name}")

    def wait_for_text(self, path, text):
        def is_shown():
            self.ada.goto(path)
            return self.ada.get_by_text(text).count()

        def read_page():
            return self.ada.locator("main").inner_text()

        wait_until(is_shown, f"{path} shows {text}", log=read_page, timeout_s=TIMEOUT_SECONDS, poll_seconds=1)

    def confirm(self, reason):
        ada = self.ada
        ada.get_by_label("Reason").last.fill(reason)
        ada.get_by_role("button", name="Review").click()
        expect(ada.locator("#confirm")).to_be_visible()
        if ada.get_by_label("Your password").count():
            ada.get_by_label("Your password").fill(self._passwords[ada])
        submit(ada, "#confirm")

    def send_export(self, export, name="export.zip"):
        self.ada.goto("/bank")
        self.ada.get_by_role("link", name="Add a statement").click()
        self.ada.get_by_label("File").set_input_files({"name": name, "mimeType": "", "buffer": export})
        self.confirm("Up to yesterday")

    def open_proposal(self):
        expect(self.ada.get_by_text("You cannot approve your own proposal.")).to_be_visible()
        self.ben.goto("/approvals")
        self.ben.get_by_role("link", name="Review proposal").click()

    def show_entries(self):
        with self.ben.context.expect_page(timeout=TIMEOUT_SECONDS * 1000) as opened:
            self.ben.get_by_role("button", name="Show the entries").click()
        return opened.value

    def approve(self):
        self.ben.get_by_label("Your password").fill(self._passwords[self.ben])
        submit(self.ben, "#approve")
        approved = self.ben.get_by_text("is approved and executed")
        expect(approved.or_(self.ben.get_by_role("heading", name="Executed")).first).to_be_visible()

    def add(self, export):
        self.send_export(export)
        self.open_proposal()
        self.approve()

    def approve_own_proposal(self):
        """Ada's page has no such button, so send what Ben's would. Return the answer."""
        names = ("csrf", "digest")
        form = {name: self.ada.locator(f"main input[name={name}]").first.input_value() for name in names}
        address = self.ada.url.replace("/proposal?", "/proposal/approve?")
        return self.ada.request.post(address, form=form | {"password": self._passwords[self.ada]})

    def freeze(self, shop_id, seller):
        self.ada.goto(f"/seller?shop={shop_id}&id={seller}")
        self.ada.get_by_role("link", name="Freeze").click()
        self.ada.locator("select[name=reason]").select_option("review")
        self.confirm("Ticket 4711")
        self.wait_for_text(f"/seller?shop={shop_id}&id={seller}", "Unfreeze")

    def unfreeze(self, shop_id, seller):
        self.ada.goto(f"/seller?shop={shop_id}&id={seller}")
        self.ada.get_by_role("link", name="Unfreeze").click()
        self.confirm("Ticket 4711 is closed")
        self.open_proposal()
        self.approve()

    def confirm_received_files(self, count, total):
        """End the doubt after a restore, from the to-do list."""
        self.ada.goto("/todo?kind=data_loss")
        self.ada.get_by_role("link", name="Confirm the bank's list").first.click()
        expect(self.ada.get_by_text("All files received since")).to_be_visible()
        self.ada.get_by_label("No file can still reach the bank").check()
        self.ada.get_by_label("Number of files at the bank").fill(str(count))
        self.ada.get_by_label("Their total").fill(total)
        self.ada.get_by_label("Evidence").fill("The online banking")
        self.check_screen(self.ada, "received-files")
        self.confirm("The machine was lost")
        self.open_proposal()
        self.check_screen(self.ben, "received-files-proposal")
        self.approve()

    def wait_for_payments(self, count_and_sum):
        self.wait_for_text("/", count_and_sum)

    def take(self):
        """Take the payments from the to-do list; return the id and content of their one file."""
        self.ada.goto("/")
        self.ada.get_by_role("button", name="Take the payments").click()
        expect(self.ada.get_by_role("heading", name="Your payment files")).to_be_visible()
        self.wait_for_text("/bank/taken", re.compile("^Download$"))
        self.check_screen(self.ada, "taken")
        with self.ada.expect_download() as download:
            self.ada.get_by_role("button", name="Download").click()
        content = download.value.path().read_bytes()
        download.value.delete()
        return re.search(rb"<MsgId>(\w+)<", content)[1].decode(), content

    def check_before_signing(self, file, account):
        self.ben.goto("/bank")
        self.ben.get_by_role("link", name=file, exact=True).click()
        expect(self.ben.get_by_role("heading", name="For the signer")).to_be_visible()
        expect(self.ben.get_by_role("alert")).to_have_count(0)
        self.ben.get_by_role("button", name="Show payees and accounts").click()
        expect(self.ben.get_by_role("cell", name=account)).to_have_count(1)
        self.check_screen(self.ben, "payees")

    def pay(self, portal, account):
        """Carry a file with one payment to the bank; return its id."""
        file, content = self.take()
        self.check_before_signing(file, account)
        portal.upload(content)
        return file


def fund_orders_with_an_export(site, operators, portal):
    """Buyers pay 80.00 for a sale of `s-1`, and 120.00 for one of `s-2`."""
    first_reference = site.sell("o-1", "s-1", 8_000)
    portal.credit(8_000, first_reference)
    portal.credit(12_000, site.sell("o-2", "s-2", 12_000))
    portal.end_the_day()
    export = portal.export()

    operators.send_export(export)
    operators.open_proposal()
    expect(operators.ada.locator("#approve")).to_have_count(0)
    assert "your own" in operators.approve_own_proposal().text()
    expect(operators.ben.get_by_text("200.00 EUR in 2 entries", exact=True)).to_be_visible()
    operators.check_screen(operators.ben, "proposal")
    entries = operators.show_entries()
    expect(entries.get_by_text(first_reference).first).to_be_visible()
    operators.check_screen(entries, "entries")
    assert site.count("connector.received_files") == 0
    assert site.count("payments WHERE funded_at IS NOT NULL") == 0

    operators.approve()
    site.wait_for_event("hold.released", order_id="o-1")
    site.wait_for_event("hold.released", order_id="o-2")

    operators.send_export(export)
    expect(operators.ada.get_by_text("was added before, and is not booked again")).to_be_visible()
    operators.check_screen(operators.ada, "added-again")
    assert site.count("connector.lines") == 2


def pay_only_the_seller_who_is_not_frozen(site, operators, portal):
    """Return the id of the frozen withdrawal."""
    paid_id = site.withdraw("s-1", 4_000)
    frozen_id = site.withdraw("s-2", 10_000)
    operators.wait_for_payments("2 payments, in all 140.00 EUR")
    operators.check_screen(operators.ada, "to-do")
    operators.freeze(site.shop_id, "s-2")
    file = operators.pay(portal, FIRST_ACCOUNT)
    assert portal.paid() == [(FIRST_ACCOUNT, 4_000)]

    day = portal.today
    portal.end_the_day()
    operators.add(portal.export())
    site.wait_for_event("payout.settled", withdrawal_id=paid_id)
    operators.ben.goto(f"/bank/file?id={file}")
    expect(operators.ben.get_by_role("status")).to_contain_text("The bank has paid this file.")
    assert portal.balance_minor() == 16_000
    site.check_books(operators, day)
    return frozen_id


def let_a_credit_and_a_payment_wait(site, operators, portal):
    portal.credit(500, site.sell("o-3", "s-1", 500))
    portal.end_the_day()
    operators.unfreeze(site.shop_id, "s-2")
    operators.wait_for_payments("1 payment, in all 100.00 EUR")


def add_the_credit(site, operators, portal):
    """The operators do this before the data loss, and again during the restore."""
    operators.add(portal.export())
    wait_until(
        lambda: site.count("payments WHERE funded_at IS NOT NULL") == 3,
        "the third order is funded",
        timeout_s=TIMEOUT_SECONDS,
        backs_off=True,
    )


def pay_only_what_is_new_after_the_restore(site, operators, portal, taken_id):
    """The bank has paid `taken_id`, of 100.00. No statement has shown that yet."""
    new_id = site.withdraw("s-1", 3_000)
    site.wait_for_event("payout.submitted", withdrawal_id=new_id)
    operators.wait_for_payments("1 payment, in all 30.00 EUR")
    operators.pay(portal, FIRST_ACCOUNT)
    assert portal.paid() == [(FIRST_ACCOUNT, 4_000), (SECOND_ACCOUNT, 10_000), (FIRST_ACCOUNT, 3_000)]

    day = portal.today
    portal.end_the_day()
    operators.add(portal.export())
    site.wait_for_event("payout.settled", withdrawal_id=taken_id)
    site.wait_for_event("payout.settled", withdrawal_id=new_id)
    operators.wait_for_text("/bank", "No payment waits to be taken.")
    operators.check_screen(operators.ada, "bank-after-the-restore")
    assert portal.balance_minor() == 3_500
    site.check_books(operators, day)
