"""Card cases whose webhooks come in a fixed sequence. Each story gets a new cart of 60.00 and 40.00."""

from tests.marketplace import after_sale, paying
from tests.marketplace.cases import Case
from tests.marketplace.clock import days
from tests.marketplace.promises import Promise, money, require

NOTICE_STORIES = []


def _story(play):
    NOTICE_STORIES.append(play)
    return play


async def _pay_and_release(order, item):
    """Pay, and wait until the item's seller has the money, which no case of another seller may delay."""
    order.pay()
    await order.shop.event("hold.released", Promise.SELLER, order_id=order.id, seller_id=item.seller.id)


@_story
async def wins_a_dispute_that_outlasts_the_period(order, a, b):
    case = Case(order, 30_00, a)
    quiet = order.shop.world.quiet
    await order.report()
    await case.pass_on(opened := case.webhook("dispute open"))
    await _pay_and_release(order, b)
    case.deduct("chargeback")
    a.deducted_for_now = case.amount
    await quiet.passed()
    await case.pass_on(case.webhook("dispute won", names_seller=False))
    await case.pass_on(opened)
    await quiet.passed()
    case.reverse("chargeback")
    a.deducted_for_now = 0


@_story
async def learns_the_seller_from_an_overtaken_webhook(order, _a, b):
    await order.sell()
    case = Case(order, b.price, b)
    opened = case.webhook("dispute open")
    case.deduct("chargeback")
    b.kept = 0
    await case.pass_on(case.webhook("dispute lost", names_seller=False))
    await order.shop.world.quiet.passed()
    await case.pass_on(opened)


@_story
async def hears_only_that_a_dispute_is_lost_and_long_before_its_line(order, a, b):
    case = Case(order, 25_00, a)
    case.webhook("dispute open")
    await order.report()
    await case.pass_on(case.webhook("dispute lost"))
    await _pay_and_release(order, b)
    await days(1)
    case.deduct("chargeback")
    a.kept -= case.amount


@_story
async def gets_an_inquiry_before_the_order_is_reported(order, a, b):
    case = Case(order, a.price, a)
    await case.pass_on(case.webhook("inquiry open"))
    await order.report()
    await _pay_and_release(order, b)
    await order.shop.world.quiet.passed()
    await case.pass_on(case.webhook("inquiry ended"))


@_story
async def has_a_dispute_end_without_a_deduction(order, a, b):
    case = Case(order, b.price, b)
    await order.report()
    await case.pass_on(case.webhook("dispute open"))
    await _pay_and_release(order, a)
    await case.pass_on(case.webhook("dispute ended"))


@_story
async def has_a_dashboard_refund_fail(order, a, b):
    case = Case(order, 30_00, a)
    await order.report()
    await case.pass_on(refunded := case.webhook("refund refunded"))
    await _pay_and_release(order, b)
    case.deduct("refund")
    a.deducted_for_now = case.amount
    await order.shop.world.quiet.passed()
    case.reverse("refund")
    a.deducted_for_now = 0
    await case.pass_on(case.webhook("refund failed"))
    await case.pass_on(refunded)


@_story
async def has_its_own_refund_announced_long_before_its_line(order, a, _b):
    await order.report()
    await order.send("refund.requested", refund_id=order.shop.new_id("r"), refunds=a.part(30_00))
    a.kept -= 30_00
    case = Case(order, 30_00)
    await case.pass_on(case.webhook("refund refunded"))
    await _pay_and_release(order, a)
    case.deduct("refund")


@_story
async def refunds_a_surplus(order, _a, _b):
    await order.report()
    order.shop.provider.charge(order, order.amount + 3_50)
    case = Case(order, 3_50)
    case.deduct("refund")
    await case.pass_on(case.webhook("refund refunded"))


@_story
async def refunds_a_payment_that_has_no_order(order, _a, _b):
    await order.report()
    order.pay()
    await paying.charge_again_and_refund(order)


@_story
async def has_a_refunded_item_charged_back(order, a, _b):
    await order.sell()
    is_declared = await after_sale.refund_if_possible(order, a, a.price)
    require(not is_declared, Promise.SHOP, "a refund was accepted after the release", order)
    await after_sale.charge_back_a_refunded_item(order, a, a.price)


async def _sell_and_return(order, case, state):
    """Announce a case after the release, and check that its seller cannot withdraw what it will take."""
    await order.sell()
    await case.pass_on(case.webhook(state))
    balance = await case.item.seller.balance()
    # A payout that was accepted earlier may have taken the money.
    due = min(balance["available"], case.item.less_commission(case.amount) - order.roundings)
    message = f"{money(balance['held_back'])} is held back for {case.id} of {money(case.amount)}"
    require(balance["held_back"] >= due, Promise.EVERYONE, message, order)


@_story
async def has_an_item_returned_after_the_release(order, _a, b):
    case = Case(order, b.price, b)
    await _sell_and_return(order, case, "refund refunded")
    await days(2)
    case.deduct("refund")
    b.kept -= case.amount
    b.refunded_late += case.amount


@_story
async def wins_a_dispute_that_began_after_the_release(order, a, _b):
    case = Case(order, 30_00, a)
    await _sell_and_return(order, case, "dispute open")
    await days(2)
    await case.pass_on(case.webhook("dispute won"))


async def _lose_naming_nobody(case):
    """Lose a dispute, and pass on Stripe's webhook as it is; return the same webhook with its seller."""
    case.deduct("chargeback")
    case.item.kept -= case.amount
    await case.pass_on(case.webhook("dispute lost", names_seller=False))
    warning = case.notices[-1].answer.data.get("warning", "")
    require("names no seller" in warning, Promise.SHOP, "a loss named nobody, without a warning", case.order)
    return case.webhook("dispute lost")


async def _check_frozen_beyond_the_period(order):
    await order.shop.event("loss.unassigned", order_id=order.id)
    await days(order.shop.terms.delivery_days + order.protection_days + 1)
    await order.shop.world.quiet.passed()
    message = "a hold was released while a loss named nobody"
    require(not order.events("hold.released"), Promise.SELLER, message, order)


@_story
async def names_the_seller_of_a_loss_after_the_period(order, _a, b):
    await order.report()
    order.pay()
    case = Case(order, b.price, b)
    named = await _lose_naming_nobody(case)
    await _check_frozen_beyond_the_period(order)
    await case.pass_on(named)


@_story
async def lets_all_sellers_share_a_refund(order, a, b):
    await order.report()
    order.pay()
    case = Case(order, 10_00)
    case.deduct("refund")
    await case.pass_on(case.webhook("refund refunded"))
    await _check_frozen_beyond_the_period(order)
    for item, share in ((a, 6_00), (b, 4_00)):
        item.kept -= share
        item.refunded_late += share
    await case.let_all_share()


@_story
async def leaves_it_to_operators_to_name_the_seller_after_the_release(order, _a, b):
    await order.sell()
    case = Case(order, b.price, b)
    await _lose_naming_nobody(case)
    await order.shop.world.quiet.passed()
    order.shop.world.operators.unnamed_losses[order.shop.id, order.id] = case
    await order.shop.event("loss.accepted", Promise.SELLER, order_id=order.id)
    b.unnamed = 0
