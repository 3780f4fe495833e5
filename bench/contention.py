"""Measures what keeps copies of a worker from adding throughput: locks, retries and uneven shares."""

import re
from collections import Counter
from collections.abc import Sequence

import httpx
from installed import DATABASE_LOG, Holdfast
from measuring import Figures, MeasurementFailed, Stopwatch
from prometheus_client.parser import text_string_to_metric_families

from holdfast.launcher.catalogue import SCALE_VARIABLE
from holdfast.sandbox.ports import LOOPBACK
from infra.files import read_json_object

POOLS = ("payment", "bank-events", "escrow", "payout")
_LOCK_WAIT = re.compile(rb" LOG:  process \d+ acquired .* after ([\d.]+) ms")


def scale_of(copies: int) -> dict[str, str]:
    """Return the setting that runs this many copies in each pool."""
    return {SCALE_VARIABLE: ",".join(f"{pool}={copies}" for pool in POOLS)}


class Contention:
    """Observes the database and the processes of some pools, from its creation."""

    def __init__(self, holdfast: Holdfast, pools: Sequence[str]) -> None:
        # PostgreSQL then logs each wait of a millisecond or more, with its length and statement.
        holdfast.alter_system("SET log_lock_waits = on", "SET deadlock_timeout = '1ms'")
        self._state = holdfast.installation.folders.state
        self._processes = read_json_object(self._state)["processes"]
        self._pools = {pool: [one for one in self._processes if one.startswith(f"{pool}.")] for pool in pools}
        self._before = {name: self._read_metrics(name) for names in self._pools.values() for name in names}
        self._log_start = DATABASE_LOG.stat().st_size
        pids = {name: self._processes[name]["pid"] for name in self._before}
        self._stopwatch = Stopwatch({**holdfast.system.pids, **pids})

    def figures(self, *, per: int) -> Figures:
        """Return counts in all, and times for each of `per` orders or payouts."""
        cpu, log = self._stopwatch.cpu_seconds(), DATABASE_LOG.read_bytes()[self._log_start :]
        if read_json_object(self._state)["processes"] != self._processes:
            raise MeasurementFailed("a process ended during the measurement")
        metrics = {name: self._read_metrics(name) - before for name, before in self._before.items()}
        figures = {
            "lock waits, ms": sum(map(float, _LOCK_WAIT.findall(log))) / per,
            "deadlocks": log.count(b" ERROR:  deadlock detected"),
            "failed statements": log.count(b" ERROR:  "),
            "retried messages": sum(one["retried"] for one in metrics.values()),
            **{f"{server} CPU, ms": cpu[server] / per * 1000 for server in ("database", "broker")},
        }
        for pool, names in self._pools.items():
            busy = [metrics[name]["busy_seconds"] for name in names]
            figures[f"`{pool}` CPU, ms"] = sum(cpu[name] for name in names) / per * 1000
            figures[f"busiest `{pool}`, %"] = 100 * max(busy) / (sum(busy) or 1)
        return figures

    def _read_metrics(self, name: str) -> Counter[str]:
        url = f"http://{LOOPBACK}:{self._processes[name]['metrics_port']}/metrics"
        page = httpx.get(url, trust_env=False, timeout=30).raise_for_status().text
        totals = Counter[str]()
        for sample in (one for family in text_string_to_metric_families(page) for one in family.samples):
            if sample.name == "holdfast_batch_seconds_sum":
                totals["busy_seconds"] += sample.value
            elif sample.name == "holdfast_messages_total":
                totals[sample.labels["becomes"]] += sample.value
        return totals
