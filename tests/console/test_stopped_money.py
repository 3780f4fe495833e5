"""The screens of a pause, a refund's correction and a month, in Chromium and with accessibility checks."""

import pytest
from playwright.sync_api import expect

from tests.console.browser import inspect, log_in
from tests.integration.holdfast.console.office_market import open_market
from tests.workflow_support.days import today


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
