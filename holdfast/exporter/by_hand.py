"""Waits in business days, as gauges that exist only while operators bank by hand."""

from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import Final

from prometheus_client.core import GaugeMetricFamily
from sqlalchemy import Connection

from banks.iso20022.calendar_store import find_days_by_hand
from holdfast.office.bank.by_hand import find_due_statements, find_oldest_proposal, find_oldest_transfer
from holdfast.office.bank.todo import MISSING_STATEMENTS, PAYMENTS_TO_TAKE
from holdfast.office.staff.todo import PROPOSALS
from holdfast.office.todo_list import Task, TodoKind, all_kinds
from infra.postgres.engine import read_now

_ONLY: Final = "Counts the bank's business days only; absent without `bank.by_hand`."
# Each name with its labels and help.
BY_HAND_GAUGES: Final = {
    "holdfast_by_hand_wait_seconds": (
        ("what",),
        (
            f"Longest wait for an operator. {_ONLY} Label what: payments (to be taken), exports (of a day"
            " that has ended, to be added), approvals (of an added export). Normal: below a day."
        ),
    ),
    "holdfast_todo_oldest_business_seconds": (
        ("kind",),
        f"Age of the oldest to-do item of a kind, except added exports. {_ONLY} Normal: below a day.",
    ),
    "holdfast_oldest_transfer_business_seconds": (
        (),
        f"Age of the oldest transfer without a final bank status. {_ONLY} Normal: up to three days.",
    ),
}


def read_by_hand_gauges(connection: Connection, tasks: Mapping[TodoKind, Task]) -> list[GaugeMetricFamily]:
    """Return the gauges; they have no values unless operators bank by hand."""
    families = [
        GaugeMetricFamily(name, help_, labels=labels) for name, (labels, help_) in BY_HAND_GAUGES.items()
    ]
    days = find_days_by_hand(connection)
    if days is None:
        return families
    now = read_now(connection)

    def age(since: datetime | None) -> float:
        return 0.0 if since is None else days.business_seconds(since, now)

    oldest = {kind: task.since for kind, task in tasks.items()}
    oldest[PROPOSALS] = find_oldest_proposal(connection, adds_statements=False)
    if missing_since := oldest.get(MISSING_STATEMENTS):
        # A day can be exported only once it has ended.
        oldest[MISSING_STATEMENTS] = missing_since + timedelta(days=1)
    waits, todo, transfer = families
    waits.add_metric(["payments"], age(oldest.get(PAYMENTS_TO_TAKE)))
    due = find_due_statements(connection, now)
    waits.add_metric(["exports"], age(due[0].since if due else None))
    waits.add_metric(["approvals"], age(find_oldest_proposal(connection, adds_statements=True)))
    for name, kind in all_kinds().items():
        todo.add_metric([name], age(oldest.get(kind)))
    transfer.add_metric([], age(find_oldest_transfer(connection)))
    return families
