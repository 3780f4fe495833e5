"""The console's lists of orders, sellers, withdrawals, refunds and disputes, each also as CSV."""

from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final

from sqlalchemy import Connection
from starlette.responses import Response

from holdfast.console.downloads import Download, read_period, read_shop
from holdfast.console.web import PageError, Visit, page
from holdfast.office.payouts.whereabouts import find_whereabouts
from holdfast.office.sellers.lists import SELLER_STATES, ListedSeller, read_seller_page, read_sellers
from ledger.states import HoldState
from workers.query.listing.exports import Export, Record
from workers.query.listing.lists import ListFilter
from workers.query.listing.paging import PAGE_SIZE, Page
from workers.query.records.disputes import DISPUTE_STATES, DISPUTES, Dispute
from workers.query.records.orders import ORDER_STATES, ORDERS
from workers.query.records.refunds import REFUND_STATES, REFUNDS, Refund
from workers.query.records.status import OrderStatus, ShownWithdrawal, WithdrawalStatus
from workers.query.records.withdrawals import WITHDRAWALS
from workers.shops.store import find_shop_ids


@dataclass(frozen=True, slots=True)
class _List[Listed]:
    """`dated` says what the period applies to. `columns` are the CSV's; those in `amounts` are money."""

    what: str
    dated: str
    states: Collection[str]
    page: Callable[[Connection, ListFilter, str | None, int], Page[Listed]]
    read: Callable[[Connection, ListFilter], Iterator[Listed]]
    columns: Mapping[str, Callable[[Listed], object]]
    amounts: Collection[str]

    def row(self, record: Listed) -> Record:
        row = {name: value_of(record) for name, value_of in self.columns.items()}
        return row | {"currency": row["currency"] or None}


_ORDERS: Final[_List[OrderStatus]] = _List(
    what="order",
    dated="Received",
    states=ORDER_STATES,
    page=ORDERS.latest,
    read=ORDERS.read,
    columns={
        "received_at": lambda order: order.received_at,
        "shop": lambda order: order.shop_id,
        "order_id": lambda order: order.order_id,
        "sellers": lambda order: order.seller_ids,
        "buyer": lambda order: order.buyer_id,
        "reference": lambda order: order.bank_reference,
        "state": lambda order: order.shown,
        "waits_for": lambda order: order.why,
        "reason": lambda order: order.reason,
        "funded_at": lambda order: order.funded_at,
        "amount": lambda order: order.amount_minor,
        "currency": lambda order: order.currency,
    },
    amounts={"amount"},
)
_SELLERS: Final[_List[ListedSeller]] = _List(
    what="seller",
    dated="Enrolled",
    states=SELLER_STATES,
    page=read_seller_page,
    read=read_sellers,
    columns={
        "shop": lambda seller: seller.shop_id,
        "seller": lambda seller: seller.seller_id,
        "state": lambda seller: seller.shown,
        "enrolled_at": lambda seller: seller.enrolled_at,
        "currency": lambda seller: seller.currency,
        "held": lambda seller: seller.held,
        "available": lambda seller: seller.available,
        "in_payout": lambda seller: seller.in_payout,
        "paid_out": lambda seller: seller.paid_out,
        "owed": lambda seller: seller.owed,
        "erased_at": lambda seller: seller.erased_at,
    },
    amounts={"held", "available", "in_payout", "paid_out", "owed"},
)
_WITHDRAWALS: Final[_List[WithdrawalStatus]] = _List(
    what="withdrawal",
    dated="Requested",
    states=tuple(ShownWithdrawal),
    page=WITHDRAWALS.latest,
    read=WITHDRAWALS.read,
    columns={
        "requested_at": lambda withdrawal: withdrawal.requested_at,
        "shop": lambda withdrawal: withdrawal.shop_id,
        "withdrawal_id": lambda withdrawal: withdrawal.withdrawal_id,
        "seller": lambda withdrawal: withdrawal.seller_id,
        "destination": lambda withdrawal: withdrawal.destination,
        "state": lambda withdrawal: withdrawal.shown,
        "reason": lambda withdrawal: withdrawal.reason,
        "end_to_end_id": lambda withdrawal: withdrawal.end_to_end_id,
        "settled_at": lambda withdrawal: withdrawal.settled_at,
        "amount": lambda withdrawal: withdrawal.amount_minor,
        "currency": lambda withdrawal: withdrawal.currency,
    },
    amounts={"amount"},
)
_REFUNDS: Final[_List[Refund]] = _List(
    what="refund",
    dated="Requested",
    states=REFUND_STATES,
    page=REFUNDS.latest,
    read=REFUNDS.read,
    columns={
        "requested_at": lambda refund: refund.requested_at,
        "shop": lambda refund: refund.shop_id,
        "refund_id": lambda refund: refund.refund_id,
        "origin": lambda refund: refund.origin,
        "order_id": lambda refund: refund.order_id,
        "sellers": lambda refund: refund.seller_ids,
        "state": lambda refund: refund.state,
        "reason": lambda refund: refund.reason,
        "end_to_end_id": lambda refund: refund.end_to_end_id,
        "ended_at": lambda refund: refund.ended_at,
        "amount": lambda refund: refund.amount_minor,
        "outstanding": lambda refund: refund.outstanding_minor,
        "currency": lambda refund: refund.currency,
    },
    amounts={"amount", "outstanding"},
)
_DISPUTES: Final[_List[Dispute]] = _List(
    what="dispute",
    dated="Opened",
    states=DISPUTE_STATES,
    page=DISPUTES.latest,
    read=DISPUTES.read,
    columns={
        "opened_at": lambda dispute: dispute.opened_at,
        "shop": lambda dispute: dispute.shop_id,
        "dispute_id": lambda dispute: dispute.dispute_id,
        "order_id": lambda dispute: dispute.order_id,
        "sellers": lambda dispute: dispute.seller_ids,
        "state": lambda dispute: dispute.shown,
        "reason": lambda dispute: dispute.reason,
        "complaint": lambda dispute: dispute.complaint,
        "resolved_at": lambda dispute: dispute.resolved_at,
        "frozen": lambda dispute: dispute.frozen_minor,
        "currency": lambda dispute: dispute.currency,
        "case_id": lambda dispute: dispute.case_id,
    },
    amounts={"frozen"},
)
LISTS: Final = (_ORDERS, _SELLERS, _WITHDRAWALS, _REFUNDS, _DISPUTES)


