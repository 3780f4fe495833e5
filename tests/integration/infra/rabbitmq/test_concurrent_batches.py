"""Concurrent batches of one queue: how they grow, and what each acknowledges."""

import threading
from collections.abc import Callable, Sequence

import pytest

from infra.rabbitmq.broker import SHORT_PREFETCH
from infra.rabbitmq.consumer import Gathering, QueueConsumer
from infra.rabbitmq.messages import BACKGROUND_HEADER, Delivery
from infra.rabbitmq.session import Session
from tests.integration.infra.rabbitmq.rabbitmq_support import (
    NUMBERS,
    Recorder,
    WorkerHarness,
    depth,
    read,
    send,
    send_commands,
    wait_until,
)

MIB = 1 << 20


def test_batches_finishing_out_of_order_are_all_acknowledged(url: str) -> None:
    send_commands(url, *NUMBERS)
    first_may_end = threading.Event()
    lock = threading.Lock()
    begun = 0

    def hold_the_first(_deliveries: Sequence[Delivery]) -> None:
        nonlocal begun
        with lock:
            begun += 1
            mine = begun
        if mine == 1:
            assert first_may_end.wait(20)

    recorder = Recorder(hold_the_first)
    with WorkerHarness(url, threads=2, batch_bound=32, prefetch_batches=4).on(
        "escrow.hold", recorder, actor_name="hold_funds"
    ):
        wait_until(lambda: begun >= 4)
        first_may_end.set()
        wait_until(lambda: len(recorder.done) == 300)
    assert sorted(recorder.bodies) == sorted(NUMBERS)
    assert depth(url, "escrow.hold") == 0


def _buffered_count(consumer: QueueConsumer) -> int:
    """Count the buffered messages. Copies the buffers first, because the consumer's thread changes them."""
    return sum(len(waiting.buffered) for waiting in list(consumer._buffers.values()))


def test_batch_fills_up_to_its_limit_while_all_threads_are_busy(url: str) -> None:
    entered = threading.Event()
    leave = threading.Event()
    sizes: list[int] = []

    def hang(deliveries: Sequence[Delivery]) -> None:
        sizes.append(len(deliveries))
        entered.set()
        leave.wait(20)

    send_commands(url, b"first")
    harness = WorkerHarness(url, threads=1, batch_bound=40, prefetch_batches=4)
    with harness.on("escrow.hold", Recorder(hang), actor_name="hold_funds"):
        assert entered.wait(20)
        send_commands(url, *[b"later"] * 60)
        (consumer,) = harness.broker._consumers.values()
        # One at work, a full one ahead, the rest still growing.
        wait_until(lambda: (consumer._unfinished_batches, _buffered_count(consumer)) == (2, 20))
        leave.set()
        wait_until(lambda: sum(sizes) == 61)
    assert sizes == [1, 40, 20]


def _hanging_first(
    sizes: list[int], entered: threading.Event, leave: threading.Event
) -> Callable[[Sequence[Delivery]], None]:
    def hang_first(deliveries: Sequence[Delivery]) -> None:
        sizes.append(len(deliveries))
        if len(sizes) == 1:
            entered.set()
            assert leave.wait(20)

    return hang_first


