"""
The console's lists, across shops. Amounts are minor units.

Each reader yields the records after a cursor, in order, with `key` as the record's own position. `limit` is
the most that the caller will take, which lets PostgreSQL keep only so many while it sorts.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from datetime import datetime
from itertools import groupby
from typing import Any, Final
from uuid import UUID

from sqlalchemy import Connection, Row, text

from accounting.facts import is_open_hold_sql, left_of_hold_sql, left_of_refund_sql
from accounting.journal.balances import SellerBalance, read_seller_balances
from accounting.reconciliation.open_transfers import is_open_refund_sql
from ledger.ids import SellerId, ShopId
from ledger.states import DisputeState
from ledger.waiting import OrderState, Why
from workers.payout.sellers.freeze_store import is_frozen_sql
from workers.query.exports import Record, read_batches
from workers.query.filters import in_any_shop_sql
from workers.query.orders import candidates_sql, read_swept
from workers.query.paging import read_key
from workers.query.shown_states import (
    SHOWN_REFUND,
    SHOWN_WITHDRAWAL,
    STORED_REFUND_STATES,
    ShownOrder,
    ShownWithdrawal,
    show_order,
)
from workers.query.status import find_order_statuses

_BATCH: Final = 200


@dataclass(frozen=True, slots=True)
class Selection:
    """The filters of a list, and where it continues; None leaves one out. `end` is excluded."""

    shop: ShopId | None = None
    seller: SellerId | None = None
    state: str | None = None
    start: datetime | None = None
    end: datetime | None = None
    after: str | None = None
    limit: int | None = None


def _read_latest(
    connection: Connection,
    query: str,
    only: Selection,
    *,
    key: tuple[str, str],
    filters: Mapping[str, str],
    **values: object,
) -> Iterator[Sequence[Row[Any]]]:
    """Read a query by `key`, a time and a UUID, latest first. `filters` has SQL by field of `Selection`."""
    at, id_ = key
    filters = {"start": f"{at} >= :start", "end": f"{at} < :end", **filters}
    conditions = [sql for name, sql in filters.items() if getattr(only, name) is not None]
    if only.after:
        values["at"], values["id"] = read_key(only.after, 2)
        last = "CAST(:at AS timestamptz)"
        conditions += [f"{at} <= {last}", f"({at}, {id_}) < ({last}, CAST(:id AS uuid))"]
    statement = f"""
        SELECT {at} AS at, {id_} AS id, {query} WHERE {" AND ".join(conditions) or "true"}
        ORDER BY {at} DESC, {id_} DESC LIMIT :limit
    """
    return read_batches(connection, text(statement), asdict(only) | values, size=_BATCH)


def _as_record(row: Row[Any]) -> Record:
    return row._asdict() | {"key": (row.at, row.id)}


def _has_hold(condition: str) -> str:
    return f"EXISTS (SELECT FROM holds AS h WHERE h.payment_id = p.payment_id AND {condition})"


def _has_refund(condition: str) -> str:
    return f"p.payment_id IN (SELECT unnest(ARRAY(SELECT payment_id FROM refunds AS r WHERE {condition})))"


_RETURNED: Final = _has_hold("h.state = 'refunded'")
_IS_OF_SELLER: Final = f"{in_any_shop_sql('h')} AND h.seller_id = :seller"
# A necessary condition of each state, on a payment `p`; `show_order` decides.
ORDER_STATES: Final[Mapping[str, str]] = {
    ShownOrder.UNPAID: candidates_sql(Why.NO_CREDIT),
    ShownOrder.RECEIVED: candidates_sql(OrderState.RECEIVED),
    ShownOrder.HELD: _has_hold(is_open_hold_sql("h")),
    ShownOrder.DISPUTED: candidates_sql(Why.DISPUTED),
    ShownOrder.PARTLY_RELEASED: candidates_sql(OrderState.PARTLY_RELEASED),
    ShownOrder.RELEASED: candidates_sql(OrderState.RELEASED),
    ShownOrder.REFUNDING: _has_refund(is_open_refund_sql("r")),
    ShownOrder.REFUND_FAILED: _has_refund("r.state = 'failed'"),
    ShownOrder.REFUNDED: _RETURNED,
    ShownOrder.CHARGED_BACK: f"(p.charged_back_at IS NOT NULL OR {_RETURNED})",
    ShownOrder.CANCELLED: "p.cancelled_at IS NOT NULL",
    ShownOrder.REJECTED: "p.state = 'rejected'",
}
_ORDERS: Final = """
    p.received_at, p.shop_id AS shop, p.order_id, p.buyer_id AS buyer, p.bank_reference AS reference,
    p.amount_minor AS amount, p.currency, p.reason, p.funded_at, p.charged_back_at,
    ARRAY(SELECT state FROM refunds AS r WHERE (r.shop_id, r.order_id) = (p.shop_id, p.order_id)) AS refunds
    FROM payments AS p
