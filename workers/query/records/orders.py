"""The list of orders."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict
from datetime import UTC, datetime
from typing import Any, ClassVar, Final

from sqlalchemy import Connection, select, text

from accounting.facts import awaits_delivery_sql, is_open_hold_sql, is_unfunded_sql
from accounting.reconciliation.open_transfers import is_open_refund_sql
from accounting.reconciliation.reversal_store import awaits_debit_sql
from accounting.reconciliation.settlement_store import awaits_cover_sql, has_line_in_review_sql
from infra.postgres.lookups import FENCE
from infra.postgres.references import comparable_sql
from infra.postgres.tables import payments
from ledger.references import comparable
from ledger.states import HoldState
from ledger.waiting import OrderState, Why
from workers.escrow.holds.release_conditions_store import funding_sql, is_backed_sql
from workers.escrow.interruptions.store import due_at_sql
from workers.query.listing.filters import in_any_shop_sql
from workers.query.listing.lists import Filter, Index, Key, ListFilter, Listing, NextKeys
from workers.query.records.status import OrderStatus, ShownOrder, load_orders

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
_AMONG: Final[Mapping[str | None, str]] = {
    Why.DISPUTED: _of_shop("holds", "state = 'frozen'"),
    Why.EXPOSURE: _of_shop("holds", "awaits_room AND state = 'held'"),
    OrderState.RECEIVED: _UNHELD,
    OrderState.REJECTED: _of_shop("payments", "state = 'rejected'"),
    OrderState.CANCELLED: _of_shop("payments", "cancelled_at IS NOT NULL"),
    OrderState.REFUNDED: _of_shop("holds", "state = 'refunded'"),
    OrderState.PARTLY_RELEASED: _open(_BESIDE_RELEASED),
    Why.DELIVERY: _open(awaits_delivery_sql("h")),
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
_NEEDS: Final[Mapping[str | None, str]] = {
    OrderState.PARTLY_RELEASED: _IS_RELEASED,
    OrderState.RELEASED: _IS_RELEASED,
    Why.NO_CREDIT: _LACKS_CREDIT,
    Why.OTHER_AMOUNT: f"{_LACKS_CREDIT} AND {_CREDIT_UNMATCHED}",
    Why.PROVIDER_FEE: awaits_cover_sql("p"),
    Why.PROVIDER_DEDUCTION: awaits_cover_sql("p"),
    Why.CHARGED_BACK: "p.charged_back_at IS NOT NULL",
    Why.BANK_DEBIT: awaits_debit_sql("p"),
    Why.DELIVERY: _has_hold(awaits_delivery_sql("h")),
    Why.SELLER_FROZEN: _has_hold(
        "h.seller_id IN (SELECT seller_id FROM seller_freezes WHERE ended_at IS NULL)"
    ),
    Why.PEOPLE: f"""(
        NOT {_has_hold("true")} OR {_CREDIT_UNMATCHED}
        OR {_has_hold("h.refunded_minor > 0 OR h.release_at < statement_timestamp()")})""",
    Why.PERIOD: _has_hold(f"{_IS_NOT_DUE} AND {is_backed_sql('h', 'p', 's')}"),
}


def _candidates(wanted: OrderState | Why) -> str:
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


def _has_share(condition: str, fence: str = "") -> str:
    return f"EXISTS (SELECT FROM holds AS h WHERE h.payment_id = p.payment_id AND {condition} {fence})"


def _has_refund(condition: str) -> str:
    return f"p.payment_id IN (SELECT unnest(ARRAY(SELECT payment_id FROM refunds AS r WHERE {condition})))"


_RETURNED: Final = _has_share("h.state = 'refunded'")
# A necessary condition of each shown state, on a payment `p`; the record decides.
ORDER_STATES: Final[Mapping[str, str]] = {
    ShownOrder.UNPAID: _candidates(Why.NO_CREDIT),
    ShownOrder.RECEIVED: _candidates(OrderState.RECEIVED),
    ShownOrder.HELD: _has_share(is_open_hold_sql("h")),
    ShownOrder.AWAITING_DELIVERY: _candidates(Why.DELIVERY),
    ShownOrder.DISPUTED: _candidates(Why.DISPUTED),
    ShownOrder.FROZEN_FOR_REFUND: _candidates(Why.DISPUTED),
    ShownOrder.PARTLY_RELEASED: _candidates(OrderState.PARTLY_RELEASED),
    ShownOrder.RELEASED: _candidates(OrderState.RELEASED),
    ShownOrder.REFUNDING: _has_refund(is_open_refund_sql("r")),
    ShownOrder.REFUND_FAILED: _has_refund("r.state = 'failed'"),
    ShownOrder.REFUNDED: _RETURNED,
    ShownOrder.CHARGED_BACK: f"(p.charged_back_at IS NOT NULL OR {_RETURNED})",
    ShownOrder.CANCELLED: "p.cancelled_at IS NOT NULL",
    ShownOrder.REJECTED: "p.state = 'rejected'",
}
# An order in this state, or with this `share_state`, has a hold in one of these. A disputed share is held.
_HOLD_STATES: Final[Mapping[str | None, Sequence[HoldState]]] = {
    None: tuple(HoldState),
    **{state: (state,) for state in HoldState},
    **dict.fromkeys([OrderState.HELD, OrderState.PARTLY_RELEASED], (HoldState.HELD, HoldState.FROZEN)),
    **dict.fromkeys([OrderState.RECEIVED, OrderState.REJECTED], ()),
}
_PAYMENTS: Final = Index("payments", "received_at", "payment_id")
_HOLDS: Final = Index("holds", "held_at", "payment_id")
# One branch for each partial index. Orders of release 0.1.0 have no stored key.
_HAS_REFERENCE: Final = f"""(
    p.state = 'received' AND p.reference_key = :reference
    OR p.state = 'received' AND p.reference_key IS NULL AND {comparable_sql("p.bank_reference")} = :reference
    OR p.state = 'rejected' AND {comparable_sql("p.bank_reference")} = :reference)"""
# The overdue scan found all earlier payments held.
_SWEPT: Final = text("SELECT coalesce(max(settled_until), 'epoch') FROM sweep_marks WHERE what = 'payments'")


def _is_in(state: str | None) -> str:
    return f"h.state = ANY('{{{','.join(_HOLD_STATES[state])}}}')"


def _filter(connection: Connection, only: ListFilter, fence: str) -> Filter[OrderStatus]:
    """Of a search's filters, only the reference and the time are indexed."""
    conditions = only.given(
        shown=ORDER_STATES[only.shown] if only.shown else "",
        why=_NEEDS.get(only.why, "true"),
        buyer="p.buyer_id = :buyer",
        reference=_HAS_REFERENCE,
        amount="p.amount_minor = :amount",
        currency="p.currency = :currency",
    )
    if share := only.given(
        seller="h.seller_id = :seller",
        share_state=_is_in(only.share_state),
        awaits=f"{is_open_hold_sql('h')} AND {awaits_delivery_sql('h')}",
    ):
        by_index = [] if fence else only.given(shop="h.shop_id = :shop") or [in_any_shop_sql("h")]
        conditions.append(_has_share(" AND ".join(by_index + share), fence))
    if only.state == OrderState.PARTLY_RELEASED:
        conditions.append(_has_share(_is_in(HoldState.RELEASED), fence))
    if only.state and _HOLD_STATES[only.state]:
        conditions.append(_has_share(_is_in(only.state), fence))
    values = {
        "reference": only.reference and comparable(only.reference),
        # Passed as a value so the planner sees how few payments remain. A shop's page does not need it.
        "swept": None if fence else connection.scalar(_SWEPT),
    }

    def keep(order: OrderStatus) -> bool:
        return (
            only.state in {None, order.state}
            and only.shown in {None, order.shown}
            and only.why in {None, order.why}
        )

    return Filter(conditions, _ranges(only), keep if only.state or only.shown or only.why else None, values)


