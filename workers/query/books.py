"""The journal and the trial balance. Rows are streamed, so read them inside the caller's snapshot."""

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Final

from sqlalchemy import Connection, text

from accounting.journal.account_statements import POSTING_COLUMNS, BookedPosting
from accounting.journal.balances import lines_at_sql
from ledger.ids import ShopId
from schemas.fields import format_rfc3339
from workers.query.causes import Cause, CauseReader
from workers.query.exports import Export, Record, read_batches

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

_SIDES: Final = ("debit", "credit")
_JOURNAL_COLUMNS: Final = (
    *("booked_at", "posting_id", "kind", "shop", "seller", "account", "counter_account"),
    *("currency", *_SIDES, "bank_account", "cause_id", "order_id", "withdrawal_id"),
)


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
