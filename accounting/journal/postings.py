"""
The ledger in PostgreSQL: write postings, lock balances, roll up.

Postings are append-only. A seller's withdrawable balance is the only sum that is checked before money moves,
so only it is stored as a lockable row. Every other balance is the rolled-up subtotal plus the postings since
the last rollup (`seal`). See docs/finance/ledger.md.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from typing import NamedTuple
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.journal.day_subtotals import roll_up_days
from infra.postgres.arrays import array_of, text_array, uuid_array
from infra.postgres.bulk import JoinedInserts, columns_of, insert_unless_known
from infra.postgres.tables import postings as postings_table
from ledger.accounts import AccountKind
from ledger.errors import ConflictingPosting, InvalidPosting
from ledger.ids import SellerId, ShopId
from ledger.postings import ACCOUNTS_OF, Posting, posting_ids

# Which postings change what a seller can withdraw, and which way.
_MOVES_AVAILABLE = {
    kind: 1 if credit is AccountKind.AVAILABLE else -1
    for kind, (debit, credit) in ACCOUNTS_OF.items()
    if AccountKind.AVAILABLE in (debit, credit)
}


class SellerCurrency(NamedTuple):
    """The key of a withdrawable balance. Balance rows are locked in the sort order of this key."""

    shop_id: ShopId
    seller_id: SellerId
    currency: str


def record_postings(
    connection: Connection,
    postings: Sequence[Posting],
    *,
    booked_at: datetime,
    optimistic: bool = False,
    joined: JoinedInserts | None = None,
) -> None:
    """
    Write postings in the caller's transaction and update the withdrawable balances.

    A duplicate posting (same id and content, stored or in this batch) has no effect. Balance rows are locked
    in key order, so two calls cannot deadlock. Amounts are minor units. With `optimistic` an existing id
    fails the transaction, see `Transactions.run`; postings that move no balance can then wait in `joined`.

    Raises:
        ConflictingPosting: an id is known with other content. The transaction must be rolled back.
        sqlalchemy.exc.IntegrityError: a withdrawable balance would become negative; the caller should
            have asked `lock_available` first.
    """
    if not postings:
        return
    ids, ordered = _each_once(postings)
    if joined is not None and any(posting.kind in _MOVES_AVAILABLE for posting in ordered):
        # A duplicate must fail on its id, before it can overdraw a balance.
        joined = None
    left_out = {
        row.posting_id
        for row in insert_unless_known(
            connection,
            postings_table,
            {"posting_id": ids, **_columns(ordered, booked_at)},
            key=("posting_id",),
            optimistic=optimistic,
            joined=joined,
            often_equal=(
                "kind",
                "shop_id",
                "seller_id",
                "currency",
                "debit",
                "credit",
                "booked_at",
                "account",
            ),
        )
    }
    if left_out:
        written = dict(zip(ids, ordered, strict=True))
        _refuse_other_content(connection, {id_: written.pop(id_.bytes) for id_ in sorted(left_out)})
        ordered = list(written.values())
    _move_available(connection, ordered)


def lock_available(connection: Connection, keys: Iterable[SellerCurrency]) -> dict[SellerCurrency, int]:
    """
    Lock and read withdrawable balances, in minor units, in key order. A seller without a row has 0.

    Use these values to decide on a reservation; they cannot change before the transaction ends.
    """
    ordered = sorted(set(keys))
    found = connection.execute(
        text("""
            SELECT shop_id, seller_id, currency, available_minor
            FROM available_balances
            WHERE (shop_id, seller_id, currency) IN (
                SELECT * FROM unnest(
                    CAST(:shops AS text[]), CAST(:sellers AS text[]), CAST(:currencies AS text[])
                )
            )
            ORDER BY shop_id, seller_id, currency
            FOR UPDATE
        """),
        key_arrays(ordered),
    )
    balances = dict.fromkeys(ordered, 0)
    for row in found:
        balances[SellerCurrency(row.shop_id, row.seller_id, row.currency)] = int(row.available_minor)
    return balances


def roll_up_postings(connection: Connection) -> int:
    """
    Roll up every posting that is certain to be committed into the subtotals; return how many.

    'Certain' means a transaction id below this snapshot's xmin: no posting with a lower id can still appear.
    Sequence numbers and timestamps give no such guarantee. The lock on the `seal` row serializes rollups: a
    second caller waits and then finds nothing to do.
    """
    connection.execute(text("SELECT 1 FROM seal WHERE seal_id = 1 FOR UPDATE"))
    # New statements, so that their snapshots are taken after the lock: they see what the last rollup wrote.
    postings = _roll_up_subtotals(connection)
    roll_up_days(connection)
    return postings


def _roll_up_subtotals(connection: Connection) -> int:
    return int(
        connection.execute(
            text("""
                WITH bounds AS (
                    SELECT horizon AS low, pg_snapshot_xmin(pg_current_snapshot()) AS high FROM seal
                ),
                moved AS MATERIALIZED (
                    SELECT shop_id, seller_id, currency, kind, debit, credit, account,
                           sum(amount_minor) AS total_minor, count(*) AS postings
                    -- Two values instead of a join with `bounds`. The planner expects a join to match most of
                    -- the ledger and scans all of it.
                    FROM postings
                    WHERE xact >= (SELECT low FROM bounds) AND xact < (SELECT high FROM bounds)
                    GROUP BY shop_id, seller_id, currency, kind, debit, credit, account
                ),
                folded AS (
                    INSERT INTO subtotals AS old
                        (shop_id, seller_id, currency, kind, debit, credit, total_minor)
                    SELECT shop_id, seller_id, currency, kind, debit, credit, sum(total_minor) FROM moved
                    GROUP BY shop_id, seller_id, currency, kind, debit, credit
                    ON CONFLICT (shop_id, seller_id, currency, kind, debit, credit) DO UPDATE
                    SET total_minor = old.total_minor + excluded.total_minor
                ),
                folded_cash AS (
                    INSERT INTO cash_subtotals AS old (shop_id, account, currency, total_minor)
                    SELECT shop_id, account, currency,
                           sum(CASE debit WHEN 'bank_cash' THEN total_minor ELSE -total_minor END)
                    FROM moved WHERE account IS NOT NULL GROUP BY shop_id, account, currency
                    ON CONFLICT (shop_id, account, currency) DO UPDATE
                    SET total_minor = old.total_minor + excluded.total_minor
                ),
                sealed AS (
                    -- A long transaction holds the horizon back; `sealed_at` then ages, which alerts.
                    UPDATE seal SET horizon = high, sealed_at = clock_timestamp() FROM bounds WHERE high > low
                )
                SELECT coalesce(sum(postings), 0) FROM moved
            """)
        ).scalar_one()
    )


def _each_once(postings: Sequence[Posting]) -> tuple[list[bytes], list[Posting]]:
    """
    Return ids and postings in id order, deduplicated, so that each posting moves its balance only once.

    Raises:
        ConflictingPosting: one id appears twice with different content.
    """
    ids = posting_ids(postings)
    by_id = dict(zip(ids, postings, strict=True))
    if len(by_id) < len(postings):
        for id_, posting in zip(ids, postings, strict=True):
            if by_id[id_] != posting:
                raise ConflictingPosting(
                    f"{posting.kind} of {posting.cause_id} appears twice with different content"
                )
    ordered = sorted(by_id)
    return ordered, [by_id[id_] for id_ in ordered]


def _columns(postings: Sequence[Posting], booked_at: datetime) -> dict[str, Sequence[object]]:
    columns = columns_of(Posting, postings)
    accounts = [ACCOUNTS_OF[kind] for kind in columns["kind"]]
    return {
        **columns,
        "debit": [debit for debit, _ in accounts],
        "credit": [credit for _, credit in accounts],
        "booked_at": [booked_at] * len(postings),
    }


def _refuse_other_content(connection: Connection, repeated: Mapping[UUID, Posting]) -> None:
    known = {
        row.posting_id: (row.shop_id, row.seller_id, row.currency, row.amount_minor)
        for row in connection.execute(
            text("""
                SELECT posting_id, shop_id, seller_id, currency, amount_minor
                FROM postings WHERE posting_id = ANY(CAST(:ids AS uuid[]))
            """),
            {"ids": uuid_array(repeated)},
        )
    }
    for posting_id, posting in repeated.items():
        content = (posting.shop_id, posting.seller_id, posting.currency, posting.amount_minor)
        if known.get(posting_id) != content:
            raise ConflictingPosting(
                f"{posting.kind} of {posting.cause_id} is booked as {known.get(posting_id)}, not as {content}"
            )


def _move_available(connection: Connection, written: Sequence[Posting]) -> None:
    changes: dict[SellerCurrency, int] = defaultdict(int)
    for posting in written:
        if posting.kind not in _MOVES_AVAILABLE:
            continue
        key = SellerCurrency(posting.shop_id, posting.seller_id, posting.currency)
        changes[key] += _MOVES_AVAILABLE[posting.kind] * posting.amount_minor
    if not changes:
        return
    ordered = sorted(changes)
    if any(change < 0 for change in changes.values()):
        # Adding and taking are two statements; locking all rows first keeps one order for both.
        lock_available(connection, ordered)
        _take_from_available(connection, {key: -changes[key] for key in ordered if changes[key] < 0})
    _add_to_available(connection, {key: changes[key] for key in ordered if changes[key] > 0})


def _add_to_available(connection: Connection, amounts: Mapping[SellerCurrency, int]) -> None:
    if amounts:
        connection.execute(
            text("""
                INSERT INTO available_balances AS old (shop_id, seller_id, currency, available_minor)
                SELECT * FROM unnest(
                    CAST(:shops AS text[]), CAST(:sellers AS text[]), CAST(:currencies AS text[]),
                    CAST(:amounts AS numeric[])
                ) AS given(shop_id, seller_id, currency, amount)
                ORDER BY shop_id, seller_id, currency
                ON CONFLICT (shop_id, seller_id, currency) DO UPDATE
                SET available_minor = old.available_minor + excluded.available_minor
            """),
            {**key_arrays(list(amounts)), "amounts": array_of(list(amounts.values()))},
        )


def _take_from_available(connection: Connection, amounts: Mapping[SellerCurrency, int]) -> None:
    taken = connection.execute(
        text("""
            UPDATE available_balances AS old
            SET available_minor = old.available_minor - given.amount
            FROM unnest(
                CAST(:shops AS text[]), CAST(:sellers AS text[]), CAST(:currencies AS text[]),
                CAST(:amounts AS numeric[])
            ) AS given(shop_id, seller_id, currency, amount)
            WHERE (old.shop_id, old.seller_id, old.currency)
                = (given.shop_id, given.seller_id, given.currency)
        """),
        {**key_arrays(list(amounts)), "amounts": array_of(list(amounts.values()))},
    )
    if taken.rowcount != len(amounts):
        raise InvalidPosting("cannot debit a withdrawable balance that does not exist")


def key_arrays(keys: Sequence[SellerCurrency]) -> dict[str, str]:
    """Return the keys as arrays of shops, sellers and currencies, for an SQL `unnest`."""
    return {
        "shops": text_array([key.shop_id for key in keys]),
        "sellers": text_array([key.seller_id for key in keys]),
        "currencies": text_array([key.currency for key in keys]),
    }
