"""The recipes of docs/shops/recipes.md, with the page's own JSON, reports and commands."""

import csv
from datetime import UTC, datetime, timedelta

import pytest

from banks.iso20022.profile import read_profile
from holdfast.office.refunds.commands import SettleRefund
from tests.integration.docs.recipe_support import METHODS, Shop
from tests.workflow_support.banks import SETTLED, ScriptedBank
from tests.workflow_support.cards import audit_findings, line, provider_settled
from tests.workflow_support.events import fresh, order_paid
from tests.workflow_support.iso_connector import PROFILE, Connector, publish


@pytest.fixture
def method():
    return "card"


@pytest.fixture(scope="module", autouse=True)
def _audited(engine):
    yield
    assert audit_findings(engine) == {}


@pytest.fixture
def shop(make_harness, method):
    return Shop(make_harness(ScriptedBank(submit=[SETTLED])), method)


# What the buyer gets back: the refund's amount and fee, and what the seller and the shop then keep.
POSTAGE_REFUNDS = {
    "the postage": (800, 800, 9_000, 1_000),
    "the goods": (10_000, 1_000, 0, 800),
    "half of the goods": (5_000, 500, 4_500, 1_300),
    "everything": (10_800, 1_800, 0, 0),
}


def _refund_postage(shop, order, refund, *, is_released):
    order = shop.buy(order)
    if is_released:
        shop.release(order)
    shop.give_back(order, "refund.requested", refund)
    shop.release(order)
    return shop.outcome()


@METHODS
@pytest.mark.matrix(keep=4)
@pytest.mark.parametrize("is_released", [False, True])
@pytest.mark.parametrize("refunded", POSTAGE_REFUNDS)
def test_refunds_fee_divides_postage_and_goods_between_seller_and_shop(shop, refunded, is_released):
    amount, fee, seller_keeps, shop_keeps = POSTAGE_REFUNDS[refunded]
    order, refund = shop.blocks("Postage", "json")
    if refunded != "the postage":
        refund["refunds"][0] |= {"amount": amount, "fee": fee}
    outcome = _refund_postage(shop, order, refund, is_released=is_released)
    assert outcome == (10_800 - amount, seller_keeps, shop_keeps)


def test_refund_of_postage_that_the_seller_earned_comes_from_the_seller(shop):
    order, refund = shop.blocks("Postage", "json")
    order["splits"][0]["fee"] = 1_000
    refund["refunds"][0]["fee"] = 0
    assert _refund_postage(shop, order, refund, is_released=False) == (10_000, 9_000, 1_000)


@pytest.mark.matrix(keep=3)
@pytest.mark.parametrize("is_released", [False, True])
@pytest.mark.parametrize(
    ("amount", "fee", "seller_keeps", "label_collected"),
    [
        (0, None, 8_600, 400),
        (5_000, None, 4_300, 200),
        (5_000, 500, 4_100, 400),
        (10_000, None, 0, 0),
        (10_000, 1_000, 0, 0),
    ],
)
def test_refund_reduces_a_sellers_charge_unless_its_fee_excludes_it(
    shop, *, amount, fee, seller_keeps, label_collected, is_released
):
    order = shop.buy({"amount": 10_000, "splits": shop.blocks("Charge a seller", "json")})
    if is_released:
        shop.release(order)
    if amount:
        part = {"seller_id": "s-1", "amount": amount} | ({"fee": fee} if fee else {})
        refund = {"refund_id": "r-1", "order_id": order["order_id"], "refunds": [part]}
        shop.give_back(order, "refund.requested", refund)
    shop.release(order)
    commission = (10_000 - amount) // 10
    assert shop.outcome() == (10_000 - amount, seller_keeps, commission + label_collected)


OF_ANOTHER_SELLER = {"amount": 8_000, "splits": [{"seller_id": "s-2", "amount": 8_000}]}


