"""
The to-do list: everything that waits for an operator, for the console and the exporter.

A noun adds a kind of work by assigning a `TodoKind` to a name in its `todo.py`. `make contract` registers it.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import cache
from pkgutil import resolve_name
from typing import Final, Self

from sqlalchemy import Connection, DateTime, Text, column, select, text
from sqlalchemy.types import NullType

from accounting.actions.command import BaseCommand
from holdfast.index import read_index
from holdfast.launcher.catalogue import PROCESSES
from infra.settings import Settings
from workers.query.listing.paging import Page, read_page

# Counts stop here, so that a flood of one kind does not slow down the list of all kinds.
COUNT_AT_MOST: Final = 1_000
# For `cases_sql`, where the source has these columns.
SHOP_AND_AMOUNT: Final = {"shop": "shop_id", "amount": "amount_minor", "currency": "currency"}
_TEXT_COLUMNS: Final = ("what", "shop", "owner", "id", "currency", "variant")


@dataclass(frozen=True, slots=True, kw_only=True)
class Case:
    """One thing that waits for an operator."""

    since: datetime | None = None
    # Unique within its kind.
    key: str = ""
    # The record that it is about, as `link_to` takes it. Without an `owner`, the record is the shop's.
    what: str | None = None
    shop: str | None = None
    owner: str | None = None
    id: str | None = None
    # In minor units.
    amount: int | None = None
    currency: str | None = None
    detail: str = ""
    # Which of its kind's buttons apply, and the values that identify the case to their commands.
    variant: str | None = None
    target: Mapping[str, str | None] = field(default_factory=dict)
    # Shown in place of the buttons.
    obstacle: str = ""
    # More than 1 for items that operators can only finish together.
    count: int = 1


@dataclass(frozen=True, slots=True)
class Overdue:
    """The settings that a kind's SQL may use as parameters."""

    # After how long a transfer without a bank status needs an operator.
    unknown_seconds: int
    # After how long an open dispute is overdue.
    dispute_seconds: int
    # The processes that must be running, besides the bank connector and `webhooks` where they are in use.
    processes: list[str] = field(default_factory=list)

    @classmethod
    def from_settings(cls, settings: Settings) -> Self:
        # Without the exporter only the metrics stop, and not every installation collects them.
        required = [
            name for name, process in PROCESSES.items() if not process.optional and name != "exporter"
        ]
        return cls(settings.end_unknown_after_seconds, settings.dispute_alarm_seconds, required)

    def values(self, sql: str) -> dict[str, object]:
        return {name: getattr(self, name) for name in self.__slots__ if f":{name}" in sql}


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class TodoKind:
    """A kind of work for operators: how to find its cases, what to call them, and what finishes them."""

    name: str
    """The `kind` in its list's URL and in the gauges, which alert rules name."""
    rank: int
    """Its place on the list: the lowest is the most urgent."""
    title: str
    problem: str
    """What is wrong, or what waiting costs."""
    remedy: str
    """What an operator does about it. Where an alert reports the same fact, this is its `action_of`."""
    variant_remedies: Mapping[str, str] = field(default_factory=dict)
    """Further steps for the cases of a variant."""
    is_urgent: bool = False
    queries: Sequence[str] = ()
    """From `cases_sql`. Each reads a small partial index or a small table, with the `viewer` role."""
    alert_queries: Sequence[str] = ()
    """In place of `queries` for the gauges, if some of the listed cases must raise no alert."""
    find: Callable[[Connection], Sequence[Case]] | None = None
    """In place of `queries`, for a few cases that SQL alone cannot find."""
    buttons: Mapping[str | None, Mapping[type[BaseCommand], str]] = field(default_factory=dict)
    """The commands that finish a case, each with its button's label, by the case's variant."""
    screen: str | None = None
    """The page for this work, in place of a list of its cases."""
    explain_detail: Callable[[str], str] = str
    """Puts a stored name or code in a case's detail into words."""
    complete: Callable[[Connection, Sequence[Case], Overdue], Sequence[Case]] | None = None
    """Adds to a page of cases what counting them does not need."""
    summarize: Callable[[Sequence[Case], str], str] | None = None
    """Given the first cases and the problem, returns what the overview shows in place of the problem."""
    control: str = ""
    """A template that the overview includes below the remedy."""
    footnote: str = ""
    """Shown below the list of cases."""

    def remedies_of(self, cases: Sequence[Case]) -> list[str]:
        """Return the further steps that these cases need, each once."""
        variants = {case.variant for case in cases}
        return [remedy for variant, remedy in self.variant_remedies.items() if variant in variants]

    def sql(self, *, for_alerts: bool = False) -> str:
        return " UNION ALL ".join(self.alert_queries if for_alerts and self.alert_queries else self.queries)


