"""
Pure rules that tell which of a day's entries with one amount are booked, when an export has more of them.

One credit of 25.00 is booked, and the whole day has two. Booking the wrong one would fund one order twice and
the other not at all, so they are told apart by whatever both files show.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from operator import attrgetter
from typing import Final, NamedTuple


class Traits(NamedTuple):
    """What tells entries of one day and amount apart; a field is empty if the bank does not give it."""

    bank_id: str
    payer: str
    reference: str
    text: str
    end_to_end_id: str
    # The further transactions of a batch in an export.
    others: tuple[object, ...] = ()


# The strongest evidence first. Banks reuse and renumber their ids, so an id alone comes last.
_EVIDENCE: Final = (
    ("bank_id", "payer", "reference", "text", "end_to_end_id"),
    ("bank_id", "reference"),
    ("payer", "reference", "text", "end_to_end_id"),
    ("payer", "reference"),
    ("end_to_end_id",),
    ("reference",),
    ("text",),
    ("payer",),
    ("bank_id",),
    (),
)
_effect_of: Final = attrgetter("payer", "reference", "text", "end_to_end_id", "others")


def pair_entries(exported: Mapping[int, Traits], booked: Mapping[str, Traits]) -> dict[int, str] | None:
    """Return the booked entry's id for each exported entry that repeats one; None if that is ambiguous."""
    pairs: dict[int, str] = {}
    unpaired = dict(booked)
    for fields in _EVIDENCE:
        names = defaultdict(list)
        for name, traits in unpaired.items():
            names[_key(traits, fields)].append(name)
        indexes = defaultdict(list)
        for index, traits in exported.items():
            if index not in pairs:
                indexes[_key(traits, fields)].append(index)
        for key, of_key in names.items():
            candidates = indexes[key]
            is_evidence = any(key) or not fields
            is_any_right = len({_effect_of(exported[index]) for index in candidates}) == 1
            if is_evidence and (len(candidates) <= len(of_key) or is_any_right):
                for index, name in zip(candidates, of_key, strict=False):
                    pairs[index] = name
                    del unpaired[name]
        if not unpaired:
            return pairs
    return None


def _key(traits: Traits, fields: Sequence[str]) -> tuple[str, ...]:
    return tuple(getattr(traits, name) for name in fields)
