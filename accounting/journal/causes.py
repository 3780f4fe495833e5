"""Names the order, withdrawal or credit behind postings, whose `cause_id` means nothing to an accountant."""

from collections.abc import Collection, Iterator, Sequence
from datetime import datetime
from typing import Any, Final, NamedTuple
from uuid import UUID

from sqlalchemy import Connection, Row, text

from accounting.journal.booked_postings import BookedPosting
from infra.postgres.lookups import FENCE
from ledger.ids import derive_id, difference_id, match_undone_id, refund_part_id
from ledger.postings import PostingKind

# The postings that take a credit away from an order.
UNDOING: Final = frozenset(
    {PostingKind.PAYMENT_UNFUNDED, PostingKind.CREDIT_SUSPENDED, PostingKind.SHORTAGE_RETURNED}
)
# A derived id shares its first 48 bits with its parent.
_HASH_BITS: Final = 80


class Cause(NamedTuple):
    """An order, a withdrawal or shop payout, or a shop's credit to a seller."""

    shop_id: str | None = None
    order_id: str | None = None
    withdrawal_id: str | None = None
    # The seller of a clawback or a restored chargeback, whose fee postings name none.
    seller_id: str | None = None
    credit_id: str | None = None
    credit_reason: str | None = None


_NONE: Final = Cause()
_ORDER: Final = "SELECT p.shop_id, p.order_id, NULL FROM payments AS p"
# Causes that are the key of a row, the most frequent first: the lookup stops at the first that it finds.
_BY_KEY: Final = f"""
    SELECT id, found.* FROM unnest(CAST(:ids AS uuid[])) AS id CROSS JOIN LATERAL (
        SELECT shop_id, order_id, NULL FROM holds WHERE hold_id = id
        UNION ALL {_ORDER} WHERE payment_id = id
        UNION ALL {_ORDER} WHERE payment_id = (
            SELECT coalesce(payment_id, (SELECT payment_id FROM bank_debits AS d
                                         WHERE d.credit_id = id AND payment_id IS NOT NULL LIMIT 1))
            FROM bank_credits WHERE credit_id = id AND freed_from = '{{}}')
        UNION ALL SELECT shop_id, NULL, reference FROM payouts WHERE payout_id = id
        UNION ALL {_ORDER} WHERE payment_id = (SELECT payment_id FROM card_movements WHERE movement_id = id)
        UNION ALL {_ORDER} WHERE payment_id = (
            SELECT payment_id FROM card_adjustments WHERE adjustment_id = id)
        UNION ALL {_ORDER} WHERE payment_id = (SELECT payment_id FROM bank_debits WHERE debit_id = id)
        UNION ALL SELECT shop_id, NULL, reference FROM payouts WHERE payout_id = (
            SELECT payout_id FROM bank_credits JOIN transfers USING (end_to_end_id)
            WHERE credit_id = id AND booked_as = 'transfer_return')
        LIMIT 1
    ) AS found
"""
_OF_SELLER: Final = """
    SELECT id, found.* FROM unnest(CAST(:ids AS uuid[])) AS id CROSS JOIN LATERAL (
        SELECT c.shop_id, coalesce(c.order_id, h.order_id), NULL, c.seller_id, NULL, NULL
        FROM claims AS c LEFT JOIN holds AS h USING (hold_id) WHERE claim_id = id
        UNION ALL SELECT shop_id, order_id, NULL, seller_id, NULL, NULL FROM holds
                  WHERE hold_id = (SELECT hold_id FROM taken_parts WHERE part_id = id)
        UNION ALL SELECT shop_id, NULL, NULL, NULL, credit_id, reason FROM seller_credits
                  WHERE credit_key = id
        LIMIT 1
    ) AS found
"""


def _in_ranges(key: str, query: str) -> str:
    return f"""
        SELECT found.* FROM unnest(CAST(:lows AS uuid[]), CAST(:highs AS uuid[])) AS given (low, high)
        CROSS JOIN LATERAL ({query} AND {key} BETWEEN low AND high {FENCE}) AS found
    """


