"""
The list of sellers across shops, with their states and balances.

In the CSV, `erased_at` marks an erased seller, and `state` does not.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from datetime import datetime
from itertools import groupby, islice
from typing import Any, Final

from sqlalchemy import Connection, Row, text

from accounting.journal.balances import SellerBalance, read_seller_balances
from accounting.journal.postings import SellerCurrency
from holdfast.office.sellers.figures import SellerFigures, split_balances
from ledger.ids import ShopId
from workers.payout.pauses.freeze_store import is_frozen_sql
from workers.query.listing.exports import read_batches
from workers.query.listing.lists import BATCH, ListFilter
from workers.query.listing.paging import Page, page_of, read_key
from workers.query.sellers.balances import zero_balance


@dataclass(frozen=True, slots=True)
class ListedSeller(SellerBalance):
    """A seller's balance in one currency, which is empty if they never had money."""

    shop_id: ShopId
    shown: str
    enrolled_at: datetime | None
    erased_at: datetime | None
    # Only on a page: an export of all sellers would have to read every open hold.
    figures: SellerFigures | None = None

    def key(self) -> SellerCurrency:
        return SellerCurrency(self.shop_id, self.seller_id, self.currency)


def _enrolment(condition: str) -> str:
    return f"""EXISTS (SELECT FROM sellers AS s
                       WHERE (s.shop_id, s.seller_id) = (k.shop_id, k.seller_id) AND ({condition}))"""


# A seller `k` can be in several states; the list shows the first.
SELLER_STATES: Final[Mapping[str, str]] = {
    "frozen": is_frozen_sql("k.shop_id", "k.seller_id"),
    "locked": _enrolment("s.locked_by_failures OR s.locked_until > now()"),
    "in_debt": """EXISTS (SELECT FROM receivables AS r
                          WHERE (r.shop_id, r.seller_id) = (k.shop_id, k.seller_id) AND r.owed_minor > 0)""",
    "not_enrolled": f"NOT {_enrolment('true')}",
    "enrolled": _enrolment("true"),
    # Only a filter, so that the CSV's `state` keeps its released values. The page shows `erased_at`.
    "erased": _enrolment("s.erased_at IS NOT NULL"),
}
# A seller exists from their enrolment, or from their first order.
_SELLER_SOURCES: Final = (
    "sellers AS k WHERE true",
    "subtotals AS k WHERE k.seller_id <> ''",
    "postings AS k WHERE k.seller_id <> '' AND k.xact >= (SELECT horizon FROM seal)",
)


def read_seller_page(
    connection: Connection, only: ListFilter, cursor: str | None, size: int
) -> Page[ListedSeller]:
    found = read_sellers(connection, replace(only, limit=size + 1), cursor)
    page = page_of([*islice(found, size + 1)], ListedSeller.key, size)
    figures = split_balances(connection, {seller.key(): seller for seller in page.items})
    return replace(page, items=[replace(seller, figures=figures[seller.key()]) for seller in page.items])


def read_sellers(
    connection: Connection, only: ListFilter, cursor: str | None = None
) -> Iterator[ListedSeller]:
    """Yield sellers by shop and id, once for each currency. The period applies to their enrolment."""
    filters = {
        "shop": "k.shop_id = :shop",
        "seller": "k.seller_id = :seller",
        "shown": SELLER_STATES[only.shown] if only.shown else "",
        "start": _enrolment("s.enrolled_at >= :start"),
        "end": _enrolment("s.enrolled_at < :end"),
    }
    where = "".join(f" AND {sql}" for sql in only.given(**filters))
    if cursor:
        where += " AND (k.shop_id, k.seller_id) >= (:after_shop, :after_seller)"
    after = tuple(read_key(cursor, 3)) if cursor else ("", "", "")
    keys = " UNION ".join(
        f"(SELECT DISTINCT k.shop_id, k.seller_id FROM {source}{where} ORDER BY 1, 2 LIMIT :limit)"
        for source in _SELLER_SOURCES
    )
    states = " ".join(f"WHEN {sql} THEN '{state}'" for state, sql in SELLER_STATES.items())
    query = f"""
        SELECT k.shop_id AS shop, k.seller_id AS seller, CASE {states} END AS state,
               (SELECT enrolled_at FROM sellers WHERE (shop_id, seller_id) = (k.shop_id, k.seller_id)),
               (SELECT erased_at FROM sellers WHERE (shop_id, seller_id) = (k.shop_id, k.seller_id))
        FROM ({keys}) AS k ORDER BY 1, 2 LIMIT :limit
    """
    # The cursor's own seller is read again, and may have no further currency.
    values = {"after_shop": after[0], "after_seller": after[1], "limit": only.limit and only.limit + 1}
    for batch in read_batches(connection, text(query), asdict(only) | values, size=BATCH):
        for shop_id, sellers in groupby(batch, lambda row: row.shop):
            for record in _with_balances(connection, shop_id, [*sellers]):
                if record.key()[:2] != after[:2] or record.currency > after[2]:
                    yield record


def _with_balances(
    connection: Connection, shop_id: ShopId, sellers: Sequence[Row[Any]]
) -> Iterator[ListedSeller]:
    found = read_seller_balances(connection, shop_id, {row.seller for row in sellers})
    balances = {
        seller: [*of_seller] for seller, of_seller in groupby(found, lambda balance: balance.seller_id)
    }
    for row in sellers:
        for balance in balances.get(row.seller) or [zero_balance(row.seller, currency="")]:
            yield ListedSeller(
                **asdict(balance),
                shop_id=shop_id,
                shown=row.state,
                enrolled_at=row.enrolled_at,
                erased_at=row.erased_at,
            )
