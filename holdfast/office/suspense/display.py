"""How the console shows statement entries."""

from collections.abc import Iterator
from typing import Final

from sqlalchemy import Connection

from accounting.actions.form import Values, list_lines
from holdfast.console.display import Display, Subject
from holdfast.console.formats import money
from holdfast.office.suspense.lists import SuspenseFilter, sum_suspense

# Each entry takes a query.
_MAX_ENTRIES: Final = 20


def _describe_entries(connection: Connection, values: Values) -> Iterator[tuple[str, str]]:
    lines = list_lines(values.get("entry") or values.get("lines", "")) if values.get("bank") else []
    for line in lines[:_MAX_ENTRIES]:
        for total in sum_suspense(connection, SuspenseFilter(None, values["bank"], None, line)):
            amount = money(total.amount_minor, total.currency) + (" (debit)" if total.kind == "debit" else "")
            yield "In suspense", f"{amount} of {line}" if lines[1:] else amount


DISPLAY: Final = Display(
    paths={"entry": ("/entry", "bank")},
    subjects=[
        Subject(
            rank=40,
            named_by=("entry", "lines"),
            fixed=("bank", "entry"),
            facts=_describe_entries,
            page=lambda _values: "/suspense",
        )
    ],
)
