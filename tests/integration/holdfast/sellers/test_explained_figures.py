"""The seller page's figures, read under its own role, equal the release's postings and `report sellers`."""

from collections import Counter
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from holdfast.office.books.reports import Interval, report_sellers
from holdfast.office.orders.postponement_commands import EndPostponement
from holdfast.office.sellers.clawback_commands import AddClawback
from holdfast.office.sellers.credit_commands import CreditSeller
from holdfast.office.suspense.commands import RepayDebt, ResolveDebit
from tests.integration.holdfast.sellers.market import Bank, Market
from tests.integration.workers.escrow.rows_before_0_13 import holds_before_0_13
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.commands import execute
from tests.workflow_support.events import (
    bank_credited,
    credit_data,
    dispute_opened,
    order_delivered,
    order_paid,
    order_postponed,
    refund_requested,
)
from tests.workflow_support.links import add_link, enable_page
from tests.workflow_support.seller_page import serving_page, visitor
from tests.workflow_support.shops import HandlerShop, start_periods_at_delivery
from workers.query.sellers import sales

ALL_TIME = {"from": "2020-01-01T00:00:00Z", "to": "2100-01-01T00:00:00Z"}
PARTS = ("price", "refunds", "clawbacks", "commission")


@pytest.fixture(scope="module")
def url(database_url, broker_url):
    with serving_page(database_url, broker_url) as url:
        yield url


@pytest.fixture
def harness(make_harness):
    return make_harness(Bank())


@pytest.fixture
def page_of(harness, url):
    """Return a function that reads the page of a shop's seller `s-1`."""

    def page_of(shop_id):
        harness.execute("UPDATE shops SET page_name = 'Acme' WHERE shop_id = :shop", shop=shop_id)
        enable_page(harness, shop_id)
        # The overview needs Holdfast's sealing key.
        harness.platform(shop_id)
        token = add_link(harness, shop_id, "s-1")

        def read(name, **parameters):
            with visitor(url, token) as client:
                response = client.get(f"/api/{name}", params={"currency": "EUR", **parameters})
            return response.raise_for_status().json()

        return read

    return page_of


def paid(shop, amount, *, fee=None):
    order = shop.order_data(amount)
    if fee is not None:
        order["splits"][0]["fee"] = fee
    shop.harness.send_orders(order_paid(shop.id, order))
    shop.harness.send_bank_events(bank_credited(credit_data(order)))
    return order


def refund(shop, order, part):
    shop.harness.send_buyer_requests(refund_requested(shop.id, order, {"s-1": part}))


def by_order(items, amount):
    return {item["order_id"]: (*(item.get(name, 0) for name in PARTS), item[amount]) for item in items}


def test_held_order_shows_its_price_refund_fee_and_net_amount(harness, page_of):
    shop = HandlerShop(harness, currency="EUR", fee_bps=1_000)
    refund(shop, paid(shop, 100_00), 40_00)
    [hold] = page_of(shop.id)("holds")["items"]
    assert [hold.get(name) for name in (*PARTS, "net")] == [100_00, 40_00, None, 6_00, 54_00]
    assert (hold["amount"], hold["fee"]) == (60_00, 6_00)


def test_seller_is_credited_the_net_amount_shown_before_release(harness, page_of):
    shop = HandlerShop(harness, currency="EUR", fee_bps=1_000)
    postage = paid(shop, 108_00, fee=18_00)
    refunded = paid(shop, 100_00)
    refund(shop, postage, (8_00, 8_00))
    refund(shop, refunded, 40_00)
    # The commission on each is 0.02, and would be 0.08 on their sum.
    small = [paid(shop, 25) for _ in range(3)]
    shop.order(50_00)
    shop.order(splits={"s-2": 7_00})
    read = page_of(shop.id)
    [balance] = read("overview")["balances"]
    figures = [balance[name] for name in ("held", "held_net", "unpaid", "unpaid_net")]
    assert figures == [160_75, 144_69, 50_00, 45_00]
    announced = by_order(read("holds")["items"], "net")
    shop.release(postage, refunded, *small)
    assert shop.has("s-1") == 144_69
    assert by_order(read("statement", **ALL_TIME)["items"], "amount") == announced


def test_card_deductions_shown_before_release_match_the_statement(harness, page_of):
    shop = CardShop(harness, currency="EUR", fee_bps=1_000)
    shop.deposit(100_00)
    order = shop.order(100_00)
    shop.settle(line("payment", order, fee=3_00))
    shop.settle(line("refund", order, -10_00))
    shop.settle(line("chargeback", order, -25_00))
    read = page_of(shop.id)
    announced = by_order(read("holds")["items"], "net")
    assert announced == {order["order_id"]: (100_00, 10_00, 25_00, 6_50, 58_50)}
    assert read("overview")["balances"][0]["held_net"] == 58_50
    shop.release(order)
    assert by_order(read("statement", **ALL_TIME)["items"], "amount") == announced