_REFUND_PARTS: Final = _in_ranges(
    "r.refund_key",
    """SELECT r.refund_key AS parent, part.hold_id, r.attempt, r.shop_id, r.order_id
       FROM refunds AS r, refund_parts AS part WHERE part.refund_key = r.refund_key""",
)
_RETURNED_PARTS: Final = _in_ranges(
    "b.return_id",
    """SELECT b.return_id AS parent, part.hold_id, 0 AS attempt, r.shop_id, r.order_id
       FROM credit_returns AS b, refunds AS r, refund_parts AS part
       WHERE r.refund_key = b.refund_key AND part.refund_key = r.refund_key""",
)
_LINES: Final = _in_ranges(
    "l.line_key",
    """SELECT l.line_key, l.bookings, p.shop_id, p.order_id FROM settlement_lines AS l, payments AS p
       WHERE (p.provider, p.provider_reference) = (l.provider, l.order_reference) AND p.state = 'received'
         AND p.received_at < :before""",
)
_PAYOUTS: Final = _in_ranges("payout_id", "SELECT payout_id, shop_id, reference FROM payouts WHERE true")
# Credits that operators have unmatched, with every order that they have funded, in turn.
_REMATCHED: Final = _in_ranges(
    "c.credit_id",
    """SELECT c.credit_id, turn.number, p.shop_id, p.order_id
       FROM bank_credits AS c, payments AS p,
            unnest(c.freed_from || coalesce(c.payment_id, (
                SELECT payment_id FROM bank_debits AS d
                WHERE d.credit_id = c.credit_id AND payment_id IS NOT NULL LIMIT 1
            ))) WITH ORDINALITY AS turn (payment_id, number)
       WHERE c.freed_from <> '{}' AND p.payment_id = turn.payment_id""",
)


class CauseReader:
    """Names the causes of successive batches of postings, in one snapshot, as known `before` a time."""

    def __init__(self, connection: Connection, *, before: datetime) -> None:
        self._connection = connection
        self._before = before
        # By id prefix, for the last batch: all lines of a settlement share one, and may span many batches.
        self._derived: dict[int, dict[UUID, Cause]] = {}

    def name(self, postings: Sequence[BookedPosting]) -> list[Cause]:
        """Return each posting's cause; an empty one if it has none in its own shop."""
        ids = {one.cause_id for one in postings}
        found: dict[UUID, Cause] = {}
        for statement in (_BY_KEY, _OF_SELLER):
            rows = self._connection.execute(text(statement), {"ids": [*ids - found.keys()]})
            found |= {id_: Cause(*names) for id_, *names in rows}
        prefixes = {_prefix(id_) for id_ in ids - found.keys()}
        unread = prefixes - self._derived.keys()
        self._derived = {prefix: self._derived.get(prefix, {}) for prefix in prefixes}
        for id_, cause in self._derive(unread) if unread else ():
            self._derived[_prefix(id_)][id_] = cause
        causes = (found.get(one.cause_id) or self._find_derived(one) for one in postings)
        return [one if one.shop_id == of.shop_id else _NONE for one, of in zip(causes, postings, strict=True)]

    def _find_derived(self, posting: BookedPosting) -> Cause:
        known = self._derived[_prefix(posting.cause_id)]
        # The id that undoes one match is also the cause of the next, which may be another order's.
        undone = known.get(_undoing(posting.cause_id)) if posting.kind in UNDOING else None
        return undone or known.get(posting.cause_id, _NONE)

    def _derive(self, prefixes: Collection[int]) -> Iterator[tuple[UUID, Cause]]:
        """Yield every cause id that can be derived from the rows whose keys have these prefixes."""
        ranges = {
            "lows": [UUID(int=one << _HASH_BITS) for one in prefixes],
            "highs": [UUID(int=(one + 1 << _HASH_BITS) - 1) for one in prefixes],
            "before": self._before,
        }

        def read(statement: str) -> Sequence[Row[Any]]:
            return self._connection.execute(text(statement), ranges).all()

        for row in (*read(_REFUND_PARTS), *read(_RETURNED_PARTS)):
            for attempt in range(row.attempt + 1):
                yield refund_part_id(row.parent, row.hold_id, attempt), Cause(row.shop_id, row.order_id)
        for row in read(_LINES):
            for label in (f"{part}:{n}" for part in ("line", "fee") for n in range(row.bookings + 1)):
                yield derive_id(label, row.line_key), Cause(row.shop_id, row.order_id)
        for row in read(_PAYOUTS):
            yield difference_id(row.payout_id), Cause(row.shop_id, None, row.reference)
        for row in read(_REMATCHED):
            turn, order = row.number - 1, Cause(row.shop_id, row.order_id)
            yield match_undone_id(row.credit_id, turn - 1) if turn else row.credit_id, order
            yield _undoing(match_undone_id(row.credit_id, turn)), order


def _prefix(id_: UUID) -> int:
    return id_.int >> _HASH_BITS


def _undoing(cause_id: UUID) -> UUID:
    return derive_id("undoing", cause_id)
