"""Reports for accountants. Rows are streamed, so read them inside the caller's snapshot."""

from collections.abc import Iterable
from datetime import UTC, date, datetime
from typing import Final

from sqlalchemy import Connection, text

from accounting.audit.invariants.check import listed
from accounting.day_close.evidence import EVIDENCE_COLUMNS, read_evidence_rows
from infra.postgres.lookups import FENCE
from ledger.ids import ShopId
from ledger.states import RefundState
from workers.query.exports import Export, read_batches


def _in_period(moment: str) -> str:
    return f"({moment} >= :start AND {moment} < :end)"


# A hold counts when it ends, and a clawback when it is made or reversed. A refund after the release is a
# clawback too. The fee that a clawback returns reduces the fees, so `net` is what the seller was credited.
# Without its GROUP BY, a `max` could be planned as a search through an index of times.
_SELLERS: Final = f"""
    -- The orders with one of the times that `ended` chooses from, each found by an index.
    WITH changed AS MATERIALIZED (
        SELECT payment_id FROM payments
        WHERE {_in_period("coalesce(funded_at, charged_back_at)")} AND shop_id = :shop
        UNION SELECT payment_id FROM refunds
        WHERE {_in_period("requested_at")} AND shop_id = :shop AND state IN ({listed([*RefundState])})
        UNION SELECT payment_id FROM taken_parts WHERE {_in_period("taken_at")}
    ),
    candidates AS (
        SELECT * FROM holds WHERE shop_id = :shop AND {_in_period("released_at")}
        UNION ALL
        SELECT h.* FROM changed
        CROSS JOIN LATERAL (SELECT * FROM holds WHERE payment_id = changed.payment_id {FENCE}) AS h
        WHERE h.shop_id = :shop AND h.released_at IS NULL
        {FENCE}
    ),
    ended AS MATERIALIZED (
        SELECT h.seller_id, h.currency, h.amount_minor, h.fee_minor, h.refunded_minor, h.taken_back_minor,
               coalesce(h.released_at, greatest(
                   (SELECT p.funded_at FROM payments AS p WHERE p.payment_id = h.payment_id),
                   (SELECT max(r.requested_at) FROM refunds AS r
                    WHERE r.payment_id = h.payment_id AND EXISTS (
                        SELECT FROM refund_parts
                        WHERE refund_key = r.refund_key AND hold_id = h.hold_id {FENCE})
                    GROUP BY r.payment_id),
                   (SELECT max(t.taken_at) FROM taken_parts AS t
                    WHERE t.payment_id = h.payment_id AND t.hold_id = h.hold_id GROUP BY t.hold_id))) AS at
        FROM candidates AS h
        WHERE h.held_at < :end
          AND (h.state = 'released'
               -- Refunding an order that was never paid moves no money.
               OR h.state = 'refunded' AND EXISTS (
                   SELECT FROM payments AS p WHERE p.payment_id = h.payment_id
                       AND coalesce(p.funded_at, p.charged_back_at) IS NOT NULL {FENCE}))
    ),
    movements AS (
        SELECT seller_id, currency, at, 1 AS orders, amount_minor AS gross, fee_minor AS fees,
               refunded_minor - taken_back_minor AS refunds, taken_back_minor AS clawbacks
        FROM ended
        UNION ALL
        SELECT seller_id, currency, at, 0, 0, -sign * fee_minor,
               CASE cause WHEN 'refund' THEN sign * (amount_minor + fee_minor) ELSE 0 END,
               CASE cause WHEN 'refund' THEN 0 ELSE sign * (amount_minor + fee_minor) END
        FROM claims CROSS JOIN LATERAL (VALUES (made_at, 1), (returned_at, -1)) AS booked (at, sign)
        WHERE shop_id = :shop AND ({_in_period("made_at")} OR {_in_period("returned_at")})
    )
    SELECT seller_id AS seller, currency, CAST(extract(year FROM at AT TIME ZONE 'UTC') AS integer) AS year,
           CAST(extract(quarter FROM at AT TIME ZONE 'UTC') AS integer) AS quarter,
           sum(orders) AS orders, sum(gross) AS gross, sum(fees) AS fees, sum(refunds) AS refunds,
           sum(clawbacks) AS clawbacks, sum(gross - fees - refunds - clawbacks) AS net
    FROM movements WHERE at >= :start AND at < :end GROUP BY 1, 2, 3, 4 ORDER BY 1, 2, 3, 4
"""

_EARLIEST: Final = datetime.min.replace(tzinfo=UTC)
_LATEST: Final = datetime.max.replace(tzinfo=UTC)

_SELLER_AMOUNTS: Final = ("gross", "fees", "refunds", "clawbacks", "net")


def report_sellers(
    connection: Connection, shop_ids: Iterable[ShopId], start: datetime | None, end: datetime | None
) -> Export:
    """Return the totals by shop, seller, currency and quarter (UTC), from `start` to `end` (excluded)."""
    period = {"start": start or _EARLIEST, "end": end or _LATEST}
    records = (
        row._asdict() | {"shop": shop_id} | {name: int(getattr(row, name)) for name in _SELLER_AMOUNTS}
        for shop_id in shop_ids
        for batch in read_batches(connection, text(_SELLERS), {"shop": shop_id, **period})
        for row in batch
    )
    columns = ("shop", "seller", "year", "quarter", "currency", "orders", *_SELLER_AMOUNTS)
    return Export(columns, _SELLER_AMOUNTS, records)


def report_safeguarding(connection: Connection, first: date | None, last: date | None) -> Export:
    """Return the rows of each day's signed evidence file, unsigned; like those, in minor units."""
    columns = tuple("amount_minor" if name == "amount" else name for name in EVIDENCE_COLUMNS)
    rows = read_evidence_rows(connection, first, last)
    return Export(columns, (), (dict(zip(columns, row, strict=True)) for row in rows))