@METHODS
def test_funded_order_moves_to_another_seller_by_refund_and_new_order(shop):
    first = shop.buy({"amount": 8_000})
    assert shop.send("order.cancelled", {"order_id": first["order_id"]})
    shop.refund(first, 8_000)
    shop.release(first, shop.buy(OF_ANOTHER_SELLER))
    assert shop.outcome("s-2") == (8_000, 7_200, 800)
    assert shop.has("s-1") == 0


@pytest.mark.parametrize("method", ["transfer"])
def test_unpaid_order_moves_to_another_seller_by_cancellation_and_new_order(shop):
    first = shop.report_order({"amount": 8_000})
    assert shop.send("order.cancelled", {"order_id": first["order_id"]}) is None
    shop.release(first, shop.buy(OF_ANOTHER_SELLER))
    assert shop.outcome("s-2") == (8_000, 7_200, 800)
    assert shop.has("s-1") == 0


def test_unsettled_card_order_moves_to_another_seller_with_a_new_payment(shop):
    first = shop.report_order({"amount": 8_000})
    parts = [{"seller_id": "s-1", "amount": 8_000}]
    refund = {"refund_id": "r-1", "order_id": first["order_id"], "refunds": parts}
    assert shop.send("refund.requested", refund) is None
    shop.settle(line("payment", first), line("refund", first, -8_000))
    shop.release(first, shop.buy(OF_ANOTHER_SELLER))
    assert shop.outcome("s-2") == (8_000, 7_200, 800)
    assert shop.has("s-1") == 0


def test_moving_a_card_payment_to_another_seller_needs_two_operators(shop, holdfast):
    [data] = shop.blocks("Another seller", "json")
    first = shop.report_order({"order_id": "o-6", "amount": 8_000, "provider_reference": "pi_6"})
    assert shop.send("order.cancelled", {"order_id": "o-6"}) is None
    stolen = shop.order_data(8_000, provider_reference="pi_6", splits={"thief": 8_000})
    assert [event.type for event in shop.harness.send_orders(order_paid(shop.id, stolen))] == [
        "order.rejected"
    ]
    second = shop.report_order(data)
    shop.report(line("payment", first, line_id="txn_7"), settlement_id="po_1")
    shop.entry(8_000, "PAYOUT po_1")
    assert "needs two operators" in shop.run(holdfast, "Another seller").err
    shop.release(first, second)
    assert shop.has("s-2") == 0
    assert shop.run(holdfast, "Another seller", "--second-operator", "ben").exit_code == 0
    shop.release(second)
    assert shop.balances() == {"bank_cash": -8_000, "available": 7_200, "fees": 800}
    assert shop.has("s-2") == 7_200

    shop.report(line("chargeback", first, -500, line_id="txn_8"), settlement_id="po_2")
    shop.entry(-500, "PAYOUT po_2")
    assert shop.has("s-2") == 7_200
    resolve = ("provider", "resolve", shop.provider, "po_2", "txn_8", "--order", second["order_id"])
    assert holdfast(*resolve, "--why", "o-6", "--second-operator", "ben").exit_code == 0
    shop.scan()
    assert shop.has("s-2") == 6_750


def test_discount_within_the_commission_costs_the_seller_nothing(shop):
    order = shop.buy({"amount": 9_600, "splits": shop.blocks("A voucher", "json")})
    shop.release(order)
    assert shop.outcome() == (9_600, 9_000, 600)
    shop.refund(order, 9_600)
    assert shop.outcome() == (0, 0, 0)


@pytest.fixture
def transfers(shop, holdfast, tmp_path):
    """Register the shop as a provider; return a function that delivers a report and transfers its sum."""
    assert shop.run(holdfast, "A gift card").exit_code == 0
    (tmp_path / "bank.toml").write_text(PROFILE)
    connector = Connector(shop.harness.engine, read_profile(tmp_path / "bank.toml"))
    connector.forget_everything()

    def transfer(report, amount):
        connector.receive(f"{fresh('gifts')}.csv", report.encode())
        [settled] = publish(connector)
        shop.harness.send_bank_events(provider_settled(settled.data))
        if amount:
            shop.entry(amount, text=settled.data["settlement_id"])

    yield transfer
    connector.kept.close()


