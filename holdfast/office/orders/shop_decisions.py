"""Books an event on a shop's behalf, under the rules that the shop's own event would meet."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from uuid import UUID

from pydantic import ValidationError
from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.command import Command
from accounting.amounts import Amount
from accounting.errors import BadUsage, CommandFailed
from accounting.journal.unit_of_work import UnitOfWork
from infra.messaging.ingress import InboundEvent
from ledger.ids import OrderId, SellerId, ShopId
from schemas.disputes import DisputeResolved, RefundRequested
from schemas.envelope import Envelope
from schemas.order_updates import OrderCancelled
from schemas.outgoing import OUTGOING, CancellationRejected, DisputeRejected, RefundRejected
from schemas.reasons import Reason
from workers.escrow.disputes import store
from workers.escrow.disputes.handlers import receive_round
from workers.escrow.disputes.working_set import NotHeldYet
from workers.payment.orders.store import find_order_currency


def lock_shares(connection: Connection, shop_id: ShopId, order_id: OrderId) -> None:
    """Lock an order and its holds, so that a release either precedes a proposal's preview or sees it."""
    orders = store.lock_orders(connection, [(shop_id, order_id)], exclusive=True)
    store.lock_holds_of(connection, [order.payment_id for order in orders.values()])


class DecisionForShop(Command):
    """Books the event that a shop would have sent, under the same rules. A repeat moves no money."""

    shop: fields.ShopArgument

    def _read_parts(
        self, connection: Connection, order: OrderId, parts: Mapping[SellerId, Amount]
    ) -> tuple[dict[SellerId, int], str]:
        """Return the sellers' amounts in minor units of the order's currency, and that currency."""
        currency = find_order_currency(connection, self.shop, order)
        if currency is None:
            raise CommandFailed(f"shop {self.shop} has no order {order}")
        return {seller: amount.minor_in(currency) for seller, amount in parts.items()}, currency

    def _send(
        self,
        work: UnitOfWork,
        key: UUID,
        data: RefundRequested | DisputeResolved | OrderCancelled,
        *,
        is_import: bool = False,
    ) -> None:
        try:
            receive_round(work, [as_event(self.shop, key, data)], is_import=is_import, by_operators=True)
        except NotHeldYet:
            raise CommandFailed(
                "the order is not held yet: wait for the escrow worker to hold it, then try again"
            ) from None


@contextmanager
def valid_event() -> Iterator[None]:
    """Turn a schema validation error in the block into `BadUsage`, naming the first invalid field."""
    try:
        yield
    except ValidationError as error:
        first = error.errors(include_input=False, include_url=False, include_context=False)[0]
        raise BadUsage(f"{'.'.join(map(str, first['loc']))}: {first['msg']}") from None


def describe_rejection(work: UnitOfWork) -> str:
    """Return the reason and detail of the rejection event that this unit of work would emit."""
    for event in work.events:
        answer = OUTGOING[event.type].model_validate_json(event.data)
        if isinstance(answer, DisputeRejected) and answer.reason == Reason.CONFLICTING_DUPLICATE:
            return (
                f"dispute {answer.dispute_id} is already resolved differently, and the first decision counts"
            )
        if isinstance(answer, RefundRejected | DisputeRejected | CancellationRejected):
            # The detail may begin with the event's field, which operators do not see.
            return f"{answer.reason}: {(answer.detail or '').removeprefix('refunds: ')}"
    return "the request conflicts with an earlier decision"


def as_event(
    shop_id: ShopId, key: UUID, data: RefundRequested | DisputeResolved | OrderCancelled
) -> InboundEvent:
    envelope = Envelope(key.hex, f"/shops/{shop_id}", data.TYPE, None)
    return InboundEvent(
        sender_id=shop_id, sender_active=True, envelope=envelope, data=data, content_hash=data.content_hash()
    )
