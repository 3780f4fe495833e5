"""Two operators clear the to-do list and export the journal, in Chromium and without a shell."""

import csv
import re
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from decimal import Decimal

import psycopg
import pytest
from playwright.sync_api import expect

from accounting.safeguarding.shortfall_store import find_shortfalls
from holdfast.office.todo_list import Overdue, all_kinds, find_tasks
from tests.console.browser import inspect, log_in
from tests.integration.command_support.command_runs import outbox_mark, relay_since
from tests.integration.command_support.file_debits import add_debit_to_another_account
from tests.integration.holdfast.console.chores import (
    NEW_ACCOUNT,
    a_credit,
    add_chores,
    add_erased_seller,
    add_overdue_delivery,
    cart_with_a_chargeback,
    record_days,
)

PROCESSES = ("payment", "bank-events", "escrow", "payout", "query", "relay", "approvals", "bank")
# No command ends these: they go when their cause does. test_to_do.py has them.
FOR_ADMINISTRATORS = {
    "data_loss",
    "failed_audit",
    "stopped_processes",
    "unprocessed",
    "missing_statements",
    "expiring_keys",
    "full_queues",
    "webhooks",
}
# This day's bank has a client. test_taking_payments.py has the item.
ONLY_BY_HAND = {"statements_to_add", "payments_to_take"}
# One screen of each layout, and a form with each kind of field.
SCREENS = (
    "to-do-complete-failed-refunds",
    "to-do-ask-shops-for-a-deposit",
    "to-do-check-card-refunds-at-the-provider",
    "confirm-suspense-split",
    "form-dispute-resolve",
    "form-withdrawal-resolve",
    "form-suspense-split",
    "form-provider-resolve",
    "to-do-check-payments-to-other-accounts",
)


class Team:
    """Ada starts every action from the to-do list, and Ben approves what she proposes."""

    def __init__(self, office, open_tab):
        self.office = office
        self.uninspected = set(SCREENS)
        self.kinds = set()
        # The address behind each to-do item that has been followed once.
        self.lists = {}
        self.ada, self.ben = (log_in(open_tab(office.url), who) for who in (office.ada, office.ben))

    def inspect_once(self, tab, name):
        if name in self.uninspected:
            self.uninspected.remove(name)
            inspect(tab, name)

    def note_kinds(self):
        with self.office.harness.engine.connect() as connection:
            self.kinds |= {task.kind.name for task in find_tasks(connection, Overdue(86_400, 30 * 86_400))}

    def open(self, task):
        self.note_kinds()
        if task in self.lists:
            self.ada.goto(self.lists[task])
            return self.ada
        self.ada.get_by_role("link", name="Overview").click()
        self.lists[task] = self.ada.get_by_role("link", name=task).get_attribute("href")
        self.ada.get_by_role("link", name=task).click()
        self.inspect_once(self.ada, "to-do-" + task.lower().replace(" ", "-"))
        return self.ada

    def row(self, task, text):
        return self.open(task).get_by_role("row").filter(has_text=text)

    def settlement(self):
        self.row("Resolve provider settlements", "lines in review").get_by_role("link", name="po-1").click()
        expect(self.ada.get_by_role("heading", name="Open lines")).to_be_visible()
        return self.ada

    def entry(self, entry):
        return self.open("Match bank entries").get_by_role("article").filter(has_text=entry)

    def do(self, place, button, typed=None):
        """Follow a button, fill in its form and confirm; have Ben approve if needed; let the workers run."""
        ada = self.ada
        harness = self.office.harness
        mark = outbox_mark(harness)
        place.get_by_role("link", name=button, exact=True).first.click()
        ada.wait_for_url("**/actions/**")
        name = ada.url.partition("/actions/")[2].partition("?")[0]
        for label, value in ({"Reason": "Checked with the shop and the bank"} | (typed or {})).items():
            field = ada.get_by_label(re.compile(rf"^\s*{label}")).first
            if value is True:
                field.check()
            elif value in {"Yes", "No"}:
                field.select_option(label=value)
            else:
                field.fill(value)
        self.inspect_once(ada, f"form-{name}")
        ada.get_by_role("button", name="Review").click()
        expect(ada.locator("#confirm")).to_be_visible()
        self.inspect_once(ada, f"confirm-{name}")
        if ada.get_by_label("Your password").count():
            ada.get_by_label("Your password").fill(self.office.ada.password)
        ada.locator("#confirm").click()
        expect(ada.get_by_role("status").or_(ada.get_by_text("You cannot approve your own"))).to_be_visible()
        if "/proposal" in ada.url:
            self.approve()
        relay_since(harness, mark)

    def approve(self):
        ben = self.ben
        self.note_kinds()
        if "/proposal" in ben.url:
            ben.goto(self.ada.url)
        else:
            ben.reload()
            ben.get_by_role("link", name="Approve or reject proposals").click()
            ben.get_by_role("link", name="Review proposal").click()
        ben.get_by_label("Your password").fill(self.office.ben.password)
        ben.locator("#approve").click()
        expect(ben.get_by_role("status")).to_contain_text("approved and executed")


