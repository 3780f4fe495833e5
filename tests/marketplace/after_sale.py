"""What buyers do after paying, and what the guides tell their shop to send."""

import asyncio
from functools import partial

from tests.marketplace import paying, support
from tests.marketplace.behaviours import Behaviours
from tests.marketplace.cases import Case
from tests.marketplace.clock import days, until
from tests.marketplace.operators import Refused
from tests.marketplace.promises import Promise, require

AFTER_SALE = Behaviours()
_ONE_CREDIT = (
    paying.pays_exactly,
    paying.pays_before_the_order_is_reported,
    paying.pays_late,
    paying.leaves_out_the_reference,
)


@AFTER_SALE.add(900)
async def keeps_everything(order):
    pass


@AFTER_SALE.add(50)
async def returns_an_item(order):
    await _within_the_period(order)
    returned = _return(order)
    if not await _is_decided_by_support(order, partial(support.propose_refund, order), *returned):
        await refund_if_possible(order, *returned)


@AFTER_SALE.add(15)
async def returns_an_item_after_the_release(order):
    await order.released()
    await days(order.rng.uniform(0, 4))
    await refund_if_possible(order, *_return(order))


@AFTER_SALE.add(1, method="transfer", after=(*_ONE_CREDIT, paying.pays_in_parts, paying.pays_short))
async def has_a_refund_bounce(order):
    order.buyer.fates.append(order.rng.choice(("rejected", "returned")))
    if await refund_if_possible(order, *_return(order)):
        await until(lambda: not order.buyer.fates, "the refund in a payment file")
        await order.shop.event("refund.failed", order_id=order.id)


@AFTER_SALE.add(1, method="card")
async def has_a_card_refund_fail(order):
    item, amount, article = _return(order)
    is_declared = await refund_if_possible(order, item, amount, article)
    await days(order.rng.uniform(1, 3))
    if order.has_notices:
        order.cases[-1].reverse("refund")
        order.cases[-1].announce("refund failed")
    else:
        order.shop.provider.report("refund_reversal", amount, order)
    item.deducted_for_now = 0 if is_declared else -amount
    await days(order.rng.uniform(0, 2))
    item.deducted_for_now = 0
    _refund_card(order, amount, None if is_declared else item)


@AFTER_SALE.add(10)
async def disputes_an_item(order):
    await _within_the_period(order)
    item, amount, article = _return(order)
    if dispute := await open_dispute(order, item):
        await days(order.rng.uniform(0, 4))
        propose = partial(support.propose_resolution, order, dispute)
        if order.rng.random() >= 0.6:
            await resolve(order, dispute, [])
        elif not await _is_decided_by_support(order, propose, item, amount, article):
            await uphold(order, dispute, item, amount, article)


@AFTER_SALE.add(1)
async def disputes_and_the_shop_never_decides(order):
    item, _ = _complaint(order)
    if dispute := await open_dispute(order, item):
        order.shop.world.operators.abandoned_disputes.add((order.shop.id, dispute))


@AFTER_SALE.add(5, method="card")
async def is_refunded_in_the_dashboard(order):
    await days(order.rng.uniform(0, 2 * order.protection_days))
    item, amount, article = _return(order)
    if order.has_notices:
        await _refund_undeclared(order, item, amount)
        return
    take_back(order, item, amount)
    item.unnamed = amount
    await days(order.rng.uniform(0, 2))
    item.unnamed = 0
    if not await _request_refund(order, item, amount, article):
        await _assign_refund(order, item, amount)


@AFTER_SALE.add(4, method="card")
async def charges_back(order):
    await days(order.rng.uniform(0, 2 * order.protection_days))
    await charge_back(order, *_complaint(order), is_upheld=True)


@AFTER_SALE.add(2, method="card")
async def charges_back_and_loses(order):
    await days(order.rng.uniform(0, 2 * order.protection_days))
    await charge_back(order, *_complaint(order), is_upheld=False)


@AFTER_SALE.add(0.5, method="card")
async def charges_back_and_loses_on_appeal(order):
    item, amount = _complaint(order)
    dispute, loss = await charge_back(order, item, amount, is_upheld=True)
    await days(order.rng.uniform(2, 4))
    item.kept += amount
    if order.has_notices:
        _win(order.cases[-1])
        return
    order.shop.provider.report("chargeback_reversal", amount, order)
    if loss:
        await order.send("loss.withdrawn", loss_id=loss)
    else:
        order.shop.world.operators.won_disputes.add((order.shop.id, dispute))


