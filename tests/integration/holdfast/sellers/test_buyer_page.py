"""What the buyer's page shows and refuses, with a database login that has only the role `sellers`."""

import base64
from datetime import timedelta

import httpx
import pytest

from holdfast.office.orders.release_commands import PauseReleases
from holdfast.office.sellers.commands import FreezeSeller
from holdfast.sellers.buyer_page import reader
from holdfast.sellers.buyer_page.stages import Protection, RefundProgress, Stage
from infra.crypto.bearer_keys import BearerKey, generate_bearer_key
from tests.integration.holdfast.sellers import buyer_market
from tests.integration.holdfast.sellers.buyer_market import SITUATIONS, BuyerMarket, arrange, unbooked_order
from tests.integration.holdfast.sellers.market import Bank
from tests.workflow_support.buyer_page import PROBLEM_URL
from tests.workflow_support.events import order_delivered, order_paid
from tests.workflow_support.seller_page import serving_page


@pytest.fixture(scope="module")
def url(database_url, broker_url):
    with serving_page(database_url, broker_url) as url:
        yield url


@pytest.fixture
def market(make_harness, url):
    return BuyerMarket(make_harness(Bank()), url)


def end_keys(market, assignment, condition="true"):
    statement = f"UPDATE sender_keys SET {assignment} WHERE sender_id = :shop AND {condition}"
    market.harness.execute(statement, shop=market.shop.id)


@pytest.mark.parametrize("situation", SITUATIONS, ids=lambda situation: situation.__name__)
def test_page_says_where_the_money_is(make_harness, url, situation):
    stage, protections, refund, can_report = SITUATIONS[situation]
    market, order = arrange(make_harness(Bank()), url, situation)
    page = market.page(order)
    assert page.stage == stage
    assert [share.protection for share in page.shares] == protections.split()
    assert page.refund == refund
    assert page.problem_url == (PROBLEM_URL if can_report else None)


def test_situations_cover_all_that_the_page_can_say():
    stages, protections, refunds, _ = zip(*SITUATIONS.values(), strict=True)
    assert set(stages) == set(Stage)
    assert set(" ".join(protections).split()) == set(Protection)
    assert set(refunds) == {None, *RefundProgress}


def test_partly_paid_order_asks_for_the_rest(market):
    page = market.page(buyer_market.partly_paid(market))
    assert page.text("pay.amount") == "30.00"
    assert page.minor("unapplied.in_suspense") == 5_000


def test_unpaid_order_expires_at_the_end_of_its_last_day(market):
    order = buyer_market.unpaid(market)
    received_at = market.harness.value(
        "SELECT received_at AT TIME ZONE 'UTC' FROM payments WHERE order_id = :id", id=order["order_id"]
    )
    last_day = received_at + timedelta(days=14)
    assert f"{last_day:%d %b %Y}, 23:59 UTC" in market.page(order).text("pay.expires")


def test_no_end_is_promised_that_a_delivery_brings_forward(market):
    order = buyer_market.awaiting_delivery_or_date(market)
    assert "object until 3 days after the delivery" in market.get(order).text
    market.harness.send_buyer_requests(order_delivered(market.shop.id, order, "ada"))
    delivered, awaited = market.page(order).shares
    assert delivered.protection == "until"
    assert awaited.protection == "from_delivery_or_date"


def test_problem_can_be_reported_after_the_period_while_releases_are_paused(market):
    order = buyer_market.held_since_the_order(market)
    market.shop.command(PauseReleases(shop=market.shop.id, why="an outage"))
    market.harness.pass_protection(market.shop.id, order["order_id"])
    page = market.page(order)
    assert page.protection == "ended"
    assert page.problem_url == PROBLEM_URL


