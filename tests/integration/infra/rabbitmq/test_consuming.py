"""Consuming from a queue into a handler: batching and failure handling."""

from collections.abc import Sequence

import pytest

from infra.rabbitmq.messages import Delivery
from infra.rabbitmq.session import SUSPECT_DELIVERY_COUNT
from tests.integration.infra.rabbitmq.rabbitmq_support import (
    NUMBERS,
    Poison,
    Recorder,
    TryLater,
    WorkerHarness,
    amqp,
    depth,
    failing_for,
    read,
    send,
    send_commands,
    wait_until,
)


def test_waiting_messages_arrive_once_in_batches_up_to_the_limit(url: str) -> None:
    send_commands(url, *NUMBERS)
    harness = WorkerHarness(url, threads=1, batch_bound=64)
    # The first batch lasts until the second is queued: a worker that keeps up may never get a full one.
    recorder = Recorder(lambda _: recorder.done or wait_until(harness.worker.work_queue.qsize))
    with harness.on("escrow.hold", recorder, actor_name="hold_funds"):
        wait_until(lambda: len(recorder.done) >= 300)
    assert sorted(recorder.bodies) == sorted(NUMBERS)
    assert max(len(batch) for batch in recorder.batches) == 64
    assert depth(url, "escrow.hold") == 0, "all acknowledged"


def test_single_message_does_not_wait_for_a_batch_to_fill(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("infra.rabbitmq.consumer.GROW_SECONDS", 600.0)
    recorder = Recorder()
    with WorkerHarness(url).on("escrow.hold", recorder, actor_name="hold_funds") as harness:
        wait_until(lambda: harness.broker.ready)
        send_commands(url, b"1")
        wait_until(lambda: recorder.done)


def test_poison_message_is_dead_lettered_and_the_rest_of_its_batch_succeeds(url: str) -> None:
    send_commands(url, *NUMBERS[:50])
    recorder = Recorder(failing_for(b"7", error=Poison))
    with WorkerHarness(url).on("escrow.hold", recorder, actor_name="hold_funds"):
        wait_until(lambda: len(recorder.done) == 49)
        dead = read(url, "escrow.hold.XQ")
    assert dead.body == b"7"
    assert str(dead.headers["holdfast-reason"]).startswith("poison: Poison at ")
    assert dead.headers["holdfast-queue"] == "escrow.hold"
    assert sorted(recorder.bodies) == sorted(set(NUMBERS[:50]) - {b"7"})
    assert depth(url, "escrow.hold") == 0


def test_retryable_failure_returns_through_a_delay_queue_and_counts_an_attempt(url: str) -> None:
    attempts: list[int] = []

    def fail_first(deliveries: Sequence[Delivery]) -> None:
        attempts.extend(delivery.attempt for delivery in deliveries)
        if deliveries[0].attempt == 0:
            raise TryLater

    recorder = Recorder(fail_first)
    send(url, "holdfast.inbound", "order.paid", b"{}", headers={"webhook-id": "w"}, message_id="m", type="t")
    with WorkerHarness(url).on("payment.intake", recorder, external=True):
        wait_until(lambda: recorder.done)
    assert attempts == [0, 1]
    (done,) = recorder.done
    assert (done.exchange, done.routing_key) == ("holdfast.inbound", "order.paid")
    assert (done.headers["webhook-id"], done.message_id, done.type) == ("w", "m", "t")
    assert not done.redelivered
    assert depth(url, "payment.intake") == 0


def test_message_is_dead_lettered_after_the_last_attempt(url: str) -> None:
    recorder = Recorder(failing_for(b"x", error=TryLater))
    with WorkerHarness(url, max_attempts=2).on("escrow.hold", recorder, actor_name="hold_funds"):
        send_commands(url, b"x")
        dead = read(url, "escrow.hold.XQ")
    assert len(recorder.batches) == 2
    assert str(dead.headers["holdfast-reason"]).startswith("gave up after 2 attempts: TryLater at ")
    assert "x-death" not in dead.headers


def test_unknown_command_is_dead_lettered_and_blocks_no_other(url: str) -> None:
    recorder = Recorder()
    with WorkerHarness(url).on("escrow.hold", recorder, actor_name="hold_funds"):
        send_commands(url, b"1", type_="format_disk")
        send(url, "holdfast.deliver", "escrow.hold", b"2")
        send_commands(url, b"3")
        wait_until(lambda: recorder.done)
        assert {read(url, "escrow.hold.XQ").body for _ in range(2)} == {b"1", b"2"}
    assert recorder.bodies == [b"3"]


def test_each_command_type_of_a_queue_gets_its_own_batches(url: str) -> None:
    submits = Recorder()
    checks = Recorder()
    for number in NUMBERS[:40]:
        name = "submit_transfer" if int(number) % 2 else "check_transfer"
        send(url, "holdfast.deliver", "payout.bank", number, type=name)
    harness = WorkerHarness(url)
    harness.on("payout.bank", submits, actor_name="submit_transfer")
    harness.on("payout.bank", checks, actor_name="check_transfer")
    with harness:
        wait_until(lambda: len(submits.done) + len(checks.done) == 40)
    assert {delivery.type for delivery in submits.done} == {"submit_transfer"}
    assert {delivery.type for delivery in checks.done} == {"check_transfer"}


@pytest.mark.parametrize(("times", "largest"), [(1, 8), (2, 4), (SUSPECT_DELIVERY_COUNT, 1)])
def test_each_redelivery_halves_the_batch_size_down_to_one(url: str, times: int, largest: int) -> None:
    """Handling all of a killed worker's messages singly would delay new orders for minutes."""
    send_commands(url, *[b"again"] * 32)
    for _ in range(times):
        with amqp(url) as channel:
            for _ in range(32):
                channel.basic_get("escrow.hold")
        wait_until(lambda: depth(url, "escrow.hold") == 32)
    harness = WorkerHarness(url, threads=1, batch_bound=16)

    def a_batch_is_in_hand() -> bool:
        (consumer,) = harness.broker._consumers.values()
        return any(len(waiting.buffered) >= largest for waiting in list(consumer._buffers.values()))

    def wait_at_first(_deliveries: Sequence[Delivery]) -> None:
        if largest > 1 and not recorder.done:
            wait_until(a_batch_is_in_hand)

    recorder = Recorder(wait_at_first)
    with harness.on("escrow.hold", recorder, actor_name="hold_funds"):
        wait_until(lambda: len(recorder.done) == 32)
    assert max(map(len, recorder.batches)) == largest