@pytest.mark.parametrize(
    ("case", "cause"),
    [
        ("refund refunded", "card_refund"),
        ("inquiry open", "card_inquiry"),
        ("dispute open", "card_dispute"),
        ("dispute lost", "lost_card_dispute"),
    ],
)
def test_frozen_card_order_shows_the_cause_of_its_freeze(harness, page_of, case, cause):
    shop = CardShop(harness, currency="EUR", fee_bps=1_000)
    shop.notify(shop.order(50_00), "c1", case, 50_00)
    shop.order(20_00)
    read = page_of(shop.id)
    assert {hold["net"]: hold["frozen_for"] for hold in read("holds")["items"]} == {45_00: [cause], 18_00: []}
    [balance] = read("overview")["balances"]
    assert balance["held_net"] == 63_00
    assert balance["frozen_net"] == 45_00


def test_card_refund_of_a_released_order_is_shown_as_held_back_for_that_order(harness, page_of):
    shop = CardShop(harness, currency="EUR", fee_bps=1_000)
    order = shop.order(100_00)
    shop.settle(line("payment", order))
    shop.release(order)
    shop.notify(order, "re_1", "refund refunded", 40_00)
    [balance] = page_of(shop.id)("overview")["balances"]
    assert balance["withdrawable"] == 54_00
    assert balance["held_back"] == 36_00
    assert balance["expected_loss"] == {"amount": 36_00, "order_ids": [order["order_id"]], "has_more": False}


def test_another_sellers_card_refund_is_not_shown_as_a_freeze(harness, page_of):
    shop = CardShop(harness, currency="EUR")
    order = shop.order(splits={"s-1": 60_00, "s-2": 40_00})
    shop.notify(order, "c1", "refund refunded", 40_00, shares={"s-2": 40_00})
    [hold] = page_of(shop.id)("holds")["items"]
    assert hold["frozen_for"] == []


def test_unpaid_disputed_order_is_shown_as_frozen_by_its_dispute(harness, page_of):
    shop = HandlerShop(harness, currency="EUR")
    harness.send_buyer_requests(dispute_opened(shop.id, shop.order(50_00), dispute_id="d-1"))
    [hold] = page_of(shop.id)("holds", unpaid=True)["items"]
    assert hold["frozen_for"] == ["dispute"]


def test_overview_shows_whether_a_release_would_add_to_the_holdback(harness, page_of):
    market = Market(harness)
    market.hold("s-1", 100_00)
    read = page_of(market.shop)

    def holds_back_more():
        return read("overview")["balances"][0]["holds_back_more"]

    assert not holds_back_more()
    market.set_terms("s-1", minimum=None, holdback=20_00)
    assert holds_back_more()
    market.sell("s-1", 50_00)
    assert not holds_back_more()
    share = "UPDATE withdrawal_terms SET holdback_bps = 100, holdback_days = 30 WHERE shop_id = :shop"
    harness.execute(share, shop=market.shop)
    assert holds_back_more()


def test_hold_shows_its_delivery_deadline_until_the_order_is_delivered(harness, page_of):
    shop = HandlerShop(harness, currency="EUR")
    start_periods_at_delivery(harness, shop.id)
    order = paid(shop, 500_00)
    read = page_of(shop.id)

    def delivery():
        [hold] = read("holds")["items"]
        return hold["delivery"]

    default = delivery()
    assert default["protection_days"] == 3
    assert default["is_postponed"] is False
    deliver_by = datetime.now(UTC).replace(microsecond=0) + timedelta(90)
    harness.send_buyer_requests(order_postponed(shop.id, order, deliver_by))
    assert datetime.fromisoformat(delivery()["deadline"]) == deliver_by
    assert delivery()["is_postponed"] is True
    shop.command(EndPostponement(shop=shop.id, order=order["order_id"], why="stolen key"))
    assert delivery() == default
    harness.send_buyer_requests(order_delivered(shop.id, order))
    assert delivery() is None


def test_hold_from_before_0_13_shows_no_delivery_deadline_once_its_period_began(harness, page_of):
    shop = HandlerShop(harness, currency="EUR")
    start_periods_at_delivery(harness, shop.id)
    with holds_before_0_13():
        order = paid(shop, 500_00)
    harness.pass_protection(shop.id, order["order_id"], but_for="2 days")
    assert page_of(shop.id)("holds")["items"][0]["delivery"] is None


def test_undelivered_hold_is_never_shown_as_due(harness, page_of):
    shop = HandlerShop(harness, currency="EUR")
    start_periods_at_delivery(harness, shop.id)
    harness.pass_protection(shop.id, paid(shop, 500_00)["order_id"], but_for="-1 day")
    [hold] = page_of(shop.id)("holds")["items"]
    assert hold["delivery"]["is_required"] is True
    assert hold["is_due"] is False
    assert hold["waits_for"] is None


