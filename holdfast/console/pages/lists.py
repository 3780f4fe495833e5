"""The console's lists of orders, sellers, withdrawals, refunds and disputes, each also as CSV."""

from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final, Generic, TypeVar

from sqlalchemy import Connection
from starlette.responses import Response

from holdfast.console.downloads import Download, read_period, read_shop
from holdfast.console.web import PageError, Visit, page
from ledger.states import HoldState
from workers.query.listing.exports import Export, Record
from workers.query.listing.lists import ListFilter
from workers.query.listing.paging import PAGE_SIZE, Page
from workers.query.records.disputes import DISPUTE_STATES, DISPUTES, Dispute
from workers.query.records.orders import ORDER_STATES, ORDERS
from workers.query.records.refunds import REFUND_STATES, REFUNDS, Refund
from workers.query.records.status import OrderStatus, ShownWithdrawal, WithdrawalStatus
from workers.query.records.withdrawals import WITHDRAWALS
from workers.query.sellers.seller_list import SELLER_STATES, ListedSeller, read_seller_page, read_sellers
from workers.shops.store import find_shop_ids

_Record = TypeVar("_Record")


@dataclass(frozen=True, slots=True)
class _List(Generic[_Record]):
    """`dated` says what the period applies to. `columns` are the CSV's; those in `amounts` are money."""

    what: str
    dated: str
    states: Collection[str]
    page: Callable[[Connection, ListFilter, str | None, int], Page[_Record]]
    read: Callable[[Connection, ListFilter], Iterator[_Record]]
    columns: Mapping[str, Callable[[_Record], object]]
    amounts: Collection[str]

    def row(self, record: _Record) -> Record:
        row = {name: value_of(record) for name, value_of in self.columns.items()}
        return row | {"currency": row["currency"] or None}


_ORDERS: Final[_List[OrderStatus]] = _List(
    what="order",
    dated="Received",
    states=ORDER_STATES,
    page=ORDERS.latest,
    read=ORDERS.read,
    columns={
        "received_at": lambda one: one.received_at,
        "shop": lambda one: one.shop_id,
        "order_id": lambda one: one.order_id,
        "sellers": lambda one: one.seller_ids,
        "buyer": lambda one: one.buyer_id,
        "reference": lambda one: one.bank_reference,
        "state": lambda one: one.shown,
        "waits_for": lambda one: one.why,
        "reason": lambda one: one.reason,
        "funded_at": lambda one: one.funded_at,
        "amount": lambda one: one.amount_minor,
        "currency": lambda one: one.currency,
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
        "shop": lambda one: one.shop_id,
        "seller": lambda one: one.seller_id,
        "state": lambda one: one.shown,
        "enrolled_at": lambda one: one.enrolled_at,
        "currency": lambda one: one.currency,
        "held": lambda one: one.held,
        "available": lambda one: one.available,
        "in_payout": lambda one: one.in_payout,
        "paid_out": lambda one: one.paid_out,
        "owed": lambda one: one.owed,
        "erased_at": lambda one: one.erased_at,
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
        "requested_at": lambda one: one.requested_at,
        "shop": lambda one: one.shop_id,
        "withdrawal_id": lambda one: one.withdrawal_id,
        "seller": lambda one: one.seller_id,
        "destination": lambda one: one.destination,
        "state": lambda one: one.shown,
        "reason": lambda one: one.reason,
        "end_to_end_id": lambda one: one.end_to_end_id,
        "settled_at": lambda one: one.settled_at,
        "amount": lambda one: one.amount_minor,
        "currency": lambda one: one.currency,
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
        "requested_at": lambda one: one.requested_at,
        "shop": lambda one: one.shop_id,
        "refund_id": lambda one: one.refund_id,
        "origin": lambda one: one.origin,
        "order_id": lambda one: one.order_id,
        "sellers": lambda one: one.seller_ids,
        "state": lambda one: one.state,
        "reason": lambda one: one.reason,
        "end_to_end_id": lambda one: one.end_to_end_id,
        "ended_at": lambda one: one.ended_at,
        "amount": lambda one: one.amount_minor,
        "outstanding": lambda one: one.outstanding_minor,
        "currency": lambda one: one.currency,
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
        "opened_at": lambda one: one.opened_at,
        "shop": lambda one: one.shop_id,
        "dispute_id": lambda one: one.dispute_id,
        "order_id": lambda one: one.order_id,
        "sellers": lambda one: one.seller_ids,
        "state": lambda one: one.shown,
        "reason": lambda one: one.reason,
        "complaint": lambda one: one.complaint,
        "resolved_at": lambda one: one.resolved_at,
        "frozen": lambda one: one.frozen_minor,
        "currency": lambda one: one.currency,
        "case_id": lambda one: one.case_id,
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
    rows = replace(found, items=[listed.row(one) | {"record": one} for one in found.items])
    return visit.render("list", listed=listed, records=rows, shops=shops, share_states=HoldState)


def _download(listed: _List[Any], visit: Visit) -> Response:
    only = _select(listed, visit)

    def read(connection: Connection) -> Export:
        rows = map(listed.row, listed.read(connection, only))
        # Ids contain no spaces.
        records = (one | {"sellers": " ".join(one.get("sellers", ()))} for one in rows)
        return Export([*listed.columns], listed.amounts, records)

    filters = (only.shop or "all-shops", only.seller, only.share_state, only.shown, read_period(visit))
    return Download(visit, read, f"{listed.what}s", *filters, has_prose=True)


ROUTES: Final = tuple(
    page(f"/{listed.what}s{suffix}", partial(handle, listed))
    for listed in LISTS
    for suffix, handle in (("", _show), (".csv", _download))
)
