"""
A shop's lists of orders, withdrawals, refunds and disputes, latest first.

A page merges ranges of indexes that end in a time and an id, so its cost does not grow with the history. A
filter that no index serves is applied to at most `MAX_SCANNED` entries, and the page then ends early.
Statuses are read as shops get them, so nothing here depends on a silent freeze.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Final
from uuid import UUID

from sqlalchemy import Connection, Row, text

from holdfast.gateway import resources
from holdfast.gateway.problems import invalid
from holdfast.gateway.resources import Listed, ListPage, ListQuery
from holdfast.gateway.store import plan_by_index
from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import FENCE
from ledger.ids import ShopId
from ledger.states import DisputeState, HoldState, WithdrawalState
from workers.query.decisions import read_cursor, write_cursor
from workers.query.lists import DISPUTE_COLUMNS, REFUND_COLUMNS
from workers.query.shown_states import SHOWN_REFUND, STORED_REFUND_STATES
from workers.query.snapshots import Snapshot
from workers.query.status import find_order_statuses, find_withdrawal_statuses
from workers.refusals import Refused

MAX_SCANNED: Final = 5_000
_NEVER: Final = datetime.max.replace(tzinfo=UTC)
# A hash would read all entries before the first is returned, and compiling takes longer than a page.
_STREAM_ROWS: Final = text("""
    SELECT set_config(name, 'off', true)
    FROM unnest(ARRAY['enable_hashagg', 'enable_incremental_sort', 'jit']) AS name
