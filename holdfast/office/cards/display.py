"""How the console shows providers' settlements."""

from collections.abc import Iterator
from typing import Final

from sqlalchemy import Connection

from accounting.actions.form import Values
from holdfast.console.display import Display, Subject
from holdfast.console.formats import link_to, money
from workers.query.receipts.settlements import find_open_lines, find_settlements


def _describe_settlement(connection: Connection, values: Values) -> Iterator[tuple[str, str]]:
    only = (values.get("name", ""), values["settlement"])
    for settlement in find_settlements(connection, None, limit=1, only=only):
        yield "Net amount", money(settlement.net, settlement.currency)
    if line := values.get("line"):
        for open_line in find_open_lines(connection, None, limit=1, only=only, line_id=line):
            yield (
                "Line's amount",
                f"{money(open_line.gross, open_line.currency)} ({open_line.kind.replace('_', ' ')})",
            )


DISPLAY: Final = Display(
    paths={"settlement": ("/settlement", "provider")},
    subjects=[
        Subject(
            rank=20,
            named_by=("settlement",),
            fixed=("name", "settlement", "line"),
            facts=_describe_settlement,
            page=lambda values: link_to("settlement", values.get("name"), values["settlement"]),
        )
    ],
)
