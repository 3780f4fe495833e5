"""Database or broker outage, deleted queue, dead worker: nothing is lost and no attempt is counted."""

import threading
import time
from collections.abc import Sequence
from contextlib import closing
from typing import Any

import pika
import pytest
from dramatiq import Middleware
from dramatiq.broker import MessageProxy
from structlog.testing import capture_logs

from infra.rabbitmq import consumer as consumer_module
from infra.rabbitmq import declaring, leases, topology
from infra.rabbitmq import session as session_module
from infra.rabbitmq.connection import BrokerConnection
from infra.rabbitmq.messages import Delivery
from tests.integration.infra.rabbitmq.rabbitmq_support import (
    Broken,
    Cable,
    Recorder,
    TryLater,
    Unavailable,
    WorkerHarness,
    amqp,
    depth,
    read,
    send_commands,
    wait_until,
)

BODIES = [str(number).encode() for number in range(40)]


class Database:
    """A fake database that can be unavailable."""

    def __init__(self) -> None:
        self.up = threading.Event()
        self.asked = 0

    def use(self, _deliveries: Sequence[Delivery]) -> None:
        self.asked += 1
        if not self.up.is_set():
            raise Unavailable

    def await_recovery(self, stopping: threading.Event) -> bool:
        was_up = self.up.is_set()
        while not self.up.wait(0.02) and not stopping.is_set():
            pass
        return not was_up


def test_messages_wait_during_a_database_outage_and_no_attempt_is_counted(url: str) -> None:
    database = Database()
    recorder = Recorder(database.use)
    send_commands(url, *BODIES)
    with WorkerHarness(url, await_recovery=database.await_recovery).on(
        "escrow.hold", recorder, actor_name="hold_funds"
    ) as harness:
        wait_until(lambda: not harness.broker.availability.open)
        assert not harness.broker.ready
        asked = database.asked
        send_commands(url, b"late")
        time.sleep(0.5)
        assert database.asked <= asked + 2, "waiting is not spinning"
        database.up.set()
        wait_until(lambda: len(recorder.done) == 41)
        wait_until(lambda: harness.broker.ready)
    assert {delivery.attempt for delivery in recorder.done} == {0}
    assert not any(delivery.redelivered for delivery in recorder.done)
    assert depth(url, "escrow.hold") == 0
    assert depth(url, "escrow.hold.XQ") == 0


def test_stopping_during_a_database_outage_requeues_everything(url: str) -> None:
    database = Database()
    recorder = Recorder(database.use)
    send_commands(url, *BODIES)
    with WorkerHarness(url, await_recovery=database.await_recovery).on(
        "escrow.hold", recorder, actor_name="hold_funds"
    ) as harness:
        wait_until(lambda: not harness.broker.availability.open)
        began = time.monotonic()
    assert time.monotonic() - began < 5
    wait_until(lambda: depth(url, "escrow.hold") == 40)
    assert recorder.done == []
    assert depth(url, "escrow.hold.XQ") == 0


