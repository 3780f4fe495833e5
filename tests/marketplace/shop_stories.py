"""What happens to a whole shop: amid its trading, or in a shop of its own with fixed amounts."""

import asyncio
import itertools
import math
import time
from functools import partial

from tests.marketplace import after_sale
from tests.marketplace.behaviours import Behaviours
from tests.marketplace.cases import Case
from tests.marketplace.clock import DAY_SECONDS, days, until
from tests.marketplace.notice_stories import NOTICE_STORIES
from tests.marketplace.order import Article, Item, Order
from tests.marketplace.parcel_stories import PARCEL_STORIES
from tests.marketplace.passkey_stories import PASSKEY_STORIES
from tests.marketplace.promises import Promise, money, require
from tests.marketplace.seller import Seller
from tests.marketplace.seller_stories import credit, race_the_payment_file
from tests.marketplace.support_stories import SUPPORT_STORIES, corrects_a_slip
from tests.marketplace.terms import Terms

INCIDENTS = Behaviours()
OWN_SHOPS = {}
_GOODS = Article("goods", 100_00, 10_00)
_POSTAGE = Article("postage", 8_00, 8_00)
_BOOK = Article("book", 50_00, 2_50)
_TOY = Article("toy", 50_00, 10_00)


def in_own_shop(**terms):
    def declare(play):
        OWN_SHOPS[play] = Terms(**terms)
        return play

    return declare


async def _new_seller(shop):
    seller = Seller(shop, f"{shop.id}-s{len(shop.sellers)}", shop.story)
    await seller.join()
    return seller


async def _paid_order(shop):
    order = (await _new_seller(shop)).new_order(80_00)
    await order.report()
    order.pay()
    return order


async def _dispute_and_refund(order):
    [item] = order.items
    if dispute := await after_sale.open_dispute(order, item):
        await after_sale.resolve(order, dispute, item.part(item.price))
        item.kept = 0
    await order.ends()


@INCIDENTS.add(50)
async def has_its_payouts_paused(shop):
    await race_the_payment_file(await _new_seller(shop), lambda: shop.world.operators.pausing_payouts(shop))


@INCIDENTS.add(20)
async def is_suspended(shop):
    order = await _paid_order(shop)
    async with shop.holding_back_requests(), shop.world.operators.suspending(shop):
        dispute = await after_sale.open_dispute(order, order.items[0])
        await days(2)
    if dispute:
        await after_sale.resolve(order, dispute, [])
    await order.ends()


@INCIDENTS.add(50)
async def is_down_over_a_deadline(shop):
    order = await _paid_order(shop)
    async with shop.world.operators.pausing_releases(shop):
        await days(order.protection_days + 1)
    await _dispute_and_refund(order)


@INCIDENTS.add(1000)
async def is_billed_by_its_provider(shop):
    shop.provider.report("fee", -shop.rng.randint(2_00, 30_00))


@INCIDENTS.add(100)
async def has_a_reserve_withheld(shop):
    reserve = shop.rng.randint(20_00, 200_00)
    shop.provider.report("reserve", -reserve)
    await days(shop.rng.uniform(2, 6))
    shop.provider.report("reserve", reserve)


@INCIDENTS.add(100)
async def refunds_a_sale_from_before_holdfast(shop):
    shop.provider.foreign_lines.add(shop.provider.report("refund", -7_00, reference="pi_old"))


@INCIDENTS.add(200)
async def causes_a_bank_charge(shop):
    world = shop.world
    world.bank.credit(world.company, 2_50, "Funding", "company's funding")
    world.bank.debit(world.company, 2_50, "Account fee", "bank charge", code="ACMT/MDOP/CHRG")


@in_own_shop(deposit=50_00)
async def trades_on_after_a_large_chargeback(shop):
    shop.pays_deposits = False
    seller = await _new_seller(shop)
    other = await _new_seller(shop)
    order = seller.new_order(200_00, is_card=True)
    await order.sell()
    await seller.outcome(await seller.withdraw())
    # Without a fee: that would be missing from the next orders' money, and the last would wait for it.
    shop.provider.report("chargeback", -200_00, order)
    order.items[0].kept = 0
    await shop.event("seller.debited", order_id=order.id)
    orders = [other.new_order(50_00, is_card=True) for _ in range(4)]
    # A release pays its own fee, so a deposit is needed only until then.
    async with shop.world.operators.pausing_releases(shop):
        await asyncio.gather(*(order.report() for order in orders))
        for card_order in orders:
            card_order.pay()
        await shop.event("shop.deposit_needed", Promise.SHOP)
    await asyncio.gather(*(order.released() for order in orders))
    shop.pays_deposits = True


