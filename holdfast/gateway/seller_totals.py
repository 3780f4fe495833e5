"""`GET /v1/seller-totals`. The models' docstrings are the OpenAPI document's descriptions."""

from datetime import timedelta
from typing import Annotated

from pydantic import Field

from holdfast.gateway.problems import invalid
from holdfast.gateway.resources import MAX_ITEMS, ListPage, Resource
from ledger.ids import SellerId, ShopId
from schemas.fields import ExternalId, Instant
from schemas.questions import MAX_STATEMENT_DAYS, Cursor
from schemas.shared_fields import Currency
from workers.query.sellers.balances import FIRST_KEY, find_keys
from workers.query.sellers.sales import sum_sales
from workers.query.service.decisions import read_cursor, write_cursor
from workers.query.service.snapshots import Snapshot
from workers.refusals import Refused


class SellerTotalsQuery(Resource):
    from_: Annotated[Instant, Field(alias="from", description="The start of the period.")]
    to: Annotated[Instant, Field(description="The first moment after the period.")]
    seller_id: ExternalId | None = None
    """Only this seller. The default is all."""
    limit: Annotated[int, Field(ge=1, le=MAX_ITEMS, description="The most items in the page.")] = 50
    cursor: Annotated[Cursor | None, Field(description="The previous page's `next`.")] = None


class SellerTotal(Resource):
    """One seller's totals in one currency."""

    seller_id: str
    """The shop's id of the seller."""
    currency: Currency
    orders: int
    """The number of sales. A sale counts when its hold ends."""
    gross: int
    """The price of those sales, without what was never paid."""
    fees: int
    """The shop's commission, less what was returned."""
    refunds: int
    """Refunds, less those cancelled or reversed."""
    clawbacks: int
    """Chargebacks and operators' clawbacks, less those reversed."""
    net: int
    """`gross` less `fees`, `refunds` and `clawbacks`."""
    credits: int
    """The shop's credits to the seller, in addition to `net`."""
    carried_over: int
    """Balances from the shop's previous system, in addition to `net`."""


class SellerTotalsPage(ListPage):
    """Each seller's sales, refunds and commission in a period. Once `final`, they never change."""

    final: bool
    """True if no movement can be added to the period."""
    items: tuple[SellerTotal, ...]
    """One for each seller and currency."""


def read_seller_totals(snapshot: Snapshot, shop_id: ShopId, query: SellerTotalsQuery) -> SellerTotalsPage:
    """Return a page of totals; raises `Problem` for a wrong period or cursor."""
    if not timedelta(0) < query.to - query.from_ <= timedelta(days=MAX_STATEMENT_DAYS):
        raise invalid(f"to: must be later than from, by at most {MAX_STATEMENT_DAYS} days")
    as_of = snapshot.as_of
    after = FIRST_KEY
    if query.cursor is not None:
        cursor = read_cursor(query.cursor, parts=2, now=snapshot.now)
        if isinstance(cursor, Refused):
            raise invalid(cursor.detail)
        as_of = cursor.as_of
        after = (SellerId(cursor.after[0]), cursor.after[1])
    connection = snapshot.connection
    limit = query.limit
    seller_id = None if query.seller_id is None else SellerId(query.seller_id)
    keys = find_keys(connection, shop_id, seller_id=seller_id, currency=None, after=after, limit=limit + 1)
    totals = sum_sales(connection, shop_id, keys[:limit], starts=[query.from_], end=min(query.to, as_of))
    return SellerTotalsPage(
        as_of=as_of,
        next=write_cursor(as_of, keys[limit - 1]) if len(keys) > limit else None,
        final=snapshot.settled is not None and query.to <= min(snapshot.settled, as_of),
        items=tuple(
            SellerTotal(seller_id=seller, currency=currency, net=figures.net, **figures._asdict())
            for seller, currency, _, figures in totals
        ),
    )
