"""A message that failed once is retried after a delay, and handled like a new one."""

from contextlib import closing

import psycopg

from infra.rabbitmq.exchange_names import INBOUND_EXCHANGE
from infra.rabbitmq.messages import Delivery, PublishOutcome, retry_message
from infra.rabbitmq.publisher import Publisher
from infra.rabbitmq.topology import PAYMENT_INTAKE
from tests.workflow_support.outsider import order_data
from tests.workflow_support.system import System


def test_retried_order_is_held_whatever_the_retry_delay(system: System) -> None:
    """
    Retries delayed by 3, 6 or 9 seconds arrive through a different internal exchange than the
    others. The routing key check must accept that exchange too.
    """
    shop = system.a_shop()
    orders = {seconds: order_data() for seconds in range(1, 10)}
    bodies = []
    retries = []
    for seconds, order in orders.items():
        message = shop.message(shop.event("order.paid", order))
        first = Delivery(
            queue_name=PAYMENT_INTAKE,
            exchange=INBOUND_EXCHANGE,
            routing_key="order.paid",
            body=message.body,
            content_type=message.content_type,
            type=None,
            headers=message.headers,
        )
        bodies.append(message.body)
        retries.append(retry_message(first, delay_ms=seconds * 1000))
    with closing(Publisher(system.broker_url)) as publisher:
        assert set(publisher.publish(retries)) == {PublishOutcome.CONFIRMED}
    for order in orders.values():
        shop.wait_for_event("order.held", order_id=order["order_id"])
    with psycopg.connect(system.environment["HOLDFAST_DATABASE_URL"]) as connection:
        assert (
            connection.execute(
                "SELECT reason FROM recorded_messages WHERE body = ANY(%s)", [bodies]
            ).fetchall()
            == []
        )
