"""The client's `Consumer` on a real broker. The tests take Holdfast's place, and fill the shop's queue."""

import asyncio
import base64
import json
import logging
import random
import signal
import subprocess
import sys
import threading
import time
import uuid
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from itertools import product
from pathlib import Path
from urllib.parse import urlsplit

import pika
import pytest

from holdfast_client import Consumer, InvalidData, Publisher, Refused, SigningKey
from holdfast_client.events import parse_events
from holdfast_client.subscription import Subscription
from infra.rabbitmq.access import shop_user
from infra.rabbitmq.connection import BrokerConnection
from infra.rabbitmq.topology import shop_queue
from schemas.inbound import INBOUND, validate_data
from tests.chaos.cables import Cable
from tests.workflow_support.broker_gate import Gate
from tests.workflow_support.child_processes import wait_until

TIMEOUT_SECONDS = 60
KEY, NEXT_KEY = (base64.b64encode(bytes([seed]) * 32).decode() for seed in (7, 8))


class ShopQueue:
    """The queue `events.acme`, and the shop's file."""

    def __init__(self, url, file: Path):
        self.url = url
        self.file = file
        self.write_file()
        with self.channel() as channel:
            queue, _ = shop_queue("acme")
            channel.queue_declare(queue.name, durable=True, arguments=dict(queue.arguments))
            channel.exchange_declare("holdfast.inbound", "topic")
            channel.queue_declare("orders", durable=True)
            channel.queue_bind("orders", "holdfast.inbound", "#")

    def write_file(self, url=None, key=KEY):
        public = base64.urlsafe_b64encode(base64.b64decode(SigningKey(key).public_key)).decode().rstrip("=")
        sealing = {"kid": "k", "use": "enc", "kty": "OKP", "crv": "X25519", "x": "C" + "A" * 42}
        fields = {"shop": "acme", "broker_url": url or self.url, "signing_key": KEY}
        self.file.write_text(json.dumps(fields | {"keys": [{"use": "sig", "x": public}, sealing]}))

    @contextmanager
    def channel(self):
        with BrokerConnection(pika.URLParameters(self.url)) as connection:
            channel = connection.channel()
            yield channel

    def put(self, *messages, key=KEY, type_="order.funded"):
        """Publish each id as a message, and each list of ids as a batch."""

        def event(id_):
            return {"id": id_, "type": type_, "data": {"event_id": f"for-{id_}", "new_field": 1}}

        with self.channel() as channel:
            for ids in messages:
                body = json.dumps(event(ids) if isinstance(ids, str) else list(map(event, ids))).encode()
                properties = pika.BasicProperties(headers=SigningKey(key).sign("m", 1, body))
                channel.basic_publish("", "events.acme", body, properties)

    def counts(self):
        with self.channel() as channel:
            found = channel.queue_declare("events.acme", passive=True).method
        return found.message_count, found.consumer_count

    def wait_for_consumers(self, count):
        wait_until(lambda: self.counts()[1] == count, what=f"{count} consumers")

    def left(self):
        """Return the ids of the events that no consumer has acknowledged."""
        self.wait_for_consumers(0)
        with self.channel() as channel:
            bodies = iter(lambda: channel.basic_get("events.acme", auto_ack=True)[2], None)
            return sorted(event.id for body in bodies for event in parse_events(body))

    @contextmanager
    def consuming(self, handle, **options):
        consumer = Consumer.from_file(self.file, **options)
        with ThreadPoolExecutor(1) as thread:
            running = thread.submit(consumer.run, handle)
            try:
                yield
            finally:
                consumer.stop()
                running.result(TIMEOUT_SECONDS)


class Handler:
    """Counts its calls, and fails for the ids in `failing`."""

    def __init__(self, *failing):
        self.failing = set(failing)
        self.calls = Counter()
        self.handled = []

    def __call__(self, event):
        self.calls[event.id] += 1
        if event.id in self.failing:
            raise RuntimeError("the warehouse is closed")
        self.handled.append(event.id)

    def wait_for(self, *ids):
        wait_until(lambda: set(ids) <= set(self.handled), what=f"{ids} are handled")


