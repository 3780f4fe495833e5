"""What happens to sellers, while other stories' buyers go on buying from them and returning goods."""

import time
from contextlib import AsyncExitStack, nullcontext

from tests.marketplace.behaviours import Behaviours
from tests.marketplace.clock import days, until
from tests.marketplace.operators import Refused
from tests.marketplace.promises import Promise, money, require
from tests.marketplace.terms import euros

SELLER_STORIES = Behaviours()


def verifies(terms):
    return terms.verification == "required"


def has_schedules(terms):
    return terms.scheduled_payouts


@SELLER_STORIES.add(700)
async def sells(seller):
    await seller.join()


@SELLER_STORIES.add(100)
async def enrols_late(seller):
    await seller.sell()
    await seller.join()
    await seller.outcome(await seller.sell_and_withdraw())


@SELLER_STORIES.add(20)
async def changes_the_account(seller):
    await seller.join()
    old = seller.destination
    first = await seller.sell_and_withdraw()
    await seller.enrol()
    await seller.remove_account(old)
    await seller.outcome(first)


@SELLER_STORIES.add(20)
async def mistypes_and_changes_the_password(seller):
    await seller.join()
    passwords = {"old_password": "a wrong guess", "new_password": "second pass phrase"}
    answer = await seller.request("seller.password_changed", {}, passwords, may=["wrong_password"])
    require(answer.rejection, Promise.SELLER, "a wrong password was accepted")
    await seller.request("seller.password_changed", {}, passwords | {"old_password": seller.password})
    seller.password = passwords["new_password"]


@SELLER_STORIES.add(5)
async def forgets_the_password(seller):
    await seller.join()
    withdrawal = await seller.sell_and_withdraw()
    pending = await seller.request("seller.reset_requested", {})
    seller.password = "pass phrase after the reset"
    await seller.shop.world.operators.reset_password(seller, pending["event_id"])
    seller.device = None
    await seller.request("seller.password_changed", {}, {"new_password": seller.password})
    await seller.outcome(withdrawal)


@SELLER_STORIES.add(100, needs=has_schedules)
async def is_paid_on_a_schedule(seller):
    await seller.join()
    schedule = await seller.set_schedule(seller.destination)
    run = await _first_run(seller, schedule)
    await seller.outcome(run)
    await seller.request("seller.schedule_cancelled", {"schedule_id": run["schedule_id"]})


@SELLER_STORIES.add(2, needs=has_schedules)
async def closes_the_account_of_a_schedule(seller):
    await seller.join()
    closed = seller.destination.account
    closed.is_closed = True
    schedule = await seller.set_schedule(seller.destination)
    await seller.outcome(await _first_run(seller, schedule))
    # A debt may have cancelled the run before the bank saw it.
    while not seller.shop.books.find("payout.failed", seller_id=seller.id, reason="AC04"):
        await seller.outcome(await seller.sell_and_withdraw())
    await seller.shop.event("seller.schedule_ended", seller_id=seller.id)
    await seller.enrol()


@SELLER_STORIES.add(10)
async def has_a_payout_bounce(seller):
    await seller.join()
    fates = seller.destination.account.fates
    fates += seller.rng.choice((["rejected"], ["returned"], ["returned", "rejected"]))
    while fates:
        await seller.outcome(await seller.sell_and_withdraw())


@SELLER_STORIES.add(2)
async def withdraws_above_a_limit(seller):
    await seller.join()
    await _limit_withdrawals(seller)
    await seller.outcome(await seller.sell_and_withdraw())


@SELLER_STORIES.add(1)
async def is_frozen_after_withdrawing(seller):
    await seller.join()
    withdrawal = await seller.sell_and_withdraw()
    await days(seller.rng.random() ** 2)
    async with seller.shop.world.operators.freezing(seller):
        await days(3)
    await seller.outcome(withdrawal)


@SELLER_STORIES.add(1)
async def is_frozen_before_the_payment_file(seller):
    await seller.join()
    await race_the_payment_file(seller, lambda: seller.shop.world.operators.freezing(seller))


