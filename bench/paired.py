"""Paired measurements: the order in which two commits take turns, and their ratio with its interval."""

import math
import statistics
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

# Each round's value, by step and figure.
Samples = dict[str, dict[str, list[float]]]

# Student's t for a two-sided 95 % interval, by degrees of freedom. Between entries the wider one applies.
_T = {1: 12.706, 2: 4.303, 3: 3.182, 4: 2.776, 5: 2.571, 6: 2.447, 7: 2.365, 9: 2.262, 15: 2.131, 30: 2.042}


class Ratio(NamedTuple):
    """The geometric mean of the rounds' ratios, and its 95 % confidence interval if there are several."""

    mean: float
    interval: tuple[float, float] | None


def take_turns(sides: Sequence[Iterator[Any]]) -> list[Samples]:
    """
    Run each step on every side before the next step; a repeated step starts with the other side each time.

    A side yields a step's name when it is prepared, and then its figures when it is measured.
    """
    samples: list[Samples] = [{} for _ in sides]
    rounds = Counter[str]()
    for step, *_ in zip(*sides, strict=True):
        turns = list(zip(sides, samples, strict=True))
        for side, of_side in reversed(turns) if rounds[step] % 2 else turns:
            for figure, value in next(side).items():
                of_side.setdefault(step, {}).setdefault(figure, []).append(value)
        rounds[step] += 1
    return samples


def ratio_of(ours: Sequence[float], theirs: Sequence[float]) -> Ratio | None:
    """Divide round by round, so that the machine's changing speed cancels out; None if a value is 0."""
    if min(*ours, *theirs) <= 0:
        return None
    logs = [math.log(one / other) for one, other in zip(ours, theirs, strict=True)]
    mean = statistics.fmean(logs)
    if len(logs) == 1:
        return Ratio(math.exp(mean), None)
    t = _T[max(freedom for freedom in _T if freedom < len(logs))]
    margin = t * statistics.stdev(logs) / math.sqrt(len(logs))
    return Ratio(math.exp(mean), (math.exp(mean - margin), math.exp(mean + margin)))
