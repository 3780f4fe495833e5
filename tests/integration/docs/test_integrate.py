"""The deliveries and disputes of docs/shops/integrate.md, with its own functions and a stepped clock."""

import ast
import logging
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from holdfast_client import Event, InvalidData, Rejected
from tests.integration.docs.recipe_support import Shop
from tests.integration.workers.escrow.lifecycle_support import clock, engine
from tests.integration.workers.query.query_support import query_tools, send_query
from tests.manual.root_shell import read_terms
from tests.workflow.python_shop import python_blocks
from tests.workflow_support.system import CHECKOUT

__all__ = ["clock", "engine"]

ORDERED_AT = datetime(2035, 3, 1, tzinfo=UTC)
SPLITS = [{"seller_id": "s-1", "amount": 6_000}, {"seller_id": "s-2", "amount": 4_000}]
CART = {"order_id": "o-1", "amount": 10_000, "splits": SPLITS}


class HandlerPublisher:
    """Stands in for the page's `Publisher`, and calls the engine's handlers."""

    def __init__(self, shop):
        self._shop = shop

    def request(self, type_, data):
        harness = self._shop.harness
        if type_ == "order.status_requested":
            return send_query(harness, query_tools(harness), self._shop.id, type_, **data)
        if reason := self._shop.send(type_, data):
            raise Rejected(Event({"type": "rejected", "data": {"reason": reason}}))
        return None


@pytest.fixture
def shop(harness, clock, holdfast, topology):
    clock.set(ORDERED_AT)
    shop = Shop(harness, "transfer")
    assert holdfast("shop", "update", shop.id, "--protection-days=7", *read_terms()).exit_code == 0
    return shop


@pytest.fixture
def guide(shop):
    """The functions and imports of the page's Python session."""
    _receiver, *session = python_blocks(CHECKOUT / "docs/shops/integrate.md")
    program = ast.parse("".join(session))
    definitions = (ast.FunctionDef, ast.Import, ast.ImportFrom)
    program.body = [statement for statement in program.body if isinstance(statement, definitions)]
    names = {"holdfast": HandlerPublisher(shop)}
    exec(compile(program, "integrate.md", "exec"), names)  # noqa: S102 - our own page
    return SimpleNamespace(**names)


def go_to_day(shop, clock, day):
    clock.set(ORDERED_AT + timedelta(days=day, seconds=1))
    shop.harness.fire_timers("release_hold")


def alerts(caplog):
    return [record.getMessage() for record in caplog.records if record.levelno == logging.CRITICAL]


def test_delivery_reported_before_the_buyer_pays_does_not_shorten_the_protection_period(shop, guide, clock):
    order = shop.report_order(CART)
    guide.report_delivery("o-1", "s-1")
    go_to_day(shop, clock, 8)
    shop.entry(10_000, order["bank_reference"])
    go_to_day(shop, clock, 14)
    assert shop.has("s-1") == 0
    go_to_day(shop, clock, 16)
    assert shop.has("s-1") == 5_400
    assert shop.has("s-2") == 0


def test_delivery_of_a_refunded_part_raises_no_error(shop, guide):
    shop.buy(CART)
    refund = {"refund_id": "r-1", "order_id": "o-1", "refunds": [{"seller_id": "s-1", "amount": 6_000}]}
    guide.holdfast.request("refund.requested", refund)
    guide.report_delivery("o-1", "s-1")
    assert shop.has("s-1") == 0


def test_dispute_leaves_the_other_sellers_part_unfrozen(shop, guide, clock):
    shop.buy(CART)
    guide.report_delivery("o-1", "s-1")
    guide.report_delivery("o-1", "s-2")
    guide.open_dispute("x-1", "o-1", "s-1", "It came broken.")
    go_to_day(shop, clock, 7)
    assert shop.has("s-1") == 0
    assert shop.has("s-2") == 3_600


def test_rejected_dispute_raises_an_alert(shop, guide, clock, caplog):
    shop.buy(CART)
    guide.report_delivery("o-1", "s-1")
    go_to_day(shop, clock, 7)
    guide.open_dispute("x-1", "o-1", "s-1", "It came broken.")
    [alert] = alerts(caplog)
    assert "not_refundable" in alert


def test_invalid_dispute_raises_an_alert(guide, caplog):
    with patch.object(guide.holdfast, "request", side_effect=InvalidData("seller_ids: too long")):
        guide.open_dispute("x-1", "o-1", "s" * 65, "It came broken.")
    [alert] = alerts(caplog)
    assert "seller_ids: too long" in alert
