"""
Finds the order, refund, transfer or bank entry that a posting is for; a `cause_id` alone says nothing.

`ledger.posting_causes` declares which kinds of cause each posting can have, and each kind has its lookup
here. A cause is either the key of a row, or derived from one, whose first six bytes it then shares.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from itertools import pairwise
from typing import Any, Final, NamedTuple
from uuid import UUID

from sqlalchemy import Connection, Row, TextClause, text

from accounting.facts import shares_prefix_sql
from accounting.journal.booked_postings import BookedPosting
from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import FENCE
from ledger.ids import derive_id, difference_id, match_undone_id, refund_attempt_id, refund_part_id
from ledger.posting_causes import PURPOSE_OF, CauseKind
from ledger.postings import PostingKind

# The postings that take a credit away from an order.
UNDOING: Final = frozenset(
    {PostingKind.PAYMENT_UNFUNDED, PostingKind.CREDIT_SUSPENDED, PostingKind.SHORTAGE_RETURNED}
)
_HASH_BITS: Final = 80


class PostingCause(NamedTuple):
    """What a posting is for. A refund is named by its order and its transfer."""

    shop_id: str | None = None
    order_id: str | None = None
    # A withdrawal's id, or a shop payout's reference.
    withdrawal_id: str | None = None
    # The seller of a clawback or a restored chargeback, whose fee postings name none.
    seller_id: str | None = None
    # A shop's credit to a seller.
    credit_id: str | None = None
    credit_reason: str | None = None
    # The bank's credit or debit.
    entry_id: UUID | None = None
    # The transfer of a payout, a refund or a returned credit.
    end_to_end_id: str | None = None


_NONE: Final = PostingCause()


def _for_each_id(query: str) -> TextClause:
    """Return a statement that runs a query once for each `id`, as an index probe."""
    return text(
        f"SELECT id, found.* FROM unnest(CAST(:ids AS uuid[])) AS id, LATERAL ({query} {FENCE}) AS found"
    )


def _order_of(payment_id: str) -> str:
    return f"SELECT shop_id, order_id FROM payments WHERE payment_id = {payment_id}"


def _last_payment_of(credit: str) -> str:
    """A credit that the bank took back no longer names its order, but its debit does."""
    return f"""coalesce({credit}.payment_id, (
        SELECT payment_id FROM bank_debits
        WHERE credit_id = {credit}.credit_id AND payment_id IS NOT NULL LIMIT 1
    ))"""


# --- causes that are the key of a row: each query returns fields of `PostingCause` --------------------------

_BANK_ENTRY: Final = f"""
    SELECT id AS entry_id, named.* FROM (
        SELECT coalesce(freed_from[1], {_last_payment_of("c")}) AS payment_id,
               CASE booked_as WHEN 'transfer_return' THEN end_to_end_id END AS returned
        FROM bank_credits AS c WHERE credit_id = id
        UNION ALL SELECT payment_id, NULL FROM bank_debits WHERE debit_id = id
        LIMIT 1
    ) AS entry LEFT JOIN LATERAL (
        SELECT shop_id, NULL AS order_id, reference AS withdrawal_id FROM payouts
        WHERE returned IS NOT NULL
          AND payout_id = (SELECT payout_id FROM transfers WHERE end_to_end_id = returned)
        UNION ALL SELECT shop_id, order_id, NULL FROM payments WHERE payment_id = entry.payment_id
        LIMIT 1
    ) AS named ON true
