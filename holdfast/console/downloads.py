"""CSV downloads. They are streamed from one snapshot, so their size does not depend on memory."""

import re
from collections.abc import Callable, Generator
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from itertools import chain
from typing import Final

import structlog
from anyio import CancelScope
from sqlalchemy import Connection
from sqlalchemy.exc import SQLAlchemyError
from starlette.concurrency import run_in_threadpool
from starlette.responses import StreamingResponse
from starlette.types import Receive, Scope, Send

from accounting.errors import one_line
from holdfast.console.web import PageError, Visit
from infra.documents import csv_chunks
from ledger.ids import ShopId
from workers.query.listing.exports import Export, prepare_export
from workers.shops.store import is_shop

log = structlog.get_logger(__name__)

# An open snapshot holds back vacuum, so a paused download must end.
_PAUSE_SECONDS: Final = 300
_INCOMPLETE: Final = "INCOMPLETE: the export failed. Download it again.\r\n"
# Without it, Excel reads UTF-8 as the local code page.
_BYTE_ORDER_MARK: Final = "\ufeff"


@dataclass(frozen=True, slots=True)
class DayRange:
    """Whole days in UTC, both included; None leaves that end open."""

    first: date | None
    last: date | None

    @property
    def start(self) -> datetime | None:
        return datetime.combine(self.first, time(), UTC) if self.first else None

    @property
    def end(self) -> datetime | None:
        """The first instant after the period."""
        return datetime.combine(self.last + timedelta(days=1), time(), UTC) if self.last else None

    def __str__(self) -> str:
        return "-".join(f"{word}-{day}" for word, day in (("from", self.first), ("to", self.last)) if day)


def read_period(visit: Visit) -> DayRange:
    """Return the period in the parameters `from` and `to`; raise `PageError` if it is not valid."""
    first, last = (visit.day(name) if visit.query.get(name) else None for name in ("from", "to"))
    if first and last and last < first:
        raise PageError("The period ends before it begins. Go back and swap the dates.")
    return DayRange(first, last)


def read_shop(visit: Visit) -> ShopId | None:
    """Return the parameter `shop`. Refuses an unknown shop, since an empty result would hide the typo."""
    shop = ShopId(visit.query.get("shop", ""))
    with visit.reading() as connection:
        if shop and not is_shop(connection, shop):
            raise PageError.not_found(f"shop {shop}")
    return shop or None


class Download(StreamingResponse):
    """
    A CSV file, named after the parts of `name` that are not empty.

    An error in its first rows gets an error page. Set `has_prose` if cells may hold more than ASCII.
    """

    def __init__(
        self, visit: Visit, read: Callable[[Connection], Export], *name: object, has_prose: bool = False
    ) -> None:
        self._chunks = _write(visit, read)
        file = "-".join(re.sub(r"[^A-Za-z0-9._-]", "_", str(part)) for part in name if part and str(part))
        prefix = _BYTE_ORDER_MARK if has_prose else ""
        super().__init__(
            chain([prefix + next(self._chunks)], self._chunks),
            media_type="text/csv",
            headers={"Content-Disposition": f'attachment; filename="{file}.csv"'},
        )

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        try:
            await super().__call__(scope, receive, send)
        finally:
            # Gives the connection back if the browser has left.
            with CancelScope(shield=True):
                await run_in_threadpool(self._chunks.close)


def _write(visit: Visit, read: Callable[[Connection], Export]) -> Generator[str]:
    with visit.reading() as connection:
        prepare_export(connection, idle_seconds=_PAUSE_SECONDS)
        export = read(connection)
        chunks = csv_chunks(export.columns, export.in_major_units())
        yield next(chunks)
        try:
            yield from chunks
        except SQLAlchemyError as error:
            log.warning("console_database_error", path=visit.request.url.path, error=one_line(error))
            # The browser sees the broken connection, unless a proxy hides it.
            yield _INCOMPLETE
            raise
