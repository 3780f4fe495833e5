"""Orders with one seller each, by card or by transfer, for tests of who ends with the commission."""

from schemas.currencies import CURRENCY_DIGITS, WITHDRAWN_CURRENCIES
from tests.integration.workers.payment.settlements.card_support import (
    SIGNS,
    scan,
)
from tests.workflow_support.books import find_violations
from tests.workflow_support.cards import CardShop, audit_findings, line
from tests.workflow_support.events import (
    fresh,
    order_paid,
    refund_requested,
)
from tests.workflow_support.shop_books import assert_books_agree
from tests.workflow_support.shops import HandlerShop

CURRENCIES = iter(sorted(CURRENCY_DIGITS.keys() - WITHDRAWN_CURRENCIES - {"CNY"}))


def new_shop(harness, *, by_card, deposit=0):
    """Safeguarding is by currency, so each shop has its own."""
    shop = (CardShop if by_card else HandlerShop)(harness, currency=next(CURRENCIES), fee_bps=1_000)
    harness.execute("UPDATE shops SET refund_days = 30 WHERE shop_id = :id", id=shop.id)
    if deposit:
        shop.deposit(deposit)
    return shop


def sell(shop, *carts):
    """Return a paid order for each cart. Its one seller has the order's id."""
    orders = []
    for items in carts:
        order_id = fresh("o")
        (amount, fee) = map(sum, zip(*items, strict=True))
        order = shop.order_data(order_id=order_id, splits={order_id: amount})
        order["splits"][0]["fee"] = fee
        orders.append(order)
    shop.harness.send_orders(*(order_paid(shop.id, order) for order in orders))
    move(shop, [("payment", order, order["amount"]) for order in orders])
    return orders


def move(shop, lines):
    """Report money that came or went. The bank reports no refund of a transfer."""
    if isinstance(shop, CardShop):
        if lines:
            shop.settle(*(line(kind, order, SIGNS[kind] * minor) for kind, order, minor in lines))
        return
    for kind, order, minor in lines:
        if kind == "chargeback":
            shop.entry(-minor, order["bank_reference"], takes_back=order["order_id"])
        else:
            entry = {"statement_line": order["order_id"]} if kind == "payment" else {}
            shop.entry(minor, order["bank_reference"], **entry)


def refund(shop, order, part, **event):
    return refund_requested(shop.id, order, {order["order_id"]: part}, **event)


def play(shop, runs):
    """Give every order its next fact at once."""
    for step in range(max(len(facts) for _, facts in runs)):
        now = [(order, *facts[step]) for order, facts in runs if step < len(facts)]
        move(shop, [(kind, order, *values) for order, kind, *values in now if kind in SIGNS])
        if events := [refund(shop, order, *values) for order, kind, *values in now if kind == "request"]:
            shop.harness.send_buyer_requests(*events)
            shop.harness.fire_timers("check_refund")
        shop.release(*(order for order, kind, *_ in now if kind == "release"))
        scan(shop)
        assert shop.surplus() == 0


def assert_all_agree(shop):
    assert_books_agree(shop.harness.engine, shop.id)
    assert audit_findings(shop.harness.engine) == {}
    assert find_violations(shop.harness.engine) == {}
