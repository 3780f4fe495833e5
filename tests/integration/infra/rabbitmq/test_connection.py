"""The connection of commands and periodic jobs."""

import threading

import pytest
from pika.exceptions import (
    AMQPConnectionError,
    ChannelClosedByBroker,
    ConnectionBlockedTimeout,
    NackError,
    UnroutableError,
)

from infra.rabbitmq.amqp import connect
from tests.integration.infra.rabbitmq.rabbitmq_support import (
    TIMEOUT_SECONDS,
    Cable,
    amqp,
    depth,
    memory_alarm,
    send,
    wait_until,
)

QUEUE = "one-at-most"


@pytest.fixture(scope="module")
def vhost_url(make_vhost):
    return make_vhost()


@pytest.fixture
def url(vhost_url):
    """A virtual host with an empty queue that rejects a second message."""
    with amqp(vhost_url) as channel:
        channel.queue_delete(QUEUE)
        channel.queue_declare(
            QUEUE, durable=True, arguments={"x-max-length": 1, "x-overflow": "reject-publish"}
        )
    return vhost_url


def test_each_publish_gets_its_own_return_confirm_or_nack(url):
    with amqp(url) as channel:
        with pytest.raises(UnroutableError):
            channel.basic_publish("", "nowhere", b"1", mandatory=True)
        channel.basic_publish("", QUEUE, b"2", mandatory=True)
        assert depth(url, QUEUE) == 1
        with pytest.raises(NackError):
            channel.basic_publish("", QUEUE, b"3", mandatory=True)


def test_publish_raises_the_reason_for_which_the_broker_closes_the_channel(url):
    with amqp(url) as channel, pytest.raises(ChannelClosedByBroker, match="no exchange"):
        channel.basic_publish("missing", QUEUE, b"1")


def test_publish_fails_if_the_broker_blocks_the_connection(url, test_servers):
    with memory_alarm(test_servers.rabbitmq), connect(url, name="test", blocked_seconds=0.2) as connection:
        channel = connection.channel()
        with pytest.raises(ConnectionBlockedTimeout):
            channel.basic_publish("", QUEUE, b"1")


def test_publish_fails_if_the_connection_is_lost_before_the_confirm(url, monkeypatch):
    with Cable(url) as cable, amqp(cable.url) as channel:
        basic_publish = channel._pika.basic_publish

        def lose(*arguments):
            cable.silent = True
            basic_publish(*arguments)
            cable.cut()

        monkeypatch.setattr(channel._pika, "basic_publish", lose)
        with pytest.raises(AMQPConnectionError):
            channel.basic_publish("", QUEUE, b"1")


@pytest.mark.parametrize(
    "request_",
    [lambda channel: channel.basic_get(QUEUE), lambda channel: channel.basic_publish("", QUEUE, b"2")],
    ids=["get", "publish"],
)
def test_unanswered_request_drops_the_connection_at_its_time_limit(url, request_):
    with Cable(url) as cable, connect(cable.url, name="test") as connection:
        channel = connection.channel()
        channel.basic_publish("", QUEUE, b"1")
        channel._answer_seconds = 0.2
        cable.silent = True
        with pytest.raises(TimeoutError, match="did not answer"):
            request_(channel)
        assert not connection.is_open


def test_closing_without_an_answer_returns_the_messages_and_ends_the_threads(url, monkeypatch):
    monkeypatch.setattr("infra.rabbitmq.connection._CLOSE_SECONDS", 0.1)
    send(url, "", QUEUE, b"1")
    with Cable(url) as cable:
        others = set(threading.enumerate())
        with amqp(cable.url) as channel:
            channel.consume(QUEUE)
            assert channel.take(TIMEOUT_SECONDS).body == b"1"
            cable.silent = True
        # pika tells a closed channel's thread to end, and does not wait for it.
        wait_until(lambda: not any("pika" in thread.name for thread in set(threading.enumerate()) - others))
        cable.silent = False
        wait_until(lambda: depth(url, QUEUE) == 1)


def test_deliveries_of_a_lost_channel_are_not_handed_out(url):
    send(url, "", QUEUE, b"1")
    with Cable(url) as cable, amqp(cable.url) as channel:
        channel.consume(QUEUE)
        wait_until(channel._deliveries.qsize)
        cable.cut()
        wait_until(lambda: channel._close_reason)
        with pytest.raises(AMQPConnectionError):
            channel.take(0)


def test_consumer_of_a_deleted_queue_is_forgotten(url):
    with amqp(url) as channel:
        channel.consume(QUEUE)
        channel.queue_delete(QUEUE)
        assert channel.take(TIMEOUT_SECONDS) is None
        assert not channel.consumer_tags