@dataclass(frozen=True, slots=True)
class Task:
    """The number of waiting cases of one kind, capped at `COUNT_AT_MOST`, and the oldest time among those."""

    kind: TodoKind
    count: int
    since: datetime | None
    # Only of a kind that has `find`.
    cases: Sequence[Case] = ()


def object_sql(**members: str) -> str:
    pairs = ", ".join(f"'{name}', {value}" for name, value in members.items())
    return f"jsonb_build_object({pairs})"


def cases_sql(source: str, since: str, key: str, **given: str) -> str:
    """SQL for cases. `source` follows FROM, and each other argument is the SQL for that field of `Case`."""
    columns = {name: f"CAST({given.pop(name, 'NULL')} AS text)" for name in _TEXT_COLUMNS}
    columns["target"] = given.pop("target", object_sql())
    columns["amount"] = given.pop("amount", "CAST(NULL AS bigint)")
    columns["detail"] = given.pop("detail", "''")
    if given:
        raise TypeError(f"a case has no column {', '.join(given)}")
    listed = ", ".join(f"{value} AS {name}" for name, value in columns.items())
    return f"SELECT {since} AS since, CAST({key} AS text) AS key, {listed} FROM {source}"


@cache
def all_kinds() -> Mapping[str, TodoKind]:
    """Import and return all kinds by name, the most urgent first."""
    kinds: list[TodoKind] = [resolve_name(target) for target in read_index()["todo"].values()]
    return {kind.name: kind for kind in sorted(kinds, key=lambda kind: kind.rank)}


def find_tasks(connection: Connection, overdue: Overdue, *, for_alerts: bool = False) -> list[Task]:
    """Return the kinds of work that have a case, the most urgent first."""
    kinds = all_kinds()
    sql = " UNION ALL ".join(
        f"SELECT '{name}', count(*), min(since)"
        f" FROM ({kind.sql(for_alerts=for_alerts)} LIMIT {COUNT_AT_MOST}) AS cases"
        for name, kind in kinds.items()
        if kind.queries
    )
    rows = connection.execute(text(sql), overdue.values(sql))
    counted = {name: Task(kinds[name], count, since) for name, count, since in rows}
    tasks = [
        _count(kind, kind.find(connection)) if kind.find else counted[name] for name, kind in kinds.items()
    ]
    return [task for task in tasks if task.count]


def _count(kind: TodoKind, cases: Sequence[Case]) -> Task:
    count = min(sum(case.count for case in cases), COUNT_AT_MOST)
    return Task(kind, count, min((case.since for case in cases if case.since), default=None), cases)


def describe_problem(connection: Connection, task: Task, overdue: Overdue) -> str:
    kind = task.kind
    if kind.summarize is None:
        return kind.problem
    return kind.summarize(task.cases or find_cases(connection, kind, overdue, None).items, kind.problem)


def find_cases(connection: Connection, kind: TodoKind, overdue: Overdue, after: str | None) -> Page[Case]:
    """Return the cases of one kind, the oldest first."""
    if kind.find:
        return Page(kind.find(connection))
    others = [column(name, NullType) for name in (*_TEXT_COLUMNS, "target", "amount", "detail")]
    query = text(kind.sql()).bindparams(**overdue.values(kind.sql()))
    table = query.columns(column("since", DateTime(timezone=True)), column("key", Text), *others)
    rows = read_page(connection, select(table.subquery("cases")), ("since", "key"), after)
    cases = [Case(**row) for row in rows.items]
    cases = [replace(case, detail=kind.explain_detail(case.detail or "")) for case in cases]
    return Page(kind.complete(connection, cases, overdue) if kind.complete else cases, rows.next)