def deductions(read):
    items = read("statement", **ALL_TIME)["items"]
    return [(item["deduction"], item["order_id"], item["amount"]) for item in items if item["deduction"]]


def test_deduction_shows_its_kind_and_order_but_not_the_operators_reason(harness, page_of):
    shop = CardShop(harness, currency="EUR", fee_bps=1_000, refund_days=14)
    shop.deposit(100_00)
    orders = [shop.order(100_00) for _ in range(4)]
    shop.settle(*(line("payment", order) for order in orders))
    shop.release(*orders)
    ids = [order["order_id"] for order in orders]
    shop.command(AddClawback(shop=shop.id, seller="s-1", order=ids[0], amount="12.00 EUR", why="suspect"))
    refund(shop, orders[1], 20_00)
    shop.settle(line("refund", orders[2], -30_00))
    shop.settle(line("chargeback", orders[3], -40_00))
    shop.command(AddClawback(shop=shop.id, seller="s-1", name="suspect", amount="5.00 EUR", why="suspect"))
    read = page_of(shop.id)
    assert deductions(read) == [
        ("operators", ids[0], -12_00),
        ("refund", ids[1], -18_00),
        ("refund", ids[2], -27_00),
        ("chargeback", ids[3], -36_00),
        ("operators", None, -5_00),
    ]
    assert "suspect" not in str(read("statement", **ALL_TIME))


def test_postage_refund_and_recalled_debt_repayment_are_listed_as_deductions_by_kind(harness, page_of):
    shop = HandlerShop(harness, currency="EUR")
    harness.execute("UPDATE shops SET refund_days = 14 WHERE shop_id = :shop", shop=shop.id)
    shop.release(order := paid(shop, 108_00, fee=18_00))
    refund(shop, order, (8_00, 8_00))
    shop.command(AddClawback(shop=shop.id, seller="s-1", amount="120.00 EUR", why="damage"))
    repayment = shop.entry(30_00, "my debt")
    shop.command(RepayDebt(bank="sim", line=repayment, shop=shop.id, seller="s-1", why="paid"))
    debit = shop.entry(-30_00, "recall")
    shop.command(ResolveDebit(bank="sim", line=debit, takes_back=repayment, why="recalled"))
    assert deductions(page_of(shop.id)) == [
        ("refund", order["order_id"], 0),
        ("operators", None, -120_00),
        ("repayment", None, -30_00),
    ]


@pytest.mark.parametrize("postings_a_part", [0, 2, 1_000])
def test_statement_totals_equal_the_seller_report_for_any_page_size(
    harness, page_of, monkeypatch, postings_a_part
):
    monkeypatch.setattr(sales, "_POSTINGS_A_PART", postings_a_part)
    market = Market(harness)
    zone = ZoneInfo("Asia/Shanghai")
    harness.execute("UPDATE shops SET refund_days = 14 WHERE shop_id = :shop", shop=market.shop)
    start = datetime.now(zone).replace(day=1, hour=0, minute=0, second=0, microsecond=0)
    end = start + timedelta(62)
    market.backdate(market.sell("s-1", 800_00), start - timedelta.resolution)
    market.backdate(market.sell("s-1", 400_00), start)
    market.sell("s-1", 9_00, currency="USD")
    market.sell("s-2", 7_00)
    for order, amount in ((market.sell("s-1", 200_00), 20_00), (market.hold("s-1", 100_00), 100_00)):
        harness.send_buyer_requests(refund_requested(market.shop, order, {"s-1": amount}))
    named = {"shop": market.shop, "seller": "s-1", "why": "x"}
    execute(harness, AddClawback(**named, amount="12.00 EUR"))
    execute(harness, CreditSeller(**named, credit="c-1", amount="3.00 EUR"))

    read = page_of(market.shop)
    totals = Counter()
    parts = 0
    part = {"next": start.isoformat()}
    while part["next"]:
        part = read("statement-totals", **{"from": part["next"], "to": end.isoformat()})
        totals.update(part["totals"])
        parts += 1
    assert (parts == 1) == (postings_a_part == 1_000)
    assert dict(totals) == {
        "orders": 3,
        "gross": 700_00,
        "refunds": 120_00,
        "clawbacks": 12_00,
        "fees": 29_00,
        "net": 539_00,
        "credits": 3_00,
        "carried_over": 0,
    }
    with harness.engine.connect() as connection:
        report = report_sellers(connection, [market.shop], start, end, by=Interval.MONTH, zone=zone)
        rows = [row for row in report.records if (row["seller"], row["currency"]) == ("s-1", "EUR")]
    assert {name: sum(row[name] for row in rows) for name in totals} == dict(totals)
