"""Orders, as operators list and search them."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final

from sqlalchemy import Connection, and_, literal_column, or_, select, text

from accounting.facts import is_unfunded_sql
from accounting.reconciliation.reversal_store import awaits_debit_sql
from accounting.reconciliation.settlement_store import awaits_cover_sql, has_line_in_review_sql
from infra.postgres.lookups import FENCE
from infra.postgres.references import comparable_sql
from infra.postgres.tables import payments
from ledger.ids import OrderId, SellerId, ShopId
from ledger.references import comparable
from ledger.states import HoldState, PaymentState
from ledger.waiting import OrderState, Why
from workers.escrow.holds.release_conditions_store import funding_sql, is_backed_sql
from workers.escrow.interruptions.store import due_at_sql
from workers.query.filters import equal_to
from workers.query.status import find_order_statuses

# The batch size for filters that may discard most rows.
_BATCH: Final = 500
# How many of the latest orders an interactive search without an index reads.
RECENT_ORDERS: Final = 100_000


def _of_shop(table: str, condition: str) -> str:
    return f"SELECT order_id FROM {table} WHERE shop_id = :shop AND {condition}"


def _has_hold(condition: str) -> str:
    return f"""EXISTS (SELECT FROM holds AS h JOIN shops AS s USING (shop_id)
                       WHERE h.payment_id = p.payment_id AND ({condition}))"""


def _has_payment(condition: str) -> str:
    return f"EXISTS (SELECT FROM payments AS p WHERE p.payment_id = h.payment_id AND {condition} {FENCE})"


def _open(condition: str = "true") -> str:
    """SQL for the shop's orders with an open hold `h` that meets `condition`; one indexed query per state."""
    return " UNION ALL ".join(
        _of_shop("holds AS h JOIN shops AS s USING (shop_id)", f"h.state = '{state}' AND {condition}")
        for state in ("held", "frozen")
    )


def _under_way(condition: str) -> str:
    """SQL for the orders that `_open` selects, plus those not yet held or with an unfinished refund."""
    refunding = _of_shop("refunds", "state NOT IN ('settled', 'rejected') AND state <> 'cancelled'")
    return " UNION ALL ".join([_open(condition), _UNHELD, refunding])


_UNHELD: Final = _of_shop(
    "payments AS p", f"received_at >= :swept AND state = 'received' AND NOT {_has_hold('true')}"
)
# Of a hold `h`. By key, so that no plan reads the history to join it with what is open.
_BESIDE_RELEASED: Final = f"""EXISTS (
    SELECT FROM holds AS other WHERE other.payment_id = h.payment_id AND other.state = 'released' {FENCE})"""
_IS_ANNOUNCED: Final = f"{funding_sql('h', 's')} = 'announced'"
_UNFUNDED: Final = f"CASE WHEN {_IS_ANNOUNCED} THEN false ELSE {_has_payment(is_unfunded_sql('p'))} END"
_IS_NOT_DUE: Final = f"{due_at_sql('h')} > statement_timestamp()"
# Candidate orders per filter, found by indexes that exclude the shop's history. Narrowest first.
_AMONG: Final[Mapping[OrderState | Why, str]] = {
    Why.DISPUTED: _of_shop("holds", "state = 'frozen'"),
    Why.EXPOSURE: _of_shop("holds", "awaits_room AND state = 'held'"),
    OrderState.RECEIVED: _UNHELD,
    OrderState.REJECTED: _of_shop("payments", "state = 'rejected'"),
    OrderState.CANCELLED: _of_shop("payments", "cancelled_at IS NOT NULL"),
    OrderState.REFUNDED: _of_shop("holds", "state = 'refunded'"),
    OrderState.PARTLY_RELEASED: _open(_BESIDE_RELEASED),
    Why.PERIOD: _open(_IS_NOT_DUE),
    **dict.fromkeys([Why.NO_CREDIT, Why.OTHER_AMOUNT], _under_way(_UNFUNDED)),
    **dict.fromkeys(
        [Why.PROVIDER_FEE, Why.PROVIDER_DEDUCTION], _under_way(_has_payment("p.provider IS NOT NULL"))
    ),
    Why.CHARGED_BACK: _under_way(_has_payment("p.charged_back_at IS NOT NULL")),
    Why.BANK_DEBIT: _under_way(_has_payment(awaits_debit_sql("p"))),
    Why.PEOPLE: _under_way(f"(h.release_at < statement_timestamp() OR {_UNFUNDED})"),
    OrderState.HELD: _open(),
}
_IS_RELEASED: Final = _has_hold("h.state = 'released'")
_LACKS_CREDIT: Final = f"{is_unfunded_sql('p')} AND NOT " + _has_hold(_IS_ANNOUNCED)
_CREDIT_UNMATCHED: Final = f"""({has_line_in_review_sql("p")} OR EXISTS (
    SELECT FROM bank_credits AS c WHERE c.payment_id IS NULL
        AND {comparable_sql("c.bank_reference")} = {comparable_sql("p.bank_reference")}))"""
