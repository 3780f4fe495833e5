"""How buyers pay. Each story reports the order, and ends once nothing is left to do about its payment."""

from tests.marketplace.behaviours import Behaviours
from tests.marketplace.cases import Case
from tests.marketplace.clock import days, until
from tests.marketplace.order import Item, Order
from tests.marketplace.terms import euros

PAYMENTS = Behaviours()


def is_confirmed(terms):
    return terms.funding == "confirmed"


def _without_rules(order, purpose):
    """Return why operators must handle a credit, or None if the shop's standing rules must."""
    return None if order.shop.terms.accept_overpayments else purpose


@PAYMENTS.add(800)
async def pays_exactly(order):
    await order.report()
    order.pay()


@PAYMENTS.add(20)
async def pays_before_the_order_is_reported(order):
    order.pay()
    await days(2)
    await order.report()


@PAYMENTS.add(60, method="transfer")
async def pays_late(order):
    await order.report()
    await days(order.protection_days + 1)
    order.pay()
    await order.funded()


@PAYMENTS.add(10, method="transfer")
async def pays_short(order):
    await order.report()
    order.discount = order.nettable = order.rng.choice((1, 1_50, 3_00))
    await _funded_by(order, order.transfer(order.amount - order.discount, "short payment"))


@PAYMENTS.add(8, method="transfer")
async def pays_too_much(order):
    await order.report()
    amount = order.amount + order.rng.choice((1, 10_00))
    await _funded_by(order, order.transfer(amount, _without_rules(order, "overpayment")))


@PAYMENTS.add(6, method="transfer")
async def pays_twice(order):
    await order.report()
    purpose = _without_rules(order, "duplicate payment")
    credits_ = [order.transfer(order.amount, purpose)]
    await days(order.rng.random())
    credits_.append(order.transfer(order.amount, purpose))
    order.fundings.append(lambda: min(credit.reported_at for credit in credits_))


@PAYMENTS.add(5, method="transfer")
async def pays_in_parts(order):
    await order.report()
    first = order.transfer(order.amount // 2)
    order.nettable = order.amount - first.amount
    await days(order.rng.random())
    purpose = None if order.shop.terms.accept_overpayments else "payment in parts"
    await _funded_by(order, order.transfer(order.amount - first.amount, purpose, first))


@PAYMENTS.add(3, method="transfer")
async def leaves_out_the_reference(order):
    await order.report()
    order.credit = order.transfer(order.amount, "missing reference", text="My order, thank you")
    await _funded_by(order, order.credit)


@PAYMENTS.add(3, method="transfer")
async def pays_two_orders_at_once(order):
    other = Order(order, f"{order.id}-b", [Item(order.items[0].seller, 25_00)], is_card=False)
    other.payer = order.buyer
    await order.report()
    await other.report()
    credit = order.transfer(order.amount + other.amount, "one transfer for two orders", other)
    order.discount = -other.amount
    other.discount = other.amount
    await _funded_by(order, credit)
    await other.ends()


@PAYMENTS.add(2, method="transfer", needs=is_confirmed)
async def deducts_a_promised_refund(order):
    await order.report()
    item = order.items[0]
    amount = item.price // 4
    await order.send("refund.requested", refund_id=order.shop.new_id("r"), refunds=item.part(amount))
    item.kept -= amount
    item.unpaid = amount
    await _funded_by(order, order.transfer(order.amount - amount))


@PAYMENTS.add(40, method="transfer", needs=is_confirmed, is_final=True)
async def never_pays(order):
    await order.report()
    await days(order.rng.uniform(0, order.protection_days + 2))
    await order.send("order.cancelled")
    for item in order.items:
        item.kept = 0


@PAYMENTS.add(5, method="transfer", needs=lambda terms: not is_confirmed(terms), is_final=True)
async def never_pays_a_trusting_shop(order):
    await order.report()
    await days(order.rng.uniform(0, 2 * order.protection_days))
    await give_up(order)
    for item in order.items:
        hold = {"order_id": order.id, "seller_id": item.seller.id}
        await until(lambda hold=hold: not order.shop.books.held(**hold), f"the end of {order.id}")
        if earned := order.shop.books.earned(**hold):
            claim = (f"--seller={item.seller.id}", f"--order={order.id}", f"--amount={euros(earned)}")
            command = ("clawback", "add", f"--shop={order.shop.id}", *claim)
            await order.shop.world.operators.decide(order, "clawback", *command)


@PAYMENTS.add(3, method="transfer", needs=is_confirmed, is_final=True)
async def pays_after_the_cancellation(order):
    await never_pays(order)
    credit = order.transfer(order.amount, _without_rules(order, "payment of a cancelled order"))
    if order.rng.random() < (0.5 if order.shop.world.is_rough else 0.05):
        # The first return bounces, and the credit is in suspense again.
        order.buyer.fates.append(order.rng.choice(("rejected", "returned")))
        await until(
            lambda: (credit.is_booked or not credit.purpose) and not order.buyer.fates,
            "the return in a payment file",
        )
        credit.purpose = "bounced return"
        credit.is_booked = False


@PAYMENTS.add(10, method="card")
async def is_charged_in_parts(order):
    await order.report()
    order.shop.provider.charge(order, order.amount // 2)
    order.nettable = order.amount - order.amount // 2
    await days(order.rng.uniform(0, 2))
    order.shop.provider.charge(order, order.amount - order.amount // 2)


@PAYMENTS.add(2, method="card")
async def is_charged_twice(order):
    await pays_exactly(order)
    await charge_again_and_refund(order)


@PAYMENTS.add(10, method="card", needs=is_confirmed)
async def is_charged_only_for_what_is_in_stock(order):
    await order.report()
    item = order.items[-1]
    missing = item.price if len(order.items) > 1 else item.price // 3
    await order.send("refund.requested", refund_id=order.shop.new_id("r"), refunds=item.part(missing))
    item.kept -= missing
    item.unpaid = missing
    order.shop.provider.charge(order, order.amount - missing)


async def charge_again_and_refund(order):
    provider = order.shop.provider
    reference = f"{order.card_reference}-again"
    provider.report("payment", order.amount, fee=25, reference=reference)
    await days(order.rng.uniform(0, 2))
    provider.report("refund", -order.amount, reference=reference)
    if order.has_notices:
        Case(order, order.amount, reference=reference).announce("refund refunded")


async def give_up(order):
    """Cancel an order whose buyer has not paid, or has recalled the payment. A release comes first."""
    for item in order.items:
        item.kept = 0

    async def final_answer():
        # The shop is asked to try again while a refund is at the bank.
        answer = await order.send("order.cancelled", may=["already_resolved"])
        return None if "try again" in answer.data.get("detail", "") else answer

    answer = await until(final_answer, f"a final answer to the cancellation of {order.id}")
    if answer.rejection:
        await until(lambda: _is_past_cancelling(order), f"a release or refund that would explain `{answer}`")
        await order.shop.world.operators.cancel_the_rest(order)


def _is_past_cancelling(order):
    return order.events("hold.released") or order.possible_gain


async def _funded_by(order, credit):
    order.fundings.append(lambda: credit.reported_at)
    await order.funded()
