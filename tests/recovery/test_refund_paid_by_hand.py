"""Operators pay a failed refund in their online banking, and lose the machine after matching its debit."""

from datetime import timedelta

import pytest
from playwright.sync_api import expect

from tests.console import banking_by_hand as steps
from tests.console.browser import chromium
from tests.recovery.by_hand_site import site
from tests.workflow_support import iso_files as iso
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.days import yesterday

__all__ = ["site"]

pytestmark = [pytest.mark.timeout(900), pytest.mark.release]


def confirm(operators, reason):
    operators.confirm(reason)
    if "/proposal" in operators.ada.url:
        operators.open_proposal()
        operators.approve()


def match_the_other_credit(operators):
    """The running connector decrypts the payer's name."""
    ada = operators.ada
    operators.wait_for_text("/suspense", "Quoted as o-2")
    steps.submit(ada, "main form button")
    expect(ada.get_by_text("A Buyer", exact=True)).to_be_visible()
    ada.get_by_role("link", name="Back to the credit").click()
    ada.get_by_role("link", name="Match", exact=True).click()
    confirm(operators, "The shop knows the payer")


def settle_by_hand(operators):
    operators.wait_for_text("/todo?kind=failed_refunds", "Settle by hand")
    operators.ada.get_by_role("link", name="Settle by hand").click()
    confirm(operators, "Paid in the online banking")


def match_the_debit(operators):
    ada = operators.ada
    operators.wait_for_text("/suspense", "Match refund")
    expect(ada.get_by_role("link", name="Book as a charge")).to_have_count(0)
    ada.get_by_role("link", name="Match refund").click()
    operators.confirm("It went to the buyer's new account")
    operators.open_proposal()
    operators.approve()


def test_refund_paid_by_hand_leaves_once_despite_a_lost_machine(site):
    day = yesterday()
    day_before = day - timedelta(days=1)
    site.sell("o-2", "s-2", 500)
    credits_ = [
        # The bank names no account to which a refund could go.
        iso.Entry("80.00", text=[site.sell("o-1", "s-1", 8_000)], payer="", day=day_before),
        iso.Entry("5.00", text=["Bestellung o-2"], day=day_before),
    ]
    debit = iso.Entry("10.00", "DBIT", text=["Refund"], code="PMNT/ICDT/ESCT", payee=iso.BUYERS, day=day)
    with_debit = iso.statement([debit], "85.00", "75.00", day=day, sequence=2, message_id="M-2")
    with chromium() as open_tab:
        operators = steps.Operators(open_tab, site.ada, site.ben)
        site._shop.send_event(
            "refund.requested",
            {"refund_id": "r-1", "order_id": "o-1", "refunds": [{"seller_id": "s-1", "amount": 1_000}]},
        )
        site.wait_for_event("refund.accepted", refund_id="r-1")
        operators.add(iso.statement(credits_, "0.00", "85.00", day=day_before))
        site.wait_for_event("refund.failed", refund_id="r-1")
        match_the_other_credit(operators)
        site.back_up()

        settle_by_hand(operators)
        operators.add(with_debit)
        match_the_debit(operators)
        site.check_books(operators, day)

        site.lose_the_machine()
        assert site.count("refunds WHERE state = 'failed'") == 1
        site.restore()
        operators = steps.Operators(open_tab, site.ada, site.ben)
        operators.confirm_received_files(0, "0.00 EUR")
        operators.add(with_debit)
        wait_until(lambda: site.count("bank_debits"), "the debit is booked again")
        operators.ada.goto("/todo?kind=failed_refunds")
        operators.ada.get_by_role("link", name="Retry").click()
        operators.ada.get_by_label("Reason").fill("It has failed")
        operators.ada.get_by_role("button", name="Review").click()
        expect(operators.ada.get_by_text("a retry pays them twice")).to_be_visible()
        match_the_debit(operators)
        site.end_the_data_loss()

        site.check_books(operators, day)
        assert site.count("postings WHERE kind = 'refund_settled'") == 1
        assert site.count("connector.payment_files") == 0
        operators.wait_for_text("/", "75.00 EUR")