# Further necessary conditions per state or wait reason; `ledger.waiting` makes the final decision.
_NEEDS: Final[Mapping[OrderState | Why, str]] = {
    OrderState.PARTLY_RELEASED: _IS_RELEASED,
    OrderState.RELEASED: _IS_RELEASED,
    Why.NO_CREDIT: _LACKS_CREDIT,
    Why.OTHER_AMOUNT: f"{_LACKS_CREDIT} AND {_CREDIT_UNMATCHED}",
    Why.PROVIDER_FEE: awaits_cover_sql("p"),
    Why.PROVIDER_DEDUCTION: awaits_cover_sql("p"),
    Why.CHARGED_BACK: "p.charged_back_at IS NOT NULL",
    Why.BANK_DEBIT: awaits_debit_sql("p"),
    Why.SELLER_FROZEN: _has_hold(
        "h.seller_id IN (SELECT seller_id FROM seller_freezes WHERE ended_at IS NULL)"
    ),
    Why.PEOPLE: f"""(
        NOT {_has_hold("true")} OR {_CREDIT_UNMATCHED}
        OR {_has_hold("h.refunded_minor > 0 OR h.release_at < statement_timestamp()")})""",
    Why.PERIOD: _has_hold(f"{_IS_NOT_DUE} AND {is_backed_sql('h', 'p', 's')}"),
}


def candidates_sql(wanted: OrderState | Why) -> str:
    """SQL for a necessary condition of a state or wait reason, on a payment `p` of any shop."""
    conditions = [_NEEDS.get(wanted, "true")]
    if wanted in _AMONG:
        of_each_shop = _AMONG[wanted].replace(":shop", "owner.shop_id")
        # An array, so that no plan goes through all orders in the hope of an early match.
        conditions.append(f"""p.payment_id IN (SELECT unnest(ARRAY(
            SELECT (SELECT payment_id FROM payments
                    WHERE shop_id = owner.shop_id AND order_id = among.order_id)
            FROM shops AS owner CROSS JOIN LATERAL ({of_each_shop} {FENCE}) AS among)))""")
    return " AND ".join(conditions)


def read_swept(connection: Connection) -> datetime:
    """Return the value of `:swept`: the overdue scan found all earlier payments held."""
    query = "SELECT coalesce(max(settled_until), 'epoch') FROM sweep_marks WHERE what = 'payments'"
    swept: datetime = connection.execute(text(query)).scalar_one()
    return swept


def find_order_ids(
    connection: Connection,
    shop_id: ShopId,
    *,
    seller_id: SellerId | None,
    state: OrderState | None,
    why: Why | None,
    after: str,
    limit: int,
) -> list[str]:
    """Return a page of a shop's order ids that are candidates for `state` and `why`; the caller verifies."""
    conditions = ["p.shop_id = :shop", *(_NEEDS[wanted] for wanted in _NEEDS if wanted in {state, why})]
    if seller_id is not None:
        conditions.append(_has_hold("h.shop_id = :shop AND h.seller_id = :seller"))
    fits = " AND ".join(conditions)
    among = next((orders for wanted, orders in _AMONG.items() if wanted in {state, why}), None)
    if among is None:
        found = f"SELECT order_id FROM payments AS p WHERE order_id > :after AND {fits}"
    else:
        # By key and in order, so that it stops at the limit and no plan walks all of the shop's orders.
        found = f"""
            SELECT order_id
            FROM (SELECT DISTINCT order_id FROM ({among} {FENCE}) AS every WHERE order_id > :after
                  ORDER BY order_id) AS among
            CROSS JOIN LATERAL (
                SELECT FROM payments AS p WHERE p.order_id = among.order_id AND {fits} LIMIT 1
            ) AS fitting
        """
    # Passed as a value so the planner sees how few payments remain.
    swept = read_swept(connection)
    values = {"shop": shop_id, "after": after, "limit": limit, "seller": seller_id, "swept": swept}
    return list(connection.scalars(text(f"{found} ORDER BY order_id LIMIT :limit"), values))


