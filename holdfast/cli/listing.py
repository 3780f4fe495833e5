"""What the commands that list records share."""

from typing import Annotated

import typer
from sqlalchemy import Connection

from accounting.errors import unknown
from holdfast.cli.output import print_line
from ledger.ids import ShopId
from workers.shops.store import is_shop

OffsetOption = Annotated[int, typer.Option("--offset", min=0, max=10**9, help="Number of rows to skip.")]


def require_shop(connection: Connection, shop: ShopId | None) -> None:
    """Refuse a filter by a shop that is not registered: an empty list would hide the typo."""
    if shop is not None and not is_shop(connection, shop):
        raise unknown("shop", shop)


def print_paging_hint(shown: int, *, limit: int | None, offset: int) -> None:
    """Print how to get the next page, if this one is full."""
    if shown == limit:
        print_line(f"there may be more: --offset {offset + shown}")


def with_reason(state: str, reason: str | None) -> str:
    """Return a state with its reason in brackets, if it has one."""
    return f"{state} ({reason})" if reason else state