def with_a_gift_card(shop, transfers, *, is_released=True):
    """Sell the page's goods of 100.00, and return both orders."""
    [data] = shop.blocks("A gift card", "json")
    [report, _] = shop.blocks("A gift card", "csv")
    orders = shop.buy({"amount": 7_000}), shop.report_order(data)
    if is_released:
        shop.release(*orders)
        assert shop.has("s-1") == 6_300
    transfers(report, 3_000)
    if is_released:
        shop.release(*orders)
        assert shop.outcome() == (7_000, 9_000, 1_000)
    return orders


def next_use(shop, amount):
    """Report an order that a gift card pays alone."""
    data = {"amount": amount, "splits": [{"seller_id": "s-2", "amount": amount}]}
    return shop.report_order(data | {"provider": shop.gifts, "provider_reference": "use-8"})


@METHODS
@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("is_released", [False, True])
def test_fully_refunded_purchase_partly_paid_by_gift_card_leaves_seller_nothing(shop, transfers, is_released):
    for order in with_a_gift_card(shop, transfers, is_released=is_released):
        shop.refund(order, order["amount"])
    assert shop.has("s-1") == 0
    assert shop.balances()["refundable"] == 3_000
    alone = next_use(shop, 5_000)
    transfers(shop.blocks("A gift card", "csv")[1], 2_000)
    shop.release(alone)
    assert shop.outcome("s-2") == (0, 4_500, 500)
    assert shop.has("s-1") == 0


def totals(shop, holdfast):
    now = datetime.now(UTC)
    period = (
        f"--from={(now - timedelta(days=9)).isoformat()}",
        f"--to={(now + timedelta(days=1)).isoformat()}",
    )
    [row] = csv.DictReader(holdfast("report", "sellers", "--shop", shop.id, *period).out.splitlines())
    return row


def test_the_shops_postage_counts_in_the_sellers_gross_and_fees(shop, holdfast):
    order, _ = shop.blocks("Postage", "json")
    shop.release(shop.buy(order))
    row = totals(shop, holdfast)
    assert (row["gross"], row["fees"], row["net"]) == ("108.00", "18.00", "90.00")


def test_purchase_partly_paid_by_gift_card_counts_twice_in_sellers_totals(shop, transfers, holdfast):
    with_a_gift_card(shop, transfers)
    row = totals(shop, holdfast)
    assert (row["orders"], row["gross"], row["net"]) == ("2", "100.00", "90.00")


def test_gift_card_report_that_nets_to_zero_needs_no_transfer(shop, transfers):
    shop.refund(with_a_gift_card(shop, transfers)[1], 3_000)
    alone = next_use(shop, 3_000)
    transfers(shop.blocks("A gift card", "csv")[1].replace("50.00", "30.00"), 0)
    shop.release(alone)
    assert shop.outcome("s-2") == (7_000, 2_700, 1_000)
    assert shop.has("s-1") == 6_300


def test_gift_card_refund_settled_by_operators_goes_to_the_shops_balance(shop, transfers):
    shop.refund(with_a_gift_card(shop, transfers)[1], 3_000)
    shop.command(SettleRefund(shop=shop.id, refund="r-o-7-gift", why="back on the gift card"))
    assert shop.outcome() == (7_000, 6_300, 700 + 3_000)


def test_chargeback_entry_in_a_gift_card_report_debits_the_seller(shop, transfers):
    with_a_gift_card(shop, transfers)
    next_use(shop, 5_000)
    transfers(shop.blocks("A gift card", "csv")[1].replace(",refund,", ",chargeback,"), 2_000)
    assert shop.has("s-1") == 9_000 - 2_700