@pytest.fixture
def queue(make_vhost, tmp_path, monkeypatch):
    monkeypatch.setattr("holdfast_client.consumer._FIRST_RETRY_SECONDS", 0.02)
    monkeypatch.setattr("holdfast_client.subscription._TICK_SECONDS", 0.05)
    return ShopQueue(make_vhost(), tmp_path / "acme.holdfast.json")


@pytest.fixture
def cable(queue):
    broker = urlsplit(queue.url)
    with closing(Cable(lambda: [(broker.hostname, broker.port)], random.Random(1))) as cable:  # noqa: S311
        queue.write_file(cable.url(queue.url))
        yield cable


@pytest.fixture
def shop_login(queue, test_servers):
    gate = Gate(test_servers.rabbitmq, queue.url)
    user = shop_user("acme", {"orders"})
    gate.admit(user)
    queue.write_file(gate.url(user))
    yield
    gate.forget()


def test_two_consumers_share_the_events_and_a_publisher_consumes_none(queue, shop_login):
    first = Handler()
    second = Handler()
    ids = [f"e-{number:02}" for number in range(20)]
    with queue.consuming(first), queue.consuming(second), Publisher.from_file(queue.file) as publisher:
        queue.wait_for_consumers(2)
        for id_ in ids:
            queue.put(id_)
            publisher.publish("order.cancelled", {"order_id": id_})
        wait_until(lambda: len(first.handled + second.handled) >= len(ids), what="all are handled")
    assert sorted(first.handled + second.handled) == ids
    assert first.handled
    assert second.handled
    assert queue.left() == []
    assert list(queue.file.parent.iterdir()) == [queue.file]


def test_publisher_consumes_no_events_from_the_shops_queue(queue):
    queue.put("a", "b")
    with Publisher.from_file(queue.file) as publisher:
        publisher.publish("order.cancelled", {"order_id": "o-1"})
        wait_until(lambda: queue.counts() == (2, 0))


def test_unknown_event_types_and_fields_reach_the_handler(queue):
    queue.put("e-1", type_="parcel.lost")
    seen = []
    consumer = Consumer.from_file(queue.file)
    consumer.run(lambda event: (seen.append(event), consumer.stop()))
    assert [(event.type, event.data["new_field"]) for event in seen] == [("parcel.lost", 1)]


def test_failing_event_is_retried_with_back_off_and_delays_no_other(queue, caplog):
    handler = Handler("bad")
    queue.put(["a", "bad", "b"], "c")
    with queue.consuming(handler):
        handler.wait_for("c")
        wait_until(lambda: handler.calls["bad"] >= 4, what="retries")
        assert handler.handled == ["a", "b", "c"]
        handler.failing.clear()
        handler.wait_for("bad")
    assert handler.handled == ["a", "b", "c", "bad"]
    assert queue.left() == []
    failures = [record for record in caplog.records if record.exc_info and record.name == "holdfast_client"]
    assert [record.args for record in failures[:3]] == [
        ("order.funded", "bad", s) for s in (0.02, 0.04, 0.08)
    ]
    assert failures[2].created - failures[0].created >= 0.06


def test_message_with_a_failing_event_is_left_for_the_next_consumer(queue):
    handler = Handler("bad")
    queue.put(["a", "bad"], "c")
    with queue.consuming(handler):
        handler.wait_for("a", "c")
    assert queue.left() == ["a", "bad"]


def test_failing_message_is_requeued_and_reaches_a_healthy_consumer(queue, monkeypatch):
    monkeypatch.setattr("holdfast_client.subscription._REQUEUE_SECONDS", 0.5)
    broken = Handler("bad")
    healthy = Handler()
    queue.put(["a", "bad"])
    with queue.consuming(broken):
        broken.wait_for("a")
        with queue.consuming(healthy):
            healthy.wait_for("bad")
    assert broken.handled == ["a"]
    assert queue.left() == []