"""


def read_orders(connection: Connection, only: Selection) -> Iterator[Record]:
    """Yield orders, latest first."""
    filters = {
        "shop": "p.shop_id = :shop",
        "seller": _has_hold(_IS_OF_SELLER),
        "state": ORDER_STATES[only.state] if only.state else "",
    }
    key = ("p.received_at", "p.payment_id")
    # Some candidates turn out to be in another state.
    values = {"limit": None if only.state else only.limit, "swept": read_swept(connection)}
    for batch in _read_latest(connection, _ORDERS, only, key=key, filters=filters, **values):
        statuses = find_order_statuses(connection, [(r.shop, r.order_id) for r in batch], for_operators=True)
        for row in batch:
            status = statuses[row.shop, row.order_id]
            state = show_order(status, row.refunds, is_charged_back=row.charged_back_at is not None)
            if only.state in {None, state}:
                sellers = [hold.seller_id for hold in status.holds]
                yield _as_record(row) | {"state": state, "waits_for": status.why, "sellers": sellers}


WITHDRAWAL_STATES: Final = tuple(ShownWithdrawal)
# What each state implies, in a form that an index serves.
_STORED_WITHDRAWAL: Final[Mapping[str, str]] = {
    ShownWithdrawal.CHECKING: f"{in_any_shop_sql('w')} AND w.state = 'checking'",
    ShownWithdrawal.IN_REVIEW: "w.state = 'pending'",
    ShownWithdrawal.COOLING_OFF: "w.state = 'pending'",
    ShownWithdrawal.SELLER_FROZEN: "w.state = 'pending'",
    ShownWithdrawal.ACCEPTED: "t.state IN ('ready', 'sending')",
    ShownWithdrawal.UNKNOWN: "t.state = 'unknown'",
    ShownWithdrawal.SUBMITTED: "t.state = 'submitted'",
    ShownWithdrawal.SETTLED: "t.state = 'settled'",
    ShownWithdrawal.REJECTED: f"{in_any_shop_sql('w')} AND w.state = 'rejected'",
    ShownWithdrawal.FAILED: "t.state = 'failed'",
    ShownWithdrawal.RETURNED: "t.state = 'returned'",
}
_WITHDRAWALS: Final = f"""
    w.requested_at, w.shop_id AS shop, w.withdrawal_id, w.seller_id AS seller, w.amount_minor AS amount,
    w.currency, {SHOWN_WITHDRAWAL} AS state, coalesce(w.reason, t.reason) AS reason, t.end_to_end_id,
    t.settled_at, (SELECT masked FROM destinations AS d WHERE (d.shop_id, d.seller_id, d.destination_id)
                   = (w.shop_id, w.seller_id, w.destination_id)) AS destination
    FROM withdrawals AS w LEFT JOIN transfers AS t ON t.payout_id = w.payout_id