def test_partial_batch_waits_for_the_running_batch_despite_a_free_thread(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("infra.rabbitmq.consumer.GROW_SECONDS", 60.0)
    entered = threading.Event()
    leave = threading.Event()
    sizes = list[int]()
    send_commands(url, b"first")
    harness = WorkerHarness(url, threads=2, batch_bound=40, prefetch_batches=4)
    with harness.on("escrow.hold", Recorder(_hanging_first(sizes, entered, leave)), actor_name="hold_funds"):
        assert entered.wait(20)
        send_commands(url, *[b"later"] * 60)
        (consumer,) = harness.broker._consumers.values()
        wait_until(lambda: sizes == [1, 40])
        wait_until(lambda: _buffered_count(consumer) == 20)
        leave.set()
        wait_until(lambda: sum(sizes) == 61)
    assert sizes == [1, 40, 20]


def test_partial_batch_keeps_waiting_when_one_of_two_slow_batches_ends(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """
    With a backlog, each acknowledgement makes the broker deliver more messages. The first few to
    arrive must not be handled as a small batch of their own.
    """
    monkeypatch.setattr("infra.rabbitmq.consumer.GROW_SECONDS", 60.0)
    leave = {b"first": threading.Event(), b"second": threading.Event()}
    sizes = list[int]()

    def hang(deliveries: Sequence[Delivery]) -> None:
        sizes.append(len(deliveries))
        assert deliveries[0].body not in leave or leave[deliveries[0].body].wait(20)

    send_commands(url, b"first")
    harness = WorkerHarness(url, threads=2, batch_bound=2, prefetch_batches=4)
    with harness.on("escrow.hold", Recorder(hang), actor_name="hold_funds"):
        wait_until(lambda: sizes == [1])
        send_commands(url, b"second", b"second")
        wait_until(lambda: sizes == [1, 2])
        (consumer,) = harness.broker._consumers.values()
        consumer._taken_at -= 120
        leave[b"second"].set()
        wait_until(lambda: consumer._unfinished_batches == 1)
        send_commands(url, b"third")
        wait_until(lambda: _buffered_count(consumer) == 1)
        send_commands(url, b"third")
        wait_until(lambda: sum(sizes) == 5)
        leave[b"first"].set()
    assert sizes == [1, 2, 2]


def test_other_command_type_does_not_wait_for_a_batch_to_grow(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """
    Commands of different types never share a batch, so waiting for more messages would gain
    nothing.
    """
    monkeypatch.setattr("infra.rabbitmq.consumer.GROW_SECONDS", 60.0)
    entered = threading.Event()
    leave = threading.Event()
    sizes = list[int]()
    other = Recorder()
    harness = WorkerHarness(url, threads=2).on("escrow.release", other, actor_name="settle_claims")
    send(url, "holdfast.deliver", "escrow.release", b"first", type="release_hold")
    hang = Recorder(_hanging_first(sizes, entered, leave))
    with harness.on("escrow.release", hang, actor_name="release_hold"):
        assert entered.wait(20)
        send(url, "holdfast.deliver", "escrow.release", b"other", type="settle_claims")
        send(url, "holdfast.deliver", "escrow.release", b"later", type="release_hold")
        wait_until(lambda: other.bodies == [b"other"])
        leave.set()
        wait_until(lambda: sizes == [1, 1])


def test_slow_batch_does_not_delay_later_messages(url: str) -> None:
    entered = threading.Event()
    leave = threading.Event()
    sizes = list[int]()
    send_commands(url, b"first")
    harness = WorkerHarness(url, threads=2, batch_bound=40, prefetch_batches=4)
    with harness.on("escrow.hold", Recorder(_hanging_first(sizes, entered, leave)), actor_name="hold_funds"):
        assert entered.wait(20)
        for count in (2, 3):
            send_commands(url, b"later")
            wait_until(lambda count=count: len(sizes) == count)
        leave.set()
    assert sizes == [1, 1, 1]


def test_normal_queue_overtakes_the_backlog_of_a_low_priority_queue(url: str) -> None:
    """
    Millions of escrow releases can be queued at once. A new order must wait for at most one batch
    of them.
    """
    may_end = threading.Semaphore(0)
    begun: list[str] = []

    def release(_deliveries: Sequence[Delivery]) -> None:
        begun.append("release")
        assert may_end.acquire(timeout=20)

    for _ in range(6):
        send(url, "holdfast.deliver", "escrow.release", b"due", type="release_hold")
    harness = WorkerHarness(url, threads=2, batch_bound=1, prefetch_batches=4)
    harness.on("escrow.release", release, actor_name="release_hold", low_priority=True)
    with harness.on("escrow.hold", lambda _: begun.append("hold"), actor_name="hold_funds"):
        wait_until(lambda: len(begun) == 2)
        send_commands(url, b"new")
        # In the line of the workers, behind whatever is there.
        wait_until(lambda: harness.broker._consumers["escrow.hold"].stuck_seconds > 0)
        wait_until(harness.worker.work_queue.qsize)
        may_end.release()
        wait_until(lambda: len(begun) >= 3)
        for _ in range(5):
            may_end.release()
        wait_until(lambda: len(begun) == 7)
    assert begun[:3] == ["release", "release", "hold"]


def test_low_priority_backlog_stays_in_the_broker_for_other_processes(url: str) -> None:
    entered = threading.Event()
    leave = threading.Event()
    send_commands(url, *[b"due"] * (SHORT_PREFETCH + 10))
    harness = WorkerHarness(url, threads=1, batch_bound=2048)
    with harness.on(
        "escrow.hold", _hanging_first([], entered, leave), actor_name="hold_funds", low_priority=True
    ):
        assert entered.wait(20)
        # The first message comes by itself, before the channel is widened.
        wait_until(lambda: depth(url, "escrow.hold") in {9, 10})
        leave.set()
        wait_until(lambda: depth(url, "escrow.hold") == 0)


def test_minimum_batch_interval_delays_neither_the_first_message_nor_a_full_batch(url: str) -> None:
    sizes: list[int] = []
    harness = WorkerHarness(url, threads=2, batch_bound=3, prefetch_batches=2)
    harness.broker.gather("escrow.hold", Gathering(3_600, 3_600))
    with harness.on("escrow.hold", lambda batch: sizes.append(len(batch)), actor_name="hold_funds"):
        (consumer,) = harness.broker._consumers.values()
        send_commands(url, b"1")
        wait_until(lambda: sizes == [1] and consumer.stuck_seconds == 0)
        send_commands(url, b"2")
        wait_until(lambda: consumer._buffered_bytes == 1)
        send_commands(url, b"3", b"4")
        wait_until(lambda: sum(sizes) == 4)
    assert sizes == [1, 3]


def test_minimum_batch_interval_does_not_apply_to_initial_batches_or_a_backlog(url: str) -> None:
    sizes: list[int] = []
    harness = WorkerHarness(url, threads=2, batch_bound=100)
    harness.broker.limit_prefetch("escrow.hold", 4)
    harness.broker.gather("escrow.hold", Gathering(3_600, 3_600, saved_seconds=3_600))
    with harness.on("escrow.hold", lambda batch: sizes.append(len(batch)), actor_name="hold_funds"):
        (consumer,) = harness.broker._consumers.values()
        for expected in ([1], [1, 1]):
            send_commands(url, b"1")
            wait_until(lambda expected=expected: sizes == expected and consumer.stuck_seconds == 0)
        send_commands(url, b"3")
        wait_until(lambda: consumer._buffered_bytes == 1)
        send_commands(url, b"4")
        wait_until(lambda: sum(sizes) == 4)
    assert sizes == [1, 1, 2]


@pytest.mark.parametrize(("messages", "interval_seconds"), [(1, 1_000), (2, 2_000), (4, 3_000)])
def test_interval_grows_with_the_last_batch_up_to_its_limit(
    url: str, messages: int, interval_seconds: int
) -> None:
    sizes: list[int] = []
    harness = WorkerHarness(url, threads=2, batch_bound=100)
    harness.broker.gather("escrow.hold", Gathering(1_000, 3_000, only_marked=True))
    with harness.on("escrow.hold", lambda batch: sizes.append(len(batch)), actor_name="hold_funds"):
        (consumer,) = harness.broker._consumers.values()
        send_commands(url, b"first")
        wait_until(lambda: sizes == [1] and consumer.stuck_seconds == 0)
        send_commands(url, *[b"marked"] * (messages - 1), headers={BACKGROUND_HEADER: True})
        wait_until(lambda: _buffered_count(consumer) == messages - 1)
        send_commands(url, b"urgent")
        wait_until(lambda: sizes == [1, messages])
        assert consumer._gathers_until - consumer._taken_at == pytest.approx(interval_seconds)


def test_marked_messages_are_gathered_until_an_unmarked_one_arrives(url: str) -> None:
    batches: list[list[bytes]] = []

    def note(deliveries: Sequence[Delivery]) -> None:
        batches.append([delivery.body for delivery in deliveries])

    harness = WorkerHarness(url, threads=2, batch_bound=100)
    harness.broker.gather("escrow.hold", Gathering(3_600, 3_600, only_marked=True))
    with harness.on("escrow.hold", note, actor_name="hold_funds"):
        (consumer,) = harness.broker._consumers.values()
        send_commands(url, b"1", headers={BACKGROUND_HEADER: True})
        wait_until(lambda: len(batches) == 1 and consumer.stuck_seconds == 0)
        send_commands(url, b"2", b"3", headers={BACKGROUND_HEADER: True})
        wait_until(lambda: _buffered_count(consumer) == 2)
        send_commands(url, b"4")
        wait_until(lambda: len(batches) == 2 and consumer.stuck_seconds == 0)
        send_commands(url, b"5")
        wait_until(lambda: len(batches) == 3 and consumer.stuck_seconds == 0)
        send_commands(url, b"6", headers={BACKGROUND_HEADER: True})
        wait_until(lambda: _buffered_count(consumer) == 1)
        assert batches == [[b"1"], [b"2", b"3", b"4"], [b"5"]]


def test_bytes_of_large_messages_in_progress_are_limited(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """While all threads are busy, messages beyond the byte limit wait in the broker. None is lost."""
    monkeypatch.setattr("infra.rabbitmq.consumer.BUFFERED_BYTES", 4 * MIB)
    read = Session.pump
    slow_reads = list[int]()

    def note(session: Session, seconds: float, *, slowly: bool = False) -> None:
        read(session, seconds, slowly=slowly)
        if slowly:
            slow_reads.append(consumer._buffered_bytes)

    monkeypatch.setattr(Session, "pump", note)
    entered = threading.Event()
    leave = threading.Event()
    sizes = list[int]()
    bodies = [bytes([number]) * MIB for number in range(24)]
    recorder = Recorder(_hanging_first(sizes, entered, leave))
    harness = WorkerHarness(url, threads=1, batch_bound=32, prefetch_batches=2)
    with harness.on("escrow.hold", recorder, actor_name="hold_funds"):
        (consumer,) = harness.broker._consumers.values()
        send_commands(url, *bodies)
        assert entered.wait(20)
        wait_until(lambda: len(slow_reads) >= 3)
        leave.set()
        wait_until(lambda: len(recorder.done) == len(bodies))
    assert max(slow_reads[:3]) < 6 * MIB
    assert sorted(recorder.bodies) == bodies
    assert depth(url, "escrow.hold") == 0


def test_unfinished_batch_is_redelivered_although_later_batches_were_acknowledged(url: str) -> None:
    """The first batch hangs while later ones finish, and then the connection closes."""
    send_commands(url, *NUMBERS)
    lock = threading.Lock()
    hung: list[Delivery] = []
    free = threading.Event()

    def hang_first(deliveries: Sequence[Delivery]) -> None:
        with lock:
            first = not hung
            if first:
                hung.extend(deliveries)
        if first:
            free.wait(30)
            raise SystemExit

    recorder = Recorder(hang_first)
    # A prefetch of 32: RabbitMQ may lose single acknowledgements beyond that many when the channel closes.
    harness = WorkerHarness(url, threads=2, batch_bound=8, prefetch_batches=4)
    with harness.on("escrow.hold", recorder, actor_name="hold_funds"):
        wait_until(lambda: len(recorder.done) + len(hung) == 300)
        consumer = harness.broker._consumers["escrow.hold"]
        session = consumer._session
        wait_until(lambda: consumer._unfinished_batches == 1)
        wait_until(lambda: not (session._finished or session._tracker.waiting))
        # Otherwise the consumer reconnects, and the free thread takes the batch again.
        harness.broker.stop()
        session._call(session._connection.close)
        wait_until(lambda: depth(url, "escrow.hold") == len(hung))
        free.set()
    assert {read(url, "escrow.hold").body for _ in hung} == {delivery.body for delivery in hung}
