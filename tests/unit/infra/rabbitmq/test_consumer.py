"""How buffered deliveries are split into batches when some are redeliveries."""

import threading

import pytest

from infra.rabbitmq.availability import Availability
from infra.rabbitmq.consumer import QueueConsumer, _Waiting
from infra.rabbitmq.messages import Delivery
from infra.rabbitmq.session import SUSPECT_DELIVERY_COUNT, Buffered


@pytest.mark.parametrize(
    ("counts", "body_bytes", "batches"),
    [
        ([0, 0, SUSPECT_DELIVERY_COUNT, SUSPECT_DELIVERY_COUNT, 0, 0], 1, [2, 1, 1, 2]),
        ([1] * 2048, 1, [1024, 1024]),
        ([0] * 4, 1 << 18, [4]),
        ([1] * 4, 1 << 18, [2, 2]),
        ([-5] * 4, 1 << 18, [2, 2]),
    ],
    ids=["suspects go alone", "half as many", "new ones", "half the bytes", "a count that can't be"],
)
def test_redeliveries_make_batches_smaller(counts: list[int], body_bytes: int, batches: list[int]) -> None:
    consumer = QueueConsumer(
        "amqp://nowhere",
        "escrow.hold",
        choose_actor=str,
        availability=Availability(),
        stopping=threading.Event(),
        on_nack=pytest.fail,
        batch_bound=2048,
        batch_bytes=1 << 20,
        prefetch=4096,
        batches_ahead=2,
        idle_seconds=0,
    )
    waiting = _Waiting()
    for tag, count in enumerate(counts):
        headers = {"x-delivery-count": count}
        delivery = Delivery("escrow.hold", "", "", bytes(body_bytes), headers=headers, redelivered=count != 0)
        waiting.buffered.append(Buffered(tag, delivery))
    assert [len(consumer._cut(waiting)) for _ in batches] == batches
