"""`holdfast-client` on a broker that does not confirm a message, or allows no more connections."""

import json
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from pika.adapters.thread_safe_connection import Channel

from holdfast_client import Publisher, Refused, Unavailable, generate_key
from tests.integration.infra.rabbitmq.rabbitmq_support import Cable, amqp, depth, memory_alarm, wait_until

TIMEOUT_SECONDS = 60
ORDER = {"order_id": "o-1", "bank_reference": "ACME-1"}


@pytest.fixture
def vhost_url(make_vhost):
    """A virtual host in which the queue `orders` takes every inbound event."""
    url = make_vhost()
    with amqp(url) as channel:
        channel.exchange_declare("holdfast.inbound", "topic")
        channel.queue_declare("orders", durable=True)
        channel.queue_bind("orders", "holdfast.inbound", "#")
    return url


@pytest.fixture
def connect(vhost_url, tmp_path):
    jwks = [{"kid": "k", "use": "enc", "kty": "OKP", "crv": "X25519", "x": "C" + "A" * 42}]
    (tmp_path / "keys.json").write_text(json.dumps({"keys": jwks}))
    generate_key(tmp_path / "acme.key")
    files = {"key": tmp_path / "acme.key", "holdfast_keys": tmp_path / "keys.json"}
    return lambda seconds, url=vhost_url: Publisher(url, shop="acme", timeout_seconds=seconds, **files)


@pytest.fixture
def unconfirmed(test_servers, vhost_url):
    """A context manager that suspends the queue `orders`."""
    name = f'rabbit_misc:r(<<"{vhost_url.rpartition("/")[2]}">>, queue, <<"orders">>)'

    def evaluate(expression):
        find = f"{{ok, Q}} = rabbit_amqqueue:lookup({name}), Pid = amqqueue:get_pid(Q)"
        test_servers.rabbitmq._evaluate(f"{find}, {expression}.")

    @contextmanager
    def suspended():
        evaluate("sys:suspend(Pid)")
        try:
            yield
        finally:
            evaluate("sys:resume(Pid)")

    return suspended


def pika_threads():
    return {thread for thread in threading.enumerate() if thread.name.startswith("pika-")}


def test_publish_ends_if_the_broker_is_alive_but_never_confirms(connect, unconfirmed):
    with unconfirmed(), connect(0.5) as client, pytest.raises(Unavailable, match="no reply within") as error:
        client.publish("order.paid", ORDER, event_id="e-1")
    assert error.value.event_id == "e-1"


def test_publish_ends_and_leaves_no_thread_if_the_broker_blocks_publishers(test_servers, connect):
    others = pika_threads()
    with memory_alarm(test_servers.rabbitmq), connect(0) as client:
        with pytest.raises(Unavailable, match="no reply within"):
            client.publish("order.paid", ORDER)
        wait_until(lambda: pika_threads() <= others, what="pika's threads end")


def test_publish_is_repeated_if_the_connection_is_lost_before_the_confirm(vhost_url, connect, monkeypatch):
    basic_publish = Channel.basic_publish

    def lose_first(*arguments, **options):
        monkeypatch.undo()
        cable.silent = True
        basic_publish(*arguments, **options)
        cable.cut()
        cable.silent = False

    with Cable(vhost_url) as cable, connect(TIMEOUT_SECONDS, cable.url) as client:
        monkeypatch.setattr(Channel, "basic_publish", lose_first)
        client.publish("order.paid", ORDER)
        assert depth(vhost_url, "orders") >= 1


def test_publish_fails_if_a_queue_rejects_the_event(vhost_url, connect):
    with amqp(vhost_url) as channel:
        channel.queue_declare(
            "full", durable=True, arguments={"x-max-length": 0, "x-overflow": "reject-publish"}
        )
        channel.queue_bind("full", "holdfast.inbound", "#")
    with connect(0) as client, pytest.raises(Unavailable, match="a queue has rejected"):
        client.publish("order.paid", ORDER)


def test_publish_is_refused_if_no_queue_takes_the_event(vhost_url, connect):
    with connect(TIMEOUT_SECONDS) as client:
        client.publish("order.paid", ORDER)
        with amqp(vhost_url) as channel:
            channel.queue_delete("orders")
        with pytest.raises(Refused, match="no queue takes"):
            client.publish("order.paid", ORDER)


def test_publish_is_refused_with_the_reason_for_which_the_broker_closes_the_channel(vhost_url, connect):
    with amqp(vhost_url) as channel:
        channel.exchange_delete("holdfast.inbound")
    with connect(TIMEOUT_SECONDS) as client, pytest.raises(Refused, match="no exchange"):
        client.publish("order.paid", ORDER)


def test_broker_connection_limit_is_reported_and_waited_out(test_servers, vhost_url, connect):
    limit = {"vhost": vhost_url.rpartition("/")[2], "component": "vhost-limits", "name": "limits"}
    with connect(TIMEOUT_SECONDS) as first, connect(TIMEOUT_SECONDS) as patient, connect(0) as hasty:
        first.publish("order.paid", ORDER)
        test_servers.rabbitmq.load({"parameters": [limit | {"value": {"max-connections": 1}}]})
        with pytest.raises(Unavailable, match="no more connections"):
            hasty.publish("order.paid", ORDER)
        with ThreadPoolExecutor() as threads:
            waiting = threads.submit(patient.publish, "order.paid", ORDER, event_id="e-1")
            first.close()
            assert waiting.result() == "e-1"