@SELLER_STORIES.add(1)
async def has_an_unsent_payout_rejected(seller):
    await seller.join()
    operators = seller.shop.world.operators
    withdrawal = await seller.sell_and_withdraw()
    async with operators.freezing(seller):
        await operators.reject_unsent_payouts(seller)
    await seller.outcome(withdrawal)


@SELLER_STORIES.add(5, needs=verifies)
async def fails_verification_for_a_while(seller):
    await seller.join()
    withdrawal = await seller.sell_and_withdraw()
    async with seller.shop.world.operators.unverifying(seller):
        await seller.sell()
        await seller.withdraw(may=["not_verified"])
    await seller.outcome(withdrawal)


@SELLER_STORIES.add(0.5, needs=verifies)
async def is_verified_while_frozen(seller):
    await seller.join()
    withdrawal = await seller.sell_and_withdraw()
    await seller.verify("unverified")
    async with seller.shop.world.operators.freezing(seller):
        await seller.verify()
        await days(3)
    await seller.outcome(withdrawal)


@SELLER_STORIES.add(0.5, needs=verifies)
async def is_verified_after_the_account_is_removed(seller):
    await seller.join()
    withdrawal = await seller.sell_and_withdraw()
    await seller.verify("unverified")
    await seller.shop.world.operators.remove_account(seller, seller.destination)
    await seller.verify()
    await seller.outcome(withdrawal)
    await seller.enrol()


@SELLER_STORIES.add(0.5)
async def has_the_password_stolen(seller):
    await seller.join()
    await seller.sell()
    operators = seller.shop.world.operators
    thief = await seller.add_account(seller.open_account(), is_own=False)
    withdrawal = await seller.sell_and_withdraw(thief)
    async with operators.freezing(seller) as freeze:
        # The freeze ends, but the reset must keep the thief's payout back until operators have seen it.
        operators.refuse(thief.account, freeze)
        await days(3)
        await _reset_password(seller)
    await seller.enrol()
    await seller.outcome(withdrawal)


@SELLER_STORIES.add(0.5, needs=has_schedules)
async def has_a_thief_set_a_schedule(seller):
    await seller.join()
    await _limit_withdrawals(seller)
    thief = await seller.add_account(seller.open_account(), is_own=False)
    schedule = await seller.set_schedule(thief)
    # A run is cut down to the limit, so only a freeze brings it before operators.
    operators = seller.shop.world.operators
    async with operators.freezing(seller) as freeze:
        operators.refuse(thief.account, freeze)
        run = await _first_run(seller, schedule)
        await operators.reject_unsent_payouts(seller)
    if await seller.outcome(run) != "payout.settled":
        ended = {"seller_id": seller.id, "schedule_id": run["schedule_id"]}
        await seller.shop.event("seller.schedule_ended", Promise.OPERATOR, **ended)
    await seller.remove_account(thief)


@SELLER_STORIES.add(0.5, needs=verifies)
async def enrols_a_strangers_account(seller):
    await seller.join()
    account = seller.open_account("Some Stranger")
    # The second time, the same number comes under the seller's own name.
    for holder in ("Some Stranger", seller.name):
        destination = await seller.add_account(account, holder=holder, is_own=False)
        await seller.outcome(await seller.sell_and_withdraw(destination))


@SELLER_STORIES.add(2)
async def has_money_clawed_back(seller):
    await seller.join()
    await seller.outcome(await seller.sell_and_withdraw())
    operators = seller.shop.world.operators
    shop = seller.shop
    amount = seller.rng.randint(5_00, 80_00)
    claim = f"c-{seller.id}"
    options = (f"--shop={shop.id}", f"--seller={seller.id}", f"--amount={euros(amount)}", f"--id={claim}")
    await operators.decide(seller, "clawback", "clawback", "add", *options)
    seller.extra -= amount
    if seller.rng.random() < 0.5:
        await days(seller.rng.uniform(0, 3))
        try:
            await operators.decide(seller, "clawback", "clawback", "undo", claim, f"--shop={shop.id}")
        except Refused as refusal:
            if "`holdfast seller credit`" not in str(refusal):
                raise
            repayment = (shop.id, seller.id, f"--id=repaid-{claim}", f"--amount={euros(amount)}")
            await operators.insist(seller, "clawback", "seller", "credit", *repayment)
        seller.extra += amount


