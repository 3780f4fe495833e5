"""The screens of disputes, stopped money and a month, in Chromium and with accessibility checks."""

import pytest
from playwright.sync_api import expect

from tests.console.browser import inspect, log_in, search
from tests.integration.holdfast.console.office_market import open_market
from tests.integration.workers.payout.gate.market import CREDIT_RETURN, OTHER_WITHDRAWAL, WITHDRAWAL
from tests.workflow_support import iso_files as iso
from tests.workflow_support.days import today
from tests.workflow_support.events import dispute_opened
from tests.workflow_support.shops import HandlerShop
from tests.workflow_support.takes import take


@pytest.fixture
def market(office, tmp_path):
    with open_market(office, tmp_path) as market:
        yield market


def test_operator_pauses_payouts_and_corrects_a_refund(open_tab, office, market):
    market.with_every_kind().submit()
    ada = log_in(open_tab(office.url), office.ada)
    ada.goto("/actions/pause")
    ada.get_by_label("Reason").fill("a refund looks wrong")
    ada.get_by_role("button", name="Review").click()
    ada.locator("#confirm").click()
    expect(ada.get_by_role("status")).to_contain_text("stopped: refund")
    inspect(ada, "bank-paused")

    ada.goto("/suspense")
    expect(ada.get_by_role("heading", name="Returns that are not paid yet")).to_be_visible()
    inspect(ada, "suspense-returns")
    ada.goto("/")
    expect(ada.locator("main")).to_contain_text("Returns to payers, not paid yet")
    inspect(ada, "overview-returns")
    entry = office.harness.value("""
        SELECT statement_line FROM credit_returns JOIN bank_credits USING (credit_id) WHERE refund_key IS NULL
    """)
    ada.goto(f"/entry?bank=haus&id={entry}")
    expect(ada.locator("main")).to_contain_text("Stopped, not sent")
    inspect(ada, "stopped-return")
    search(ada, f"{CREDIT_RETURN / 100:.2f}")
    expect(ada.locator("main")).to_contain_text("amount of a return")
    inspect(ada, "search-return")

    ada.goto(f"/order?shop={market.shop}&id={market.refunded['order_id']}")
    ada.get_by_role("link", name="Correct").click()
    ada.get_by_label(market.seller).fill("1.00")
    ada.get_by_label("Reason").fill("the shop meant 1.00")
    inspect(ada, "correct-refund")
    ada.get_by_role("button", name="Review").click()
    expect(ada.get_by_text("It becomes a proposal")).to_be_visible()
    ada.locator("#confirm").click()
    expect(ada.get_by_text("Awaits approval").first).to_be_visible()
    inspect(ada, "correct-refund-proposal")

    ada.goto(f"/reports/month?month={today():%Y-%m}&shop=lantern")
    expect(ada.get_by_role("heading", name="Owed to sellers").first).to_be_visible()
    inspect(ada, "month")

    ada.goto("/actions/resume")
    ada.get_by_label("Reason").fill("the refund is corrected")
    ada.get_by_role("button", name="Review").click()
    expect(ada.locator("#confirm")).to_be_visible()
    inspect(ada, "resume-review")


def test_support_finds_open_disputes_and_learns_what_a_form_leads_to(open_tab, office):
    shop = HandlerShop(office.harness, currency="EUR")
    for dispute_id in ("d-late", "d-broken"):
        office.harness.send_buyer_requests(dispute_opened(shop.id, shop.order(60_00), dispute_id=dispute_id))
    ada = log_in(open_tab(office.url), office.ada)
    ada.get_by_role("link", name="Resolve open disputes").click()
    inspect(ada, "todo-disputes")
    ada.get_by_role("row").filter(has_text="d-late").get_by_role("link", name="Resolve").click()
    inspect(ada, "resolve-dispute")
    ada.get_by_label("Reason").fill("the parcel has come")
    ada.get_by_role("button", name="Review").click()
    expect(ada.get_by_text("It becomes a proposal")).to_be_visible()
    inspect(ada, "resolve-dispute-review")

    ada.goto(f"/actions/refund-request?shop={shop.id}&order={shop.order(60_00)['order_id']}")
    ada.get_by_label("Refund id").fill("operators~r-1")
    ada.get_by_label("s-1").first.fill("70.00")
    ada.get_by_label("Reason").fill("a slip")
    ada.get_by_role("button", name="Review").click()
    expect(ada.get_by_role("alert")).to_contain_text("Not refundable")
    inspect(ada, "refund-too-large")


def test_operators_fail_a_payment_that_the_signer_left_out(open_tab, office, market):
    other, _ = market.a_seller(10_000)
    market.withdraw()
    market.withdraw(OTHER_WITHDRAWAL, other)
    market.submit()
    take(market.harness, market.connector)
    [file] = market.connector.kept.names()
    query = """SELECT amount_minor, end_to_end_id FROM transfers JOIN payouts USING (payout_id)
               WHERE shop_id = :shop"""
    transfers = dict(market.harness.execute(query, shop=market.shop))
    paid = f"{OTHER_WITHDRAWAL / 100:.2f}"
    debit = iso.Entry(paid, "DBIT", code="PMNT/ICDT/ESCT", end_to_end_id=transfers[OTHER_WITHDRAWAL])
    market.connector.receive("day.xml", iso.statement([debit], paid, "0.00"))
    market.connector.receive("today.xml", iso.statement([], day=today(), sequence=2))
    withdrawal = f"/withdrawal?shop={market.shop}&id=w-{WITHDRAWAL}"
    ada = log_in(open_tab(office.url), office.ada)
    ada.goto(withdrawal)
    expect(ada.get_by_role("heading", level=1)).to_contain_text("Not debited with its file")
    inspect(ada, "not-debited")
    ada.goto(f"/bank/file?id={file}")
    inspect(ada, "file-partly-debited")

    form = {"payment": transfers[WITHDRAWAL], "evidence": "deleted at the bank", "why": "x"}
    with office.logged_in(office.ada) as proposer, office.logged_in(office.ben) as approver:
        proposal = proposer.run(f"/actions/bank-files-left-out?file={file}", **form)
        approver.approve(proposal.url.params["id"], office.ben.password)
    market.harness.fire_timers("check_transfer")
    ada.goto(withdrawal)
    expect(ada.get_by_role("heading", level=1)).to_contain_text("Left out by the signer")
    inspect(ada, "left-out")
    ada.goto(f"/bank/file?id={file}")
    expect(ada.locator("main")).to_contain_text("The signer left it out.")
    inspect(ada, "file-left-out")
