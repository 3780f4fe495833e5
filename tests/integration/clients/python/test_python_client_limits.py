"""`holdfast-client` on a broker that confirms nothing, or allows no more connections."""

import json
from concurrent.futures import ThreadPoolExecutor

import pika
import pytest

from holdfast_client import Publisher, Unavailable, generate_key

TIMEOUT_SECONDS = 60


@pytest.fixture
def vhost_url(make_vhost):
    """A virtual host in which the queue `orders` takes every inbound event."""
    url = make_vhost()
    with pika.BlockingConnection(pika.URLParameters(url)) as connection:
        channel = connection.channel()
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
    return lambda seconds: Publisher(vhost_url, shop="acme", timeout_seconds=seconds, **files)


def test_publish_ends_if_the_broker_is_alive_but_never_confirms(test_servers, vhost_url, connect):
    def queue(action):
        name = f'rabbit_misc:r(<<"{vhost_url.rpartition("/")[2]}">>, queue, <<"orders">>)'
        test_servers.rabbitmq._evaluate(
            f"{{ok, Q}} = rabbit_amqqueue:lookup({name}), sys:{action}(amqqueue:get_pid(Q))."
        )

    def publish():
        with connect(0.5) as client:
            client.publish("order.paid", {}, event_id="e-1")

    with ThreadPoolExecutor() as threads:
        queue("suspend")
        try:
            error = threads.submit(publish).exception(TIMEOUT_SECONDS)
        finally:
            queue("resume")
    assert isinstance(error, Unavailable)
    assert "no reply within" in str(error)
    assert error.event_id == "e-1"


def test_broker_connection_limit_is_reported_and_waited_out(test_servers, vhost_url, connect):
    limit = {"vhost": vhost_url.rpartition("/")[2], "component": "vhost-limits", "name": "limits"}
    with connect(TIMEOUT_SECONDS) as first, connect(TIMEOUT_SECONDS) as patient, connect(0) as hasty:
        first.publish("order.paid", {})
        test_servers.rabbitmq.load({"parameters": [limit | {"value": {"max-connections": 1}}]})
        with pytest.raises(Unavailable, match="no more connections"):
            hasty.publish("order.paid", {})
        with ThreadPoolExecutor() as threads:
            waiting = threads.submit(patient.publish, "order.paid", {}, event_id="e-1")
            first.close()
            assert waiting.result() == "e-1"