"""


def read_withdrawals(connection: Connection, only: Selection) -> Iterator[Record]:
    """Yield withdrawals with masked destinations, latest first."""
    filters = {
        "shop": "w.shop_id = :shop",
        "seller": f"{in_any_shop_sql('w')} AND w.seller_id = :seller",
        "state": f"{_STORED_WITHDRAWAL[only.state]} AND {SHOWN_WITHDRAWAL} = :state" if only.state else "",
    }
    key = ("w.requested_at", "w.payout_id")
    for batch in _read_latest(connection, _WITHDRAWALS, only, key=key, filters=filters):
        yield from map(_as_record, batch)


def find_withdrawal_states(connection: Connection, shop_id: ShopId, ids: Collection[str]) -> dict[str, str]:
    """Return the `ShownWithdrawal` of each of these withdrawals of a shop."""
    query = f"""
        SELECT w.withdrawal_id, {SHOWN_WITHDRAWAL} FROM unnest(CAST(:ids AS text[])) AS id
        JOIN withdrawals AS w ON (w.shop_id, w.withdrawal_id) = (:shop, id)
        LEFT JOIN transfers AS t ON t.payout_id = w.payout_id
    """
    return dict(connection.execute(text(query), {"shop": shop_id, "ids": [*ids]}).all())


REFUND_COLUMNS: Final = f"""
    r.requested_at, r.shop_id AS shop, r.refund_id, r.origin, r.order_id, r.amount_minor AS amount,
    r.currency, {SHOWN_REFUND} AS state, r.reason, r.end_to_end_id, r.ended_at,
    CASE WHEN r.state IN ('settled', 'rejected', 'cancelled') THEN 0
         ELSE {left_of_refund_sql("r")} END AS outstanding,
    ARRAY(SELECT seller_id FROM refund_parts WHERE refund_key = r.refund_key ORDER BY 1) AS sellers
    FROM refunds AS r
"""


def read_refunds(connection: Connection, only: Selection) -> Iterator[Record]:
    """Yield refunds, latest first; one from a dispute's resolution has the dispute's id."""
    filters = {
        "shop": "r.shop_id = :shop",
        "seller": "EXISTS (SELECT FROM refund_parts WHERE refund_key = r.refund_key AND seller_id = :seller)",
        "state": f"{in_any_shop_sql('r')} AND r.state = ANY(:stored) AND {SHOWN_REFUND} = :state",
    }
    key = ("r.requested_at", "r.refund_key")
    stored = [*map(str, STORED_REFUND_STATES[only.state])]
    for batch in _read_latest(connection, REFUND_COLUMNS, only, key=key, filters=filters, stored=stored):
        yield from map(_as_record, batch)


def find_refund_states(connection: Connection, shop_id: ShopId, order_id: str) -> dict[UUID, str]:
    """Return the shown state of each refund of an order, by its key."""
    query = f"SELECT refund_key, {SHOWN_REFUND} FROM refunds AS r WHERE (shop_id, order_id) = (:shop, :order)"
    return dict(connection.execute(text(query), {"shop": shop_id, "order": order_id}).all())


DISPUTE_STATES: Final = (*DisputeState, "overdue")
_IS_OVERDUE: Final = "(d.state = 'open' AND d.opened_at < now() - make_interval(secs => :overdue))"
_DISPUTED: Final = "FROM dispute_holds JOIN holds AS h USING (hold_id) WHERE dispute_key = d.dispute_key"
DISPUTE_COLUMNS: Final = f"""
    d.opened_at, d.shop_id AS shop, d.dispute_id, d.order_id, d.complaint, d.reason, d.resolved_at,
    CASE WHEN {_IS_OVERDUE} THEN 'overdue' ELSE d.state END AS state,
    ARRAY(SELECT h.seller_id {_DISPUTED} ORDER BY 1) AS sellers,
    (SELECT CAST(coalesce(sum({left_of_hold_sql("h")}), 0) AS bigint) {_DISPUTED}
     AND h.state = 'frozen' AND d.state = 'open') AS frozen,
    (SELECT currency FROM payments AS p WHERE (p.shop_id, p.order_id) = (d.shop_id, d.order_id)) AS currency
    FROM disputes AS d
