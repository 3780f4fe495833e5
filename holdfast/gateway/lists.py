"""The fields and cursors of a shop's lists. Records are read as shops get them, without a silent freeze."""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final
from uuid import UUID

from holdfast.gateway import resources
from holdfast.gateway.problems import invalid
from holdfast.gateway.resources import ListPage, ListQuery
from ledger.ids import ShopId
from workers.query.listing.lists import BoundedScan, ListFilter, Listing
from workers.query.records import disputes, orders, refunds, withdrawals
from workers.query.records.status import HoldStatus, OrderStatus, WithdrawalStatus
from workers.query.service.decisions import read_cursor, write_cursor
from workers.query.service.snapshots import Snapshot
from workers.refusals import Refused

_NEVER: Final = datetime.max.replace(tzinfo=UTC)


@dataclass(frozen=True, slots=True)
class ShopList[Record]:
    page: type[ListPage]
    records: Listing[Record]
    describe: Callable[[Record], dict[str, object]]

    def read(self, snapshot: Snapshot, shop_id: ShopId, query: ListQuery) -> ListPage:
        """Return a page; raises `Problem` if the cursor is not one of this list."""
        states = query.model_dump(include={"state", "share_state", "awaits"})
        only = ListFilter(shop_id, query.seller_id, start=query.from_, end=query.to, **states)
        after = self._read_cursor(query.cursor) if query.cursor else None
        found = self.records.page(snapshot.connection, only, BoundedScan(), after, query.limit)
        items = [
            self.describe(record) | {"created_at": at}
            for record, (at, _) in zip(found.records, found.keys, strict=True)
        ]
        cursor = found.next and write_cursor(found.next[0], (self.page.__name__, found.next[1].hex))
        return self.page.model_validate({"as_of": snapshot.as_of, "items": items, "next": cursor})

    def _read_cursor(self, given: str) -> tuple[datetime, UUID]:
        problem = invalid("cursor: is not the `next` of a page of this list")
        cursor = read_cursor(given, parts=2, now=_NEVER)
        if isinstance(cursor, Refused) or cursor.after[0] != self.page.__name__:
            raise problem
        try:
            return cursor.as_of.astimezone(UTC), UUID(cursor.after[1])
        except ValueError, OverflowError:
            raise problem from None


def _describe_order(order: OrderStatus) -> dict[str, object]:
    return {
        "order_id": order.order_id,
        "state": order.state,
        "buyer_id": order.buyer_id,
        "bank_reference": order.bank_reference,
        "amount": order.amount_minor,
        "currency": order.currency,
        "funded": order.is_funded,
        "why": order.why,
        "reason": order.reason,
        "shares": [_describe_share(hold) for hold in order.holds],
    }


def _describe_share(hold: HoldStatus) -> dict[str, object]:
    return {
        "seller_id": hold.seller_id,
        "amount": hold.amount_minor,
        "refunded": hold.refunded_minor,
        "release_at": hold.release_at,
        "awaits_delivery": hold.awaits_delivery,
        "state": hold.state,
    }


def _describe_withdrawal(withdrawal: WithdrawalStatus) -> dict[str, object]:
    return {
        "withdrawal_id": withdrawal.withdrawal_id,
        "state": withdrawal.state,
        "seller_id": withdrawal.seller_id,
        "destination_id": withdrawal.destination_id,
        "amount": withdrawal.amount_minor,
        "currency": withdrawal.currency,
        "schedule_id": withdrawal.schedule_id,
        "end_to_end_id": withdrawal.end_to_end_id,
        "why": withdrawal.why,
        "until": withdrawal.until,
        "bank_reason": withdrawal.bank_reason,
    }


def _describe_refund(refund: refunds.Refund) -> dict[str, object]:
    return {
        "refund_id": refund.refund_id,
        "state": refund.state,
        "origin": refund.origin,
        "order_id": refund.order_id,
        "seller_ids": refund.seller_ids,
        "amount": refund.amount_minor,
        "corrected_amount": refund.corrected_minor,
        "outstanding": refund.outstanding_minor,
        "currency": refund.currency,
        "end_to_end_id": refund.end_to_end_id,
        "reason": refund.reason,
        "ended_at": refund.ended_at,
    }


def describe_dispute(dispute: disputes.Dispute) -> dict[str, object]:
    return {
        "dispute_id": dispute.dispute_id,
        "state": dispute.state,
        "order_id": dispute.order_id,
        "seller_ids": dispute.seller_ids,
        "complaint": dispute.complaint,
        "case_id": dispute.case_id,
        "frozen": dispute.frozen_minor,
        "currency": dispute.currency,
        "reason": dispute.reason,
        "resolved_at": dispute.resolved_at,
    }


ORDERS: Final = ShopList(resources.OrderPage, orders.ORDERS, _describe_order)
WITHDRAWALS: Final = ShopList(resources.WithdrawalPage, withdrawals.WITHDRAWALS, _describe_withdrawal)
REFUNDS: Final = ShopList(resources.RefundPage, refunds.REFUNDS, _describe_refund)
DISPUTES: Final = ShopList(resources.DisputePage, disputes.DISPUTES, describe_dispute)