"""
_BY_KEY: Final[Mapping[CauseKind, str]] = {
    CauseKind.ORDER: _order_of("id"),
    CauseKind.HOLD: "SELECT shop_id, order_id FROM holds WHERE hold_id = id",
    CauseKind.DEDUCTION: """
        SELECT shop_id, order_id, seller_id FROM holds
        WHERE hold_id = (SELECT hold_id FROM taken_parts WHERE part_id = id)
    """,
    CauseKind.CLAWBACK: """
        SELECT shop_id, seller_id,
               coalesce(order_id, (SELECT order_id FROM holds WHERE hold_id = c.hold_id)) AS order_id
        FROM claims AS c WHERE claim_id = id
    """,
    CauseKind.CARD_MOVEMENT: _order_of("(SELECT payment_id FROM card_movements WHERE movement_id = id)"),
    CauseKind.CARD_ADJUSTMENT: _order_of(
        "(SELECT payment_id FROM card_adjustments WHERE adjustment_id = id)"
    ),
    CauseKind.BANK_ENTRY: _BANK_ENTRY,
    CauseKind.CREDIT_RETURN: "SELECT end_to_end_id FROM credit_returns WHERE return_id = id",
    CauseKind.PAYOUT: """
        SELECT shop_id, reference AS withdrawal_id,
               (SELECT end_to_end_id FROM transfers WHERE payout_id = id) AS end_to_end_id
        FROM payouts WHERE payout_id = id
    """,
    CauseKind.SELLER_CREDIT: """
        SELECT shop_id, credit_id, reason AS credit_reason FROM seller_credits WHERE credit_key = id
    """,
}


# --- derived causes: each query finds the rows with the prefix of `id`, and a function their causes ---------

_Causes = Iterator[tuple[UUID, PostingCause]]

_REFUND_PARTS: Final = f"""
    SELECT refund_key, return_id, hold_id, shop_id, order_id, attempt, r.end_to_end_id,
           (SELECT end_to_end_id FROM credit_returns WHERE return_id = named.return_id) AS return_sent_as
    FROM refunds_of_cause(id) AS named,
    LATERAL (
        SELECT shop_id, order_id, attempt, end_to_end_id FROM refunds
        WHERE refund_key = named.refund_key {FENCE}
    ) AS r,
    LATERAL (SELECT hold_id FROM refund_parts WHERE refund_key = named.refund_key {FENCE}) AS part
"""


def _derive_refund_parts(row: Row[Any]) -> _Causes:
    order = PostingCause(row.shop_id, row.order_id)
    if row.return_id:
        yield (
            refund_part_id(row.return_id, row.hold_id),
            order._replace(end_to_end_id=row.return_sent_as),
        )
        return
    for attempt in range(row.attempt + 1):
        sent_as = row.end_to_end_id if attempt == row.attempt else refund_attempt_id(row.refund_key, attempt)
        yield refund_part_id(row.refund_key, row.hold_id, attempt), order._replace(end_to_end_id=sent_as)


# A line names the order that it named at `:before`, whatever operators have decided since.
_SETTLEMENT_LINES: Final = f"""
    SELECT l.line_key, l.bookings, p.shop_id, p.order_id FROM settlement_lines AS l, LATERAL (
        SELECT shop_id, order_id FROM payments
        WHERE provider = l.provider AND state = 'received' AND received_at < :before
          AND provider_reference = CASE
              WHEN CAST(l.earlier_versions -> -1 ->> 'until' AS timestamptz) >= :before THEN (
                  SELECT order_reference
                  FROM jsonb_to_recordset(l.earlier_versions) AS was (order_reference text, until timestamptz)
                  WHERE until >= :before ORDER BY until LIMIT 1)
              ELSE l.order_reference END
        {FENCE}
    ) AS p
    WHERE {shares_prefix_sql("l.line_key", "id")}
"""


def _derive_line_bookings(row: Row[Any]) -> _Causes:
    order = PostingCause(row.shop_id, row.order_id)
    for label in (f"{part}:{booking}" for part in ("line", "fee") for booking in range(row.bookings + 1)):
        yield derive_id(label, row.line_key), order


# `orders` are those that a credit has funded, in turn, if operators have undone a match of it.
_REBOOKED_ENTRIES: Final = f"""
    SELECT credit_id AS entry_id, CASE WHEN freed_from <> '{{}}' THEN (
        SELECT json_agg((SELECT ARRAY[shop_id, order_id] FROM payments WHERE payment_id = turn.payment_id)
                        ORDER BY number)
        FROM unnest(freed_from || {_last_payment_of("c")}) WITH ORDINALITY AS turn (payment_id, number)
    ) END AS orders
    FROM bank_credits AS c WHERE {shares_prefix_sql("credit_id", "id")}
    UNION ALL SELECT debit_id, NULL FROM bank_debits WHERE {shares_prefix_sql("debit_id", "id")}
