"""A dispute that is sent in time prevents the release, even if it is delayed on the way to its handler."""

from dataclasses import replace
from datetime import UTC, datetime

import pika
import pytest

from infra.rabbitmq.connection import BrokerConnection
from infra.rabbitmq.exchange_names import ROUTING_EXCHANGE
from infra.rabbitmq.topology import ESCROW_DISPUTE
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.outsider import an_order, dispute_of
from tests.workflow_support.system import sql


def two_held_orders(system):
    """Return a shop, two orders with the same deadline, and that deadline."""
    shop = system.a_shop("--funding", "announced", days=7)
    orders = an_order(), an_order()
    shop.publish(shop.message(*(shop.event("order.paid", order) for order in orders), batch=True))
    return shop, *orders, datetime.fromisoformat(shop.wait_for_event("order.held").data["release_at"])


def assert_only_undisputed_order_released(shop, kept):
    shop.wait_for_event("dispute.accepted")
    shop.wait_for_event("hold.frozen")
    shop.wait_for_event("hold.released", order_id=kept["order_id"])
    assert shop.count_distinct_received("hold.released") == 1


def test_a_suspended_shops_dispute_freezes_the_hold(system):
    shop, disputed, kept, _ = two_held_orders(system)
    system.holdfast("shop", "suspend", shop.id, "--why", "a test")

    def is_refused():
        shop.send_event("order.paid", an_order())
        return shop.count_received("order.rejected", reason="shop_suspended")

    wait_until(is_refused, what="the workers' cached keys show the suspension", poll_seconds=0.5)
    shop.send_event("dispute.opened", dispute_of(disputed))
    shop.wait_for_event("dispute.accepted")
    system.holdfast("releases", "resume", "--shop", shop.id, "--why", "a test")
    shop.wait_for_event("hold.released", order_id=kept["order_id"])
    assert shop.count_received("hold.released", order_id=disputed["order_id"]) == 0


@pytest.mark.matrix(keep=1)
@pytest.mark.parametrize("missing", ["queue", "binding"])
def test_unroutable_dispute_blocks_the_release_and_is_republished(system, missing):
    shop, disputed, kept, release_at = two_held_orders(system)
    try:
        with BrokerConnection(pika.URLParameters(system.broker_url)) as connection:
            if missing == "queue":
                connection.channel().queue_delete(ESCROW_DISPUTE)
            else:
                connection.channel().queue_unbind(ESCROW_DISPUTE, ROUTING_EXCHANGE, "dispute.opened")
        shop.send_event("dispute.opened", dispute_of(disputed))
        badly_signed = shop.message(shop.event("dispute.opened", dispute_of(kept)))
        shop.publish(replace(badly_signed, body=badly_signed.body + b" "))
        assert datetime.now(UTC) < release_at
        waiting = "SELECT FROM deferred_commands JOIN holds ON hold_id = ANY(ids) WHERE order_id = %s"
        wait_until(lambda: sql(system, waiting, disputed["order_id"]), what="its release is deferred")
        if missing == "binding":
            shop.wait_for_event("hold.released", order_id=kept["order_id"])
    finally:
        system.holdfast("topology", "apply")
    assert_only_undisputed_order_released(shop, kept)
    states = "SELECT reason, state FROM recorded_messages WHERE sender = %s"
    wait_until(
        lambda: sql(system, states, f"shops/{shop.id}") == [("unrouted", "replayed")], what="it is closed"
    )