""")
_AMONG_IDS: Final = "= ANY(CAST(:ids AS uuid[]))"

# The `created_at` of a page's items, by id.
_Times = Mapping[UUID, datetime]


@dataclass(frozen=True, slots=True)
class _Range:
    """The rows of a shop that one index returns in the order of `at` and `id`."""

    table: str
    at: str
    id: str
    condition: str

    def by_state(self, states: Iterable[str]) -> list["_Range"]:
        return [_Range(self.table, self.at, self.id, f"state = '{state}'") for state in states]

    def sql(self, query: ListQuery) -> str:
        bounds = {
            f"{self.at} >= :start": query.from_,
            f"{self.at} < :end": query.to,
            f"({self.at}, {self.id}) < (:at, CAST(:id AS uuid))": query.cursor,
        }
        conditions = ["shop_id = :shop", self.condition, *(sql for sql, given in bounds.items() if given)]
        # An order has one hold for each seller, all with the same time.
        return f"""(SELECT DISTINCT {self.at} AS at, {self.id} AS id FROM {self.table}
                    WHERE {" AND ".join(conditions)} ORDER BY 1 DESC, 2 DESC LIMIT :scanned)"""


@dataclass(frozen=True, slots=True)
class Listing:
    """`select` returns the ranges to merge, and SQL conditions that an entry `k` must meet as well."""

    page: type[ListPage]
    select: Callable[[ListQuery], tuple[Sequence[_Range], Sequence[str]]]
    describe: Callable[[Connection, ShopId, _Times], Mapping[UUID, Listed]]

    def read(self, snapshot: Snapshot, shop_id: ShopId, query: ListQuery) -> ListPage:
        """Return a page; raises `Problem` if the cursor is not one of this list."""
        rows = self._find_entries(snapshot.connection, shop_id, query)
        has_more = len(rows) > query.limit or any(row.position == MAX_SCANNED for row in rows)
        rows = rows[: query.limit]
        times = {row.id: row.at for row in rows if row.is_wanted}
        found = self.describe(snapshot.connection, shop_id, times) if times else {}
        return self.page.model_validate(
            {
                "as_of": snapshot.as_of,
                "items": [found[id_] for id_ in times if query.state in {None, found[id_].state}],
                "next": write_cursor(rows[-1].at, (self.page.__name__, rows[-1].id.hex))
                if has_more
                else None,
            }
        )

    def _find_entries(self, connection: Connection, shop_id: ShopId, query: ListQuery) -> Sequence[Row[Any]]:
        """Return up to `limit` + 1 entries: the wanted ones, and the last that may be scanned."""
        ranges, conditions = self.select(query)
        if not ranges:
            return []
        at, id_ = self._read_cursor(query.cursor) if query.cursor else (None, None)
        statement = f"""
            SELECT * FROM (
                SELECT at, id, {" AND ".join(conditions) or "true"} AS is_wanted,
                       row_number() OVER (ORDER BY at DESC, id DESC ROWS UNBOUNDED PRECEDING) AS position
                FROM (SELECT DISTINCT at, id
                      FROM ({" UNION ALL ".join(one.sql(query) for one in ranges)}) AS merged
                      ORDER BY 1 DESC, 2 DESC LIMIT :scanned) AS k
            ) AS scanned
            WHERE is_wanted OR position = :scanned ORDER BY at DESC, id DESC LIMIT :limit
        """
        values = {"shop": shop_id, "seller": query.seller_id, "state": query.state, "at": at, "id": id_}
        limits = {"start": query.from_, "end": query.to, "scanned": MAX_SCANNED, "limit": query.limit + 1}
        # Rolling back restores the planner's settings for the statements that follow.
        with connection.begin_nested() as savepoint:
            plan_by_index(connection)
            connection.execute(_STREAM_ROWS)
            rows = connection.execute(text(statement), values | limits).all()
            savepoint.rollback()
        return rows

    def _read_cursor(self, given: str) -> tuple[datetime, UUID]:
        problem = invalid("cursor: is not the `next` of a page of this list")
        cursor = read_cursor(given, parts=2, now=_NEVER)
        if isinstance(cursor, Refused) or cursor.after[0] != self.page.__name__:
            raise problem
        try:
            return cursor.as_of.astimezone(UTC), UUID(cursor.after[1])
        except (ValueError, OverflowError):
            raise problem from None


def _exists(rows: str) -> str:
    # The fence keeps it a lookup for each entry.
    return f"EXISTS (SELECT FROM {rows} {FENCE})"


def _find_rows(connection: Connection, query: str, times: _Times, **values: object) -> Sequence[Row[Any]]:
    return connection.execute(text(query), {"ids": uuid_array(list(times)), **values}).all()


_HOLDS_OF_SELLER: Final = _Range("holds", "held_at", "payment_id", "seller_id = :seller")
_REJECTED_ORDERS: Final = _Range("payments", "received_at", "payment_id", "state = 'rejected'")
# An order in this state has a hold in one of these; `judge_order` decides.
_HOLD_STATES: Final[Mapping[str | None, Sequence[HoldState]]] = {
    None: tuple(HoldState),
    "held": (HoldState.HELD, HoldState.FROZEN),
    "partly_released": (HoldState.HELD, HoldState.FROZEN),
    "released": (HoldState.RELEASED,),
    "refunded": (HoldState.REFUNDED,),
    "cancelled": (HoldState.CANCELLED,),
    "rejected": (),
}


def _has_hold(states: Iterable[HoldState]) -> str:
    return _exists(f"holds WHERE payment_id = k.id AND state = ANY('{{{','.join(states)}}}')")


def _select_orders(query: ListQuery) -> tuple[Sequence[_Range], Sequence[str]]:
    states = _HOLD_STATES[query.state]
    conditions = [_has_hold([HoldState.RELEASED])] if query.state == "partly_released" else []
    if query.seller_id is not None:
        # A rejected order has no holds, and so no sellers.
        return [_HOLDS_OF_SELLER] if states else [], [*conditions, _has_hold(states)] if query.state else []
    rejected = [_REJECTED_ORDERS] if query.state in {None, "rejected"} else []
    return [*_HOLDS_OF_SELLER.by_state(states), *rejected], conditions


def _describe_orders(connection: Connection, shop_id: ShopId, times: _Times) -> dict[UUID, Listed]:
    columns = "payment_id, order_id, buyer_id, bank_reference, reason"
    rows = _find_rows(connection, f"SELECT {columns} FROM payments WHERE payment_id {_AMONG_IDS}", times)
    statuses = find_order_statuses(connection, [(shop_id, row.order_id) for row in rows])
    return {
        row.payment_id: resources.ListedOrder.model_validate(
            {
                **_pick(row, "order_id", "buyer_id", "bank_reference", "reason"),
                "created_at": times[row.payment_id],
                "state": status.state.value,
                "amount": status.amount_minor,
                "currency": status.currency,
                "funded": status.is_funded,
                "why": status.why and status.why.value,
                "shares": [
                    resources.OrderShare(
                        seller_id=hold.seller_id,
                        amount=hold.amount_minor,
                        refunded=hold.refunded_minor,
                        release_at=hold.release_at,
                    )
                    for hold in status.holds
                ],
            }
        )
        for row in rows
        for status in [statuses[shop_id, row.order_id]]
    }


def _pick(row: Row[Any], *names: str) -> dict[str, object]:
    return {name: getattr(row, name) for name in names}


_WITHDRAWALS_OF_SELLER: Final = _Range("withdrawals", "requested_at", "payout_id", "seller_id = :seller")
# As `judge_withdrawal` decides it.
_IS_IN_STATE: Final = """(
    SELECT CASE WHEN t.state NOT IN ('ready', 'sending') THEN t.state ELSE w.state END = :state
    FROM withdrawals AS w LEFT JOIN transfers AS t USING (payout_id) WHERE w.payout_id = k.id)"""


def _select_withdrawals(query: ListQuery) -> tuple[Sequence[_Range], Sequence[str]]:
    conditions = [_IS_IN_STATE] if query.state else []
    if query.seller_id is not None:
        return [_WITHDRAWALS_OF_SELLER], conditions
    own = [state for state in WithdrawalState if state == query.state]
    return _WITHDRAWALS_OF_SELLER.by_state(own or WithdrawalState), conditions


def _describe_withdrawals(connection: Connection, shop_id: ShopId, times: _Times) -> dict[UUID, Listed]:
    query = f"""
        SELECT w.payout_id, w.withdrawal_id, w.destination_id, w.schedule_id,
               (SELECT end_to_end_id FROM transfers WHERE payout_id = w.payout_id)
        FROM withdrawals AS w WHERE w.payout_id {_AMONG_IDS}
    """
    rows = _find_rows(connection, query, times)
    statuses = find_withdrawal_statuses(connection, [(shop_id, row.withdrawal_id) for row in rows])
    return {
        row.payout_id: resources.ListedWithdrawal.model_validate(
            {
                **_pick(row, "withdrawal_id", "destination_id", "schedule_id", "end_to_end_id"),
                "created_at": times[row.payout_id],
                "state": status.state,
                "seller_id": status.seller_id,
                "amount": status.amount_minor,
                "currency": status.currency,
                "why": status.why,
                "until": status.until,
                "bank_reason": status.bank_reason,
            }
        )
        for row in rows
        for status in [statuses[shop_id, row.withdrawal_id]]
    }


_REFUNDS: Final = _Range("refunds", "requested_at", "refund_key", "true")


def _select_refunds(query: ListQuery) -> tuple[Sequence[_Range], Sequence[str]]:
    conditions = {
        _exists("refund_parts WHERE refund_key = k.id AND seller_id = :seller"): query.seller_id,
        _exists(f"refunds AS r WHERE refund_key = k.id AND {SHOWN_REFUND} = :state"): query.state,
    }
    ranges = _REFUNDS.by_state(STORED_REFUND_STATES[query.state])
    return ranges, [sql for sql, given in conditions.items() if given]


def _describe_refunds(connection: Connection, _shop_id: ShopId, times: _Times) -> dict[UUID, Listed]:
    query = f"SELECT r.refund_key, {REFUND_COLUMNS} WHERE r.refund_key {_AMONG_IDS}"
    return {
        row.refund_key: resources.ListedRefund.model_validate(
            _pick(row, "refund_id", "state", "origin", "order_id", "amount", "outstanding", "currency")
            | _pick(row, "end_to_end_id", "reason", "ended_at")
            | {"created_at": row.requested_at, "seller_ids": row.sellers}
        )
        for row in _find_rows(connection, query, times)
    }


_DISPUTES: Final = _Range("disputes", "opened_at", "dispute_key", "true")
_FREEZES_SELLER: Final = _exists(
    "dispute_holds JOIN holds USING (hold_id) WHERE dispute_key = k.id AND seller_id = :seller"
)


def _select_disputes(query: ListQuery) -> tuple[Sequence[_Range], Sequence[str]]:
    states = [state for state in DisputeState if query.state in {None, state}]
    return _DISPUTES.by_state(states), [_FREEZES_SELLER] if query.seller_id else []


def _describe_disputes(connection: Connection, _shop_id: ShopId, times: _Times) -> dict[UUID, Listed]:
    ids = uuid_array(list(times))
    return dict(find_disputes(connection, f"d.dispute_key {_AMONG_IDS}", ids=ids))


def find_disputes(connection: Connection, condition: str, **values: object) -> dict[UUID, Listed]:
    """Return the disputes `d` that meet an SQL condition, latest first."""
    query = f"""
        SELECT d.dispute_key, d.state AS stored_state, {DISPUTE_COLUMNS} WHERE {condition}
        ORDER BY d.opened_at DESC, d.dispute_key DESC
    """
    return {
        row.dispute_key: resources.ListedDispute.model_validate(
            _pick(row, "dispute_id", "order_id", "complaint", "frozen", "currency", "reason", "resolved_at")
            # Only operators see `overdue`.
            | {"created_at": row.opened_at, "seller_ids": row.sellers, "state": row.stored_state}
        )
        for row in connection.execute(text(query), {"overdue": 0, **values})
    }


ORDERS: Final = Listing(resources.OrderPage, _select_orders, _describe_orders)
WITHDRAWALS: Final = Listing(resources.WithdrawalPage, _select_withdrawals, _describe_withdrawals)
REFUNDS: Final = Listing(resources.RefundPage, _select_refunds, _describe_refunds)
DISPUTES: Final = Listing(resources.DisputePage, _select_disputes, _describe_disputes)