def test_failures_that_fill_the_prefetch_are_logged(queue, caplog):
    handler = Handler("bad-1", "bad-2")
    queue.put("bad-1", "a")
    with queue.consuming(handler, prefetch=2):
        handler.wait_for("a")
        assert "prefetch" not in caplog.text
        queue.put("bad-2", "b")
        wait_until(lambda: "fill the prefetch" in caplog.text, what="the log")
        assert "b" not in handler.calls
        handler.failing.remove("bad-1")
        handler.wait_for("b")


def test_message_with_an_unknown_signature_waits_until_the_keys_are_replaced(queue, caplog):
    handler = Handler()
    queue.put("rotated", key=NEXT_KEY)
    queue.put("a")
    with queue.consuming(handler):
        handler.wait_for("a")
    assert "not signed by a key in" in caplog.text
    assert "replace only that file's `keys`" in caplog.text
    with queue.consuming(handler):
        queue.file.write_text('{"half": ')
        wait_until(lambda: "not valid JSON" in caplog.text, what="the file is read again")
        assert handler.handled == ["a"]
        queue.write_file(key=NEXT_KEY)
        handler.wait_for("rotated")
    assert queue.left() == []


def test_slow_handler_keeps_its_connection_and_its_message(queue, monkeypatch, caplog):
    monkeypatch.setattr("holdfast_client.subscription._REQUEUE_SECONDS", 1)
    queue.write_file(f"{queue.url}?heartbeat=1")
    handler = Handler()

    def slowly(event):
        time.sleep(4)  # the broker drops a connection after two or three missed heartbeats
        handler(event)

    queue.put("slow")
    with queue.consuming(slowly):
        handler.wait_for("slow")
    assert handler.handled == ["slow"]
    assert queue.left() == []
    assert "unavailable" not in caplog.text


def test_hanging_handler_is_logged_while_it_hangs(queue, monkeypatch, caplog):
    monkeypatch.setattr("holdfast_client.watchdog._CHECK_SECONDS", 0.02)
    monkeypatch.setattr("holdfast_client.watchdog._WARNING_SECONDS", 0.05)

    def levels():
        return {
            record.levelname
            for record in caplog.records
            if "order.funded e-1 has taken" in record.getMessage()
        }

    released = threading.Event()
    queue.put("e-1")
    with queue.consuming(lambda _: released.wait(TIMEOUT_SECONDS)):
        assert wait_until(levels, what="a warning") == {"WARNING"}
        monkeypatch.setattr("holdfast_client.watchdog._ERROR_SECONDS", 0.1)
        wait_until(lambda: "ERROR" in levels(), what="an error")
        released.set()
    assert queue.left() == []


def test_publisher_that_lost_its_idle_connection_reconnects_and_closes_without_logging(queue, cable, caplog):
    caplog.set_level(logging.WARNING, "pika")
    with Publisher.from_file(queue.file) as sending, Publisher.from_file(queue.file) as closing_only:
        sending.publish("order.cancelled", {"order_id": "o-1"})
        closing_only.publish("order.cancelled", {"order_id": "o-1"})
        cable.cut()
        sending.publish("order.cancelled", {"order_id": "o-2"})
    logging.getLogger("pika.adapters.base_connection").error("the shop's own")
    assert [record.getMessage() for record in caplog.records if record.levelno > logging.INFO] == [
        "the shop's own"
    ]
    with queue.channel() as channel:
        assert channel.queue_declare("orders", passive=True).method.message_count == 3