def test_long_outage_requeues_messages_before_the_brokers_consumer_timeout(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(consumer_module, "HOLD_SECONDS", 0.3)
    database = Database()
    recorder = Recorder(database.use)
    send_commands(url, *BODIES)
    with WorkerHarness(url, await_recovery=database.await_recovery).on(
        "escrow.hold", recorder, actor_name="hold_funds"
    ):
        wait_until(lambda: database.asked)
        wait_until(lambda: depth(url, "escrow.hold") == 40)
        database.up.set()
        wait_until(lambda: len(recorder.done) >= 40)
    assert sorted({delivery.body for delivery in recorder.done}) == sorted(BODIES)
    assert depth(url, "escrow.hold") == 0


def test_message_that_breaks_the_database_session_is_eventually_dead_lettered(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("infra.rabbitmq.batches.FIRST_BACK_OFF_SECONDS", 0.001)
    monkeypatch.setattr("infra.rabbitmq.batches.MAX_BACK_OFF_SECONDS", 0.001)

    def crash_the_server(deliveries: Sequence[Delivery]) -> None:
        if any(delivery.body == b"7" for delivery in deliveries):
            raise Broken

    recorder = Recorder(crash_the_server)
    send_commands(url, *BODIES)
    with WorkerHarness(url, max_attempts=1).on("escrow.hold", recorder, actor_name="hold_funds"):
        assert read(url, "escrow.hold.XQ").body == b"7"
        wait_until(lambda: len(recorder.done) == 39)


def test_partial_outage_counts_no_attempt_and_blocks_no_other_message(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """
    The database is up but refuses some messages' writes, as when a privilege on one table is
    missing.
    """
    monkeypatch.setattr("infra.rabbitmq.batches.FIRST_BACK_OFF_SECONDS", 0.001)
    monkeypatch.setattr("infra.rabbitmq.batches.POSTPONED_SECONDS", 1)
    revoked = threading.Event()
    revoked.set()

    def refuse_some(deliveries: Sequence[Delivery]) -> None:
        if revoked.is_set() and any(delivery.body in BODIES[:3] for delivery in deliveries):
            raise Unavailable

    recorder = Recorder(refuse_some)
    send_commands(url, *BODIES)
    with WorkerHarness(url, max_attempts=2).on("escrow.hold", recorder, actor_name="hold_funds") as harness:
        wait_until(lambda: len(recorder.done) == 37)
        # They come again and again, more often than attempts are counted.
        wait_until(lambda: sum(batch[0].body in BODIES[:3] for batch in recorder.batches) > 20)
        wait_until(lambda: harness.broker.availability.open)
        revoked.clear()
        wait_until(lambda: len(recorder.done) == 40)
    assert {delivery.attempt for delivery in recorder.done} == {0}
    assert depth(url, "escrow.hold.XQ") == 0


def test_long_outage_counts_no_attempt_and_dead_letters_nothing(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """
    The batch fails more often than a message that breaks database sessions is allowed to. Each
    failure is confirmed as a real outage, so none counts against the messages.
    """
    monkeypatch.setattr("infra.rabbitmq.batches.FIRST_BACK_OFF_SECONDS", 0.001)
    monkeypatch.setattr("infra.rabbitmq.batches.MAX_BACK_OFF_SECONDS", 0.001)
    tried: list[int] = []

    def fail_long(deliveries: Sequence[Delivery]) -> None:
        tried.append(len(deliveries))
        if len(tried) <= 50:
            raise Unavailable

    recorder = Recorder(fail_long)
    send_commands(url, *BODIES)
    with WorkerHarness(url, max_attempts=1, await_recovery=lambda _stopping: True).on(
        "escrow.hold", recorder, actor_name="hold_funds"
    ):
        wait_until(lambda: len(recorder.done) == 40)
    assert {delivery.attempt for delivery in recorder.done} == {0}
    assert depth(url, "escrow.hold.XQ") == 0


def test_message_is_not_acknowledged_if_its_retry_cannot_be_published(url: str) -> None:
    """Stock Dramatiq would log the failed publish and acknowledge the message, which loses it."""
    with Cable(url) as cable:
        recorder = Recorder(lambda _deliveries: (_ for _ in ()).throw(TryLater))
        harness = WorkerHarness(url, publisher_url=cable.url, publish_timeout_s=0.2)
        cable.unplug()
        with harness.on("escrow.hold", recorder, actor_name="hold_funds"):
            send_commands(url, b"precious")
            wait_until(lambda: not harness.broker.availability.open)
        wait_until(lambda: depth(url, "escrow.hold") == 1)
    assert read(url, "escrow.hold").body == b"precious"


def test_consumer_reconnects_after_its_connection_breaks(url: str) -> None:
    with Cable(url) as cable:
        recorder = Recorder()
        with WorkerHarness(cable.url).on("escrow.hold", recorder, actor_name="hold_funds"):
            for body in BODIES[:3]:
                send_commands(url, body)
                wait_until(lambda body=body: body in recorder.bodies)
                cable.cut()
            # What was done but not yet acknowledged comes again, before this one.
            send_commands(url, b"last")
            wait_until(lambda: b"last" in recorder.bodies and depth(url, "escrow.hold") == 0)
    assert depth(url, "escrow.hold") == 0


def test_late_ack_after_a_reconnect_does_not_settle_another_delivery(url: str) -> None:
    """
    The connection breaks while a message is being handled, and the message is redelivered on a new
    channel with the same delivery tag. The first delivery's late ack must not acknowledge the
    second.
    """
    entered = threading.Event()
    leave = threading.Event()
    seen: list[Delivery] = []

    def hang(deliveries: Sequence[Delivery]) -> None:
        seen.extend(deliveries)
        if len(seen) == 1:
            entered.set()
            assert leave.wait(20)
        else:
            raise SystemExit

    with Cable(url) as cable:
        harness = WorkerHarness(cable.url, threads=2)
        send_commands(url, b"precious")
        with harness.on("escrow.hold", hang, actor_name="hold_funds"):
            assert entered.wait(20)
            cable.cut()
            wait_until(lambda: len(seen) == 2)
            leave.set()
            consumer = harness.broker._consumers["escrow.hold"]
            wait_until(lambda: consumer._unfinished_batches == 0)
        wait_until(lambda: depth(url, "escrow.hold") == 1)
    assert [delivery.redelivered for delivery in seen] == [False, True]
    assert read(url, "escrow.hold").body == b"precious"


def test_consumer_detects_a_deleted_queue_and_resumes_when_it_is_redeclared(
    url: str,
) -> None:
    recorder = Recorder()
    with WorkerHarness(url).on("escrow.hold", recorder, actor_name="hold_funds") as harness:
        wait_until(lambda: harness.broker.ready)
        with amqp(url) as channel:
            channel.queue_delete("escrow.hold")
        wait_until(lambda: not harness.broker.ready)
        declaring.apply(url, 1)
        send_commands(url, b"after")
        wait_until(lambda: recorder.bodies == [b"after"])


def test_missing_queue_is_logged_once_and_consumed_again_after_topology_apply(
    fresh_url: str,
) -> None:
    """Workers do not declare queues, because each version would declare them differently."""
    declaring.apply(fresh_url, 1)
    recorder = Recorder()
    with (
        capture_logs() as lines,
        WorkerHarness(fresh_url).on("escrow.hold", recorder, actor_name="hold_funds") as harness,
    ):
        wait_until(lambda: harness.broker.ready)
        with amqp(fresh_url) as channel:
            for queue in topology.topology(1).queues:
                channel.queue_delete(queue.name)
        missing = {"event": "queue_missing", "queue": "escrow.hold", "do": "run `holdfast topology apply`"}
        wait_until(lambda: {**missing, "log_level": "error"} in lines)
        consumer = harness.broker._consumers["escrow.hold"]
        wait_until(lambda: consumer._failures >= 4)
        assert not harness.broker.ready
        declaring.apply(fresh_url, 1)
        send_commands(fresh_url, b"after")
        wait_until(lambda: recorder.bodies == [b"after"])
        wait_until(lambda: harness.broker.ready)
    assert [line["event"] for line in lines].count("queue_missing") == 1, (
        "a line a change, not one an attempt"
    )


def test_dying_handler_thread_acknowledges_nothing_and_fails_the_process(url: str) -> None:
    def end_the_thread(_deliveries: Sequence[Delivery]) -> None:
        raise SystemExit

    with WorkerHarness(url).on("escrow.hold", end_the_thread, actor_name="hold_funds") as harness:
        send_commands(url, b"precious")
        wait_until(lambda: harness.broker.fatal_error)
    wait_until(lambda: depth(url, "escrow.hold") == 1)


def test_rejection_by_middleware_requeues_the_message_and_fails_the_process(url: str) -> None:
    """
    When middleware calls `fail()`, stock Dramatiq dead-letters the message and deletes it after 7
    days.
    """

    class Rejecting(Middleware):
        def before_process_message(self, _broker: Any, message: MessageProxy) -> None:
            message.fail()

    recorder = Recorder()
    harness = WorkerHarness(url).on("escrow.hold", recorder, actor_name="hold_funds")
    harness.broker.add_middleware(Rejecting())
    with harness:
        send_commands(url, b"precious")
        wait_until(lambda: harness.broker.fatal_error)
    wait_until(lambda: depth(url, "escrow.hold") == 1)


def _die_while_holding(url: str, messages: int) -> None:
    """Receive messages and disconnect as a killed worker does, which raises their delivery counts."""
    connection = BrokerConnection(pika.URLParameters(url))
    channel = connection.channel()
    channel.basic_qos(prefetch_count=messages)
    channel.consume("escrow.hold")
    for _ in range(messages):
        assert channel.take(60)
    connection.close()


def test_often_redelivered_messages_are_prefetched_one_at_a_time(url: str) -> None:
    """
    A worker crash raises the delivery count of every prefetched message. Prefetching one at a time
    keeps healthy messages from reaching the delivery limit.
    """
    send_commands(url, *BODIES)
    for _ in range(session_module.SUSPECT_DELIVERY_COUNT):
        _die_while_holding(url, 40)
        wait_until(lambda: depth(url, "escrow.hold") == 40)
    entered = threading.Event()
    leave = threading.Event()

    def hang(_deliveries: Sequence[Delivery]) -> None:
        entered.set()
        leave.wait(20)

    recorder = Recorder(hang)
    with WorkerHarness(url, threads=1).on("escrow.hold", recorder, actor_name="hold_funds"):
        assert entered.wait(20)
        # One at a time.
        wait_until(lambda: depth(url, "escrow.hold") == 39)
        leave.set()
        wait_until(lambda: len(recorder.done) == 40)
        send_commands(url, *(b"new" for _ in range(20)))
        wait_until(lambda: len(recorder.done) == 60)


def test_close_that_times_out_cuts_the_socket_and_frees_its_messages(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A connection that stays half closed would keep its deliveries from all other consumers."""
    monkeypatch.setattr(session_module, "_CLOSE_SECONDS", 0.05)
    send_commands(url, *BODIES)
    session = session_module.Session(url, "escrow.hold", prefetch=10)
    while not session.delivered:
        session.pump(1)
    connection = session._connection._transport._sock
    monkeypatch.setattr(session._connection, "close", lambda: None)
    session.close()
    assert connection.fileno() == -1
    wait_until(lambda: depth(url, "escrow.hold") == len(BODIES))


def test_consumer_that_cannot_store_its_lease_leaves_its_messages_in_the_queue(url, monkeypatch):
    send_commands(url, *BODIES)
    with pytest.raises(TimeoutError, match="lease"):
        session_module.Session(url, "escrow.hold", prefetch=10, lease=leases.ConsumerLease(lambda _id: False))
    assert depth(url, "escrow.hold") == len(BODIES)

    stored = []
    monkeypatch.setattr(leases, "RENEW_SECONDS", 0)
    monkeypatch.setattr(leases, "_RETRY_SECONDS", 0)
    lease = leases.ConsumerLease(lambda id_: stored.append(id_) or True)
    with closing(session_module.Session(url, "escrow.hold", prefetch=10, lease=lease)) as session:
        wait_until(lambda: session.pump(0.1) or (session.delivered and len(stored) > 2))
        assert set(stored) == {lease.consumer_id}
        monkeypatch.setattr(leases, "USABLE_SECONDS", 0)
        with pytest.raises(TimeoutError, match="lease"):
            session.pump(0)
    wait_until(lambda: depth(url, "escrow.hold") == len(BODIES))


def test_message_that_kills_every_worker_is_dead_lettered_alone(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """
    With stock settings, such a message is redelivered for ever (RabbitMQ 3) or dropped together
    with the messages prefetched with it (RabbitMQ 4).
    """
    limit = session_module.SUSPECT_DELIVERY_COUNT + 5
    arguments = {**topology.work_queue_arguments("escrow.hold"), "x-delivery-limit": limit}
    with amqp(url) as channel:
        channel.queue_delete("escrow.hold")
        channel.queue_declare("escrow.hold", durable=True, arguments=arguments)
        channel.queue_bind("escrow.hold", "holdfast.deliver", "escrow.hold")
    # Behind the killer each is acknowledged singly. RabbitMQ passes on about 32 acknowledgements at a time,
    # and delivers the rest again if the channel closes first.
    others = BODIES[:20]
    send_commands(url, b"killer", *others)
    done: list[bytes] = []
    deadline = time.monotonic() + 60
    while depth(url, "escrow.hold.XQ") == 0 or len(done) < len(others):
        assert time.monotonic() < deadline
        killed = threading.Event()

        def work(deliveries: Sequence[Delivery], killed: threading.Event = killed) -> None:
            if any(delivery.body == b"killer" for delivery in deliveries):
                killed.set()
                raise SystemExit
            done.extend(delivery.body for delivery in deliveries)

        with WorkerHarness(url, threads=1).on("escrow.hold", work, actor_name="hold_funds"):
            wait_until(lambda killed=killed: killed.is_set() or len(done) >= len(others))
    assert read(url, "escrow.hold.XQ").body == b"killer"
    assert sorted(done) == sorted(others)
    with amqp(url) as channel:
        channel.queue_delete("escrow.hold")
