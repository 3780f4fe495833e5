"""A list of records in the console, with its filters, and also as CSV."""

from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from sqlalchemy import Connection
from starlette.responses import Response
from starlette.routing import Route

from holdfast.console.downloads import Download, read_period, read_shop
from holdfast.console.web import PageError, Visit, page
from ledger.states import HoldState
from workers.query.listing.exports import Export, Record
from workers.query.listing.lists import ListFilter
from workers.query.listing.paging import PAGE_SIZE, Page
from workers.shops.store import find_shop_ids


@dataclass(frozen=True, slots=True)
class RecordList[Listed]:
    """
    `dated` says what the period applies to. `columns` are the CSV's; those in `amounts` are money.

    Its template is `WHAT_list.html`, which extends `list.html`.
    """

    what: str
    dated: str
    states: Collection[str]
    page: Callable[[Connection, ListFilter, str | None, int], Page[Listed]]
    read: Callable[[Connection, ListFilter], Iterator[Listed]]
    columns: Mapping[str, Callable[[Listed], object]]
    amounts: Collection[str]
    # Finds where the money of the rows' transfers is, by their `end_to_end_id`.
    locate: Callable[[Connection, list[Any]], Mapping[str, object]] | None = None

    def routes(self) -> tuple[Route, Route]:
        return page(f"/{self.what}s", partial(_show, self)), page(
            f"/{self.what}s.csv", partial(_download, self)
        )

    def row(self, record: Listed) -> Record:
        row = {name: value_of(record) for name, value_of in self.columns.items()}
        return row | {"currency": row["currency"] or None}


def _read_state(visit: Visit, name: str, what: str, states: Collection[str]) -> str | None:
    state = visit.query.get(name) or None
    if state is not None and state not in states:
        raise PageError(f"A {what} has no such state. Use one of: {', '.join(states)}.")
    return state


def _select(listed: RecordList[Any], visit: Visit) -> ListFilter:
    period = read_period(visit)
    return ListFilter(
        read_shop(visit),
        visit.query.get("seller") or None,
        shown=_read_state(visit, "state", listed.what, listed.states),
        share_state=_read_state(visit, "share_state", "share", tuple(HoldState)),
        start=period.start,
        end=period.end,
        for_operators=True,
        overdue_seconds=visit.console.settings.dispute_alarm_seconds,
    )


def _show(listed: RecordList[Any], visit: Visit) -> Response:
    only = _select(listed, visit)
    with visit.reading() as connection:
        found = listed.page(connection, only, visit.query.get("after"), PAGE_SIZE)
        shops = find_shop_ids(connection)
        rows = [listed.row(record) | {"record": record} for record in found.items]
        whereabouts = (
            listed.locate(connection, [row["end_to_end_id"] for row in rows]) if listed.locate else {}
        )
    return visit.render(
        f"{listed.what}_list",
        listed=listed,
        records=replace(found, items=rows),
        whereabouts=whereabouts,
        shops=shops,
        share_states=HoldState,
    )


def _download(listed: RecordList[Any], visit: Visit) -> Response:
    only = _select(listed, visit)

    def read(connection: Connection) -> Export:
        rows = map(listed.row, listed.read(connection, only))
        # Ids contain no spaces.
        records = (row | {"sellers": " ".join(row.get("sellers", ()))} for row in rows)
        return Export([*listed.columns], listed.amounts, records)

    filters = (only.shop or "all-shops", only.seller, only.share_state, only.shown, read_period(visit))
    return Download(visit, read, f"{listed.what}s", *filters, has_prose=True)