@SELLER_STORIES.add(10, needs=lambda terms: terms.credit_limit)
async def gets_a_goodwill_credit(seller):
    await seller.join()
    await credit(seller, seller.rng.randint(1_00, 40_00))


@SELLER_STORIES.add(10)
async def leaves(seller):
    await seller.join()
    await seller.sell()
    seller.has_left = True


@SELLER_STORIES.add(2)
async def leaves_without_an_account(seller):
    await seller.sell()
    seller.has_left = True


async def race_the_payment_file(seller, stopping):
    """Stop a payout that the connector already has. Once the file has won, the bank delays the upload."""
    bank = seller.shop.world.bank
    for attempt in range(6):
        async with AsyncExitStack() as stop:
            with bank.refusing_uploads() if attempt else nullcontext():
                withdrawal = await seller.sell_and_withdraw(at_most=15_00)
                submitted = await _submitted(seller, withdrawal["withdrawal_id"])
                await stop.enter_async_context(stopping())
            await days(2)
            lifted_at = time.time()
        await seller.outcome(withdrawal)
        # A payout that a debt cancelled shows nothing about the stop.
        if any(bank.payments[id_].submitted_at > lifted_at for id_ in submitted & bank.payments.keys()):
            return
    require(False, Promise.OPERATOR, "none of six stops kept a payout from the bank", seller)


async def _submitted(seller, withdrawal_id):
    """Wait until the connector has a payout; return its end-to-end ids, which are none if it failed."""
    books = seller.shop.books

    def submitted():
        return {
            event["end_to_end_id"] for event in books.find("payout.submitted", withdrawal_id=withdrawal_id)
        }

    await until(lambda: submitted() or books.outcome(withdrawal_id), f"the submission of {withdrawal_id}")
    return submitted()


async def credit(seller, amount):
    """Give a seller some of the shop's money; the shop pays in what it lacks, and retries under one id."""
    shop = seller.shop
    data = {"credit_id": shop.new_id("c"), "seller_id": seller.id, "amount": amount, "currency": "EUR"}
    data["reason"] = "goodwill"

    async def is_accepted():
        answer = await shop.send(seller, "credit.requested", data, may=["insufficient_funds"])
        if answer.rejection:
            await shop.top_up(amount)
        return not answer.rejection

    await until(is_accepted, f"a credit of {money(amount)}")
    seller.extra += amount


async def _reset_password(seller):
    seller.password = "pass phrase after the reset"
    refused = await seller.add_account(seller.destination.account, may=["wrong_password"])
    await seller.shop.world.operators.reset_password(seller, refused["event_id"])
    seller.device = None


async def _limit_withdrawals(seller):
    limit = ("seller", "limits", seller.shop.id, seller.id, f"--per-withdrawal={euros(50_00)}")
    await seller.shop.world.operators.set_up(*limit)


async def _first_run(seller, schedule):
    """Sell until the schedule has money to pay. If a chargeback takes that first, set the schedule again."""

    def runs():
        types = ("withdrawal.accepted", "withdrawal.pending", "withdrawal.rejected")
        return seller.shop.books.find(*types, seller_id=seller.id, schedule_id=schedule)

    async def has_run():
        balance = await seller.balance()
        if not runs() and balance["available"] - balance["held_back"] < max(seller.shop.terms.minimum, 1):
            await seller.sell()
        return runs()

    run = (await until(has_run, f"a run of schedule {schedule}"))[0]
    if run.rejection == "insufficient_funds":
        return await _first_run(seller, await seller.set_schedule(seller.destinations[schedule]))
    return seller.shop.expect(seller, run, may=())