def clear_transfers(team):
    evidence = {"Evidence": "The bank's letter of today"}
    task = "Ask the bank about transfers"
    team.do(team.row(task, "42.00 EUR"), "Record outcome", evidence | {"The bank paid it": "No"})
    team.do(team.row(task, "25.00 EUR"), "Record outcome", evidence | {"The bank paid it": "Yes"})
    team.do(team.row("Review withdrawals", "w-90"), "Approve")
    team.do(team.row("Complete failed refunds", "r-2"), "Retry")
    team.do(team.row("Complete failed refunds", "r-3"), "Settle by hand")
    team.do(team.row("Check bank files", "under investigation"), "Mark as failed", evidence)
    finding = {"Finding": "The bank forwarded it after a merger"}
    team.do(team.row("Check payments to other accounts", "77.00 EUR"), "Record finding", finding)
    team.do(team.row("Check bank files", "truncated"), "Read again")
    # As the connector does once it has read the corrected file.
    team.office.harness.execute("UPDATE connector.received_files SET state = 'read' WHERE state = 'retry'")


def clear_cards(team):
    team.do(
        team.row("Ask shops for a deposit", "6.00 USD"), "Book deposit", {"Bank": "sim", "Entry": "L-920"}
    )
    team.do(team.entry("L-921"), "Match settlement")
    inspect(team.settlement(), "settlement")
    team.do(team.ada.get_by_role("row", name="txn-odd-0"), "Resolve", {"Book to the shop": True})
    team.do(team.settlement(), "Book all to the shop")
    team.do(team.row("Follow up card refunds and chargebacks", "r-card"), "Cancel")
    team.do(team.row("Check card refunds at the provider", "operators~1"), "Dismiss")
    team.do(team.row("Cancel refunds of won disputes", "d-won"), "Cancel")
    team.do(team.row("Find out whose card losses these are", "dp_1"), "Dismiss")


def clear_suspense(team):
    expect(team.entry("L-910")).not_to_contain_text("o-3003")
    team.ada.get_by_text("Other ways to book it").first.click()
    inspect(team.ada, "suspense-busy")
    team.do(team.entry("L-910"), "Split")
    team.do(team.entry("L-911"), "Accept 0.50 EUR less")
    team.do(team.entry("L-912"), "Combine 2 credits")
    team.do(team.entry("L-900"), "Match")
    team.do(team.entry("L-901"), "Return to payer")
    team.do(team.entry("L-902"), "Book as a charge")
    interest = team.entry("L-930")
    interest.get_by_text("Other ways to book it").click()
    team.do(interest, "Interest")


def clear_the_rest(team):
    ada = team.ada
    team.do(team.row("Resolve open disputes", "d-1"), "Resolve", {"Refund from s-2": "20"})
    team.do(team.row("Follow up overdue deliveries", "A-1"), "Record the delivery")
    team.do(team.row("Check locked sellers", "s-3"), "Unlock")
    team.do(team.row("Decide on password resets", "s-forgot"), "Reset password", {"Identity check": "A call"})
    team.do(team.row("Return money to erased sellers", "s-gone"), "Claw back", {"Amount": "9.75 EUR"})
    team.open("Replay or discard messages").get_by_role("link", name="Bad signature").click()
    team.do(ada, "Discard")
    team.do(team.open("Resume paused payouts"), "Resume")
    team.do(team.open("Resume paused releases"), "Resume")


