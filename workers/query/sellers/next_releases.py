"""Each seller's next release, as shops and sellers may see it: a freeze has no effect on it."""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime

from sqlalchemy import Connection, text

from accounting.facts import awaits_delivery_sql
from accounting.journal.hold_shares import as_commission, commission_sql
from accounting.journal.postings import SellerCurrency, key_arrays


@dataclass(frozen=True, slots=True)
class NextRelease:
    """The next end of a protection period, and what it releases after the shop's fee; minor units."""

    at: datetime
    amount_minor: int


def find_next_releases(
    connection: Connection, keys: Iterable[SellerCurrency], *, now: datetime
) -> dict[SellerCurrency, NextRelease]:
    """
    Return the next release of each balance that has one.

    Holds that are disputed, charged back, undelivered or past their period have no known release time.
    """
    found: dict[SellerCurrency, NextRelease] = {}
    for row in connection.execute(
        text(f"""
            SELECT given.*, due.*
            FROM unnest(CAST(:shops AS text[]), CAST(:sellers AS text[]), CAST(:currencies AS text[]))
                 AS given(shop_id, seller_id, currency)
            CROSS JOIN LATERAL (
                SELECT h.release_at, h.amount_minor, h.refunded_minor, {commission_sql("h")} AS commission
                FROM holds AS h
                WHERE (h.shop_id, h.seller_id, h.currency) = (given.shop_id, given.seller_id, given.currency)
                  AND h.state = 'held' AND h.release_at > :now AND h.refunded_minor < h.amount_minor
                  AND NOT {awaits_delivery_sql("h")}
                  AND (SELECT charged_back_at IS NULL FROM payments WHERE payment_id = h.payment_id)
                ORDER BY h.release_at FETCH FIRST ROW WITH TIES
            ) AS due
        """),
        {**key_arrays(sorted(set(keys))), "now": now},
    ):
        key = SellerCurrency(row.shop_id, row.seller_id, row.currency)
        unrefunded_minor = row.amount_minor - row.refunded_minor
        net_minor = unrefunded_minor - as_commission(row.commission).on(unrefunded_minor)
        found[key] = NextRelease(row.release_at, net_minor + (found[key].amount_minor if key in found else 0))
    return found