def test_page_shows_nothing_of_sellers_operators_or_the_payer(market):
    order = market.order(splits={"seller-ada": 6_000, "seller-ben": 4_000}, buyer_id="buyer-cy")
    market.shop.entry(10_000, order["bank_reference"], payer_name="Cy Payer")
    market.dispute(order, "seller-ada")
    before = market.get(order).text
    market.shop.command(
        FreezeSeller(shop=market.shop.id, seller="seller-ben", reason="review", why="a secret suspicion")
    )
    assert market.get(order).text == before
    hidden = ("seller-ada", "buyer-cy", "Cy Payer", buyer_market.COMPLAINT, "4.20", "2.80")
    assert [text for text in hidden if text in before] == []


def test_shops_text_stays_text(market):
    market.set_terms("page_name = '<i>{shop}</i>'")
    order = market.dispute(market.order(order_id='<i>"{0}'), "ada")
    response = market.get(order, problem_url='https://acme.example.com/"><i>')
    assert "<i>" not in response.raise_for_status().text
    assert "frozen until <bdi>&lt;i&gt;{shop}&lt;/i&gt;</bdi> decides" in response.text


def test_wrong_link_and_unknown_order_get_the_same_answer(market, make_harness, url):
    order = market.order()
    other = BuyerMarket(make_harness(Bank()), url)
    token = base64.urlsafe_b64decode(market.link(order).rpartition("/")[2], padded=False)
    redirected = base64.urlsafe_b64encode(token.replace(b"acme.example", b"evil.example"), padded=False)
    responses = [
        market.get(unbooked_order()),
        other.get(order),
        market.get(order, BearerKey(market.shop.id, other.key.private)),
        market.get(order, market.add_key(scope="sellers")),
        market.get(order, generate_bearer_key("no-such-shop")),
        httpx.get(f"{url}/order/{redirected.decode()}", trust_env=False),
        httpx.get(market.link(order)[:-2], trust_env=False),
        httpx.get(f"{url}/order/", trust_env=False),
    ]
    assert [response.status_code for response in responses] == [404] * len(responses)
    assert len({response.text for response in responses}) == 1


def test_link_works_once_its_order_is_booked(market):
    order = unbooked_order()
    assert market.get(order).status_code == 404
    market.harness.send_orders(order_paid(market.shop.id, order))
    assert market.page(order).stage == "unpaid"


def test_link_outlives_its_keys_expiry_and_ends_with_its_revocation(market):
    order = market.order()
    end_keys(market, "not_after = clock_timestamp()")
    assert market.get(order).status_code == 200
    end_keys(market, "revoked_at = clock_timestamp()")
    assert market.get(order).status_code == 404


def test_revoking_a_key_that_was_registered_again_ends_its_links(market):
    order = market.order()
    end_keys(market, "not_after = clock_timestamp()")
    market.add_key(market.key)
    end_keys(market, "revoked_at = clock_timestamp()", "not_after IS NULL")
    assert market.get(order).status_code == 404


def test_page_cannot_be_framed_cached_or_indexed_and_sends_no_referrer(market):
    for response in (market.get(market.order()), market.get(unbooked_order())):
        assert "frame-ancestors 'none'" in response.headers["content-security-policy"]
        assert response.headers["cache-control"] == "no-store"
        assert response.headers["x-robots-tag"] == "noindex, nofollow"
        assert response.headers["referrer-policy"] == "no-referrer"


def test_flooded_link_is_limited_and_spares_other_orders(make_harness, database_url, broker_url, monkeypatch):
    monkeypatch.setattr(reader, "READS_OF_AN_ORDER_PER_MINUTE", 1)
    monkeypatch.setattr(reader, "READS_OF_A_SHOP_PER_MINUTE", 2)
    with serving_page(database_url, broker_url) as url:
        market = BuyerMarket(make_harness(Bank()), url)
        flooded, second, third = (market.order() for _ in range(3))
        responses = [market.get(order) for order in (flooded, flooded, flooded, second, third)]
    assert [response.status_code for response in responses] == [200, 429, 429, 200, 429]
    assert "This page is unavailable" in responses[1].text
    assert int(responses[1].headers["retry-after"]) > 0
