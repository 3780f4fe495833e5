"""The pools' backlogs as gauges, for autoscaling and alerts."""

from typing import Final

from prometheus_client.core import GaugeMetricFamily
from sqlalchemy import Connection

from holdfast.monitoring.backlog import COUNT_AT_MOST, TRANSFERS_AT_MOST, read_backlogs

BACKLOG_LABELS: Final = ("pool", "work")
BACKLOG_GAUGES: Final = {
    "holdfast_backlog_items": (
        "Work that waits for a pool. Label work: orders, events, holds, withdrawals, attempts,"
        f" scheduled_payouts, transfers. Rows are capped at {COUNT_AT_MOST:,}, and transfers at"
        f" {TRANSFERS_AT_MOST:,}. Normal: few."
    ),
    "holdfast_backlog_oldest_seconds": "Age of the oldest of that work, or 0. Normal: below 10.",
}


def read_backlog_gauges(connection: Connection) -> list[GaugeMetricFamily]:
    items, oldest = (
        GaugeMetricFamily(name, help_, labels=BACKLOG_LABELS) for name, help_ in BACKLOG_GAUGES.items()
    )
    for backlog in read_backlogs(connection):
        items.add_metric([backlog.pool, backlog.work], backlog.items)
        oldest.add_metric([backlog.pool, backlog.work], backlog.oldest_seconds)
    return [items, oldest]
