"""When every processor was busy, so that a late release can be blamed on this machine or on Holdfast."""

import os
import threading
import time
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

_SAMPLE_SECONDS = 0.25
# Of one processor. With less to spare, a process that is ready to run has to queue.
_SPARE = 0.1


class Sample(NamedTuple):
    """`idle_seconds` is the processors' sum since the machine started; `at` is seconds since the epoch."""

    at: float
    idle_seconds: float


def read_idle_seconds() -> float:
    """Return the idle time of the processors that this process may use; waiting for a disk is idle."""
    names = {f"cpu{number}" for number in os.sched_getaffinity(0)}
    rows = [line.split() for line in Path("/proc/stat").read_text().splitlines()]
    ticks = sum(int(row[4]) + int(row[5]) for row in rows if row[0] in names)
    return ticks / os.sysconf("SC_CLK_TCK")


class Processors:
    def __init__(self) -> None:
        self.samples: list[Sample] = []

    def watch(self, stopping: threading.Event) -> None:
        while not stopping.wait(_SAMPLE_SECONDS):
            self.samples.append(Sample(time.time(), read_idle_seconds()))

    def saturated_seconds(self, since: float, until: float) -> float:
        """Return for how much of this period no processor had time to spare."""
        saturated = 0.0
        for earlier, later in pairwise(list(self.samples)):
            overlap = min(until, later.at) - max(since, earlier.at)
            idle_seconds = later.idle_seconds - earlier.idle_seconds
            if overlap > 0 and idle_seconds < _SPARE * (later.at - earlier.at):
                saturated += overlap
        return saturated
