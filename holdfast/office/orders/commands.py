"""`order cancel`: cancel an unpaid order for its shop."""

from typing import Annotated

from accounting.actions import fields
from accounting.actions.context import Context
from accounting.actions.fields import Argument
from accounting.actions.policy import Approval, Policy
from accounting.actions.result import Result
from accounting.errors import CommandFailed
from holdfast.office.orders.actions import ORDER_CANCELLED
from holdfast.office.orders.shop_decisions import (
    DecisionForShop,
    describe_rejection,
)
from ledger.ids import order_closed_id
from schemas.order_updates import OrderCancelled
from schemas.outgoing import CancellationRejected


class CancelOrder(DecisionForShop):
    """
    Cancel an order that was never paid, or whose whole payment was reversed.

    Its open holds, disputes and unpaid refunds end, and the shop gets order.closed. Holds that are already
    released stay as they are. A payment that arrives later stays in suspense.
    """

    policy = Policy("order cancel", Approval.TWO, "deciding on behalf of a shop")
    example = "acme o-1 --why 'ticket 4711'"
    button = "cancel the order"

    order: Annotated[fields.Order, Argument("ORDER", "The order's id.")]
    why: fields.RequiredWhyOption

    def execute(self, context: Context) -> Result:
        work = context.work
        shop = self.shop
        order = self.order
        context.require_shop(shop)
        self._send(work, order_closed_id(shop, order), OrderCancelled(order_id=order))
        if any(event.type == CancellationRejected.TYPE for event in work.events):
            raise CommandFailed(f"cannot cancel order {order}: {describe_rejection(work)}")
        context.record(ORDER_CANCELLED, f"{shop}/{order}")
        return Result(
            {"shop": shop, "order": order, "state": "cancelled"}, f"order {order} of shop {shop} is cancelled"
        )
