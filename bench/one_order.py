"""Where the milliseconds of an order go that is alone in the system, beside the fsyncs on its way."""

import os
import statistics
import time
from collections.abc import Mapping
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

from arrivals import Answers, Arrivals
from drain import MeasurementFailed
from holdfast_workers import Installation
from rich.console import Console
from rich.table import Table

_RATE = 10.0
# Statements are prepared and connections made by then.
_WARM_UP_ORDERS = 40
# What happens up to each place of the code; the last stage ends at the shop.
_PLACES = {
    "receive_orders: before begin": "the broker keeps the order (fsync) and delivers it; signature",
    "receive_orders: before commit": "payment's statements",
    "receive_orders: committed": "payment's commit (fsync)",
    "hold_funds: before begin": "the broker keeps the command (fsync) and delivers it",
    "hold_funds: before commit": "escrow's statements",
    "hold_funds: committed": "escrow's commit (fsync)",
}
_STAGES = (*_PLACES.values(), "the answer is signed; the broker keeps it (fsync) and delivers it")
_FSYNCS = sum("fsync" in stage for stage in _STAGES)
_MOST_TIMES_FSYNCS = 3


@dataclass(frozen=True, slots=True)
class OneOrder:
    """Medians in milliseconds; `fsync_ms` is of one bare fsync on the servers' disk."""

    stages_ms: Mapping[str, float]
    whole_ms: float
    fsync_ms: float


def measure_one_order(there: Installation, *, orders: int) -> OneOrder:
    """Send orders one after the other through workers that note the time; those that overlap don't count."""
    noted = there.servers.folder / "places"
    answers = Answers(there.broker_url)
    timed = (str(Path(__file__).with_name("timed_worker.py")), str(noted))
    with there.running(by=timed) as workers, answers.reading():
        arrivals = Arrivals(there, rate=_RATE, seconds=(_WARM_UP_ORDERS + orders) / _RATE)
        arrivals.run()
        arrivals.latencies(answers, workers)
    lines = (line.split(" ", 1) for line in noted.read_text(encoding="utf-8").splitlines())
    passed = sorted((float(at), place) for at, place in lines if place in _PLACES)
    ways = []
    for order, began in list(arrivals.published.items())[_WARM_UP_ORDERS:]:
        ended = answers.arrived[order]
        between = [(at, place) for at, place in passed if began <= at <= ended]
        if [place for _, place in between] == list(_PLACES):
            moments = [began, *(at for at, _ in between), ended]
            ways.append([1000 * (end - start) for start, end in pairwise(moments)])
    if len(ways) < orders / 2:
        raise MeasurementFailed(f"only {len(ways)} of {orders} orders were alone on their way")
    return OneOrder(
        dict(zip(_STAGES, map(statistics.median, zip(*ways, strict=True)), strict=True)),
        statistics.median(map(sum, ways)),
        _measure_fsync(there.servers.folder / "fsync", times=orders),
    )


def _measure_fsync(path: Path, *, times: int) -> float:
    taken = []
    with path.open("wb", buffering=0) as file:
        for _ in range(times):
            began = time.monotonic()
            file.write(bytes(4096))
            os.fdatasync(file)
            taken.append(time.monotonic() - began)
    return 1000 * statistics.median(taken)


def print_one_order(console: Console, found: OneOrder) -> None:
    table = Table("", title="One order alone, from published to `order.held`: medians")
    table.add_column("ms", justify="right")
    for stage, milliseconds in found.stages_ms.items():
        table.add_row(stage, f"{milliseconds:.1f}")
    console.print(table)
    times = found.whole_ms / (_FSYNCS * found.fsync_ms)
    console.print(
        f"In all {found.whole_ms:.1f} ms, {times:.1f} x {_FSYNCS} fsyncs of {found.fsync_ms:.2f} ms; "
        f"at most {_MOST_TIMES_FSYNCS} x: "
        + ("reached." if times <= _MOST_TIMES_FSYNCS else "[red]above[/red]."),
        highlight=False,
    )
