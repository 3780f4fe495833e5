from hypothesis import given
from hypothesis import strategies as st

from infra.rabbitmq.session import Ack, TagTracker


class Channel:
    """A model of RabbitMQ's channel: its unacknowledged tags, and the effect of each ack."""

    def __init__(self, delivered: int) -> None:
        self.outstanding = set(range(1, delivered + 1))

    def receive(self, ack: Ack) -> set[int]:
        assert ack.tag in self.outstanding, "RabbitMQ closes the channel on a tag that it does not know"
        taken = {tag for tag in self.outstanding if tag <= ack.tag} if ack.multiple else {ack.tag}
        self.outstanding -= taken
        return taken


@given(st.integers(1, 60).flatmap(lambda n: st.permutations(range(1, n + 1))), st.data())
def test_only_finished_deliveries_are_acknowledged_in_any_finishing_order(
    order: list[int], data: st.DataObject
) -> None:
    everything = len(order)
    channel = Channel(everything)
    tracker = TagTracker()
    finished = set[int]()
    while order:
        size = data.draw(st.integers(1, len(order)))
        batch = order[:size]
        order = order[size:]
        finished |= set(batch)
        tracker.finish(batch)
        patient = bool(order) and data.draw(st.booleans())
        for ack in tracker.acks(patient=patient):
            assert channel.receive(ack) <= finished
        assert channel.outstanding >= set(range(1, everything + 1)) - finished
        if not patient:
            assert channel.outstanding == set(range(1, everything + 1)) - finished
        assert tracker.waiting == bool(channel.outstanding & finished)


def test_ack_of_a_later_batch_never_covers_an_unfinished_earlier_one() -> None:
    tracker = TagTracker()
    tracker.finish([3, 4])
    assert tracker.acks(patient=True) == []
    assert tracker.acks(patient=False) == [Ack(3, multiple=False), Ack(4, multiple=False)]
    tracker.finish([1, 2])
    assert tracker.acks(patient=True) == [Ack(2, multiple=True)]
    tracker.finish([5, 6, 7])
    assert tracker.acks(patient=True) == [Ack(7, multiple=True)]


def test_deferred_acks_of_out_of_order_batches_share_one_frame() -> None:
    tracker = TagTracker()
    tracker.finish(range(257, 513))
    assert tracker.acks(patient=True) == []
    assert tracker.waiting
    tracker.finish(range(1, 257))
    assert tracker.acks(patient=True) == [Ack(512, multiple=True)]
    assert not tracker.waiting
