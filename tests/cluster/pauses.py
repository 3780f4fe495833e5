"""How long a shop waited for each step of the order lifecycle. Times are seconds since the epoch."""

import threading
from collections import Counter
from collections.abc import Mapping
from enum import StrEnum


class Step(StrEnum):
    ORDER = "order"  # from the first attempt to publish `order.paid` until `order.held` is read
    RELEASE = "release"  # from `release_at` until `hold.released` is read
    PAYOUT = "payout"  # from `withdrawal.requested` until `payout.submitted`
    QUERY = "query"  # from `balance.requested` until `balance.reported`


class Waits:
    """Thread-safe. An end may be recorded before its start, and a repeated event changes nothing."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._starts: dict[tuple[Step, str], float] = {}
        self._ends: dict[tuple[Step, str], float] = {}

    def start(self, step: Step, key: str, at: float) -> None:
        with self._lock:
            self._starts.setdefault((step, key), at)

    def end(self, step: Step, key: str, at: float) -> None:
        with self._lock:
            self._ends.setdefault((step, key), at)

    def completed(self, *, started_after: float = 0) -> Counter[Step]:
        return Counter(step for step, start, end in self._all() if start > started_after and end is not None)

    def behind(self, moment: float) -> set[Step]:
        """Return the steps that have an open wait from before this moment, or no completed one since."""
        waiting = {step for step, start, end in self._all() if start <= moment and end is None}
        return waiting | set(Step) - set(self.completed(started_after=moment))

    def longest(self, since: float, until: float) -> dict[Step, float]:
        """Return each step's longest wait that ended in this period, whenever it began."""
        longest: dict[Step, float] = {}
        for step, start, end in self._all():
            if end is not None and since < end <= until:
                longest[step] = max(longest.get(step, 0), end - start)
        return longest

    def periods(self, step: Step, since: float, until: float) -> list[tuple[float, float]]:
        """Return the start and end of this step's waits that ended in this period."""
        return [
            (start, end)
            for of_step, start, end in self._all()
            if of_step is step and end is not None and since < end <= until
        ]

    def _all(self) -> list[tuple[Step, float, float | None]]:
        with self._lock:
            return [(key[0], start, self._ends.get(key)) for key, start in self._starts.items()]


def pause_table(pauses: Mapping[str, Mapping[Step, float]]) -> str:
    """Format the longest wait of each step during each fault, and name the longest of all."""
    width = max(map(len, pauses))
    lines = [f"  {'longest pause, seconds':<{width}}" + "".join(f"{step:>9}" for step in Step)]
    lines += [
        f"  {fault:<{width}}" + "".join(f"{longest[step]:>9.1f}" for step in Step)
        for fault, longest in pauses.items()
    ]
    seconds, fault = max((max(longest.values()), fault) for fault, longest in pauses.items())
    return "\n".join([*lines, f"  longest pause: {seconds:.1f} s ({fault})"])
