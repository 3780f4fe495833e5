"""Orders that are paid less than was announced, and second charges that are refunded."""

import itertools

import pytest

from tests.integration.workers.payment.settlements.card_support import (
    emitted,
    of,
    payable,
    read,
    refunds,
    request,
    scan,
)
from tests.workflow_support.banks import ScriptedBank
from tests.workflow_support.books import find_violations
from tests.workflow_support.cards import audit_findings, line
from tests.workflow_support.events import bank_credited, credit_data, order_data, order_paid
from workers.query.receipts.settlements import find_open_lines


def test_further_capture_reopens_a_netted_refund_without_emitting_refund_failed(shop):
    order = shop.order(splits={"s-1": 6_000, "s-2": 4_000})
    request(shop, order, {"s-2": 4_000})
    shop.settle(line("payment", order, 5_999))
    assert shop.credited(order) == [0]
    shop.settle(line("payment", order, 1))
    assert shop.credited(order) == [10_000]
    assert refunds(shop) == [("settled", 0)]
    shop.settle(line("payment", order, 1_000))
    assert of(shop, "s-2") == {"refundable": 1_000}
    assert emitted(shop, "refund.failed") == []
    assert shop.surplus() == 0
    shop.settle(line("refund", order, -1_000))
    shop.settle(line("refund_reversal", order, 1_000))
    assert len(emitted(shop, "refund.failed")) == 1


def test_refunds_alone_do_not_pay_an_order(shop):
    order = shop.order()
    request(shop, order, 10_000)
    shop.settle(line("payment", order), line("capture_reversal", order, -10_000))
    scan(shop)
    assert shop.credited(order) == [0]
    assert emitted(shop, "refund.settled") == []


def test_overdue_scan_funds_an_underpaid_order_whose_shortage_equals_an_earlier_refund(shop):
    order = shop.order()
    shop.settle(line("payment", order))
    shop.settle(line("capture_reversal", order, -4_000))
    # Up to 0.4.0 the request funded nothing. An order without `card_rest_minor` is left alone in that way.
    set_rest = "UPDATE payments SET card_rest_minor = :minor WHERE order_id = :id"
    shop.harness.execute(set_rest, minor=None, id=order["order_id"])
    request(shop, order, 4_000)
    shop.harness.execute(set_rest, minor=6_000, id=order["order_id"])
    assert shop.credited(order) == [0]
    assert audit_findings(shop.harness.engine) == {}
    scan(shop)
    shop.release(order)
    assert of(shop) == {"available": 6_000}
    assert shop.surplus() == 0


def test_released_underpaid_order_causes_a_shortfall_of_only_its_uncovered_provider_fee(new_shop):
    shop = new_shop(funding="announced")
    order = shop.order()
    request(shop, order, 4_000)
    shop.release(order)
    shop.settle(line("payment", order, 6_000, fee=100))
    assert shop.credited(order) == [0]
    assert shop.surplus() == -100


@pytest.mark.parametrize("sequence", [*itertools.permutations(["payment", "refund"]), ("both",)])
def test_duplicate_charge_and_its_refund_cancel_out(new_shop, sequence):
    shop = new_shop()
    shop.deposit(200)
    second = shop.order_data()
    orders = [shop.order(20_000) for _ in sequence]
    lines = {"payment": [line("payment", second, fee=200)], "refund": [line("refund", second, -10_000)]}
    lines["both"] = lines["payment"] + lines["refund"]
    for kind, order in zip(sequence, orders, strict=True):
        shop.settle(*lines[kind], line("payment", order))
    held = 20_000 * len(orders)
    assert shop.credited(*orders) == [20_000] * len(orders)
    assert shop.balances() == {"bank_cash": -held, "held": held}
    assert read(shop, find_open_lines) == []


def test_payment_and_full_refund_reported_before_their_order_leave_its_hold_empty(shop):
    order = shop.order_data()
    shop.settle(line("payment", order), line("refund", order, -10_000))
    shop.harness.send_orders(order_paid(shop.id, order))
    assert audit_findings(shop.harness.engine) == {}
    scan(shop)
    assert of(shop) == {}
    assert len(emitted(shop, "hold.reduced")) == 1
    assert shop.surplus() == 0


def test_shop_bears_an_orderless_refund_while_its_payments_credit_is_reversed(shop):
    second = shop.order_data(700)
    settlement_id = "po_twice"
    shop.report(line("payment", second), settlement_id=settlement_id)
    entry = shop.entry(700, settlement_id)
    shop.settle(line("refund", second, -700))
    shop.entry(-700, takes_back=entry)
    assert payable(shop) == 300
    assert len(read(shop, find_open_lines)) == 1
    assert shop.surplus() == 0
    shop.entry(700, settlement_id)
    assert payable(shop) == 1_000
    assert read(shop, find_open_lines) == []
    assert shop.surplus() == 0


@pytest.mark.parametrize(("paid", "sent"), [(6_000, 0), (7_000, 1_000), (5_999, None)])
@pytest.mark.parametrize("sequence", ["order refund credit", "order credit refund", "credit order refund"])
def test_a_short_transfer_is_accepted_once_refunds_cover_it(make_harness, new_shop, sequence, paid, sent):
    shop = new_shop(fee_bps=1_000)
    bank = ScriptedBank()
    harness = shop.harness = make_harness(bank)
    order = order_data(splits={"s-1": 6_000, "s-2": 4_000}, currency=shop.currency)
    steps = {
        "order": lambda: harness.send_orders(order_paid(shop.id, order)),
        "refund": lambda: [request(shop, order, {"s-2": minor}) for minor in (3_000, 1_000)],
        "credit": lambda: harness.send_bank_events(bank_credited(credit_data(order, amount=paid))),
    }
    for step in sequence.split():
        steps[step]()
    if not sequence.endswith("credit"):
        scan(shop)
    shop.release(order)
    if sent is None:
        assert of(shop) == {"held": 6_000}
        assert bank.submitted == []
    else:
        assert shop.balances() == {"bank_cash": -6_000, "available": 5_400, "fees": 600}
        assert sum(transfer.amount_minor for transfer in bank.submitted) == sent


def test_audit_passes_after_the_modules_other_tests(shop):
    assert audit_findings(shop.harness.engine) == {}
    assert find_violations(shop.harness.engine) == {}
