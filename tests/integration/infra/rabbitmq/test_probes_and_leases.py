"""A consumer reports every probe, and keeps its lease only while the queue's leader answers."""

import time
from contextlib import ExitStack, closing, contextmanager
from datetime import UTC, datetime

import pika
import pytest

from infra.rabbitmq import leases, publisher
from infra.rabbitmq import session as session_module
from infra.rabbitmq.messages import PublishOutcome
from infra.rabbitmq.probes import UNCOUNTED, Probe, probe_message
from infra.rabbitmq.session import Session
from tests.integration.infra.rabbitmq.rabbitmq_support import (
    Cable,
    WorkerHarness,
    amqp,
    depth,
    memory_alarm,
    send_commands,
    wait_until,
)

QUEUE = "escrow.hold"


def send_probes(url, consumers, count=1):
    now = datetime.now(UTC)
    with closing(publisher.Publisher(url)) as sender:
        outcomes = sender.publish([probe_message(QUEUE, Probe(now, now, consumers))] * count)
    assert set(outcomes) == {PublishOutcome.CONFIRMED}


@pytest.fixture
def fast_renewal(monkeypatch):
    for module in (leases, session_module):
        monkeypatch.setattr(module, "RENEW_SECONDS", 0.1)
    monkeypatch.setattr(leases, "_RETRY_SECONDS", 0)


def test_consumer_keeps_reporting_probes_after_raising_its_prefetch_during_a_delivery(url):
    """
    The test starts with redelivered probes, as consumers find them when they reconnect after a
    broker node is killed.
    """
    send_probes(url, consumers=1, count=5)
    with amqp(url) as channel:
        for _ in range(5):
            channel.basic_get(QUEUE)
    wait_until(lambda: depth(url, QUEUE) == 5)
    reports = []
    with closing(Session(url, QUEUE, 10, reports.append)) as session:
        # Acknowledge the first probe without widening, so that the second is delivered but not read yet.
        session._turn(30, lambda: bool(reports))
        session._loop.poll()
        session._unsubscribe(session._subscribe_wide)
        session._widen = session._careful = False
        send_probes(url, consumers=2)
        wait_until(lambda: session.pump(0.05) or reports[-1].probe.consumers == 2)


def test_backlog_probe_does_not_overtake_messages_of_any_priority(url):
    priorities = [0, 9, None, 4, 0, 5, 9, 9, 1]
    for priority in priorities:
        send_commands(url, b"earlier", priority=priority)
    send_probes(url, consumers=UNCOUNTED)
    with amqp(url) as channel:
        types = [channel.basic_get(QUEUE, auto_ack=True)[1].type for _ in range(len(priorities) + 1)]
    assert types == ["hold_funds"] * len(priorities) + ["probe"]


@pytest.mark.usefixtures("fast_renewal")
def test_idle_consumer_stops_renewing_its_lease_when_the_broker_stops_answering(url, monkeypatch):
    stored = []
    lease = leases.ConsumerLease(lambda _id: stored.append(time.monotonic()) or True)
    with Cable(url) as cable, closing(Session(cable.url, QUEUE, 10, lease=lease)) as session:
        wait_until(lambda: session.pump(0.02) or len(stored) > 3)
        monkeypatch.setattr(session_module, "LEADER_SECONDS", 2)
        cable.silent = True
        with pytest.raises(session_module.LeaderSilent):
            wait_until(lambda: session.pump(0.02))
        # It would have renewed twenty times meanwhile.
        assert len([at for at in stored if at > session._asked_at]) <= 1


@pytest.mark.usefixtures("fast_renewal")
def test_busy_consumer_renews_its_lease_without_taking_more_messages(url):
    send_commands(url, b"first", b"second")
    stored = []
    lease = leases.ConsumerLease(lambda id_: stored.append(id_) or True)
    with closing(Session(url, QUEUE, 1, lease=lease)) as session:
        # One for the first subscription, and one for the widened one.
        for _ in range(2):
            wait_until(lambda: session.pump(0.02) or session.delivered)
            session.delivered.clear()
        send_commands(url, b"third")
        stored.clear()
        wait_until(lambda: session.pump(0.02) or len(stored) > 3)
        assert depth(url, QUEUE) == 1


