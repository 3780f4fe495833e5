"""
Quiet moments: buyers pause, and every balance must match what has happened so far.

Disputes and debts stay open meanwhile. Banks, providers and operators keep working, so anything that waits
for the shop's funds continues once its deposit arrives.
"""

import asyncio
import itertools
import math
import time
from collections import Counter
from datetime import UTC, datetime

from tests.marketplace.clock import DAY_SECONDS, until
from tests.marketplace.promises import Promise, money

# Whose money safeguarding counts in which components. Shops' balances would hide a gap in the total.
_COMPONENTS = {
    "held": ("held",),
    "withdrawable": ("available",),
    "buyers'": ("refundable", "suspense", "received"),
}


class QuietMoments:
    def __init__(self, world, say):
        self._world = world
        self._say = say
        self.count = 0
        self.buyers_may_act = asyncio.Event()
        self.buyers_may_act.set()
        self._next = asyncio.Event()
        self._due = math.inf

    async def passed(self):
        """Pause a story until a quiet moment has checked its current state."""
        self._due = min(self._due, time.monotonic() + DAY_SECONDS)
        await self._next.wait()

    async def work(self):
        world = self._world
        for gap_days in itertools.chain((5, 3, 3, 10), itertools.repeat(20)):
            self._due = min(self._due, time.monotonic() + gap_days * DAY_SECONDS)
            await until(lambda: time.monotonic() > self._due or not world.is_trading, "a quiet moment")
            if not world.is_trading:
                return
            checked, self._next, self._due = self._next, asyncio.Event(), math.inf
            if not world.failures:
                await self._check()
            checked.set()

    async def _check(self):
        world = self._world
        since = time.monotonic()
        self.buyers_may_act.clear()
        await asyncio.gather(*(world.play(shop, _check_sellers(shop)) for shop in world.shops.values()))
        await world.play(world.company.owner, _check_safeguarding(world))
        self.buyers_may_act.set()
        self.count += 1
        self._say(f"quiet moment {self.count} took {time.monotonic() - since:.0f} s")


async def _check_sellers(shop):
    errors = dict.fromkeys(shop.sellers.values())

    async def are_right():
        balances = {row["seller_id"]: row for row in (await shop.ask("balance.requested"))["balances"]}
        for seller in list(errors):
            errors[seller] = "; ".join(_errors_of(seller, balances.get(seller.id, Counter())))
            if not errors[seller]:
                del errors[seller]
        return not errors

    await until(are_right, lambda: f"at a quiet moment, {'; '.join(errors.values())}", Promise.SELLER)


def _errors_of(seller, balance):
    """Compare the events of a seller's orders, and then Holdfast's balance, with the facts."""
    books = seller.shop.books
    held = 0
    earned = seller.carried_over + seller.extra
    roundings = 0
    for order, own in seller.items:
        # The other sellers' parts show whether a deduction has been booked yet.
        for item in order.items:
            hold = {"order_id": order.id, "seller_id": item.seller.id}
            due = _due_now(order, item)
            for name, has, right in zip(
                ("held", "earned"), (books.held(**hold), books.earned(**hold)), due, strict=True
            ):
                if abs(has - right) > order.roundings:
                    yield f"{item.seller.id} has {money(has)} {name} of {order.id}, not {money(right)}"
            if item is own:
                held = held + due[0]
                earned = earned + due[1]
                roundings = roundings + order.roundings
    withdrawn = books.balance(seller.id)
    left = earned - withdrawn["in_payout"] - withdrawn["paid_out"]
    for name, right in {"held": held, "available": max(0, left), "owed": max(0, -left)}.items():
        if abs(balance[name] - right) > roundings:
            yield f"{seller.id} has {money(balance[name])} {name}, not {money(right)}"


def _due_now(order, item):
    """Return what should be held of an item, and what its seller should have earned."""
    if not order.events("order.held") or order.events("order.closed", expired=True):
        return 0, 0
    gross = item.kept - item.deducted_for_now
    # Nobody bears a deduction until the shop names its item, unless it takes all that the order has left.
    if len(order.items) > 1 and any(other.kept - other.deducted_for_now for other in order.items):
        gross += item.unnamed
    if not order.events("hold.released", seller_id=item.seller.id):
        return gross, 0
    return 0, 0 if order.is_recalled else item.less_commission(gross)


async def _check_safeguarding(world):
    """Releases and payouts go on, so each amount counts with its lowest value during the check."""
    owed = _client_money(world)
    gaps = []

    async def is_covered():
        nonlocal owed
        outcome = await world.holdfast.run("safeguarding", f"--day={datetime.now(UTC).date()}", login="first")
        if not outcome.output:
            gaps[:] = [outcome.error]
            return False
        owed &= _client_money(world)
        gaps.clear()
        for whose, names in _COMPONENTS.items():
            counted = sum(outcome.output["by"][name] for name in names)
            if counted < (least := sum(amount for (kind, _), amount in owed.items() if kind == whose)):
                gaps.append(f"safeguarding counts {money(counted)} of {money(least)} {whose} money")
        return not gaps

    await until(is_covered, lambda: f"at a quiet moment, {'; '.join(gaps)}")


def _client_money(world):
    """Return the sellers' and buyers' money that has reached the client account, by kind and subject."""
    owed = Counter()
    for shop in world.shops.values():
        for seller in shop.sellers.values():
            owed["withdrawable", seller] = shop.books.balance(seller.id)["available"]
        for order in shop.orders.values():
            spent = 0
            was_funded = order.events("order.funded") or order.events("order.held", funded=True)
            if was_funded and not (
                order.is_recalled or order.events("order.unfunded", reason="match_undone")
            ):
                owed["held", order] = sum(shop.books.held(order.id, item.seller.id) for item in order.items)
                spent = sum(item.kept for item in order.items) - order.discount
            if not order.is_card:
                owed["buyers'", order] = -order.buyer.received - spent
            # A loss that waits for its seller's name has left the bank, and may be any seller's.
            waiting = _waiting_loss(order)
            owed["held", order] -= waiting
            for item in order.items:
                if order.events("hold.released", seller_id=item.seller.id):
                    owed["withdrawable", item.seller] -= waiting
    return +owed


def _waiting_loss(order):
    events = order.events("loss.unassigned")
    return max(events, key=lambda event: event["sequence"])["amount"] if events else 0
