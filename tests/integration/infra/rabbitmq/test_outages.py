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
    """Stands for a database that can be away."""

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
    ) as place:
        wait_until(lambda: not place.broker.availability.open)
        assert not place.broker.ready
        asked = database.asked
        send_commands(url, b"late")
        time.sleep(0.5)
        assert database.asked <= asked + 2, "waiting is not spinning"
        database.up.set()
        wait_until(lambda: len(recorder.done) == 41)
        wait_until(lambda: place.broker.ready)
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
    ) as place:
        wait_until(lambda: not place.broker.availability.open)
        began = time.monotonic()
    assert time.monotonic() - began < 5
    wait_until(lambda: depth(url, "escrow.hold") == 40)
    assert recorder.done == []
    assert depth(url, "escrow.hold.XQ") == 0


def test_a_long_outage_hands_messages_back_instead_of_letting_the_broker_close_the_channel(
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


def test_message_that_itself_causes_a_database_outage_is_not_retried_forever(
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
    """A right that is missing on one table, for however long: the database takes writes, and not these."""
    monkeypatch.setattr("infra.rabbitmq.batches.FIRST_BACK_OFF_SECONDS", 0.001)
    monkeypatch.setattr("infra.rabbitmq.batches.POSTPONED_SECONDS", 1)
    revoked = threading.Event()
    revoked.set()

    def refuse_some(deliveries: Sequence[Delivery]) -> None:
        if revoked.is_set() and any(delivery.body in BODIES[:3] for delivery in deliveries):
            raise Unavailable

    recorder = Recorder(refuse_some)
    send_commands(url, *BODIES)
    with WorkerHarness(url, max_attempts=2).on("escrow.hold", recorder, actor_name="hold_funds") as place:
        wait_until(lambda: len(recorder.done) == 37)
        # They come again and again, more often than attempts are counted.
        wait_until(lambda: sum(batch[0].body in BODIES[:3] for batch in recorder.batches) > 20)
        wait_until(lambda: place.broker.availability.open)
        revoked.clear()
        wait_until(lambda: len(recorder.done) == 40)
    assert {delivery.attempt for delivery in recorder.done} == {0}
    assert depth(url, "escrow.hold.XQ") == 0


def test_an_outage_of_any_length_blames_no_message(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """More recoveries than a message that breaks sessions gets: each time the database is found away."""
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


def test_a_retry_that_the_broker_does_not_take_is_never_acknowledged(url: str) -> None:
    """Stock Dramatiq logs the failed publish and acknowledges: the message is gone."""
    with Cable(url) as cable:
        recorder = Recorder(lambda _deliveries: (_ for _ in ()).throw(TryLater))
        place = WorkerHarness(url, publisher_url=cable.url, publish_timeout_s=0.2)
        cable.unplug()
        with place.on("escrow.hold", recorder, actor_name="hold_funds"):
            send_commands(url, b"precious")
            wait_until(lambda: not place.broker.availability.open)
        wait_until(lambda: depth(url, "escrow.hold") == 1)
    assert read(url, "escrow.hold").body == b"precious"


def test_a_consumer_comes_back_by_itself_after_its_connection_broke(url: str) -> None:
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


def test_an_acknowledgement_after_a_reconnect_takes_no_new_message_with_it(url: str) -> None:
    """
    On the new channel the old tag is another message.

    The first message is being worked on when the connection breaks. It comes again, on the new channel,
    under tag 1 as before; the late acknowledgement of the first must not settle the second.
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
        place = WorkerHarness(cable.url, threads=2)
        send_commands(url, b"precious")
        with place.on("escrow.hold", hang, actor_name="hold_funds"):
            assert entered.wait(20)
            cable.cut()
            wait_until(lambda: len(seen) == 2)
            leave.set()
            consumer = place.broker._consumers["escrow.hold"]
            wait_until(lambda: consumer._unfinished_batches == 0)
        wait_until(lambda: depth(url, "escrow.hold") == 1)
    assert [delivery.redelivered for delivery in seen] == [False, True]
    assert read(url, "escrow.hold").body == b"precious"


def test_a_queue_deleted_under_a_running_consumer_is_noticed_and_consumed_again_once_it_is_back(
    url: str,
) -> None:
    recorder = Recorder()
    with WorkerHarness(url).on("escrow.hold", recorder, actor_name="hold_funds") as place:
        wait_until(lambda: place.broker.ready)
        with amqp(url) as channel:
            channel.queue_delete("escrow.hold")
        wait_until(lambda: not place.broker.ready)
        declaring.apply(url, 1)
        send_commands(url, b"after")
        wait_until(lambda: recorder.bodies == [b"after"])


def test_a_broker_that_came_back_empty_is_named_once_with_its_remedy_and_worked_for_again(
    fresh_url: str,
) -> None:
    """Declaring what is missing is for the topology: every version of a worker would do it its own way."""
    declaring.apply(fresh_url, 1)
    recorder = Recorder()
    with (
        capture_logs() as lines,
        WorkerHarness(fresh_url).on("escrow.hold", recorder, actor_name="hold_funds") as place,
    ):
        wait_until(lambda: place.broker.ready)
        with amqp(fresh_url) as channel:
            for queue in topology.topology(1).queues:
                channel.queue_delete(queue.name)
        missing = {"event": "queue_missing", "queue": "escrow.hold", "do": "run `holdfast topology apply`"}
        wait_until(lambda: {**missing, "log_level": "error"} in lines)
        consumer = place.broker._consumers["escrow.hold"]
        wait_until(lambda: consumer._failures >= 4)
        assert not place.broker.ready
        declaring.apply(fresh_url, 1)
        send_commands(fresh_url, b"after")
        wait_until(lambda: recorder.bodies == [b"after"])
        wait_until(lambda: place.broker.ready)
    assert [line["event"] for line in lines].count("queue_missing") == 1, (
        "a line a change, not one an attempt"
    )


def test_the_end_of_a_handlers_thread_acknowledges_nothing_and_fails_the_process(url: str) -> None:
    def end_the_thread(_deliveries: Sequence[Delivery]) -> None:
        raise SystemExit

    with WorkerHarness(url).on("escrow.hold", end_the_thread, actor_name="hold_funds") as place:
        send_commands(url, b"precious")
        wait_until(lambda: place.broker.fatal_error)
    wait_until(lambda: depth(url, "escrow.hold") == 1)


def test_a_rejection_by_anybody_else_loses_nothing_and_fails_the_process(url: str) -> None:
    """Middleware may call `fail()`; stock Dramatiq then sends the message to its dead letters, for 7 days."""

    class Rejecting(Middleware):
        def before_process_message(self, _broker: Any, message: MessageProxy) -> None:
            message.fail()

    recorder = Recorder()
    place = WorkerHarness(url).on("escrow.hold", recorder, actor_name="hold_funds")
    place.broker.add_middleware(Rejecting())
    with place:
        send_commands(url, b"precious")
        wait_until(lambda: place.broker.fatal_error)
    wait_until(lambda: depth(url, "escrow.hold") == 1)


def _die_while_holding(url: str, messages: int) -> None:
    """What a killed worker does to what it had prefetched: each message was delivered once more."""
    connection = pika.BlockingConnection(pika.URLParameters(url))
    channel = connection.channel()
    channel.basic_qos(prefetch_count=messages)
    held: list[int] = []
    channel.basic_consume("escrow.hold", lambda _c, method, _p, _b: held.append(method.delivery_tag))
    while len(held) < messages:
        connection.process_data_events(time_limit=1)
    connection.close()


def test_innocent_messages_are_not_prefetched_beside_one_that_kills_its_workers(url: str) -> None:
    """The broker counts every redelivery; a worker that dies with 512 messages in hand counts against all."""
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


def test_a_session_that_the_broker_does_not_let_go_of_leaves_nothing_behind(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A connection that is closed and not cut would keep what was delivered there from everybody else."""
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


def test_a_session_holds_messages_only_while_it_can_store_its_lease(url, monkeypatch):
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


def test_message_that_kills_every_worker_is_dead_lettered_and_others_proceed(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With stock settings it goes round for ever (RabbitMQ 3) or takes its neighbours along (RabbitMQ 4)."""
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