def test_publisher_refuses_exactly_the_ids_that_holdfast_would_quarantine(queue):
    models = [model for model in INBOUND.values() if model.SCOPE]
    unusable_ids = ("Köln-1", None, "x" * 65, "", "o-1\n", True, 1.0)
    with Publisher.from_file(queue.file) as publisher, queue.channel() as channel:
        for model, id_ in product(models, ("x" * 64, 17, uuid.uuid4())):
            publisher.publish(model.TYPE, {model.SUBJECT: id_, "bank_reference": "R"})
            *_, body = channel.basic_get("orders", auto_ack=True)
            assert validate_data(model.TYPE, json.loads(body)["data"]).subject_id is not None
        for model, id_ in product(models, unusable_ids):
            data = {model.SUBJECT: id_, "bank_reference": "R"}
            assert validate_data(model.TYPE, data).subject_id is None
            if id_ is None and model.SUBJECT == "request_id":
                # A query without an id gets its event's.
                continue
            with pytest.raises(InvalidData, match=f"e-1 was not sent: {model.SUBJECT} must have 1 to 64"):
                publisher.publish(model.TYPE, data, event_id="e-1")
        assert channel.queue_declare("orders", passive=True).method.message_count == 0


def test_outage_is_logged_and_an_interrupted_batch_continues(queue, cable, caplog):
    caplog.set_level(logging.INFO, "holdfast_client")
    handler = Handler()

    def handle(event):
        if event.id == "a":
            cable.unplug()
            wait_until(lambda: "is unavailable" in caplog.text, what="the outage is logged")
        handler(event)

    queue.put(["a", "b"])
    with queue.consuming(handle):
        handler.wait_for("a")
        queue.put("c")
        cable.plug()
        handler.wait_for("b", "c")
    assert sorted(handler.handled) == ["a", "b", "c"]
    assert queue.left() == []
    assert "is available again" in caplog.text


def test_message_that_arrives_late_from_a_lost_connection_is_not_handled(queue, cable, monkeypatch, caplog):
    receive = Subscription._receive
    deliveries = []

    def record(*delivery):
        deliveries.append(delivery)
        receive(*delivery)

    monkeypatch.setattr(Subscription, "_receive", record)
    handler = Handler()
    queue.put("a")
    with queue.consuming(handler):
        handler.wait_for("a")
        cable.unplug()
        wait_until(lambda: "is unavailable" in caplog.text, what="the outage is logged")
        receive(*deliveries[0])
        subscription = deliveries[0][0]
        assert not subscription._held


def test_consumer_subscribes_again_after_the_broker_cancels_it(queue, caplog):
    handler = Handler()
    with queue.consuming(handler):
        queue.wait_for_consumers(1)
        with queue.channel() as channel:
            channel.queue_delete("events.acme")
        # If the queue is back at once, RabbitMQ 3.10 may send no cancellation, and deliver nothing either.
        wait_until(lambda: "ConsumerCancelled" in caplog.text, what="the broker cancels the consumer")
        ShopQueue(queue.url, queue.file).put("a")
        handler.wait_for("a")


def test_consumer_raises_refused_for_a_wrong_login_or_an_unregistered_shop(queue):
    broker = urlsplit(queue.url)
    wrong_login = broker._replace(netloc=f"nobody:not-shown@{broker.hostname}:{broker.port}").geturl()
    for url, shop in (wrong_login, "acme"), (queue.url, "unregistered"):
        with pytest.raises(Refused, match=r"nobody|events\.unregistered"):
            Consumer(url, shop=shop, holdfast_keys=queue.file).run(Handler())


def test_run_refuses_coroutine_and_generator_handlers_without_acknowledging(queue):
    async def coroutine(event):
        pass

    def generator(event):
        yield

    queue.put("a")
    for handle in coroutine, generator:
        with pytest.raises(TypeError, match="run_async"):
            Consumer.from_file(queue.file).run(handle)
    assert queue.left() == ["a"]


