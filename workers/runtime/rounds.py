"""Split a batch into transactions of bounded size, and into rounds in which no key occurs twice."""

from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from itertools import chain, groupby

from infra.messaging.ingress import InboundEvent


def in_transactions(events: Sequence[InboundEvent], *, max_events: int) -> Iterator[list[InboundEvent]]:
    """Split events, in order, into groups of at most `max_events`; a message's events stay together."""
    group: list[InboundEvent] = []
    for _, of_message in groupby(events, lambda event: id(event.message or event)):
        more = list(of_message)
        if group and len(group) + len(more) > max_events:
            yield group
            group = []
        group += more
    if group:
        yield group


def in_rounds[Item](items: Sequence[Item], keys_of: Callable[[Item], Iterable[Hashable]]) -> list[list[Item]]:
    """
    Split items into rounds in which every key occurs once; order is kept among items that share a key.

    A batch without repeats, the usual case, is one round.
    """
    # Keys with different hashes differ, and a hash takes less memory to keep than its key.
    hashes = list(map(hash, chain.from_iterable(map(keys_of, items))))
    if len(set(hashes)) == len(hashes):
        return [list(items)] if items else []
    rounds: list[list[Item]] = []
    next_round: dict[Hashable, int] = {}
    for item in items:
        keys = tuple(keys_of(item))
        number = max((next_round.get(key, 0) for key in keys), default=0)
        while len(rounds) <= number:
            rounds.append([])
        rounds[number].append(item)
        next_round.update(dict.fromkeys(keys, number + 1))
    return rounds