@contextmanager
def silent_leader(node, url):
    """Suspend the queue's process. Like an isolated node, the broker still opens and closes channels."""
    name = f'rabbit_misc:r(<<"{pika.URLParameters(url).virtual_host}">>, queue, <<"{QUEUE}">>)'
    leader = f"amqqueue:get_pid(element(2, rabbit_amqqueue:lookup({name})))"
    node._evaluate(f"sys:suspend({leader}).")
    try:
        yield
    finally:
        node._evaluate(f"sys:resume({leader}).")


@contextmanager
def consumer_that_lost_the_leader(url, stored, **options):
    harness = WorkerHarness(
        url, new_lease=lambda _queue: leases.ConsumerLease(lambda id_: stored.append(id_) or True), **options
    ).on(QUEUE, lambda _deliveries: None, actor_name="hold_funds")
    with closing(harness.publisher), closing(harness.broker.consume(QUEUE, timeout=50)) as consumer:
        consumer._lost(session_module.LeaderSilent())
        yield consumer


def test_consumer_takes_no_lease_until_its_own_connection_reaches_the_leader(
    url, fresh_url, test_servers, monkeypatch
):
    stored = []
    # The publisher's connection gets answers throughout.
    with amqp(fresh_url) as channel:
        channel.exchange_declare("holdfast.deliver", "topic")
    with consumer_that_lost_the_leader(url, stored, publisher_url=fresh_url) as consumer:
        with silent_leader(test_servers.rabbitmq, url), monkeypatch.context() as patch:
            patch.setattr(session_module, "_REPLY_SECONDS", 0.3)
            wait_until(lambda: next(consumer) or consumer._failures > 2)
        assert stored == []
        wait_until(lambda: next(consumer) or consumer.connected)
        assert stored


def test_consumer_that_lost_the_leader_reconnects_during_a_memory_alarm(url, test_servers):
    send_commands(url, b"waiting")
    with memory_alarm(test_servers.rabbitmq), consumer_that_lost_the_leader(url, []) as consumer:
        wait_until(lambda: next(consumer) is not None)


def test_closing_a_consumer_keeps_its_lease_if_the_queue_leader_is_unreachable(
    url, test_servers, monkeypatch
):
    send_commands(url, b"held", b"waiting")
    ended = []
    lease = leases.ConsumerLease(lambda _id: True, shorten=ended.append)
    with closing(Session(url, QUEUE, 1, lease=lease)) as session, ExitStack() as partition:
        publish = session._publish_void_probe

        def lose_the_leader_first(channel):
            partition.enter_context(silent_leader(test_servers.rabbitmq, url))
            monkeypatch.setattr(session_module, "_REPLY_SECONDS", 0.3)
            return publish(channel)

        # Only now: an isolated leader still reports the depth of its queue.
        monkeypatch.setattr(session, "_publish_void_probe", lose_the_leader_first)
        session.close()
    assert ended == []


def test_closing_the_last_consumer_leaves_no_probe_in_the_queue(url):
    Session(url, QUEUE, 1, lease=leases.ConsumerLease(lambda _id: True)).close()
    assert depth(url, QUEUE) == 0


def test_a_publisher_that_gets_no_confirm_reconnects(url, monkeypatch):
    with Cable(url) as cable, closing(publisher.Publisher(cable.url)) as sender:
        message = probe_message(QUEUE, Probe(datetime.now(UTC), datetime.now(UTC), 1))
        assert sender.publish([message]) == [PublishOutcome.CONFIRMED]
        monkeypatch.setattr(publisher, "UNCONFIRMED_SECONDS", 0.5)
        cable.silent = True
        sender.publish([message], timeout_s=0.2)
        wait_until(lambda: not sender.connected, timeout_s=20)
        monkeypatch.undo()
        cable.silent = False
        assert sender.publish([message], timeout_s=30) == [PublishOutcome.CONFIRMED]