@in_own_shop(refund_days=400, refund_advance=500_00, scheduled_payouts=True, deposit=100_00)
async def advances_a_refund(shop):
    seller = await _new_seller(shop)
    order = await seller.sell(100_00)
    await seller.set_schedule(seller.destination)
    await shop.event("payout.settled", seller_id=seller.id)
    await until(lambda: not shop.world.operators.open_entries(shop), "the deposit to be booked")
    is_refunded = await after_sale.refund_if_possible(order, order.items[0], 100_00)
    require(is_refunded, Promise.BUYER, "the shop could not advance a refund within its limit", order)
    await order.ends()


@in_own_shop(credit_limit=200_00)
async def pays_for_a_voucher(shop):
    """Goods of 100.00, a commission of 10.00 and a voucher of 30.00; the buyer may return half."""
    seller = await _new_seller(shop)
    order = Order(seller, f"{seller.id}-o", [item := Item(seller, 70_00, fee=0)], is_card=False)
    await order.report()
    order.pay()
    await after_sale.refund_if_possible(order, item, 35_00)
    released = await shop.event("hold.released", order_id=order.id)
    await credit(seller, 20_00 * released["amount"] // 70_00)
    seller.extra = 90_00 * item.kept // 70_00 - item.due


@in_own_shop(verification="required", deposit=50_00)
async def keeps_back_the_payout_of_a_debtor(shop):
    seller = await _new_seller(shop)
    order = await seller.sell(555_56)
    withdrawal = await seller.withdraw()
    async with shop.world.operators.unverifying(seller) as stop:
        await after_sale.recall(order)
        order.items[0].kept = 0
        await shop.event("seller.debited", order_id=order.id)
        shop.world.operators.refuse(seller.destination.account, stop)
    await seller.outcome(withdrawal)


@in_own_shop(period_starts="funding")
async def is_paid_after_the_weekend(shop):
    order = (await _new_seller(shop)).new_order(80_00)
    await order.report()
    await days(order.protection_days + 1)
    order.pay()
    await order.funded()
    await days(1)
    await _dispute_and_refund(order)


@in_own_shop(period_starts="funding")
async def has_a_credit_assigned_to_the_wrong_order(shop):
    operators = shop.world.operators
    seller = await _new_seller(shop)
    paid = seller.new_order(80_00)
    unpaid = seller.new_order(80_00)
    await paid.report()
    await unpaid.report()
    credit = paid.transfer(paid.amount, text="My order")
    entry = (shop.world.holdfast.bank_id, await until(lambda: credit.line, "the credit in suspense"))
    assign = ("suspense", "assign", *entry, f"--shop={shop.id}")
    async with operators.pausing_releases(shop):
        await operators.decide(unpaid, "mistake", *assign, f"--order={unpaid.id}")
        await operators.decide(unpaid, "mistake", "suspense", "undo", *entry)
    assigned_at = time.time()
    paid.fundings.append(lambda: assigned_at)
    await operators.decide(paid, "missing reference", *assign, f"--order={paid.id}")
    await unpaid.send("order.cancelled")
    unpaid.items[0].kept = 0
    await asyncio.gather(paid.ends(), unpaid.ends())


@in_own_shop()
async def loses_the_database_over_a_deadline(shop):
    holdfast = shop.world.holdfast
    order = await _paid_order(shop)
    await order.funded()
    await asyncio.to_thread(holdfast.stop_database)
    outage = [time.time(), math.inf]
    shop.release_pauses.append(outage)
    dispute = asyncio.ensure_future(_dispute_and_refund(order))
    await days(order.protection_days)
    outage[1] = time.time() + DAY_SECONDS
    await asyncio.to_thread(holdfast.start_database)
    await dispute


@in_own_shop(channel="amqp")
async def loses_the_dispute_queue(shop):
    operators = shop.world.operators
    order = await _paid_order(shop)
    await order.funded()
    await asyncio.to_thread(shop.world.holdfast.delete_queue, "escrow.dispute")
    dispute = asyncio.ensure_future(_dispute_and_refund(order))
    await days(order.protection_days)
    await operators.decide(shop, "missing queue", "topology", "apply", run=operators.read)
    await dispute


@in_own_shop(unpaid_days=1, return_after_days=1, return_limit=80_00)
async def is_paid_after_an_order_has_expired(shop):
    order = (await _new_seller(shop)).new_order(80_00)
    await order.report()
    await days(shop.terms.unpaid_days + 1)
    # The bank sends statements only for days with entries.
    shop.world.bank.credit(shop.account, 10_00, "Deposit", "first deposit")
    await shop.event("order.closed", order_id=order.id, expired=True)
    order.items[0].kept = 0
    async with shop.world.operators.pausing_payouts(shop):
        order.transfer(order.amount)
        await days(shop.terms.return_after_days + 4)
    await order.ends()


# Other stories assign and withdraw a loss only if the release happens to win their race.
@in_own_shop(deposit=50_00)
async def wins_a_chargeback_after_the_release(shop):
    items = [Item(await _new_seller(shop), price) for price in (80_00, 20_00)]
    order = Order(shop, f"{shop.id}-o", items, is_card=True)
    await order.sell()
    await after_sale.charge_back(order, items[0], 30_00, is_upheld=False)
    await order.ends()


@in_own_shop(deposit=50_00)
async def has_released_card_sales_refunded_and_charged_back(shop):
    """The default terms allow no refund after the release, so the shop assigns both losses."""
    seller = await _new_seller(shop)
    returned, disputed = (seller.new_order(100_00, is_card=True) for _ in range(2))
    await asyncio.gather(returned.sell(), disputed.sell())
    is_accepted = await after_sale.refund_if_possible(returned, returned.items[0], 30_00)
    require(not is_accepted, Promise.SHOP, "a refund was accepted after the release", returned)
    await after_sale.charge_back(disputed, disputed.items[0], 40_00, is_upheld=True)
    await asyncio.gather(returned.ends(), disputed.ends())


async def _disputed_cart(shop, disputed_price, other_price):
    """Return a card order whose first item is disputed and whose second is released, and the dispute."""
    items = [Item(await _new_seller(shop), price) for price in (disputed_price, other_price)]
    order = Order(shop, f"{shop.id}-o", items, is_card=True)
    await order.report()
    dispute = await after_sale.open_dispute(order, items[0])
    order.pay()
    await shop.event("hold.released", order_id=order.id)
    return order, dispute


@in_own_shop(deposit=100_00)
async def loses_a_dispute_about_a_refunded_item(shop):
    order, dispute = await _disputed_cart(shop, 60_00, 40_00)
    item = order.items[0]
    await after_sale.refund_if_possible(order, item, 30_00)
    await shop.world.quiet.passed()
    shop.provider.charge_back(order, 60_00)
    item.deducted_for_now = 30_00
    order.discount = 30_00
    await shop.world.quiet.passed()
    await after_sale.resolve(order, dispute, item.part(60_00))
    item.kept = item.deducted_for_now = 0
    await shop.world.quiet.passed()
    await order.ends()


@in_own_shop(deposit=160_00)
async def has_a_chargeback_beside_held_money(shop):
    """The amounts are large, so that no sale that is funded during the check can hide the held one."""
    order, dispute = await _disputed_cart(shop, 4000_00, 6000_00)
    await after_sale.charge_back(order, order.items[1], 6000_00, is_upheld=True)
    await shop.world.quiet.passed()
    await after_sale.resolve(order, dispute, [])
    await order.ends()


@in_own_shop()
async def has_only_an_amount_rejected(shop):
    operators = shop.world.operators
    seller = await _new_seller(shop)
    await operators.set_up("seller", "limits", shop.id, seller.id, "--per-withdrawal=50.00 EUR")
    await seller.sell(100_00)
    operators.held_to_limit.add(seller)
    for amount, expected in ((90_00, "withdrawal.rejected"), (45_00, "payout.settled")):
        outcome = await seller.outcome(await seller.withdraw(at_most=amount))
        require(outcome == expected, Promise.SELLER, f"a withdrawal ends with {outcome}", seller)


@in_own_shop()
async def has_a_released_transfer_recalled(shop):
    """The seller still has the money. It is more than all other shops can lack at that day's midnight."""
    order = await (await _new_seller(shop)).sell(50_000_00)
    await after_sale.recall(order)
    order.items[0].kept = 0
    await shop.event("seller.debited", order_id=order.id)


@in_own_shop()
async def moves_in(shop):
    """Its old system owes two sellers. One sells; the other enrols later and withdraws over the limit."""
    world = shop.world
    early = await _new_seller(shop)
    late = Seller(shop, f"{shop.id}-late", shop.story)
    balances = {early: 1_200_50, late: 80_00}
    rows = (f"{seller.id};{money(amount).replace('.', ',')};EUR" for seller, amount in balances.items())
    file = shop.file("balances", "\r\n".join(["seller_id;amount;currency", *rows]))
    await world.operators.set_up("shop", "limits", shop.id, "--per-day=50.00 EUR")
    world.operators.in_a_rush.add(shop)
    old_system = world.bank.open_account("Marketplace Ltd", shop, shop)
    transfer = world.bank.credit(old_system, sum(balances.values()), "Balances of our sellers")
    entry = (world.holdfast.bank_id, await until(lambda: transfer.line, "the transfer in suspense"))
    await world.operators.decide(shop, "moving in", "shop", "carry-over", shop.id, *entry, f"--file={file}")
    for seller, amount in balances.items():
        seller.carried_over = amount
    await late.join()
    outcome = await late.outcome(await late.withdraw())
    require(
        outcome == "payout.settled", Promise.SELLER, f"the old balance's payout ends with {outcome}", late
    )
    await world.operators.set_up("shop", "limits", shop.id, "--per-day=50000.00 EUR")
    await early.sell(100_00)


@in_own_shop(require_passkey=True, scheduled_payouts=True, channel="amqp")
async def has_its_key_and_passwords_stolen(shop):
    async def play(seller, story):
        seller.note(f"story: {story.__name__}")
        await seller.join()
        await seller.sell()
        await story(seller)

    stories = []
    for number, story in enumerate(PASSKEY_STORIES):
        seller = Seller(shop, f"{shop.id}-s{number}", shop.story)
        seller.uses_page = True
        stories.append(shop.world.play(seller, play(seller, story)))
    await asyncio.gather(*stories)


def _new_order(seller, articles, **kind):
    return Order(seller, f"{seller.id}-{seller.shop.new_id('o')}", [Item.of(seller, *articles)], **kind)


async def _return_article(order, article):
    is_refunded = await after_sale.refund_if_possible(order, order.items[0], article.price, article)
    require(is_refunded, Promise.BUYER, f"the refund of the {article.name} was rejected", order)


@in_own_shop(refund_days=400, deposit=100_00)
async def refunds_postage_and_single_articles(shop):
    """Each article of two carts is returned, by each payment method, before and after the release."""
    seller = await _new_seller(shop)
    returns = [(cart, article) for cart in ((_GOODS, _POSTAGE), (_BOOK, _TOY)) for article in cart]
    early, late = (
        {
            _new_order(seller, cart, is_card=is_card): article
            for (cart, article), is_card in itertools.product(returns, (False, True))
        }
        for _ in range(2)
    )
    async with shop.world.operators.pausing_releases(shop):
        for order, article in early.items():
            await order.report()
            order.pay()
            await _return_article(order, article)
    await asyncio.gather(*(order.sell() for order in late))
    await asyncio.gather(*itertools.starmap(_return_article, late.items()))
    await asyncio.gather(*(order.ends() for order in early | late))


@in_own_shop(refund_days=400, deposit=200_00)
async def refunds_postage_beside_a_chargeback(shop):
    """In either order, the buyer keeps goods of 50.00, and the seller 45.00."""
    seller = await _new_seller(shop)
    first, second = (_new_order(seller, (_GOODS, _POSTAGE), is_card=True) for _ in range(2))
    await asyncio.gather(first.sell(), second.sell())
    await _return_article(first, _POSTAGE)
    for order in (first, second):
        shop.provider.charge_back(order, 50_00)
        order.items[0].kept -= 50_00
    await shop.event("seller.debited", order_id=second.id)
    await _return_article(second, _POSTAGE)
    await asyncio.gather(first.ends(), second.ends())


@in_own_shop(period_starts="delivery", delivery_days=3, postpone_days=30, refund_days=400, deposit=100_00)
async def sells_pre_orders(shop):
    """The goods arrive after an ordinary order's release, and are returned before or after their own."""
    seller = await _new_seller(shop)

    async def is_disputed(order):
        await order.arrived()
        if dispute := await after_sale.open_dispute(order, order.items[0]):
            await after_sale.uphold(order, dispute, order.items[0], _GOODS.price, _GOODS)

    async def is_returned_late(order):
        await order.released()
        require(not await order.postpone(20), Promise.SHOP, "released money was postponed", order)
        await _return_article(order, _GOODS)

    async def play(story, is_card):
        """Under load a request can be late, which `was_too_late` verifies. The buyer then orders again."""
        for _ in range(3):
            order = _new_order(seller, (_GOODS, _POSTAGE), is_card=is_card, is_pre_order=True)
            await order.report()
            order.pay()
            await story(order)
            await order.ends()
            if order.events("postponement.accepted") and order.items[0].returned:
                return

    await asyncio.gather(
        *itertools.starmap(play, itertools.product((is_disputed, is_returned_late), (False, True)))
    )


@in_own_shop(period_starts="delivery", delivery_days=2, deposit=100_00)
async def has_missing_parcels(shop):
    seller = await _new_seller(shop)

    async def play(story, is_card):
        order = seller.new_order(100_00, is_card=is_card)
        await order.report(reports_delivery=False)
        await story(order)
        await order.ends()

    await asyncio.gather(*itertools.starmap(play, itertools.product(PARCEL_STORIES, (False, True))))


@in_own_shop(period_starts="delivery", delivery_days=2, release_undelivered=True)
async def sends_parcels_without_tracking(shop):
    order = (await _new_seller(shop)).new_order(100_00)
    await order.report(reports_delivery=False)
    order.pay()
    await order.ends()
    require(not order.events("delivery.overdue"), Promise.SHOP, "an untracked parcel was overdue", order)


@in_own_shop(deposit=50_00)
async def captures_too_much(shop):
    order = (await _new_seller(shop)).new_order(40_00, is_card=True)
    await order.report()
    shop.provider.charge(order, 43_50)
    notice = await shop.event("order.surplus_changed", Promise.SHOP, order_id=order.id)
    shop.provider.refund(order, notice["surplus"])
    await shop.event("order.surplus_changed", Promise.SHOP, order_id=order.id, surplus=0)
    await order.ends()


async def _new_cart(shop, *, is_card=True):
    number = shop.new_id("o")
    items = [Item(Seller(shop, f"{shop.id}-{number}-{price}", shop.story), price) for price in (60_00, 40_00)]
    await asyncio.gather(*(item.seller.join() for item in items))
    return Order(shop, f"{shop.id}-{number}", items, is_card=is_card)


@in_own_shop(notice_share=1, deposit=300_00)
async def passes_on_webhooks(shop):
    async def play(order, story):
        order.note(f"story: {story.__name__}")
        await story(order, *order.items)
        await order.ends()

    orders = await asyncio.gather(*(_new_cart(shop) for _ in NOTICE_STORIES))
    stories = zip(orders, NOTICE_STORIES, strict=True)
    await asyncio.gather(*(shop.world.play(order, play(order, story)) for order, story in stories))


@in_own_shop(notice_share=1, deposit=100_00)
async def gets_webhooks_while_suspended(shop):
    """The shop sends nothing again afterwards. One dispute then outlasts the period, and one is lost."""
    held = await _new_cart(shop)
    released = await _new_cart(shop)
    await asyncio.gather(held.report(), released.sell())
    won = Case(held, 60_00, held.items[0])
    lost = Case(released, 40_00, released.items[1])
    async with shop.holding_back_requests(), shop.world.operators.suspending(shop):
        await won.pass_on(won.webhook("dispute open"))
        held.pay()
        lost.deduct("chargeback")
        lost.item.kept = 0
        await lost.pass_on(lost.webhook("dispute lost"))
        await days(2)
    await shop.event("hold.released", order_id=held.id)
    await released.ends()
    await won.pass_on(won.webhook("dispute won"))
    await held.ends()


@in_own_shop(deposit=100_00)
async def leaves_complaints_to_support(shop):
    async def new_cart(is_card):
        order = await _new_cart(shop, is_card=is_card)
        await order.report()
        return order

    stories = itertools.product(SUPPORT_STORIES, (False, True))
    await asyncio.gather(*(story(partial(new_cart, is_card)) for story, is_card in stories))


@in_own_shop()
async def refunds_too_much(shop):
    await corrects_a_slip(await _new_cart(shop, is_card=False), 6_00)


# These would delay every shop, so they run after the trading, one at a time.
DISRUPTIONS = (loses_the_dispute_queue, loses_the_database_over_a_deadline)
