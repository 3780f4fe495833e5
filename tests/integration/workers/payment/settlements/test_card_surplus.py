"""A card order of 40.00 is overpaid: its status, its events and the ledger show the same surplus."""

import pytest

from holdfast.office.history.order_history import trace_order
from tests.integration.workers.payment.settlements.card_support import emitted, of, request
from tests.integration.workers.query.query_support import query_tools, send_query
from tests.workflow_support.cards import audit_findings, line, parts_of, provider_settled
from tests.workflow_support.events import fresh, order_paid


def status(shop, order):
    tools = query_tools(shop.harness)
    answer = send_query(shop.harness, tools, shop.id, "order.status_requested", order_id=order["order_id"])
    return answer.data


def surplus_events(shop):
    events = emitted(shop, "order.surplus_changed")
    return [event["surplus"] for event in sorted(events, key=lambda event: event["sequence"])]


def reported_surplus(shop, order):
    """Return the surplus in the order's status, and assert that the latest event agrees."""
    surplus = status(shop, order).get("surplus", 0)
    assert [0, *surplus_events(shop)][-1] == surplus
    return surplus


@pytest.mark.parametrize(
    "steps",
    [
        pytest.param(
            [
                ("payment", 4_350, 350, 4_000),
                ("refund", -350, 0, 4_000),
                ("refund_reversal", 350, 350, 4_000),
                ("chargeback", -1_000, 0, 3_350),
                ("chargeback_reversal", 1_000, 350, 4_000),
            ],
            id="the guide's table",
        ),
        pytest.param(
            [("payment", 4_350, 350, 4_000), ("refund", -100, 250, 4_000), ("chargeback", -4_250, 0, 0)],
            id="partly refunded, and charged back",
        ),
        pytest.param(
            [
                ("payment", 2_000, 0, 4_000),
                ("payment", 2_350, 350, 4_000),
                ("capture_reversal", -350, 0, 4_000),
            ],
            id="two captures",
        ),
        pytest.param(
            [("payment", 4_350, 350, 4_000), ("payment", 4_000, 350, 4_000), ("refund", -4_350, 0, 4_000)],
            id="a second charge",
        ),
        pytest.param(
            [
                ("payment", 4_350, 350, 4_000),
                ("capture_reversal", -4_000, 0, 4_000),
                ("payment", 3_750, 100, 4_000),
            ],
            id="no longer paid",
        ),
    ],
)
def test_reported_surplus_is_updated_by_each_payment_refund_chargeback_and_reversal_entry(shop, steps):
    order = shop.order(4_000)
    for kind, gross, surplus, held in steps:
        shop.settle(line(kind, order, gross))
        assert reported_surplus(shop, order) == surplus, (kind, gross)
        assert of(shop).get("held", 0) == held, (kind, gross)
    booked = """
        SELECT sum(net_minor) FROM balance_lines
        WHERE shop_id = :shop AND account = 'received' AND kind LIKE 'card_surplus%'
    """
    assert shop.harness.value(booked, shop=shop.id) == surplus
    # What a shop's code for transfers reacts to.
    assert not emitted(shop, "order.payment_differs")
    assert all(event.get("credited", 0) < 4_000 for event in emitted(shop, "order.funded"))
    with shop.harness.engine.connect() as connection:
        traced = trace_order(connection, shop.id, order["order_id"], outbox=False).events
    assert sum(event["type"] == "order.surplus_changed" for event in traced) == len(surplus_events(shop))
    assert audit_findings(shop.harness.engine) == {}


def test_an_exact_payment_has_no_surplus_and_no_event(shop):
    order = shop.order(4_000)
    shop.settle(line("payment", order), line("refund", order, -500))
    assert "surplus" not in status(shop, order)
    assert surplus_events(shop) == []


def test_refund_entry_reduces_surplus_first_and_leaves_requested_refund_partly_open(shop):
    order = shop.order(4_000)
    shop.settle(line("payment", order, 4_350))
    request(shop, order, 1_000)
    assert reported_surplus(shop, order) == 350
    shop.settle(line("refund", order, -1_000))
    assert reported_surplus(shop, order) == 0
    assert of(shop) == {"held": 3_000, "refundable": 350}


def test_surplus_disappears_and_returns_when_the_payout_is_reversed_and_repaid(shop):
    order = shop.order(4_000)
    reference = f"PAYOUT {shop.report(line('payment', order, 4_350))}"
    for minor, surplus in ((4_350, 350), (-4_350, 0), (4_350, 350)):
        shop.entry(minor, reference)
        assert reported_surplus(shop, order) == surplus


def test_repeated_settlement_report_emits_the_surplus_event_once(shop):
    order = shop.order(4_000)
    settlement_id = fresh("po")
    [part] = parts_of(shop.provider, settlement_id, [line("payment", order, 4_350)], currency=shop.currency)
    shop.entry(4_350, f"PAYOUT {settlement_id}")
    for _ in range(2):
        shop.harness.send_bank_events(provider_settled(part))
        shop.scan()
    assert surplus_events(shop) == [350]


@pytest.mark.parametrize("kind", ["refund", "capture_reversal"])
def test_surplus_booked_together_with_its_refund_is_reported_as_zero(shop, kind):
    """
    The overpayment of 3.50 and its refund are booked together, as in a replay. The shop may have
    been notified of the surplus before the restore, so it must learn that none is left.
    """
    order = shop.order_data(4_000)
    shop.settle(line("payment", order, 4_350))
    shop.settle(line(kind, order, -350))
    shop.harness.send_orders(order_paid(shop.id, order))
    shop.scan()
    assert shop.credited(order) == [4_000]
    assert surplus_events(shop)[-1:] == [0]
