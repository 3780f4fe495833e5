"""A batch is split so that no key appears twice in one statement."""

from hypothesis import given
from hypothesis import strategies as st

from tests.workflow_support.events import in_one_message, order_paid
from workers.runtime.rounds import in_rounds, in_transactions

# Items of up to two keys each, numbered so that they can be told apart.
batches = st.lists(st.sets(st.integers(0, 4), max_size=2), max_size=20).map(
    lambda keys: [(number, frozenset(of_item)) for number, of_item in enumerate(keys)]
)
Item = tuple[int, frozenset[int]]


def keys_of(item: Item) -> frozenset[int]:
    return item[1]


@given(batches)
def test_splitting_a_batch_puts_every_item_in_exactly_one_sub_batch(batch: list[Item]) -> None:
    assert sorted(item for round_ in in_rounds(batch, keys_of) for item in round_) == sorted(batch)


@given(batches)
def test_no_two_items_of_a_sub_batch_share_a_key(batch: list[Item]) -> None:
    for round_ in in_rounds(batch, keys_of):
        keys = [key for item in round_ for key in keys_of(item)]
        assert len(keys) == len(set(keys))


@given(batches)
def test_items_that_share_a_key_keep_their_order(batch: list[Item]) -> None:
    place = {item: number for number, round_ in enumerate(in_rounds(batch, keys_of)) for item in round_}
    for first in batch:
        for second in batch:
            if first[0] < second[0] and keys_of(first) & keys_of(second):
                assert place[first] < place[second]


@given(st.lists(st.integers(), unique=True))
def test_batch_without_repeated_keys_is_not_split(batch: list[int]) -> None:
    assert in_rounds(batch, lambda item: (item,)) == ([batch] if batch else [])


def test_transactions_are_limited_by_event_count_and_never_split_a_message() -> None:
    messages = [in_one_message(*(order_paid("acme") for _ in range(size))) for size in (1, 2, 2, 5, 1, 1)]
    events = [event for message in messages for event in message]
    groups = list(in_transactions(events, max_events=4))
    assert [len(group) for group in groups] == [3, 2, 5, 2]
    assert [event for group in groups for event in group] == events
