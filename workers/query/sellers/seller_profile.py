"""One seller: their open holds as operators see them, and their statement."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from typing import Final, TypedDict
from uuid import UUID

from sqlalchemy import BigInteger, Connection, RowMapping, literal_column, select, text, union_all

from accounting.facts import left_of_hold_sql
from infra.postgres.tables import holds
from ledger.ids import SellerId, ShopId
from ledger.movements import MovementKind
from ledger.states import HoldState
from ledger.waiting import Why
from workers.query.listing.exports import Export, Record
from workers.query.listing.paging import BadCursor, Page, read_key, read_page, write_key
from workers.query.records.freezes import Freeze
from workers.query.records.status import AwaitedDelivery, Delay, OrderStatus, find_order_statuses
from workers.query.sellers.balances import (
    BREAKDOWN,
    PeriodBalance,
    SellerMovement,
    read_movements,
    read_periods,
)

_HOLDS_A_PAGE: Final = 15
_CSV_BATCH: Final = 10_000
_OF_SALE: Final = ("gross", "fee", *BREAKDOWN)
_CSV_COLUMNS: Final = (
    "booked_at", "kind", "order_id", "withdrawal_id", "amount", "balance", "currency",
    "shop", "seller", *_OF_SALE,
)  # fmt: skip
_CSV_AMOUNTS: Final = ("amount", "balance", *_OF_SALE)


@dataclass(frozen=True, slots=True)
class OpenHold:
    """Money that is still held for a seller, and what it waits for; minor units."""

    order_id: str
    release_at: datetime
    amount_minor: int
    currency: str
    why: Why | None
    # The pause or outage, if that is all that it waits for.
    delay: Delay | None
    delivery: AwaitedDelivery | None
    is_card: bool
    freezes: Sequence[Freeze]


def find_open_holds(
    connection: Connection, shop_id: ShopId, seller_id: SellerId, after: str | None
) -> Page[OpenHold]:
    """Return a seller's open holds by release date."""
    h = holds.c
    columns = (
        h.release_at,
        h.hold_id,
        h.order_id,
        h.currency,
        literal_column(left_of_hold_sql("holds"), BigInteger).label("left"),
    )
    # Each state has its own index.
    of_seller = union_all(
        *(
            select(*columns).where(h.shop_id == shop_id, h.seller_id == seller_id, text(f"state = '{state}'"))
            for state in (HoldState.HELD, HoldState.FROZEN)
        )
    ).subquery()
    page = read_page(connection, select(of_seller), ("release_at", "hold_id"), after, size=_HOLDS_A_PAGE)
    orders = [(shop_id, row["order_id"]) for row in page.items]
    statuses = find_order_statuses(connection, orders, for_operators=True)
    return Page([_open_hold(row, statuses[shop_id, row["order_id"]]) for row in page.items], page.next)


def _open_hold(row: RowMapping, order: OrderStatus) -> OpenHold:
    [status] = (hold for hold in order.holds if hold.hold_id == row["hold_id"])
    return OpenHold(
        order_id=row["order_id"],
        release_at=row["release_at"],
        amount_minor=row["left"],
        currency=row["currency"],
        why=status.why,
        delay=status.delay if status.why is Why.PERIOD else None,
        delivery=status.delivery,
        is_card=order.provider is not None,
        freezes=status.freezes,
    )


class Span(TypedDict):
    """A statement's period; `end` is the first instant after it."""

    start: datetime
    end: datetime


@dataclass(frozen=True, slots=True)
class StatementPage:
    """A page of a seller's statement: each movement with the balance after it, in minor units."""

    period: PeriodBalance
    lines: list[tuple[SellerMovement, int]]
    next: str | None


def read_statement_page(
    connection: Connection,
    shop_id: ShopId,
    seller_id: SellerId,
    currency: str,
    *,
    start: datetime,
    end: datetime,
    after: str | None,
    size: int,
) -> StatementPage:
    """
    Return the movements of a seller's net balance (withdrawable minus owed), the oldest first.

    Raises:
        BadCursor: `after` is not the `next` of a page.
    """
    reached = (datetime.min.replace(tzinfo=UTC), UUID(int=0))
    if after:
        at, cause_id = read_key(after, 2)
        try:
            reached = (datetime.fromisoformat(at), UUID(cause_id))
        except ValueError:
            raise BadCursor from None
        if reached[0].tzinfo is None:
            raise BadCursor
    periods = read_periods(connection, shop_id, seller_id, start=start, end=end, after=reached)
    period = next(
        (period for period in periods if period.currency == currency), PeriodBalance(currency, 0, 0, 0)
    )
    movements = read_movements(
        connection, shop_id, seller_id, currency, start=start, end=end, after=reached, limit=size + 2
    )
    lines: list[tuple[SellerMovement, int]] = []
    balance = period.reached_minor
    for movement in movements:
        # The movements of one cause stay on one page.
        if len(lines) >= size and (movement.at, movement.cause_id) != reached:
            return StatementPage(period, lines, write_key(reached))
        balance += movement.amount_minor
        lines.append((movement, balance))
        reached = (movement.at, movement.cause_id)
    return StatementPage(period, lines, None)


def export_statement(
    connection: Connection,
    shop_id: ShopId,
    seller_id: SellerId,
    currency: str,
    *,
    start: datetime,
    end: datetime,
) -> Export:
    """Return a whole statement: the opening balance, each movement, and the closing balance."""
    read = partial(read_statement_page, connection, shop_id, seller_id, currency, start=start, end=end)

    def lines() -> Iterator[Record]:
        part = read(after=None, size=_CSV_BATCH)
        yield {"kind": "opening", "balance": part.period.opening_minor}
        while True:
            for movement, balance in part.lines:
                line = movement.describe() | {"balance": balance}
                line["booked_at"] = line.pop("at")
                if movement.figures and movement.kind is MovementKind.RELEASED:
                    line |= {
                        "gross": movement.figures.net + movement.figures.fees,
                        "fee": movement.figures.fees,
                    }
                yield line
            if part.next is None:
                break
            part = read(after=part.next, size=_CSV_BATCH)
        yield {"kind": "closing", "balance": part.period.closing_minor}

    blank = dict.fromkeys(_CSV_COLUMNS) | {"shop": shop_id, "seller": seller_id, "currency": currency}
    return Export(_CSV_COLUMNS, _CSV_AMOUNTS, (blank | line for line in lines()))
