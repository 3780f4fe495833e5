"""
Each seller's sales, refunds, clawbacks, commission, credits and carry-overs: listed, and added up.

The figures come from the SQL function `seller_movements`. It and the facts that it builds on, such as
`taken_from_hold`, `order_funding` and `never_captured`, are in infra/postgres/definitions/functions/.

No total is stored. Take an order of 100.00 with a commission of 10 %. 40.00 is refunded on 3 December, the
hold is released on the 8th, and 30.00 more is refunded on 5 January.

1. `seller_movements` finds the holds for which something was booked in the period.
2. `taken_from_hold` lists what was taken before the release: the refund of 40.00.
3. `hold_totals` finds when the hold ended: at its release, or when refunds and chargebacks left nothing of a
   paid order (`order_funding`). Here that is the 8th.
4. It takes what the buyer never paid (`never_captured`) off the price and the refunds. Here `gross` stays
   100.00, and `refunds` 40.00. Had only 60.00 been captured, they would be 60.00 and 0.00.
5. If the hold had ended before and was reopened, `seller_movements` subtracts what was counted then. A
   release adds its commission: `fees` is 6.00.
6. `changes_after_release` adds what was taken or given back later: in January, `refunds` is 30.00 and `fees`
   -3.00.

Each function runs alone in `psql`, and its file has an example. A sale's `cause_id` is the hold's id.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta
from decimal import Decimal
from typing import Final, NamedTuple
from uuid import UUID

from sqlalchemy import Connection, text

from ledger.ids import OrderId, SellerId, ShopId
from ledger.movements import MovementKind


class Figures(NamedTuple):
    """One movement, or a sum of them; minor units, negative for a reversal."""

    orders: int = 0
    gross: int = 0
    fees: int = 0
    refunds: int = 0
    clawbacks: int = 0
    credits: int = 0
    carried_over: int = 0

    @property
    def net(self) -> int:
        """What the seller's balance gained, apart from `credits` and `carried_over`."""
        return self.gross - self.fees - self.refunds - self.clawbacks


_SUMS: Final = ", ".join(f"sum({name})" for name in Figures._fields)
_LIST: Final = text(f"""
    SELECT at, cause_id, min(kind), order_id, {_SUMS}
    FROM seller_movements(:shop, ARRAY[CAST(:seller AS text)], :start, :end)
    WHERE currency = :currency GROUP BY at, cause_id, order_id
""")
_TOTALS: Final = text(f"""
    SELECT seller_id, currency, width_bucket(at, CAST(:starts AS timestamptz[])), {_SUMS}
    FROM seller_movements(:shop, CAST(:sellers AS text[]), :start, :end)
    GROUP BY 1, 2, 3 ORDER BY 1, 2, 3
""")
# An ordinary sale has three postings.
_POSTINGS_A_PART: Final = 30_000
_LAST_OF_PART: Final = text("""
    SELECT booked_at FROM postings
    -- The length is the predicate of `postings_by_seller_idx`.
    WHERE (shop_id, seller_id) = (:shop, :seller) AND length(seller_id) > 0
      AND booked_at >= :start AND booked_at < :end
    ORDER BY booked_at OFFSET :postings LIMIT 1
""")


class Sale(NamedTuple):
    """A sale, a correction of one, a credit, or a balance that was carried over."""

    kind: MovementKind
    order_id: OrderId | None
    figures: Figures


class Total(NamedTuple):
    """The sum of a seller's movements in the period that begins at `start`."""

    seller_id: SellerId
    currency: str
    start: datetime
    figures: Figures


class PartialTotal(NamedTuple):
    """The sum of a seller's movements in the first part of a period; its rest, if any, begins at `next`."""

    figures: Figures
    next: datetime | None


def _as_figures(sums: Sequence[Decimal]) -> Figures:
    """Build `Figures` from the columns of `_SUMS`."""
    return Figures(**{name: int(total) for name, total in zip(Figures._fields, sums, strict=True)})


def find_sales(
    connection: Connection,
    shop_id: ShopId,
    seller_id: SellerId,
    currency: str,
    *,
    start: datetime,
    end: datetime,
) -> dict[tuple[datetime, UUID], Sale]:
    """Return a seller's movements from `start` to `end` (excluded), by time and cause."""
    values = {"shop": shop_id, "seller": seller_id, "currency": currency}
    rows = connection.execute(_LIST, values | {"start": start, "end": end})
    return {
        (at, cause_id): Sale(MovementKind(kind), order_id, _as_figures(sums))
        for at, cause_id, kind, order_id, *sums in rows
    }


def sum_sales(
    connection: Connection,
    shop_id: ShopId,
    keys: Sequence[tuple[SellerId, str]],
    *,
    starts: Sequence[datetime],
    end: datetime,
) -> Iterator[Total]:
    """Yield the totals of these sellers and currencies, for each consecutive period that has a movement."""
    wanted = set(keys)
    values = {"shop": shop_id, "sellers": sorted({seller_id for seller_id, _ in keys})}
    rows = connection.execute(_TOTALS, values | {"starts": [*starts], "start": starts[0], "end": end})
    for seller_id, currency, number, *sums in rows:
        if (seller_id, currency) in wanted:
            yield Total(seller_id, currency, starts[number - 1], _as_figures(sums))


def sum_first_sales(
    connection: Connection,
    shop_id: ShopId,
    seller_id: SellerId,
    currency: str,
    *,
    start: datetime,
    end: datetime,
) -> PartialTotal:
    """
    Add up as much of a period as one request may read. The parts add up to the period's `sum_sales`.

    No total is stored, so a large seller's year would otherwise outlast a page's time limit.
    """
    values = {"shop": shop_id, "seller": seller_id, "start": start, "end": end, "postings": _POSTINGS_A_PART}
    last_at = connection.scalar(_LAST_OF_PART, values)
    part_end = end if last_at is None else last_at + timedelta.resolution
    totals = sum_sales(connection, shop_id, [(seller_id, currency)], starts=[start], end=part_end)
    figures = next((total.figures for total in totals), Figures())
    return PartialTotal(figures=figures, next=part_end if part_end < end else None)
