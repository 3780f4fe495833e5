"""No page offers a button that will be refused, or shows a stored code in place of words."""

import re

import pytest

from holdfast.console.forms.catalogue import FORMS
from tests.integration.holdfast.console.office import pages_of, text_of
from tests.workflow_support.banks import NO_ANSWER, REJECTED, ScriptedBank
from tests.workflow_support.events import bank_credited, credit_data, refund_requested
from tests.workflow_support.harness import Harness
from tests.workflow_support.shops import HandlerShop

SNAKE_CASE = re.compile(r"\b[a-zA-Z]+_[a-z_]+\b")
# Commands, messages, details for developers, and the keys under which accountants map a month's postings.
VERBATIM = re.compile(r'<(code|pre|details|small(?= class="key"))\b.*?</\1>', re.DOTALL)


def offered(browser, path):
    return set(re.findall(r'href="/actions/([a-z-]+)', browser.get(path).raise_for_status().text))


@pytest.fixture
def shop_with_bank(office):
    """Return a function that makes a shop whose bank gives this answer to everything."""
    harnesses = []

    def make(answer):
        harnesses.append(Harness(office.harness.engine, bank=ScriptedBank(submit=[answer])))
        return HandlerShop(harnesses[-1], currency="EUR")

    yield make
    for harness in harnesses:
        harness.close()


def test_operator_is_offered_only_the_forms_of_their_role(office, sam):
    pages = ("/seller?shop=lantern&id=s-1", "/shop?id=lantern", "/bank")
    everything = {form for path in pages for form in offered(sam, path)}
    with office.logged_in(office.a_login("adam", roles=["admin"])) as adam:
        for_admin = {form for path in pages for form in offered(adam, path)}
        refused = adam.run("/actions/clawback?shop=lantern&seller=s-1", amount="1", currency="EUR", why="x")
    assert "needs the role finance" in text_of(refused)
    assert "clawback" in everything - for_admin
    assert {"freeze", "pause", "shop-terms"} <= for_admin
    assert everything <= FORMS.keys()


def test_erasure_is_offered_only_for_a_seller_without_money(office, ada):
    office.harness.send_seller_requests(office.harness.platform("lantern").enrols("idle"))
    assert "seller-erase" in offered(ada, "/seller?shop=lantern&id=idle")
    assert "seller-erase" not in offered(ada, "/seller?shop=lantern&id=s-1")


def test_recording_an_outcome_is_offered_once_it_is_accepted(office, ada, shop_with_bank):
    shop = shop_with_bank(NO_ANSWER)
    harness = shop.harness
    seller = harness.a_seller(shop.platform)
    harness.released_order(shop.id, splits={seller: 5_000}, currency="EUR")
    harness.seller_withdraws(shop.platform.withdraws(seller, 1_000, currency="EUR", withdrawal_id="w-1"))
    page = f"/withdrawal?shop={shop.id}&id=w-1"
    form = f"/actions/withdrawal-resolve?shop={shop.id}&withdrawal=w-1"
    assert offered(ada, page) == set()
    assert ada.run(form, made="no", evidence="a letter", why="x").status_code == 422

    harness.execute("UPDATE transfers SET sent_at = sent_at - interval '30 days' WHERE state = 'unknown'")
    assert offered(ada, page) == {"withdrawal-resolve"}
    assert offered(ada, "/todo?kind=unknown_transfers") == {"withdrawal-resolve"}
    assert ada.run(form, made="no", evidence="a letter", why="x").url.path == "/proposal"

    harness.execute("UPDATE transfers SET doubted_at = now() WHERE state = 'unknown'")
    assert offered(ada, "/todo?kind=unknown_transfers") == set()


def test_failed_refunds_code_is_explained_on_the_to_do_list(ada, shop_with_bank):
    shop = shop_with_bank(REJECTED)
    order = shop.order(5_000)
    shop.harness.send_bank_events(bank_credited(credit_data(order)))
    shop.harness.send_buyer_requests(refund_requested(shop.id, order, {"s-1": 5_000}, refund_id="r-1"))
    shop.harness.execute("UPDATE refunds SET reason = 'AC04' WHERE state = 'failed'")
    assert "refund r-1: AC04: the account is closed" in ada.read("/todo?kind=failed_refunds")


def test_refusal_has_its_reason_in_words(ada):
    form = {"order": "o-1000", "loss": "case-1", "parts.s-1": "1", "why": "x"}
    refused = ada.run("/actions/loss-assign?shop=lantern", **form)
    assert "Invalid data: " in text_of(refused)
    assert SNAKE_CASE.findall(text_of(refused)) == []


def test_no_page_shows_a_stored_name(office, ada):
    for name, path in pages_of(office.books).items():
        prose = VERBATIM.sub("", ada.get(path).text)
        assert SNAKE_CASE.findall(re.sub(r"<[^>]*>", " ", prose)) == [], name
