"""The exporter's last reading of the database, from which it answers scrapes."""

from collections.abc import Callable, Iterator

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric


class Snapshot:
    """The last reading and its age; serves scrapes without waiting for the database."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._families: list[GaugeMetricFamily] = []
        self._read_at = clock()
        self._failures = 0

    def take(self, families: list[GaugeMetricFamily]) -> None:
        read_at = self._clock()
        self._families = families
        self._read_at = read_at

    def fail(self) -> None:
        """Count a failure and keep the previous reading; its age shows that it is stale."""
        self._failures += 1

    @property
    def age_seconds(self) -> float:
        return self._clock() - self._read_at

    @property
    def empty(self) -> bool:
        return not self._families

    def collect(self) -> Iterator[Metric]:
        yield from self._families
        yield GaugeMetricFamily(
            "holdfast_snapshot_age_seconds",
            "Age of the exporter's last database reading. Normal: about HOLDFAST_EXPORTER_SECONDS.",
            value=self.age_seconds,
        )
        yield CounterMetricFamily(
            "holdfast_snapshot_failures",
            "Failed database readings since this exporter started. Normal: 0.",
            value=self._failures,
        )