@dataclass(frozen=True, slots=True)
class ListedOrder:
    """An order's status; `next_release` is its earliest due time, ignoring other release conditions."""

    order: str
    state: OrderState
    waits_for: Why | None
    funded: bool
    amount: int
    currency: str
    next_release: datetime | None


def list_orders(
    connection: Connection,
    shop_id: ShopId,
    *,
    seller_id: SellerId | None,
    state: OrderState | None,
    why: Why | None,
    after: str,
    limit: int,
) -> list[ListedOrder]:
    """Return a shop's orders after the id `after` that are in `state` and wait for `why`, by id."""
    found: list[ListedOrder] = []
    while len(found) < limit:
        ids = find_order_ids(
            connection, shop_id, seller_id=seller_id, state=state, why=why, after=after, limit=_BATCH
        )
        statuses = find_order_statuses(connection, [(shop_id, order_id) for order_id in ids])
        for order_id in ids:
            one = statuses[shop_id, order_id]
            if state in {None, one.state} and why in {None, one.why}:
                due = min((h.release_at for h in one.holds if h.state is HoldState.HELD), default=None)
                found.append(
                    ListedOrder(
                        order_id, one.state, one.why, one.is_funded, one.amount_minor, one.currency, due
                    )
                )
        if len(ids) < _BATCH:
            break
        after = ids[-1]
    return found[:limit]


@dataclass(frozen=True, slots=True)
class OrderSearch:
    """Search criteria for orders. `reference` is compared ignoring case and spaces."""

    shop_id: ShopId | None = None
    buyer_id: str | None = None
    reference: str | None = None
    amount_minor: int | None = None
    currency: str | None = None
    since: datetime | None = None


@dataclass(frozen=True, slots=True)
class FoundOrder:
    """An order and its status; `amount` is in minor units."""

    shop: ShopId
    order: OrderId
    buyer: str
    reference: str
    amount: int
    currency: str
    received_at: datetime
    state: OrderState
    waits_for: Why | None


def find_orders(connection: Connection, search: OrderSearch, *, limit: int, offset: int) -> list[FoundOrder]:
    """Return the orders that match, the latest first. Only the reference and the time are indexed."""
    p = payments.c
    query = (
        select(
            p.shop_id.label("shop"),
            p.order_id.label("order"),
            p.buyer_id.label("buyer"),
            p.bank_reference.label("reference"),
            p.amount_minor.label("amount"),
            *(p.currency, p.received_at),
        )
        .where(*equal_to((p.shop_id, search.shop_id), (p.buyer_id, search.buyer_id)))
        .where(*equal_to((p.amount_minor, search.amount_minor), (p.currency, search.currency)))
        .order_by(p.received_at.desc(), p.payment_id)
        .limit(limit)
        .offset(offset)
    )
    if search.since is not None:
        query = query.where(p.received_at >= search.since)
    if search.reference is not None:
        key = comparable(search.reference)
        is_received = p.state == PaymentState.RECEIVED.value
        computed_key_matches = literal_column(comparable_sql("payments.bank_reference")) == key
        # One branch for each partial index. Orders of release 0.1.0 have no stored key.
        query = query.where(
            or_(
                and_(is_received, p.reference_key == key),
                and_(is_received, p.reference_key.is_(None), computed_key_matches),
                and_(p.state == PaymentState.REJECTED.value, computed_key_matches),
            )
        )
    rows = connection.execute(query).mappings().all()
    statuses = find_order_statuses(connection, [(row["shop"], row["order"]) for row in rows])
    return [
        FoundOrder(**row, state=status.state, waits_for=status.why)
        for row in rows
        for status in (statuses[row["shop"], row["order"]],)
    ]


def recent_since(connection: Connection) -> datetime:
    """Return the arrival time of the oldest of the last `RECENT_ORDERS` orders; the epoch if fewer exist."""
    arrival = payments.c.received_at
    oldest = connection.scalar(select(arrival).order_by(arrival.desc()).offset(RECENT_ORDERS - 1).limit(1))
    return oldest or datetime.fromtimestamp(0, UTC)