def clear_the_difference(team):
    team.open("Explain a difference to the bank").get_by_role("row", name="Cash without").get_by_role(
        "link"
    ).click()
    account = {"Bank": "sim", "Account": NEW_ACCOUNT, "Amount": "5", "Id": "opening"}
    team.do(team.ada, "Attribute it to an account", account)
    record_days(team.office.harness)


def clear_the_shortfall(team):
    harness = team.office.harness
    task = "Pay in missing client money"
    with harness.engine.connect() as connection:
        [minor] = find_shortfalls(connection).values()
    a_credit(harness, "L-940", minor, text="For the bank's charges")
    team.do(team.row(task, f"{minor / 100:,.2f} EUR"), "Book funding", {"Bank": "sim", "Entry": "L-940"})


def export_journal(tab):
    today = datetime.now(UTC).date()
    tab.get_by_role("link", name="Reports").click()
    journal = tab.get_by_role("region", name="Journal")
    journal.get_by_label("From").fill(str(today - timedelta(days=60)))
    journal.get_by_label("To (inclusive)").fill(str(today))
    with tab.expect_download() as download:
        journal.get_by_role("button", name="Download journal").click()
    with download.value.path().open(encoding="utf-8-sig", newline="") as file:
        return [*csv.DictReader(file)]


@pytest.mark.timeout(900)
def test_two_operators_clear_every_to_do_kind_and_export_the_journal(office, open_tab):
    harness = office.harness
    add_overdue_delivery(harness)
    cart_with_a_chargeback(office, is_released=True)
    shop = add_chores(office)
    platform = harness.platform("lantern")
    harness.send_seller_requests(platform.enrols("s-forgot"))
    harness.send_seller_requests(platform.requests_reset("s-forgot"))
    add_erased_seller(harness)
    add_debit_to_another_account(harness, 7_700)
    a_credit(harness, "L-930", 312, text="Interest")
    harness.execute("INSERT INTO payout_pauses VALUES ('lantern', now(), 'sam', 'A buyer reported fraud')")
    harness.execute("INSERT INTO release_pauses VALUES ('lantern', now(), 'sam', 'Its site is down')")
    with ExitStack() as running:
        # The harness does the workers' work in this process, so these stand in for their connections.
        for name in PROCESSES:
            running.enter_context(psycopg.connect(office.database_url, application_name=f"holdfast-{name}"))
        team = Team(office, open_tab)
        expect(team.ada.get_by_text(f"{shop.id} lacks 6.00 USD")).to_be_visible()
        expect(team.ada.get_by_role("heading", name="To do")).to_be_in_viewport()
        inspect(team.ada, "overview-busy")
        for clear in (clear_the_rest, clear_transfers, clear_cards, clear_suspense, clear_the_difference):
            clear(team)
        clear_the_shortfall(team)
        team.ada.get_by_role("link", name="Overview").click()
        expect(team.ada.get_by_text("Nothing needs an operator right now.")).to_be_visible()
    assert team.kinds == all_kinds().keys() - FOR_ADMINISTRATORS - ONLY_BY_HAND
    assert team.uninspected == set()

    refunds = dict(harness.execute("SELECT refund_id, state FROM refunds"))
    assert refunds == dict.fromkeys(("r-1", "r-2", "r-3", "r-4", "d-1"), "settled") | dict.fromkeys(
        ("r-card", "d-won"), "cancelled"
    ) | {"operators~1": "ready"}
    payouts = dict(harness.execute("SELECT reference, state FROM transfers JOIN payouts USING (payout_id)"))
    assert (payouts["w-90"], payouts["w-92"]) == ("settled", "failed")
    unpaid = harness.execute("SELECT order_id FROM payments WHERE funded_at IS NULL ORDER BY 1")
    assert unpaid == [("o-2001",), ("o-3003",)]

    rows = export_journal(team.ben)
    assert len(rows) == 2 * harness.value("SELECT count(*) FROM postings")
    for currency in ("EUR", "GBP", "USD"):
        cash = sum(
            Decimal(row["debit"] or 0) - Decimal(row["credit"] or 0)
            for row in rows
            if (row["account"], row["currency"]) == ("bank_cash", currency)
        )
        query = "SELECT -sum(net_minor) FROM balance_lines WHERE (account, currency) = ('bank_cash', :of)"
        assert cash * 100 == harness.value(query, of=currency)
    assert {"o-3001", "o-3002"} <= {row["order_id"] for row in rows}
    assert "w-90" in {row["withdrawal_id"] for row in rows}
