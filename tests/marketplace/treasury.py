"""The company's money in the client account: its buffer, top-ups, and a day that closes with a shortfall."""

import time
from datetime import UTC, datetime, timedelta

from tests.marketplace.clock import days, until
from tests.marketplace.promises import Promise, money, require

_CHARGE = 130_00
_MARGIN = 250_00
_BUFFER = 100_000_00
_LONGEST_RUN = timedelta(hours=1)


class Treasury:
    def __init__(self, world):
        self._world = world
        self.short_day = None
        self._margin = 0
        self._is_closing = False
        self._pauses = []

    async def open(self):
        world = self._world
        now = datetime.now(UTC)
        if world.is_rough:
            await self._fall_short(now.date() - timedelta(days=1))
        self._margin = _MARGIN
        # A rough run has no buffer, unless a real day may end during it.
        if not world.is_rough or (now + _LONGEST_RUN).date() > now.date():
            world.bank.credit(world.company, _BUFFER, "Buffer", "buffer")

    async def _fall_short(self, yesterday):
        """
        Begin with yesterday's statement, because calendar days do not shrink. It has a charge without cover.

        Holdfast closes that day a minute later, so it pauses payouts amid the trading.
        """
        world = self._world
        bank = self._world.bank
        bank.past_day = self.short_day = yesterday
        bank.debit(world.company, _CHARGE, "Annual fee", "bank charge", code="ACMT/MDOP/CHRG")
        bank.past_day = None
        await until(lambda: world.company.received < _CHARGE, "a to-do with the shortfall", Promise.OPERATOR)
        require(bank.balance == 0, Promise.OPERATOR, f"the to-do's amount leaves {money(bank.balance)}")
        await self._booked()
        world.operators.decisions.clear()

    async def top_up(self, amount):
        if not self._is_closing and not self.open_entries(credits_only=True):
            self._world.bank.credit(self._world.company, amount + self._margin, "Top-up", "shortfall")

    async def resume_payouts(self):
        """End Holdfast's own pause; the top-up is booked by then."""
        operators = self._world.operators
        for pause in await operators.read("payouts", "status"):
            if pause["is_shortfall"]:
                stop = operators.rely_on_stop("pause for a shortfall", self._world.company.owner, bool)
                await days(2)
                stop.end = time.time()
                await operators.set_up("payouts", "resume", "--shortfall")
                self._pauses.append(pause["reason"])

    async def close(self):
        """Check that only the short day paused payouts, and take the company's money out."""
        world = self._world
        if self.short_day:
            await until(lambda: self._pauses, "the day's close to pause payouts", Promise.OPERATOR)
        is_right = all(f"{money(_CHARGE)} EUR on {self.short_day}" in reason for reason in self._pauses)
        require(is_right, Promise.OPERATOR, f"payouts were paused for {self._pauses}")
        self._is_closing = True
        await self._booked()
        if own := world.bank.cash_of(None):
            world.bank.debit(world.company, own, "Buffer", "buffer")
            await self._booked()

    def open_entries(self, *, credits_only=False):
        entries = [
            entry for entry in self._world.bank.entries.values() if entry.account is self._world.company
        ]
        return [entry for entry in entries if not entry.is_booked and (entry.amount > 0 or not credits_only)]

    async def _booked(self):
        await until(lambda: not self.open_entries(), "the company's own entries to be booked")
