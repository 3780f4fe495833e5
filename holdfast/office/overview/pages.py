"""The console's overview page, and the list of cases behind each item of its to-do list."""

from datetime import UTC, date, datetime, timedelta
from typing import Final

from sqlalchemy import Connection
from starlette.responses import Response

from holdfast.console.web import PageError, Visit, page
from holdfast.office.bank.todo import LONGEST_WEEKEND_DAYS
from holdfast.office.books.todo import SHORTFALL
from holdfast.office.overview.charts import Chart, bar_chart
from holdfast.office.overview.figures import (
    COMING_DAYS,
    PAST_DAYS,
    IncomingParts,
    find_bank_checks,
    read_totals,
)
from holdfast.office.overview.readings import Reading, Readings
from holdfast.office.todo_list import (
    COUNT_AT_MOST,
    Overdue,
    Task,
    all_kinds,
    describe_problem,
    find_cases,
    find_tasks,
)


def _overdue(visit: Visit) -> Overdue:
    return Overdue.from_settings(visit.console.settings)


def show_overview(visit: Visit) -> Response:
    reading = visit.console.state(Readings).latest(visit.session.engine)
    with visit.reading() as connection:
        totals = read_totals(connection, reading.incoming if reading else IncomingParts())
        tasks = find_tasks(connection, _overdue(visit))
        summaries = {task.kind: _summarize(connection, task, _overdue(visit)) for task in tasks}
        checks = find_bank_checks(connection, [total.currency for total in totals])
    shortfalls = next((task.cases for task in tasks if task.kind is SHORTFALL), ())
    largest = max(totals, key=lambda total: total.owed_to_sellers + total.unfunded, default=None)
    charted = next((total for total in totals if total.currency == visit.query.get("currency")), largest)
    return visit.render(
        "overview",
        totals=totals,
        tasks=tasks,
        summaries=summaries,
        most=COUNT_AT_MOST,
        checks=checks,
        shortfalls={case.currency: case.amount for case in shortfalls},
        recent=datetime.now(UTC).date() - timedelta(days=LONGEST_WEEKEND_DAYS),
        reading=reading,
        charts=_charts(reading, charted.currency) if reading and charted else None,
    )


def _summarize(connection: Connection, task: Task, overdue: Overdue) -> str:
    return f"{describe_problem(connection, task, overdue)} {task.kind.remedy}"


def _charts(reading: Reading, currency: str) -> tuple[Chart, Chart]:
    flows = reading.flows
    past = [flows.today - timedelta(days=n) for n in reversed(range(PAST_DAYS))]
    coming = [flows.today + timedelta(days=n) for n in range(COMING_DAYS + 1)]
    series = {"Orders received": flows.received, "Paid out": flows.paid_out}
    due = {
        name: [reading.due[is_funded][currency][day] for day in (date.min, *coming)]
        for name, is_funded in (("Due, funded", True), ("Due, not funded", False))
    }
    return (
        bar_chart(
            [f"{day.day} {day:%b}" for day in past],
            {name: [daily[currency][day] for day in past] for name, daily in series.items()},
            currency,
        ),
        bar_chart(["Past", "Today", *(f"{day:%a}" for day in coming[1:])], due, currency),
    )


def show_cases(visit: Visit) -> Response:
    kind = all_kinds().get(visit.need("kind"))
    if kind is None or kind.screen is not None:
        raise PageError.not_found("such list")
    with visit.reading() as connection:
        cases = find_cases(connection, kind, _overdue(visit), visit.query.get("after"))
    return visit.render("cases", kind=kind, cases=cases)


ROUTES: Final = (page("/", show_overview), page("/todo", show_cases))