def _ranges(only: ListFilter) -> list[Index]:
    # A rejected order has no holds, and so no shares.
    share_state = only.share_state or (HoldState.HELD if only.awaits else None)
    rejected = [] if only.seller or share_state else _PAYMENTS.by_state([OrderState.REJECTED])
    if only.state == OrderState.REJECTED:
        return rejected
    held = [_HOLDS] if only.seller else _HOLDS.by_state(_HOLD_STATES[share_state or only.state])
    return held if only.state else held + rejected


ORDERS: Final = Listing(_PAYMENTS, "p", _filter, load_orders)


class ByOrderId:
    """One shop's orders by id; a key is the order's id alone."""

    fence: ClassVar[str] = ""

    def select(
        self,
        connection: Connection,
        _listing: Listing[Any],
        wanted: Filter[Any],
        only: ListFilter,
        after: Key | None,
    ) -> Iterator[NextKeys]:
        fits = " AND ".join(["p.shop_id = :shop", *wanted.conditions])
        share = Why.DISPUTED if only.share_state == HoldState.FROZEN else only.share_state
        found = f"SELECT payment_id, order_id FROM payments AS p WHERE order_id > :after AND {fits}"
        if among := next(
            (sql for state, sql in _AMONG.items() if state in {only.state, only.why, share}), None
        ):
            # By key and in order, so that it stops at the limit and no plan walks all of the shop's orders.
            found = f"""
                SELECT payment_id, order_id
                FROM (SELECT DISTINCT order_id FROM ({among} {FENCE}) AS every WHERE order_id > :after
                      ORDER BY order_id) AS among
                CROSS JOIN LATERAL (
                    SELECT payment_id FROM payments AS p WHERE p.order_id = among.order_id AND {fits} LIMIT 1
                ) AS fitting
            """
        query = text(f"{found} ORDER BY order_id LIMIT {_BATCH}")
        values = {**asdict(only), **wanted.values, "after": after[0] if after else ""}
        while True:
            rows = connection.execute(query, values).all()
            yield NextKeys({row.payment_id: (row.order_id,) for row in rows})
            if len(rows) < _BATCH:
                return
            values["after"] = rows[-1].order_id


def recent_since(connection: Connection) -> datetime:
    """Return the arrival time of the oldest of the last `RECENT_ORDERS` orders; the epoch if fewer exist."""
    arrival = payments.c.received_at
    oldest = connection.scalar(select(arrival).order_by(arrival.desc()).offset(RECENT_ORDERS - 1).limit(1))
    return oldest or datetime.fromtimestamp(0, UTC)
