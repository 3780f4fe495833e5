"""The console's to-do list as gauges, so that whatever waits for an operator can raise an alert."""

from typing import Final

from prometheus_client.core import GaugeMetricFamily
from sqlalchemy import Connection

from holdfast.exporter.by_hand import read_by_hand_gauges
from holdfast.office.todo_list import COUNT_AT_MOST, Overdue, all_kinds, find_tasks
from infra.postgres.engine import read_now

# Those that the console expects too; a test compares them with the launcher's catalogue.
REQUIRED_PROCESSES: Final = ("payment", "bank-events", "escrow", "payout", "query", "relay", "approvals")
TODO_ITEMS: Final = "holdfast_todo_items"
TODO_OLDEST_SECONDS: Final = "holdfast_todo_oldest_seconds"
TODO_GAUGES: Final = {
    TODO_ITEMS: (
        f"Items on the console's to-do list, capped at {COUNT_AT_MOST:,} of a kind. Disputes count only once"
        " they are overdue. Normal: few."
    ),
    TODO_OLDEST_SECONDS: "Age of the oldest of those items, or 0. Normal: below a day.",
}


def read_todo_gauges(connection: Connection, overdue: Overdue) -> list[GaugeMetricFamily]:
    """Return the count and the oldest age of every kind, including those without an item."""
    tasks = {task.kind: task for task in find_tasks(connection, overdue, for_alerts=True)}
    now = read_now(connection)
    items, oldest = (GaugeMetricFamily(name, help_, labels=["kind"]) for name, help_ in TODO_GAUGES.items())
    for name, kind in all_kinds().items():
        task = tasks.get(kind)
        items.add_metric([name], task.count if task else 0)
        oldest.add_metric([name], max(0.0, (now - task.since).total_seconds()) if task and task.since else 0)
    return [items, oldest, *read_by_hand_gauges(connection, tasks)]
