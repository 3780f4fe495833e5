"""The workers together consume every queue and command, under the released actor names."""

import base64

import pytest

from infra.postgres.engine import create_database_engine
from infra.rabbitmq.messages import Delivery
from infra.rabbitmq.publisher import Publisher
from infra.rabbitmq.topology import WORK_QUEUES
from infra.settings import load_settings
from workers.escrow import worker as escrow
from workers.messages import COMMANDS
from workers.payment import bank_events
from workers.payment import worker as payment
from workers.payout import worker as payout
from workers.query import worker as query
from workers.runtime.process import assemble

# Messages of earlier releases wait in these queues, and metrics carry these names.
EVENT_ACTORS = {
    "payment.intake": "order_paid",
    "payment.bank": "bank_credited",
    "escrow.dispute": "recourse_asked",
    "payout.withdrawal": "withdrawal_requested",
    "payout.seller": "seller_changed",
    "query.question": "question_asked",
}
COMMAND_QUEUES = {
    "hold_funds": "escrow.hold",
    "release_hold": "escrow.release",
    "settle_claims": "escrow.release",
    "expire_orders": "escrow.release",
    "match_credits": "payment.match",
    "apply_settlements": "payment.match",
    "check_password": "payout.password",
}


@pytest.fixture(scope="module")
def broker():
    """The broker of a process that declares every actor; nothing connects."""
    settings = load_settings(
        broker_url="amqp://nobody:nothing@127.0.0.1:1/",
        database_url="postgresql://nobody@127.0.0.1:1/none",
        bank_url="http://127.0.0.1:1",
        encryption_key=base64.b64encode(bytes(range(32))).decode(),
    )
    engine = create_database_engine(settings, application_name="test")
    process = assemble(settings, engine, Publisher(str(settings.broker_url)))
    for worker in (payment, bank_events, escrow, payout, query):
        worker.declare_actors(process)
    return process.broker


def actor_for(broker, queue, type_):
    return broker.choose_actor(Delivery(queue, "", "", b"", type=type_))


def test_every_work_queue_is_consumed(broker):
    assert broker.queues == set(WORK_QUEUES)


def test_an_inbound_queue_has_one_actor_whatever_type_a_message_claims(broker):
    assert {queue: actor_for(broker, queue, "hold_funds") for queue in EVENT_ACTORS} == EVENT_ACTORS


def test_every_command_reaches_its_actor_on_its_released_queue(broker):
    chosen = {name: actor_for(broker, COMMAND_QUEUES.get(name, "payout.bank"), name) for name in COMMANDS}
    assert chosen == {name: name for name in COMMANDS}