"""


def _derive_rebookings(row: Row[Any]) -> _Causes:
    entry = PostingCause(entry_id=row.entry_id)
    for label in ("account_told", "account_proved"):
        yield derive_id(label, row.entry_id), entry
    orders = []
    for order in row.orders or ():
        shop_id, order_id = order or (None, None)
        orders.append(PostingCause(shop_id=shop_id, order_id=order_id, entry_id=row.entry_id))
    for number, (earlier, later) in enumerate(pairwise(orders)):
        # The id that undoes one match is also the cause of the next, which may be another order's.
        yield _undoing(match_undone_id(row.entry_id, number)), earlier
        yield match_undone_id(row.entry_id, number), later


def _undoing(cause_id: UUID) -> UUID:
    return derive_id("undoing", cause_id)


_PAYOUTS: Final = (
    f"SELECT payout_id, shop_id, reference FROM payouts WHERE {shares_prefix_sql('payout_id', 'id')}"
)


def _derive_difference(row: Row[Any]) -> _Causes:
    yield difference_id(row.payout_id), PostingCause(row.shop_id, withdrawal_id=row.reference)


_DERIVED: Final = {
    CauseKind.REFUND_PART: (_REFUND_PARTS, _derive_refund_parts),
    CauseKind.SETTLEMENT_LINE: (_SETTLEMENT_LINES, _derive_line_bookings),
    CauseKind.BANK_ENTRY: (_REBOOKED_ENTRIES, _derive_rebookings),
    CauseKind.PAYOUT_DIFFERENCE: (_PAYOUTS, _derive_difference),
}
LOOKED_UP: Final = frozenset({*_BY_KEY, *_DERIVED})


class CauseReader:
    """Finds the causes of successive batches of postings, in one snapshot, as known `before` a time."""

    def __init__(self, connection: Connection, *, before: datetime) -> None:
        self._connection = connection
        self._before = before
        # By id prefix, for the last batch: all lines of a settlement share one, and may span many batches.
        self._derived: dict[CauseKind, dict[int, dict[UUID, PostingCause]]] = defaultdict(dict)

    def name(self, postings: Sequence[BookedPosting]) -> list[PostingCause]:
        """Return each posting's cause for its owner's books: an empty one if that is not the same shop's."""
        causes = zip(self.find(postings), postings, strict=True)
        return [cause if cause.shop_id == posting.shop_id else _NONE for cause, posting in causes]

    def find(self, postings: Sequence[BookedPosting]) -> list[PostingCause]:
        """Return each posting's cause; an empty one if nothing more is known of it."""
        wanted: dict[CauseKind, set[UUID]] = defaultdict(set)
        for posting in postings:
            for kind in PURPOSE_OF[PostingKind(posting.kind)].causes:
                wanted[kind].add(posting.cause_id)
        by_key: dict[UUID, PostingCause] = {}
        for kind, query in _BY_KEY.items():
            for row in self._read(query, wanted[kind] - by_key.keys()):
                fields = row._asdict()
                id_ = fields.pop("id")
                by_key[id_] = PostingCause(**fields)
        for kind in _DERIVED:
            self._derive(kind, {_prefix(id_) for id_ in wanted[kind] - by_key.keys()})
        return [by_key.get(posting.cause_id) or self._find_derived(posting) for posting in postings]

    def _read(self, query: str, ids: Collection[UUID]) -> Iterable[Row[Any]]:
        values = {"ids": uuid_array(ids), "before": self._before}
        return self._connection.execute(_for_each_id(query), values).all() if ids else ()

    def _derive(self, kind: CauseKind, prefixes: set[int]) -> None:
        """Keep every cause id that can be derived from the rows whose keys have these prefixes."""
        query, derive = _DERIVED[kind]
        earlier = self._derived[kind]
        known = self._derived[kind] = {prefix: earlier.get(prefix, {}) for prefix in prefixes}
        for row in self._read(
            query, [UUID(int=prefix << _HASH_BITS) for prefix in prefixes - earlier.keys()]
        ):
            known[_prefix(row.id)].update(derive(row))

    def _find_derived(self, posting: BookedPosting) -> PostingCause:
        id_ = posting.cause_id
        for kind in PURPOSE_OF[PostingKind(posting.kind)].causes:
            known = self._derived[kind].get(_prefix(id_), {})
            undone = known.get(_undoing(id_)) if posting.kind in UNDOING else None
            if cause := undone or known.get(id_):
                return cause
        return _NONE


def _prefix(id_: UUID) -> int:
    return id_.int >> _HASH_BITS
