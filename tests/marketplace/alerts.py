"""The end of an ordinary run: no shipped alert's condition is true of the installation's metrics."""

import asyncio
import time

from tests.marketplace.clock import until

_HEARTBEAT = "HoldfastHeartbeat"
# The private broker serves no metrics, so the rules on RabbitMQ's own figures have nothing to read.
_EXPECTED = {_HEARTBEAT, "HoldfastBrokerDown"}
_READ_AT = "timestamp(holdfast_snapshot_age_seconds) - holdfast_snapshot_age_seconds"


async def expect_silence(world):
    """Gauges may take a minute to clear; rules on counters see all of the run that is in their window."""
    prometheus = world.holdfast.prometheus
    ended_at = time.time()
    found = {}

    async def is_current():
        return await asyncio.to_thread(prometheus.query, f"{_READ_AT} > {ended_at}")

    async def is_silent():
        conditions = await asyncio.to_thread(prometheus.true_conditions)
        found.clear()
        found.update({name: series for name, series in conditions.items() if name not in _EXPECTED})
        return _HEARTBEAT in conditions and not found

    await until(is_current, "Prometheus to have the exporter's reading of the closed books")
    await until(is_silent, lambda: f"the heartbeat to be the only alert; also true: {found}")
