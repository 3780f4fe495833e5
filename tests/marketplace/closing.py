"""The end of a shop: everyone is paid by documented commands, and then the totals are checked."""

import asyncio
import json
from datetime import UTC, datetime, timedelta

from tests.marketplace import seller_stories
from tests.marketplace.books import Books
from tests.marketplace.clock import days, until
from tests.marketplace.operators import Refused
from tests.marketplace.promises import Promise, money, require
from tests.marketplace.seller import Destination
from tests.marketplace.terms import euros


async def close_shop(shop):
    world = shop.world
    await _settle(shop)
    for order in shop.orders.values():
        world.check(order, order.check)
    await _compare_books(shop)
    await world.play(shop, world.accountant.check_shop(shop))
    await world.operators.set_up("shop", "close", shop.id)
    if shop.terms.holdback or shop.terms.holdback_bps:
        exempt = ("--currency=EUR", "--holdback=0", "--holdback-bps=0")
        await world.operators.set_up("seller", "limits", shop.id, *exempt)
    await asyncio.gather(*(world.play(seller, _pay_seller(seller)) for seller in shop.sellers.values()))
    await _settle(shop)
    await _pay_shop(shop)
    await _compare_books(shop)
    await _compare_feed(shop)
    for seller in shop.sellers.values():
        world.check(seller, seller.check_payments)
    cash = world.bank.cash_of(shop)
    require(cash == 0, Promise.EVERYONE, f"the client account has {money(cash)} of this shop's money")


async def _settle(shop):
    """Wait until Holdfast has booked all that the provider and the shop have paid."""
    read = shop.world.operators.read
    where = f"--shop={shop.id}"
    await until(lambda: shop.provider.is_idle, "the provider's last report")

    async def is_booked():
        states = [
            settlement["state"] for settlement in await read("provider", "settlements", where, "--limit=1000")
        ]
        return states == ["booked"] * shop.provider.settlements

    await until(is_booked, "every settlement to be booked")
    await until(lambda: not shop.world.operators.open_entries(shop), "every deposit to be booked")


async def _compare_books(shop):
    differences = []

    async def agree():
        facts, _ = await shop.http.read_feed(facts_only=True)
        from_feed = Books(reversed(facts))
        differences[:] = [f"the feed of facts has `{event}`" for event in facts if "reply_only" in event.data]
        for row in (await shop.ask("balance.requested"))["balances"]:
            seller = shop.sellers[row["seller_id"]]
            own = shop.books.balance(seller.id)
            fed = from_feed.balance(seller.id)
            theirs = {name: row[name] for name in own}
            at_bank = sum(account.received for account in seller.accounts) + seller.repaid
            if not own == fed == theirs or own["paid_out"] != at_bank or own["in_payout"]:
                differences.append(
                    f"{seller.id}: events give {own}, the feed {fed}, Holdfast {theirs}, the bank {at_bank}"
                )
        return not differences

    await until(agree, lambda: f"the books to agree; {'; '.join(differences)}", Promise.SHOP)


async def _compare_feed(shop):
    """Check that the feed has exactly the events that the shop has received, and can send them again."""
    odd = []

    async def agree():
        feed = Books((await shop.http.read_feed())[0]).events
        received = {id_: event for id_, event in shop.books.events.items() if not event.answers_query}
        odd[:] = [
            str(event) for id_, event in (feed | received).items() if feed.get(id_) != received.get(id_)
        ]
        return not odd

    await until(agree, lambda: f"the feed and the {shop.terms.channel} to agree on {odd[:3]}", Promise.SHOP)
    since = (datetime.now(UTC) - timedelta(days=1)).isoformat()
    repeated = await shop.ask("events.requested", since=since, types=["shop.closing"])
    require(repeated["count"] == 1, Promise.SHOP, f"`shop.closing` was not sent again: {repeated}")


