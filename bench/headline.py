"""The headline figure: Holdfast and the ORM baseline take turns, and the median round counts."""

import statistics
from collections.abc import Callable, Sequence
from typing import NamedTuple

ROUNDS = 3


class Round(NamedTuple):
    """Orders a second of both systems, measured one right after the other."""

    holdfast: float
    baseline: float

    @property
    def ratio(self) -> float:
        return self.holdfast / self.baseline


def measure_rounds(holdfast: Callable[[], float], baseline: Callable[[], float]) -> list[Round]:
    return [Round(holdfast(), baseline()) for _ in range(ROUNDS)]


def describe_rounds(rounds: Sequence[Round]) -> str:
    """State the medians and ranges. Dividing within a round cancels out the machine's changing speed."""
    rates, ratios = [one.holdfast for one in rounds], [one.ratio for one in rounds]
    return (
        f"With default settings Holdfast takes **{statistics.median(rates):,.0f} orders a second** over AMQP"
        " from payment through bank credit to release,\n"
        f"{statistics.median(ratios):.1f} times as many as Dramatiq with an ORM."
        f" These are the medians of {len(rounds)} alternating rounds, which ranged from\n"
        f"{min(rates):,.0f} to {max(rates):,.0f} orders a second"
        f" and from {min(ratios):.1f} to {max(ratios):.1f} times."
    )
