"""`python -m tools.metrics_page`: generate docs/reference/metrics.md from the metrics' help texts."""

from dataclasses import dataclass
from pathlib import Path

from prometheus_client.metrics import MetricWrapperBase

from holdfast.exporter.backlog import BACKLOG_GAUGES, BACKLOG_LABELS
from holdfast.exporter.by_hand import BY_HAND_GAUGES
from holdfast.exporter.snapshot import Snapshot
from holdfast.exporter.todo import TODO_GAUGES
from holdfast.monitoring.gauges import GAUGES
from infra.observability import metrics
from tools.generated_table import table, with_generated

PAGE = Path(__file__).parents[1] / "docs/reference/metrics.md"

# Every process registers all of `metrics`. These are set by only one process; the rest by the workers.
_SET_BY = {
    "Webhooks": (metrics.WEBHOOK_REQUESTS,),
    "Relay": (
        metrics.CHAIN_REWRITTEN,
        metrics.DATA_LOSSES,
        metrics.PAYOUT_PAUSES,
        metrics.QUARANTINE_OVERFLOW,
        metrics.QUEUE_LOOK_REFUSED,
        metrics.RECORDED_MESSAGES,
        metrics.RELEASED_WITHOUT_CREDIT,
        metrics.REPLAY_STREAM_AGE_SECONDS,
        metrics.REPLAY_STREAM_SHORTFALL_SECONDS,
        metrics.REPLAYED,
        metrics.REPLAYING,
        metrics.SEALED_NOT_VERIFIED,
        metrics.STALE_DISPUTES,
        metrics.SWEPT,
        metrics.WITHDRAWALS_IN_REVIEW,
    ),
    "HTTP API": (
        metrics.API_REQUEST_SECONDS,
        metrics.API_REQUESTS,
        metrics.API_REQUESTS_IN_PROGRESS,
        metrics.TLS_CERTIFICATE_REMAINING_SECONDS,
    ),
    "Seller page": (
        metrics.SELLER_PAGE_REQUEST_SECONDS,
        metrics.SELLER_PAGE_REQUESTS,
        metrics.SCHEDULER_FAILS,
    ),
    "Bank connector": (
        metrics.BANK_FILES_REFUSED,
        metrics.BANK_FILES_UNANSWERED,
        metrics.BANK_FILES_UNKNOWN,
        metrics.BANK_FILES_STOPPED,
        metrics.BANK_HOLIDAYS_REMAINING_SECONDS,
        metrics.BANK_PAYMENTS_HELD,
        metrics.BANK_PGP_KEY_REMAINING_SECONDS,
        metrics.PROVIDER_FETCH_AGE_SECONDS,
        metrics.BANK_REJECTIONS_UNMATCHED,
        metrics.BANK_ROUND_FAILS,
        metrics.BANK_STATEMENT_BREAKS,
    ),
}
_SECTIONS = ("Workers", "Relay", "Exporter", "Bank connector", "HTTP API", "Seller page", "Webhooks")


@dataclass(frozen=True, slots=True)
class Registered:
    """A metric, and the process that sets it."""

    name: str
    type: str
    labels: tuple[str, ...]
    help: str
    process: str

    @property
    def series(self) -> set[str]:
        """The names under which Prometheus stores it."""
        if self.type != "histogram":
            return {self.name}
        return {self.name + suffix for suffix in ("_bucket", "_sum", "_count")}


def _exposed_name(name: str, kind: str) -> str:
    return f"{name}_total" if kind == "counter" else name


def _describe(metric: MetricWrapperBase) -> Registered:
    [family] = metric.describe()
    process = next((process for process, its in _SET_BY.items() if metric in its), "Workers")
    labels = tuple(metric._labelnames)  # noqa: SLF001 - the library has no public accessor
    name = _exposed_name(family.name, family.type)
    return Registered(name, family.type, labels, family.documentation, process)


def registered_metrics() -> dict[str, Registered]:
    """Return all of Holdfast's metrics by name."""
    found = [_describe(one) for one in vars(metrics).values() if isinstance(one, MetricWrapperBase)]
    found += [Registered(gauge.name, "gauge", gauge.labels, gauge.help, "Exporter") for gauge in GAUGES]
    found += [Registered(name, "gauge", ("kind",), help_, "Exporter") for name, help_ in TODO_GAUGES.items()]
    for name, help_ in BACKLOG_GAUGES.items():
        found.append(Registered(name, "gauge", BACKLOG_LABELS, help_, "Exporter"))
    for name, (labels, help_) in BY_HAND_GAUGES.items():
        found.append(Registered(name, "gauge", labels, help_, "Exporter"))
    found += [
        Registered(_exposed_name(family.name, family.type), family.type, (), family.documentation, "Exporter")
        for family in Snapshot(lambda: 0.0).collect()
    ]
    return {metric.name: metric for metric in found}


def _row(metric: Registered) -> tuple[str, ...]:
    meaning, _, normal = metric.help.partition(" Normal: ")
    if not normal:
        raise ValueError(f"{metric.name}: end its help with 'Normal: ' and the value to expect")
    labels = ", ".join(f"`{label}`" for label in metric.labels)
    return f"`{metric.name}`", metric.type, labels, meaning, normal.removesuffix(".")


def with_tables(page: str) -> str:
    """
    Return the page with a table of metrics for each type of process.

    Raises:
        ValueError: a help text does not give the normal value.
    """
    by_name = [metric for _, metric in sorted(registered_metrics().items())]
    for section in _SECTIONS:
        rows = (_row(metric) for metric in by_name if metric.process == section)
        page = with_generated(page, section, table(("metric", "type", "labels", "meaning", "normal"), rows))
    return page


if __name__ == "__main__":
    PAGE.write_text(with_tables(PAGE.read_text()))
