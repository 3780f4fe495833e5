"""`holdfast todo`: the console's to-do list in a terminal."""

from dataclasses import dataclass
from datetime import datetime
from typing import Final

from sqlalchemy import Connection

from accounting.actions.policy import Resource
from accounting.actions.result import utc
from holdfast.cli.declarations import subcommand
from holdfast.cli.options import JsonOption
from holdfast.cli.output import print_json, print_line
from holdfast.environment import Environment
from holdfast.office.todo_list import COUNT_AT_MOST, Overdue, Task, describe_problem, find_cases, find_tasks

_INDENT: Final = "    "


@dataclass(frozen=True, slots=True, kw_only=True)
class _Item:
    kind: str
    title: str
    is_urgent: bool
    count: int
    since: datetime | None
    problem: str
    remedies: list[str]


@subcommand("todo")
def show_todo_list(*, json: JsonOption = False) -> None:
    """
    List the work that waits for an operator, the most urgent first, and what to do about each.

    This is the console's to-do list. An empty list does not mean that the installation is healthy: technical
    faults often show only in `holdfast doctor` and as alerts.
    """
    environment = Environment(Resource.DATABASE)
    overdue = Overdue.from_settings(environment.settings)
    with environment.reading() as connection:
        items = [_read_item(connection, task, overdue) for task in find_tasks(connection, overdue)]
    if json:
        print_json(items)
        return
    if not items:
        print_line("Nothing needs an operator right now.")
    for item in items:
        _print_item(item)


def _read_item(connection: Connection, task: Task, overdue: Overdue) -> _Item:
    kind = task.kind
    oldest_cases = find_cases(connection, kind, overdue, None).items if kind.variant_remedies else ()
    return _Item(
        kind=kind.name,
        title=kind.title,
        is_urgent=kind.is_urgent,
        count=task.count,
        since=task.since,
        problem=describe_problem(connection, task, overdue),
        remedies=[kind.remedy, *kind.remedies_of(oldest_cases)],
    )


def _print_item(item: _Item) -> None:
    count = f"{item.count}+" if item.count >= COUNT_AT_MOST else str(item.count)
    since = f", since {utc(item.since)}" if item.since else ""
    urgency = ", urgent" if item.is_urgent else ""
    print_line(f"{item.title} ({count}{since}{urgency})")
    for text in (item.problem, *item.remedies):
        print_line(_INDENT + text)