def _read_state(visit: Visit, name: str, what: str, states: Collection[str]) -> str | None:
    state = visit.query.get(name) or None
    if state is not None and state not in states:
        raise PageError(f"A {what} has no such state. Use one of: {', '.join(states)}.")
    return state


def _select(listed: _List[Any], visit: Visit) -> ListFilter:
    period = read_period(visit)
    return ListFilter(
        read_shop(visit),
        visit.query.get("seller", "").strip() or None,
        shown=_read_state(visit, "state", listed.what, listed.states),
        share_state=_read_state(visit, "share_state", "share", tuple(HoldState)),
        start=period.start,
        end=period.end,
        for_operators=True,
        overdue_seconds=visit.console.settings.dispute_alarm_seconds,
    )


def _show(listed: _List[Any], visit: Visit) -> Response:
    only = _select(listed, visit)
    with visit.reading() as connection:
        found = listed.page(connection, only, visit.query.get("after"), PAGE_SIZE)
        shops = find_shop_ids(connection)
        rows = [listed.row(record) | {"record": record} for record in found.items]
        whereabouts = find_whereabouts(connection, [row.get("end_to_end_id") for row in rows])
    return visit.render(
        "list",
        listed=listed,
        records=replace(found, items=rows),
        whereabouts=whereabouts,
        shops=shops,
        share_states=HoldState,
    )


def _download(listed: _List[Any], visit: Visit) -> Response:
    only = _select(listed, visit)

    def read(connection: Connection) -> Export:
        rows = map(listed.row, listed.read(connection, only))
        # Ids contain no spaces.
        records = (row | {"sellers": " ".join(row.get("sellers", ()))} for row in rows)
        return Export([*listed.columns], listed.amounts, records)

    filters = (only.shop or "all-shops", only.seller, only.share_state, only.shown, read_period(visit))
    return Download(visit, read, f"{listed.what}s", *filters, has_prose=True)


ROUTES: Final = tuple(
    page(f"/{listed.what}s{suffix}", partial(handle, listed))
    for listed in LISTS
    for suffix, handle in (("", _show), (".csv", _download))
)
