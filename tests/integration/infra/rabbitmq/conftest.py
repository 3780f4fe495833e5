from collections.abc import Callable, Iterator

import pika
import pytest

from infra.rabbitmq import declaring, topology
from infra.rabbitmq.connection import BrokerConnection
from tests.integration.infra.rabbitmq.rabbitmq_support import DAY_SECONDS


@pytest.fixture(scope="module")
def applied_url(broker_url: str) -> str:
    """A vhost with the whole topology."""
    declaring.apply(broker_url, DAY_SECONDS)
    return broker_url


@pytest.fixture
def url(applied_url: str) -> Iterator[str]:
    """A vhost with the whole topology and no message in it."""
    yield applied_url
    touched = False
    connection = BrokerConnection(pika.URLParameters(applied_url))
    channel = connection.channel()
    for queue in topology.topology(DAY_SECONDS).queues:
        try:
            state = channel.queue_declare(queue.name, passive=True).method
        except pika.exceptions.ChannelClosedByBroker:
            touched = True
            channel = connection.channel()
            continue
        if state.message_count or state.consumer_count:
            # Deleted, not purged: a dying connection may still hold some of its messages.
            channel.queue_delete(queue.name)
            touched = True
    connection.close()
    if touched:
        declaring.apply(applied_url, DAY_SECONDS)


@pytest.fixture
def fresh_url(make_vhost: Callable[[], str]) -> str:
    """An empty vhost."""
    return make_vhost()
