"""What the buyer still pays for each part of an order, by which a shop decides what to ship."""

from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final
from uuid import UUID

from sqlalchemy import Connection, Row, text

from accounting.cards.case_store import find_cases
from accounting.cards.order_store import find_orders, find_outlooks
from accounting.cards.orders import CardOrder
from infra.postgres.arrays import uuid_array
from ledger.cards.cases import Case
from ledger.cards.outlook import Outlook, decide_kept
from ledger.ids import SellerId
from ledger.states import HoldState
from ledger.waiting import OrderState
from workers.query.listing.filters import by_ids_sql
from workers.query.records.status import OrderStatus

_OF_ORDER: Final = "(shop_id, order_id) = (h.shop_id, h.order_id)"
_HOLDS: Final = text(f"""
    SELECT h.hold_id,
           h.taken_back_minor + (
               SELECT CAST(coalesce(sum(amount_minor + fee_minor), 0) AS bigint) FROM claims
               WHERE hold_id = h.hold_id AND cause = 'chargeback' AND returned_at IS NULL
           ) AS charged_back_minor,
           h.state = 'frozen' AND EXISTS (
               SELECT FROM disputes AS d JOIN dispute_holds AS named USING (dispute_key)
               WHERE {_OF_ORDER} AND d.state = 'open' AND d.case_id IS NULL AND named.hold_id = h.hold_id
           ) AS is_disputed
    FROM {by_ids_sql("holds", "h", "payment_id")}
""")


def find_kept(connection: Connection, orders: Collection[OrderStatus]) -> dict[UUID, int]:
    """
    Return the amount for each hold, in minor units.

    Orders without a notice or a partial chargeback need no query, and any number of others need six.
    """
    reduced = [order.payment_id for order in orders if order.has_notices or order.has_partial_chargeback]
    facts = connection.execute(_HOLDS, {"ids": uuid_array(reduced)}).all() if reduced else ()
    of_hold = {row.hold_id: row for row in facts}
    projected = [
        order.payment_id
        for order in orders
        if order.provider and (order.has_notices or order.awaits_allocation)
    ]
    cards = find_orders(connection, projected) if projected else {}
    cases = find_cases(connection, cards) if cards else {}
    outlooks = find_outlooks(connection, cards) if cards else {}
    kept: dict[UUID, int] = {}
    for order in orders:
        card = cards.get(order.payment_id)
        if order.state is OrderState.CANCELLED or not order.holds:
            amounts: Mapping[SellerId, int] = {}
        elif card and (card.totals.is_paid or not order.is_charged_back):
            amounts = _project(card, cases.get(order.payment_id, ()), outlooks[order.payment_id])
        else:
            amounts = _read_booked(order, of_hold)
        for hold in order.holds:
            row = of_hold.get(hold.hold_id)
            # A `dispute.opened` has no amount, so it puts the whole part in doubt.
            is_disputed = row.is_disputed if row else hold.state is HoldState.FROZEN
            kept[hold.hold_id] = 0 if is_disputed else max(0, amounts.get(hold.seller_id, 0))
    return kept


def _read_booked(order: OrderStatus, of_hold: Mapping[UUID, Row[Any]]) -> dict[SellerId, int]:
    """A card is charged before its order is reported; a transfer may never come."""
    if order.is_charged_back or not (order.provider or order.is_funded or order.is_backed):
        return {}
    kept_minor = {}
    for hold in order.holds:
        row = of_hold.get(hold.hold_id)
        charged_back_minor = row.charged_back_minor if row else 0
        kept_minor[hold.seller_id] = hold.amount_minor - hold.refunded_minor - charged_back_minor
    return kept_minor


def _project(card: CardOrder, cases: Sequence[Case], outlook: Outlook) -> dict[SellerId, int]:
    applied = decide_kept(card.with_cases(card.requested_cases), outlook)
    if tuple(cases) == card.requested_cases:
        return applied
    reported = decide_kept(card.with_cases(cases), outlook)
    # A notice that waits may come from a stolen key, so it can only lower an amount.
    return {seller_id: min(kept_minor, applied[seller_id]) for seller_id, kept_minor in reported.items()}