@AFTER_SALE.add(0.5, method="card")
async def returns_one_item_and_charges_back_another(order):
    async def returns(item, amount):
        await days(order.rng.uniform(0, 2 * order.protection_days))
        await refund_if_possible(order, item, amount)

    async def disputes(item, amount):
        await days(order.rng.uniform(0, 2 * order.protection_days))
        await charge_back(order, item, amount, is_upheld=order.rng.random() < 0.7)

    items = [item for item in order.items if item.kept]
    await asyncio.gather(returns(items[0], items[0].kept // 3), disputes(items[-1], items[-1].kept // 2))


@AFTER_SALE.add(0.5, method="card")
async def is_refunded_and_charges_back_too(order):
    item, _ = _complaint(order)
    amount = item.kept
    await refund_if_possible(order, item, amount)
    await order.released()
    await charge_back_a_refunded_item(order, item, amount)


@AFTER_SALE.add(1, method="transfer", after=_ONE_CREDIT)
async def recalls_the_transfer(order):
    await order.funded()
    await days(order.rng.choice((0, 2 * order.protection_days * order.rng.random())))
    await recall(order)
    await paying.give_up(order)


@AFTER_SALE.add(0.2, method="transfer", after=_ONE_CREDIT)
async def is_refunded_and_recalls_too(order):
    await order.funded()
    await _within_the_period(order)
    item, amount = _complaint(order)
    if await refund_if_possible(order, item, amount):
        # The recall stops the refund, unless the bank has it already.
        order.possible_gain = amount
    await days(order.rng.uniform(0, 2))
    await recall(order)
    await paying.give_up(order)


@AFTER_SALE.add(0.5, method="transfer", after=_ONE_CREDIT)
async def recalls_the_transfer_and_pays_again(order):
    await order.funded()
    await days(order.rng.choice((0, 2 * order.protection_days * order.rng.random())))
    await recall(order)
    await days(order.rng.uniform(0, order.protection_days))
    order.pay()
    await order.funded(times=2)


async def refund_if_possible(order, item, amount, article=None):
    """Refund goods if that is still possible, and return whether it was."""
    is_accepted = await _request_refund(order, item, amount, article)
    if is_accepted:
        take_back(order, item, amount)
    elif order.is_card:
        await _refund_undeclared(order, item, amount)
    return is_accepted


async def _is_decided_by_support(order, propose, item, amount, article):
    """In the rough mix, support takes half of these complaints. One that is refused goes back to the shop."""
    world = order.shop.world
    if not world.is_rough or world.rng(f"{order.id} support").random() < 0.5:
        return False
    try:
        await support.approve(order, await propose(item, amount, article))
    except Refused:
        return False
    take_back(order, item, amount)
    if article:
        item.returned.append(article)
    return True


async def open_dispute(order, item):
    """Return the dispute's id, or None if it came too late."""
    dispute = order.shop.new_id("x")
    complaint = {"dispute_id": dispute, "reason": "not as described", "seller_ids": [item.seller.id]}
    answer = await order.send("dispute.opened", **complaint, may=["not_refundable"])
    if answer.rejection:
        await order.was_too_late(item, answer)
        return None
    return dispute


async def resolve(order, dispute, refunds):
    await order.shop.send(order, "dispute.resolved", {"dispute_id": dispute, "refunds": refunds})


async def uphold(order, dispute, item, amount, article=None):
    await resolve(order, dispute, item.part(amount, article))
    take_back(order, item, amount)
    if article:
        item.returned.append(article)


async def charge_back(order, item, amount, *, is_upheld):
    """Play a card dispute; return the ids of its dispute and its loss, which only the older events have."""
    if order.has_notices:
        await _charge_back_with_notices(order, item, amount, is_upheld=is_upheld)
        return None, None
    dispute = await open_dispute(order, item)
    order.shop.provider.charge_back(order, amount)
    item.deducted_for_now = amount
    loss = None if dispute else await _assign_loss(order, item, amount)
    await days(order.rng.uniform(0, 4))
    item.deducted_for_now = 0
    if is_upheld:
        item.kept -= amount
    else:
        order.shop.provider.report("chargeback_reversal", amount, order)
    if loss and not is_upheld:
        await order.send("loss.withdrawn", loss_id=loss)
    if dispute:
        await resolve(order, dispute, item.part(amount) if is_upheld else [])
    return dispute, loss


async def _charge_back_with_notices(order, item, amount, *, is_upheld):
    case = Case(order, amount, item)
    if order.rng.random() < 0.3:
        case.announce("inquiry open", is_last=False)
    case.announce("dispute open", is_last=False)
    case.deduct("chargeback")
    item.deducted_for_now = amount
    await days(order.rng.uniform(0, 3))
    item.deducted_for_now = 0
    if is_upheld:
        item.kept -= amount
        case.announce("dispute lost")
    else:
        _win(case)


def _win(case):
    case.reverse("chargeback")
    case.announce("dispute won")


async def charge_back_a_refunded_item(order, item, amount):
    """The buyer gets the price twice, the second time at the shop's cost."""
    order.discount += amount
    if order.has_notices:
        case = Case(order, amount, item)
        case.announce("dispute open", is_last=False)
        case.deduct("chargeback")
        case.announce("dispute lost")
    else:
        order.shop.provider.charge_back(order, amount)
        await _assign_loss(order, item, amount)


async def recall(order):
    credit = order.credit
    bank = order.shop.world.bank
    bank.debit(order.buyer, credit.amount, credit.text, "recall", credit, reversal=True, return_reason="FOCR")
    order.changes += 2
    order.is_recalled = True
    await order.shop.event("order.unfunded", order_id=order.id)


async def _within_the_period(order):
    await order.arrived()
    await days(order.rng.uniform(0, order.protection_days))


def _complaint(order):
    """Choose an item, and all or part of its price."""
    item = order.rng.choice([item for item in order.items if item.kept])
    # A buyer who paid too little gets no more back than they paid.
    most = item.kept - max(order.discount, 0)
    return item, order.rng.choice((most, order.rng.randint(1, most)))


def _return(order):
    """Choose like `_complaint`, but one whole article if the item lists some."""
    item, amount = _complaint(order)
    if articles := [
        article for article in item.articles if article.price <= item.kept - max(order.discount, 0)
    ]:
        article = order.rng.choice(articles)
        return item, article.price, article
    return item, amount, None


async def _request_refund(order, item, amount, article):
    """If it is rejected, the shop can only assign a loss, and that names no article."""
    terms = order.shop.terms
    may = ["insufficient_funds"] if terms.refund_days else []
    if terms.refund_days < 100 or terms.funding == "announced":
        may.append("not_refundable")
    refund = {"refund_id": order.shop.new_id("r"), "refunds": item.part(amount, article)}
    answer = await order.send("refund.requested", **refund, may=[*may, "card_dispute_open"])
    order.changes += 1
    if answer.rejection == "card_dispute_open":
        kinds = {notice.webhook.kind for case in order.cases for notice in case.notices}
        require("dispute" in kinds, Promise.SHOP, f"an undisputed order's refund got `{answer}`", order)
        await days(1)
        return await _request_refund(order, item, amount, article)
    if answer.rejection:
        await order.was_too_late(item, answer)
    elif article:
        item.returned.append(article)
    return not answer.rejection


def take_back(order, item, amount):
    """Take the goods back. Holdfast repays a transfer, and the shop a card payment."""
    item.kept -= amount
    if order.is_card:
        _refund_card(order, amount)


def _refund_card(order, amount, item=None):
    """The notices of the shop's own refund name no `item`."""
    if order.has_notices:
        case = Case(order, amount, item)
        case.deduct("refund")
        case.announce("refund refunded")
    else:
        order.shop.provider.refund(order, amount)


async def _refund_undeclared(order, item, amount):
    """Refund a card payment without an accepted request, and say whose item it was."""
    item.kept -= amount
    _refund_card(order, amount, item)
    if order.has_notices:
        item.refunded_late += amount
    else:
        await _assign_refund(order, item, amount)


async def _assign_refund(order, item, amount):
    item.refunded_late += amount
    await _assign_loss(order, item, amount)


async def _assign_loss(order, item, amount):
    loss = order.shop.new_id("l")
    await order.send("loss.assigned", loss_id=loss, shares=item.part(amount))
    order.changes += 1
    return loss
