"""Two operators with their own logins: their commands, and the freezes and pauses that they rely on."""

import asyncio
import math
import time
from collections import Counter
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field

from tests.marketplace.clock import DAY_SECONDS, until
from tests.marketplace.promises import Broken, Promise, Subject, money, require

_WHY = "--why=simulation"


class Refused(Broken):
    def __init__(self, command, error, subject=None):
        super().__init__(Promise.EVERYONE, f"`holdfast {command}` fails: {error}", subject)


@dataclass
class Stop:
    """An interval in which the bank must get no payment to an account that `covers` accepts."""

    name: str
    subject: Subject
    covers: object
    since: float
    under_way: set
    """The files that were being uploaded at that time."""
    caught: list = field(default_factory=list)
    """The payments that the command claimed to have stopped; they must not have left before it either."""
    end: float = math.inf

    def check(self, payment):
        began_later = payment.submitted_at > self.since and payment.message_id not in self.under_way
        must_wait = began_later or payment.end_to_end_id in self.caught
        require(
            not (self.covers(payment.account) and must_wait and payment.submitted_at < self.end),
            Promise.OPERATOR,
            f"{money(payment.amount)} to {payment.account.holder} ({payment.end_to_end_id}) went to the bank"
            f" {(payment.submitted_at - self.since) / DAY_SECONDS:.2f} days after the {self.name}",
            self.subject,
        )


