"""Parcels that are never sent, untracked or late. The shop reports only orders, deliveries and disputes."""

from tests.marketplace import after_sale
from tests.marketplace.clock import days, until
from tests.marketplace.promises import Promise, require


async def _complain(order):
    """The buyer gets everything back, unless a slow machine has made the complaint late."""
    [item] = order.items
    if dispute := await after_sale.open_dispute(order, item):
        await after_sale.uphold(order, dispute, item, item.price)


async def _outlast_the_deadline(order):
    """Wait until the shop and operators are told, and for longer than a period after that."""
    order.pay()
    await order.shop.event("delivery.overdue", Promise.SHOP, order_id=order.id)
    todo_list = order.shop.world.runbook.todo_list

    async def is_listed():
        return any(order.id in case.text for case in await todo_list.cases("deliveries"))

    await until(is_listed, f"a to-do item for the delivery of {order.id}")
    await days(order.protection_days + 1)
    require(not order.events("hold.released"), Promise.BUYER, "it was released without a delivery", order)


async def _is_never_sent(order):
    await _outlast_the_deadline(order)
    await _complain(order)
    require(not order.items[0].kept, Promise.BUYER, "the buyer has paid for nothing", order)


async def _is_untracked(order):
    """The shop asks the buyer, who has had it all along."""
    await _outlast_the_deadline(order)
    await order.deliver()


async def _comes_late_and_broken(order):
    await _outlast_the_deadline(order)
    await order.deliver()
    await days(1)
    await _complain(order)


async def _comes_before_the_money(order):
    await order.deliver()
    await days(order.protection_days + 1)
    order.pay()


PARCEL_STORIES = (_is_never_sent, _is_untracked, _comes_late_and_broken, _comes_before_the_money)
