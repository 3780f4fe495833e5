"""
The overdue scan finds work purged from a queue, using only the relay's rights.

RabbitMQ 4.3 shows a queue's depth only to a user with a right on it. Without one the scan cannot run.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, NoReturn

import pytest

from accounting.journal.unit_of_work import Transactions
from holdfast.sandbox.rabbitmq import PrivateRabbitMQ
from infra.messaging.outbox_publisher import OutboxPublisher
from infra.rabbitmq import access, declaring
from infra.rabbitmq.publisher import Publisher
from infra.rabbitmq.queue_depth import QueueDepth
from infra.rabbitmq.topology import ESCROW_HOLD
from tests.integration.infra.rabbitmq.rabbitmq_support import amqp, depth, read, wait_until
from tests.workflow_support.broker_gate import Gate
from tests.workflow_support.events import order_data, order_paid
from tests.workflow_support.harness import Harness
from workers.payment.orders import handlers as payment
from workers.relay.reconciler import sweep

DAY_SECONDS = 1


@pytest.fixture
def gate(test_servers: Any, broker_url: str) -> Iterator[Gate]:
    assert isinstance(test_servers.rabbitmq, PrivateRabbitMQ), "needs a broker that this run may add users to"
    declaring.apply(broker_url, DAY_SECONDS)
    gate = Gate(test_servers.rabbitmq, broker_url)
    gate.admit(access.worker_user("payment"), access.worker_user("relay"))
    yield gate
    gate.forget()


def no_signer() -> NoReturn:
    raise AssertionError("commands are not signed")


@contextmanager
def working_as(harness: Harness, url: str) -> Iterator[Transactions]:
    """Units of work whose commands are published as this user of the broker."""
    publisher = Publisher(url)
    outbox = OutboxPublisher(
        harness.engine,
        publisher,
        no_signer,
        now=harness.clock.now,
        timeout_seconds=20,
        day_seconds=DAY_SECONDS,
    )
    try:
        yield Transactions(
            harness.engine, after_commit=outbox.publish_committed, grace_seconds=2.0, clock=harness.clock
        )
    finally:
        publisher.close()


def test_an_order_whose_command_was_purged_from_its_queue_is_found(harness: Harness, gate: Gate) -> None:
    order = order_paid(harness.a_shop(), order_data(splits={"s-1": 100}))
    with working_as(harness, gate.url(access.worker_user("payment"))) as transactions:
        payment.receive_orders(transactions, [order])
    wait_until(lambda: depth(gate.owner_url, ESCROW_HOLD) == 1)
    relay = gate.url(access.worker_user("relay"))
    with working_as(harness, relay) as transactions:
        waiting = sweep(transactions, grace_seconds=0.0, queue_depth=QueueDepth(relay))
        assert "unheld_payments" not in waiting, "it is merely queued"
        with amqp(gate.owner_url) as channel:
            channel.queue_purge(ESCROW_HOLD)
        wait_until(lambda: depth(gate.owner_url, ESCROW_HOLD) == 0)
        assert sweep(transactions, grace_seconds=0.0, queue_depth=QueueDepth(relay))["unheld_payments"] == 1
    assert read(gate.owner_url, ESCROW_HOLD).type == "hold_funds"