async def _pay_seller(seller):
    balance = await seller.balance()
    if balance["owed"]:
        await _settle_debt(seller, balance["owed"])
    # A story that broke a promise may have ended before its seller enrolled.
    elif balance["available"] and (seller.has_left or seller.destination is None):
        await _pay_absent_seller(seller)
    elif withdrawal := await seller.withdraw(minimum=1):
        await seller.outcome(withdrawal)
        status = await seller.shop.ask(
            "withdrawal.status_requested", withdrawal_id=withdrawal["withdrawal_id"]
        )
        require(status["state"] == "settled", Promise.EVERYONE, f"the last withdrawal ends as `{status}`")

    async def is_empty():
        balance.update(await seller.balance())
        return not any(balance[name] for name in ("held", "available", "in_payout", "owed"))

    await until(is_empty, lambda: f"all balances to be 0: {balance}")
    now = datetime.now(UTC)
    period = {"from": (now - timedelta(days=1)).isoformat(), "to": (now + timedelta(days=1)).isoformat()}
    statement = await seller.shop.ask("statement.requested", seller_id=seller.id, **period)
    require(statement["closing"] == 0, Promise.SHOP, f"the statement closes with {statement['closing']}")


async def _settle_debt(seller, owed):
    """The seller repays a debt; if they are gone, the shop forgives it."""
    shop = seller.shop
    if not seller.has_left and seller.rng.random() < 0.5:
        shop.world.bank.credit(seller.destination.account, owed, "My debt", "repayment of a debt")
        seller.repaid += owed
    elif shop.terms.credit_limit:
        await seller_stories.credit(seller, owed)
    else:
        credit = (shop.id, seller.id, f"--id=forgiven-{seller.id}", f"--amount={euros(owed)}")
        await shop.world.operators.insist(seller, "closing", "seller", "credit", *credit)
        seller.extra += owed


async def _pay_absent_seller(seller):
    shop = seller.shop
    operators = seller.shop.world.operators
    who = (shop.id, seller.id)
    if seller.destination is None:
        seller.destination = Destination("found", seller.open_account())
        file = _account_file(shop, seller.destination.account)
        await operators.decide(seller, "closing", "seller", "destination", "add", *who, "found", file)
        if shop.terms.verification == "required":
            await seller.verify()
    to = f"--destination={seller.destination.id}"
    await operators.decide(seller, "closing", "seller", "payout", "propose", *who, to, run=operators.read)
    await shop.event("seller.payout_proposed", seller_id=seller.id)
    await days(1)
    await operators.read("seller", "payout", "approve", *who, to, login="second")


async def _pay_shop(shop):
    """The shop pays in what it owes, or gets its platform balance."""
    operators = shop.world.operators
    remaining = {}
    await operators.set_up("shop", "destination", "add", shop.id, "main", _account_file(shop, shop.account))

    async def is_empty():
        remaining.update(await operators.read("shop", "remaining", shop.id))
        if remaining["owes"]:
            await shop.top_up(remaining["owes"]["EUR"], "closing deposit")
        own = (await operators.read("shop", "payout", "list", shop.id))["own_money"].get("EUR", {})
        for source in ("recovered", "fees"):
            if amount := own.get(f"payable_{source}"):
                payout = (shop.id, shop.new_id(source))
                terms = (f"--from={source}", f"--amount={euros(amount)}", "--to=main", "--why=closing")
                await operators.decide(
                    shop, "closing", "shop", "payout", "propose", *payout, *terms, run=operators.read
                )
                await operators.read("shop", "payout", "approve", *payout, "--why=closing", login="second")
                return False
        return not remaining["rest"] and not remaining["owes"]

    await until(is_empty, lambda: f"`shop remaining` to list nothing: {remaining}")


def _account_file(shop, account):
    content = {"type": "iban", "iban": account.iban, "holder_name": account.holder}
    return f"--file={shop.file('account', json.dumps(content))}"


async def close_the_books(world):
    """Check that no work is left, that the client account is empty, and that Holdfast's own checks pass."""
    await world.treasury.close()
    await until(lambda: world.bank.is_idle, "the bank's last statement")
    left = {}

    async def has_no_work():
        left.clear()
        left.update(await world.runbook.todo_list.kinds())
        # The day that closed with a shortfall stays listed until the next real day closes.
        if world.treasury.short_day and "difference to the bank" in left.get("/bank", ""):
            del left["/bank"]
        return not left

    await until(has_no_work, lambda: f"an empty to-do list; it has {list(left.values())}")
    balance = world.bank.balance
    require(balance == 0, Promise.EVERYONE, f"the client account still has {money(balance)}")
    for command in (("reconcile",), ("safeguarding",), ("audit",)):
        await _passes(world, command)


async def _passes(world, command):
    refusals = []

    async def passes():
        try:
            return await world.operators.read(*command)
        except Refused as refusal:
            refusals.append(refusal)

    await until(passes, lambda: str(refusals[-1]))