class Operators:
    def __init__(self, world):
        self._world = world
        self._run = world.holdfast.run
        self.decisions = Counter()
        self.stops = []
        self.repaid_from_suspense = set()
        self.held_to_limit = set()
        """The sellers whose withdrawals in review are rejected for their amount."""
        self.in_a_rush = set()
        """The shops whose withdrawals in review are approved in batches."""
        # What the shops would answer if operators asked them, by shop and dispute.
        self.abandoned_disputes = set()
        self.won_disputes = set()
        self.unnamed_losses = {}
        """The case that a shop would name if operators asked it about a loss, by shop and order."""

    async def read(self, *arguments, **how):
        """Run one command, and return its output."""
        outcome = await self._run(*arguments, **how)
        if outcome.exit_code:
            raise Refused(" ".join(map(str, arguments)), outcome.error or outcome.output)
        return outcome.output

    async def set_up(self, *arguments):
        """Run a command, and have the second operator approve it if it needs that."""
        output = await self.read(*arguments, _WHY)
        if isinstance(output, dict) and output.get("state") == "proposed" and "proposal" in output:
            return await self.read("proposal", "approve", output["proposal"], login="second")
        return output

    async def each(self, *arguments):
        """Run a command that each of the two operators must submit."""
        await self.read(*arguments, _WHY)
        return await self.read(*arguments, _WHY, login="second")

    async def decide(self, subject, cause, *arguments, run=None):
        """Run a command about an order, a seller or a shop, and count it."""
        subject.note(f"operators: {' '.join(map(str, arguments))}")
        try:
            output = await (run or self.set_up)(*arguments)
        except Refused as refusal:
            subject.note(f"  -> {refusal}")
            raise
        self.decisions[cause] += 1
        return output

    async def insist(self, subject, cause, *arguments):
        """Repeat a decision that needs cover from the shop, which pays in a deposit meanwhile."""

        async def is_done():
            try:
                await self.decide(subject, cause, *arguments)
            except Refused:
                await subject.shop.top_up(100_00)
                return False
            return True

        await until(is_done, f"`holdfast {' '.join(arguments)}` to succeed")

    def open_entries(self, shop):
        """Return the shop's own transfers that operators have not booked yet."""
        entries = self._world.bank.entries.values()
        return [
            entry
            for entry in entries
            if entry.account is shop.account and entry.purpose and not entry.is_booked
        ]

    async def _stop(self, name, subject, covers, *arguments, run=None):
        output = await self.decide(subject, name, *arguments, run=run)
        return self.rely_on_stop(name, subject, covers, output["stopped"])

    def rely_on_stop(self, name, subject, covers, caught=()):
        # Before the time is taken, so that an upload that ends meanwhile is earlier than the stop.
        under_way = self._world.bank.uploads_under_way()
        self.stops.append(
            Stop(
                name=name,
                subject=subject,
                covers=covers,
                since=time.time(),
                under_way=under_way,
                caught=list(caught),
            )
        )
        return self.stops[-1]

    @asynccontextmanager
    async def _stopping(self, name, subject, covers, begin, lift):
        stop = await self._stop(name, subject, covers, *begin)
        try:
            yield stop
        finally:
            stop.end = time.time()
            await self.decide(subject, name, *lift)

    def freezing(self, seller):
        who = (seller.shop.id, seller.id)
        commands = ("seller", "freeze", *who, "--reason=legal"), ("seller", "unfreeze", *who)
        return self._stopping("freeze", seller, lambda account: account.owner is seller, *commands)

    def unverifying(self, seller):
        who = (seller.shop.id, seller.id)
        commands = ("seller", "unverify", *who), ("seller", "verify", *who, "--reference=case-2")
        return self._stopping("failed verification", seller, lambda to: to.owner is seller, *commands)

    def pausing_payouts(self, shop):
        def covers(account):
            # An operator's return belongs to no shop, so it continues. That of a standing rule must wait.
            return account.shop is shop and account not in self.repaid_from_suspense

        commands = [("payouts", verb, f"--shop={shop.id}") for verb in ("pause", "resume")]
        return self._stopping("pause of payouts", shop, covers, *commands)

    @asynccontextmanager
    async def suspending(self, shop):
        async with self._pausing_releases_by(shop, "suspension", "shop", "suspend", shop.id):
            try:
                yield
            finally:
                await self.decide(shop, "suspension", "shop", "resume", shop.id)
                # Workers cache a shop's state with its keys, for a second at most.
                await asyncio.sleep(1)

    def pausing_releases(self, shop):
        return self._pausing_releases_by(shop, "pause of releases", "releases", "pause", f"--shop={shop.id}")

    @asynccontextmanager
    async def _pausing_releases_by(self, shop, what, *command):
        """Run a command that pauses the shop's releases, and resume them once no story needs the pause."""
        async with shop.changing_release_pause:
            await self.decide(shop, what, *command)
            pause = [time.time(), math.inf]
            shop.release_pauses.append(pause)
        try:
            yield
        finally:
            async with shop.changing_release_pause:
                pause[1] = time.time() + DAY_SECONDS
                if all(end < math.inf for _, end in shop.release_pauses):
                    await self.decide(shop, "pause of releases", "releases", "resume", f"--shop={shop.id}")

    def refuse(self, account, earlier=None):
        """Expect no payment to an account from now on, or from the beginning of an earlier stop."""
        stop = self.rely_on_stop("refusal of the account", account.owner, lambda to: to is account)
        if earlier:
            stop.since = earlier.since
            stop.under_way = earlier.under_way

    async def remove_account(self, seller, destination):
        command = ("seller", "destination", "remove", seller.shop.id, seller.id, destination.id)
        await self._stop("removal of the account", seller, lambda to: to is destination.account, *command)

    async def reset_password(self, seller, event_id):
        command = ("seller", "reset-password", seller.shop.id, seller.id, f"--event={event_id}")
        command += ("--identity-check=the shop called the number on file",)
        await self.decide(seller, "forgotten or stolen password", *command, run=self.each)

    async def cancel_the_rest(self, order):
        """End the holds of an order without a credit that its shop cannot cancel."""

        async def has_ended():
            status = await order.shop.ask("order.status_requested", order_id=order.id)
            if "why" in status.data:
                # It is refused while a refund is at the bank.
                with suppress(Refused):
                    await self.decide(order, "unpaid order", "order", "cancel", order.shop.id, order.id)
            return "why" not in status.data

        await until(has_ended, f"the cancellation of {order.id}")

    async def reject_unsent_payouts(self, seller):
        """Reject all that a frozen seller has asked for, and that the bank cannot have yet."""
        where = (f"--shop={seller.shop.id}", f"--seller={seller.id}")
        pending = [row["withdrawal"] for row in await self.read("withdrawal", "list", *where)]
        unsent = [row["reference"] for row in await self.read("payouts", "list", *where)]
        for withdrawal in {*pending, *unsent}:
            command = ("withdrawal", "reject", seller.shop.id, withdrawal)
            await self.decide(seller, "rejected payout", *command, run=self.each)