"""


def read_disputes(connection: Connection, only: Selection, *, overdue_seconds: int) -> Iterator[Record]:
    """Yield disputes with what they still freeze, latest first. The filter `open` includes overdue ones."""
    filters = {
        "shop": "d.shop_id = :shop",
        "seller": f"EXISTS (SELECT {_DISPUTED} AND {_IS_OF_SELLER})",
        "state": _IS_OVERDUE if only.state == "overdue" else f"{in_any_shop_sql('d')} AND d.state = :state",
    }
    key = ("d.opened_at", "d.dispute_key")
    for batch in _read_latest(
        connection, DISPUTE_COLUMNS, only, key=key, filters=filters, overdue=overdue_seconds
    ):
        yield from map(_as_record, batch)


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
}
# A seller exists from their enrolment, or from their first order.
_SELLER_SOURCES: Final = (
    "sellers AS k WHERE true",
    "subtotals AS k WHERE k.seller_id <> ''",
    "postings AS k WHERE k.seller_id <> '' AND k.xact >= (SELECT horizon FROM seal)",
)


def read_sellers(connection: Connection, only: Selection) -> Iterator[Record]:
    """Yield sellers by shop and id, once for each currency. The period applies to their enrolment."""
    filters = {
        "shop": "k.shop_id = :shop",
        "seller": "k.seller_id = :seller",
        "state": SELLER_STATES[only.state] if only.state else "",
        "start": _enrolment("s.enrolled_at >= :start"),
        "end": _enrolment("s.enrolled_at < :end"),
        "after": "(k.shop_id, k.seller_id) >= (:after_shop, :after_seller)",
    }
    where = "".join(f" AND {sql}" for name, sql in filters.items() if getattr(only, name) is not None)
    after = tuple(read_key(only.after, 3)) if only.after else ("", "", "")
    keys = " UNION ".join(
        f"(SELECT DISTINCT k.shop_id, k.seller_id FROM {source}{where} ORDER BY 1, 2 LIMIT :limit)"
        for source in _SELLER_SOURCES
    )
    states = " ".join(f"WHEN {sql} THEN '{state}'" for state, sql in SELLER_STATES.items())
    query = f"""
        SELECT k.shop_id AS shop, k.seller_id AS seller, CASE {states} END AS state,
               (SELECT enrolled_at FROM sellers WHERE (shop_id, seller_id) = (k.shop_id, k.seller_id))
        FROM ({keys}) AS k ORDER BY 1, 2 LIMIT :limit
    """
    # The cursor's own seller is read again, and may have no further currency.
    values = {"after_shop": after[0], "after_seller": after[1], "limit": only.limit and only.limit + 1}
    for batch in read_batches(connection, text(query), asdict(only) | values, size=_BATCH):
        for shop_id, sellers in groupby(batch, lambda row: row.shop):
            for record in _with_balances(connection, shop_id, [*sellers]):
                if record["key"][:2] != after[:2] or record["key"][2] > after[2]:
                    yield record


def _with_balances(connection: Connection, shop_id: ShopId, sellers: Sequence[Row[Any]]) -> Iterator[Record]:
    found = read_seller_balances(connection, shop_id, {row.seller for row in sellers})
    balances = {seller: [*own] for seller, own in groupby(found, lambda one: one.seller_id)}
    for row in sellers:
        for one in balances.get(row.seller) or [SellerBalance(row.seller, "", 0, 0, 0, 0, 0)]:
            key = (shop_id, row.seller, one.currency)
            yield row._asdict() | asdict(one) | {"currency": one.currency or None, "key": key}
