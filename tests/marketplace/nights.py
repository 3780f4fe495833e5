"""
Midnights: the bank ends its day amid the trading, and that day's last statement arrives next morning.

Calendar days do not shrink, so these days are checked after the run, with its times stretched over them.
"""

import asyncio
import time
from dataclasses import dataclass
from datetime import timedelta

from tests.marketplace.clock import DAY_SECONDS
from tests.marketplace.promises import Promise, money, require
from tests.workflow_support.hledger import Hledger, as_in_hledger

# Each day costs two commands, so days are long unless a transfer is recalled.
_SHORTEST_DAY_SECONDS = 5 * DAY_SECONDS
_DAY = timedelta(days=1)


@dataclass(frozen=True)
class Midnight:
    at: float
    last_statement: int
    balance: int
    """The closing balance of that statement."""
    own_cash: int
    """The company's money in the client account."""
    at_risk: int
    """The most that can be missing, apart from recalls."""
    recalls: list


class Nights:
    def __init__(self, world):
        self._world = world
        self.midnights = []

    def statement_closed(self, number, entries):
        """End the day after a debit, because that is what the next morning's bookings change."""
        world = self._world
        now = time.time()
        is_long = (
            now > (self.midnights[-1].at if self.midnights else world.started_at) + _SHORTEST_DAY_SECONDS
        )
        providers = [shop.provider.account for shop in world.shops.values()]
        if any(entry.purpose == "recall" or (is_long and entry.account in providers) for entry in entries):
            recalls = [entry for entry in world.bank.entries.values() if entry.purpose == "recall"]
            cash = (world.bank.balance, world.bank.cash_of(None))
            self.midnights.append(Midnight(now, number, *cash, self._at_risk(), recalls))

    def _at_risk(self):
        """Providers' deductions, unconfirmed orders, and the company's top-ups that are not booked yet."""
        shops = self._world.shops.values()
        announced = [shop for shop in shops if shop.terms.funding == "announced"]
        return (
            sum(shop.provider.deducted for shop in shops)
            + sum(order.amount for shop in announced for order in shop.orders.values())
            + sum(entry.amount for entry in self._world.treasury.open_entries(credits_only=True))
        )

    async def check(self):
        world = self._world
        midnights = [(midnight.at, midnight.last_statement) for midnight in self.midnights]
        if midnights:
            with world.holdfast.stretched(world.started_at, midnights) as days:
                await asyncio.gather(*map(self._check, self.midnights, days, strict=True))
                await self._close_months(days)

    async def _close_months(self, days):
        """End a month at the middle midnight, at the last, and after the run, as the manual says."""
        world = self._world
        since = ()
        books = Hledger(world.holdfast.folder / "books")
        ends = {days[number]: self.midnights[number].balance for number in (len(days) // 2, -1)}
        for day, at_bank in (*ends.items(), (days[-1] + _DAY, world.bank.balance)):
            trial_balance, journal = await asyncio.gather(
                self._report("trial-balance", f"--bank-day={day}", "--net-chargebacks"),
                self._report("journal", *since, f"--to={day + _DAY}", "--adjustments"),
            )
            await asyncio.to_thread(books.import_file, f"journal-{day}.csv", journal)
            filed = as_in_hledger(trial_balance)
            imported = await asyncio.to_thread(books.balances)
            odd = {key: (filed.get(key), imported.get(key)) for key, _ in filed.items() ^ imported.items()}
            require(not odd, Promise.ACCOUNTANT, f"on {day}, the filed and imported balances differ: {odd}")
            cash = 100 * sum(amount for (name, _), amount in filed.items() if name.endswith(":bank_cash"))
            message = f"on {day}, the books have {money(cash)} of cash, and the bank {money(at_bank)}"
            require(cash == at_bank, Promise.ACCOUNTANT, message)
            since = (f"--from={day + _DAY}",)

    async def _report(self, *command):
        return await self._world.operators.read("report", *command, login="stretched", as_json=False)

    async def _check(self, midnight, day):
        world = self._world
        night = f"at the midnight on day {(midnight.at - world.started_at) / DAY_SECONDS:.1f}"
        reconciled = await world.holdfast.run("reconcile", f"--day={day}", login="stretched")
        require(not reconciled.exit_code, Promise.ACCOUNTANT, f"{night}, `reconcile` gives {reconciled}")
        found = await world.holdfast.run("safeguarding", f"--day={day}", login="stretched")
        require(found.output, Promise.ACCOUNTANT, f"{night}, `safeguarding` fails: {found.error}")
        missing = midnight.own_cash - found.output["difference"]
        most = midnight.at_risk + sum(map(_at_risk_of_recall, midnight.recalls))
        message = (
            f"{night}, safeguarding finds {money(missing)} missing, not 0.00 to {money(most)}: {found.output}"
        )
        require(0 <= missing <= most, Promise.ACCOUNTANT, message)


def _at_risk_of_recall(recall):
    """Sellers who have never withdrawn or refunded anything still have their share, and bear it."""
    order = recall.account.owner
    has_left = order.events("hold.refunded") or any(
        order.shop.books.find("withdrawal.accepted", "withdrawal.pending", seller_id=item.seller.id)
        for item in order.items
    )
    borne = 0 if has_left else sum(item.less_commission(item.price) for item in order.items)
    return max(0, -recall.amount - borne)