_TERMINATED = """
import asyncio, os, signal, sys
from holdfast_client import Consumer

def handle(event):
    os.kill(os.getpid(), signal.SIGTERM)
    print(event.id, flush=True)

async def handle_async(event):
    handle(event)
    await asyncio.sleep(0)

consumer = Consumer.from_file(sys.argv[1])
consumer.run(handle) if sys.argv[2] == "sync" else asyncio.run(consumer.run_async(handle_async))
print("returned", flush=True)
os.kill(os.getpid(), signal.SIGTERM)
"""


@pytest.mark.parametrize("mode", ["sync", "async"])
def test_sigterm_finishes_the_current_message_and_no_other(queue, mode):
    queue.put(["a", "b"], "c")
    command = [sys.executable, "-c", _TERMINATED, queue.file, mode]
    ran = subprocess.run(command, capture_output=True, text=True, check=False, timeout=TIMEOUT_SECONDS)
    assert ran.stdout.split() == ["a", "b", "returned"], ran.stderr
    assert ran.returncode == -signal.SIGTERM, ran.stderr
    assert queue.left() == ["c"]


_STRICT_SHOP = """
import gc, os, sys, threading
from holdfast_client import Consumer, Publisher, Unavailable

def cancel(publisher):
    publisher.publish("order.cancelled", {"order_id": "o-1"})

publisher = Publisher.from_file(sys.argv[1])
cancel(publisher)
if (child := os.fork()) == 0:
    cancel(publisher)
    os._exit(0)
assert os.waitpid(child, 0)[1] == 0
cancel(publisher)
publisher.close()
assert threading.active_count() == 1

cancel(Publisher.from_file(sys.argv[1]))
gc.collect()
for thread in set(threading.enumerate()) - {threading.main_thread()}:
    thread.join()

consumer = Consumer.from_file(sys.argv[1])
consumer.run(lambda event: consumer.stop())
try:
    cancel(Publisher.from_file(sys.argv[2], timeout_seconds=0))
except Unavailable:
    gc.collect()
cancel(publisher)
"""


def test_shop_with_warnings_as_errors_publishes_forks_consumes_and_exits(queue, cable, tmp_path):
    unreachable = queue.file.rename(tmp_path / "unreachable.holdfast.json")
    cable.unplug()
    queue.write_file()
    queue.put("a")
    command = [sys.executable, "-W", "error", "-c", _STRICT_SHOP, queue.file, unreachable]
    ran = subprocess.run(command, capture_output=True, text=True, check=False, timeout=TIMEOUT_SECONDS)
    assert ran.returncode == 0, ran.stderr
    assert "Warning" not in ran.stderr
    assert "Traceback" not in ran.stderr
    assert queue.left() == []
    with queue.channel() as channel:
        assert channel.queue_declare("orders", passive=True).method.message_count == 5


_ABANDONED_LOOP = """
import asyncio, sys
from holdfast_client import Consumer

async def handle(event):
    loop.stop()
    await asyncio.Event().wait()

loop = asyncio.new_event_loop()
task = loop.create_task(Consumer.from_file(sys.argv[1]).run_async(handle))
loop.run_forever()
"""


def test_event_loop_stopped_in_a_handler_exits_and_keeps_the_message(queue):
    queue.put("a")
    subprocess.run([sys.executable, "-c", _ABANDONED_LOOP, queue.file], check=True, timeout=TIMEOUT_SECONDS)
    assert queue.left() == ["a"]


def test_async_handler_is_retried_and_finishes_its_message_when_cancelled(queue):
    handler = Handler("bad")
    threads = set()

    async def main():
        async def handle(event):
            threads.add(threading.current_thread())
            if handler.calls["bad"] == 2:
                handler.failing.clear()
                running.cancel()
                await asyncio.sleep(0.1)
            handler(event)

        running = asyncio.create_task(Consumer.from_file(queue.file).run_async(handle))
        with pytest.raises(asyncio.CancelledError):
            await running

    queue.put(["bad", "a"])
    asyncio.run(main())
    assert (handler.handled, threads) == (["a", "bad"], {threading.current_thread()})
    assert queue.left() == []
