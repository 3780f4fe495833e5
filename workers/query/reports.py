"""Reports for accountants. Rows are streamed, so read them inside the caller's snapshot."""

from collections.abc import Iterable, Iterator
from datetime import UTC, date, datetime
from typing import Final

from sqlalchemy import Connection, text

from accounting.audit.invariants.check import listed
from accounting.day_close.evidence import EVIDENCE_COLUMNS, read_evidence_rows
from accounting.journal.account_statements import POSTING_COLUMNS, BookedPosting
from accounting.journal.balances import lines_at_sql
from infra.postgres.lookups import FENCE
from ledger.ids import ShopId
from ledger.states import RefundState
from schemas.fields import format_rfc3339
from workers.query.causes import Cause, CauseReader
from workers.query.exports import Export, Record, read_batches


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

_OF_SHOP: Final = "(CAST(:shop AS text) IS NULL OR shop_id = :shop)"
_TRIAL_BALANCE: Final = f"""
    WITH balances AS (
        SELECT currency, shop_id, account, sum(net_minor) AS net FROM {lines_at_sql()}
        WHERE {_OF_SHOP} GROUP BY 1, 2, 3 HAVING sum(moved_minor) > 0
    )
    SELECT currency, shop_id, account, sum(greatest(-net, 0)) AS debit, sum(greatest(net, 0)) AS credit
    FROM balances GROUP BY currency, ROLLUP ((shop_id, account)) ORDER BY 1, 2, 3
"""

_JOURNAL: Final = f"""
    SELECT {POSTING_COLUMNS} FROM postings WHERE booked_at >= :start AND booked_at < :end AND {_OF_SHOP}
    ORDER BY booked_at, posting_id
"""

_EARLIEST: Final = datetime.min.replace(tzinfo=UTC)
_LATEST: Final = datetime.max.replace(tzinfo=UTC)

_SELLER_AMOUNTS: Final = ("gross", "fees", "refunds", "clawbacks", "net")
_SIDES: Final = ("debit", "credit")
_JOURNAL_COLUMNS: Final = (
    *("booked_at", "posting_id", "kind", "shop", "seller", "account", "counter_account"),
    *("currency", *_SIDES, "bank_account", "cause_id", "order_id", "withdrawal_id"),
)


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


def report_trial_balance(connection: Connection, shop_id: ShopId | None, at: datetime | None) -> Export:
    """Return the balances by currency, shop and account. Each currency ends with a total."""
    records = (
        {"shop": row.shop_id, "account": row.account or "total", "currency": row.currency}
        | {"debit": int(row.debit), "credit": int(row.credit)}
        for batch in read_batches(connection, text(_TRIAL_BALANCE), {"shop": shop_id, "at": at or _LATEST})
        for row in batch
    )
    return Export(("shop", "account", "currency", *_SIDES), _SIDES, records)


def report_journal(
    connection: Connection, shop_id: ShopId | None, start: datetime | None, end: datetime | None
) -> Export:
    """Return a debit line and a credit line for each posting from `start` to `end` (excluded)."""
    values = {"shop": shop_id, "start": start or _EARLIEST, "end": end or _LATEST}
    causes = CauseReader(connection)
    records = (
        line
        for batch in read_batches(connection, text(_JOURNAL), values)
        for postings in [[BookedPosting._make(row) for row in batch]]
        for posting, cause in zip(postings, causes.name(postings), strict=True)
        for line in _journal_lines(posting, cause)
    )
    return Export(_JOURNAL_COLUMNS, _SIDES, records)


def _journal_lines(posting: BookedPosting, cause: Cause) -> Iterator[Record]:
    both = {
        "booked_at": format_rfc3339(posting.booked_at),
        "posting_id": posting.posting_id,
        "kind": posting.kind,
        "shop": posting.shop_id,
        "seller": posting.seller_id or None,
        "currency": posting.currency,
        "bank_account": posting.account,
        "cause_id": posting.cause_id,
        "order_id": cause.order_id,
        "withdrawal_id": cause.withdrawal_id,
    }
    debit, credit, minor = posting.debit, posting.credit, posting.amount_minor
    yield both | {"account": debit, "counter_account": credit, "debit": minor, "credit": 0}
    yield both | {"account": credit, "counter_account": debit, "debit": 0, "credit": minor}


def report_safeguarding(connection: Connection, first: date | None, last: date | None) -> Export:
    """Return the rows of each day's signed evidence file, unsigned; like those, in minor units."""
    columns = tuple("amount_minor" if name == "amount" else name for name in EVIDENCE_COLUMNS)
    rows = read_evidence_rows(connection, first, last)
    return Export(columns, (), (dict(zip(columns, row, strict=True)) for row in rows))
