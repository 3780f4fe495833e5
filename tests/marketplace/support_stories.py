"""Support refunds buyers and resolves disputes, while the shop may be deciding the same complaints."""

import time
from datetime import datetime

from tests.marketplace import after_sale
from tests.marketplace.clock import DAY_SECONDS, days
from tests.marketplace.operators import Refused
from tests.marketplace.promises import Broken, Promise, require
from tests.marketplace.support import approve, propose_correction, propose_refund, propose_resolution

_REFUND = 20_00


async def _expect_refusal(order, decision, cause):
    try:
        await decision
    except Refused as refusal:
        require(cause in str(refusal), Promise.OPERATOR, f"the refusal lacks `{cause}`: {refusal}", order)
    else:
        raise Broken(Promise.SELLER, f"support's decision was not refused with `{cause}`", order)


async def _propose_before_the_release(new_cart):
    """If a slow machine lets the release come first, propose for another order before that is paid."""
    order = await new_cart()
    order.pay()
    await days(order.protection_days - 1)
    try:
        return order, await propose_refund(order, order.items[0], _REFUND)
    except Refused:
        await order.ends()
    order = await new_cart()
    proposal = await propose_refund(order, order.items[0], _REFUND)
    order.pay()
    return order, proposal


async def _outlast_the_period(order):
    """Wait until a day after the cart's other seller has been paid."""
    item, other = order.items
    await order.shop.event("hold.released", Promise.SELLER, order_id=order.id, seller_id=other.seller.id)
    await days(1)
    is_released = order.events("hold.released", seller_id=item.seller.id)
    require(not is_released, Promise.BUYER, "a share was released while its refund was proposed", order)


async def _is_approved_after_the_period(new_cart):
    order, proposal = await _propose_before_the_release(new_cart)
    await _outlast_the_period(order)
    await approve(order, proposal)
    after_sale.take_back(order, order.items[0], _REFUND)
    await order.ends()


async def _is_rejected_after_the_period(new_cart):
    order, proposal = await _propose_before_the_release(new_cart)
    await _outlast_the_period(order)
    await order.shop.world.operators.read("proposal", "reject", proposal, login="second")
    await order.ends()


async def _is_refunded_by_the_shop_meanwhile(new_cart):
    """That fails the proposal for the same seller, and not the one for the other."""
    order = await new_cart()
    item, other = order.items
    overtaken = await propose_refund(order, item, _REFUND)
    unaffected = await propose_refund(order, other, _REFUND)
    order.pay()
    await after_sale.refund_if_possible(order, item, _REFUND)
    await _expect_refusal(order, approve(order, overtaken), "refunded since")
    await approve(order, unaffected)
    after_sale.take_back(order, other, _REFUND)
    await order.ends()


async def _dispute_a_proposed_refund(order):
    """The buyer also complains to the shop, so support must resolve that dispute instead."""
    item = order.items[0]
    refund = await propose_refund(order, item, _REFUND)
    dispute = await after_sale.open_dispute(order, item)
    order.pay()
    await _expect_refusal(order, approve(order, refund), "dispute resolve")
    return dispute, await propose_resolution(order, dispute, item, _REFUND)


async def _is_resolved_by_support_first(new_cart):
    order = await new_cart()
    item = order.items[0]
    dispute, resolution = await _dispute_a_proposed_refund(order)
    await approve(order, resolution)
    after_sale.take_back(order, item, _REFUND)
    too_late = {"dispute_id": dispute, "refunds": item.part(2 * _REFUND)}
    await order.shop.send(order, "dispute.resolved", too_late, may=["conflicting_duplicate"])
    await order.ends()


async def _is_resolved_by_the_shop_first(new_cart):
    order = await new_cart()
    dispute, resolution = await _dispute_a_proposed_refund(order)
    await after_sale.uphold(order, dispute, order.items[0], 2 * _REFUND)
    await _expect_refusal(order, approve(order, resolution), "refunded since")
    await order.ends()


async def corrects_a_slip(order, meant):
    """The shop refunds a whole share instead of `meant`. Payouts resume before the correction is approved."""
    item = order.items[0]
    refund = order.shop.new_id("r")
    await order.report()
    async with order.shop.world.operators.pausing_payouts(order.shop):
        await order.send("refund.requested", refund_id=refund, refunds=item.part(item.price))
        order.pay()
        await order.funded()
        proposal = await propose_correction(order, refund, item, meant)
    await days(1)
    approved_at = time.time()
    await approve(order, proposal)
    after_sale.take_back(order, item, meant)
    await order.shop.event("refund.failed", order_id=order.id, corrected_amount=meant)
    hold = {"order_id": order.id, "seller_id": item.seller.id}
    released = await order.shop.event("hold.released", Promise.SELLER, **hold)
    held_seconds = datetime.fromisoformat(released["released_at"]).timestamp() - approved_at
    is_full = held_seconds >= order.protection_days * DAY_SECONDS
    require(is_full, Promise.BUYER, "a corrected share was released without a full new period", order)
    await order.ends()


# Each gets a function that reports an unpaid cart of two sellers.
SUPPORT_STORIES = (
    _is_approved_after_the_period,
    _is_rejected_after_the_period,
    _is_refunded_by_the_shop_meanwhile,
    _is_resolved_by_support_first,
    _is_resolved_by_the_shop_first,
)
