"""The operators' routine. They learn of work from the to-do list, and ask the bank or the shop about it."""

import asyncio
import re
from contextlib import suppress

import httpx

from tests.marketplace.bank import Entry
from tests.marketplace.clock import days
from tests.marketplace.operators import Refused
from tests.marketplace.order import Order
from tests.marketplace.promises import money
from tests.marketplace.todo_list import TodoList

_TAG = re.compile(r"TRN\d+X")
_DEPOSIT = re.compile(r"needs a deposit of ([\d,.]+) EUR")


class Runbook:
    def __init__(self, world):
        self._world = world
        self._operators = world.operators
        self.todo_list = TodoList(world.holdfast.console_url, world.holdfast.console_login)
        self._in_hand = set()
        self._steps = {
            "reviews": self._review_withdrawal,
            "failed_refunds": self._retry_refund,
            "won_disputes": self._cancel_refund,
            "unnamed_losses": self._assign_loss,
            "deposits": self._ask_for_deposit,
            "disputes": self._decide_dispute,
        }

    async def work(self):
        while True:
            # Neither the console nor a command works while the database is down.
            with suppress(httpx.HTTPError, Refused):
                for kind, title in (await self.todo_list.kinds()).items():
                    await self._open(kind)
                    await self._open_own_money(kind, title)
            await asyncio.sleep(1)

    async def _open(self, kind):
        if kind == "/suspense":
            await self._open_suspense()
        elif kind == "settlements":
            for line in await self._operators.read("provider", "lines"):
                self._take(self._resolve_line, (line["provider"], line["line"]), line)
        elif kind == "bank_files":
            await self._open_bank_files()
        elif kind in self._steps:
            for case in await self.todo_list.cases(kind):
                if shop := self._world.shops.get(case.target.get("shop")):
                    self._take(self._steps[kind], tuple(case.target.values()), shop, case)

    async def _open_bank_files(self):
        for case in await self.todo_list.cases("bank_files"):
            if "a stop caught" in case.text:
                self._take(self._discard_file, case.target["file"], case.target["file"])
            elif "may repeat booked entries" in case.text:
                self._take(self._retry_file, case.target["file"], case.target["file"])

    async def _open_own_money(self, kind, title):
        if kind == "shortfall":
            for case in await self.todo_list.cases(kind):
                self._take(self._world.treasury.top_up, kind, case.amount)
        elif kind == "/bank" and "difference to the bank" not in title:
            self._take(self._world.treasury.resume_payouts, kind)

    def _take(self, step, key, *arguments):
        """Start work on a case unless it has begun. A refused command is retried while the case is listed."""

        async def work_on_it():
            with suppress(Refused):
                await step(*arguments)
            await days(0.5)
            self._in_hand.remove((step, key))

        if (step, key) not in self._in_hand:
            self._in_hand.add((step, key))
            self._world.start(work_on_it())

    async def _review_withdrawal(self, shop, case):
        if shop in self._operators.in_a_rush:
            batch = ("withdrawal", "approve-batch", shop.id, "--currency=EUR")
            await self._operators.decide(shop, "moving in", *batch)
            return
        withdrawal = case.target["withdrawal"]
        for event in shop.books.find("withdrawal.pending", "withdrawal.accepted", withdrawal_id=withdrawal)[
            :1
        ]:
            seller = shop.sellers[event["seller_id"]]
            destination = seller.destinations[event.data.get("schedule_id", withdrawal)]
            if seller in self._operators.held_to_limit:
                await self._review(seller, "reject", withdrawal, "--amount-only")
                return
            try:
                await self._review(seller, "approve" if destination.is_own else "reject", withdrawal)
            except Refused as refusal:
                if "Reject it, which pays the debt" not in str(refusal):
                    raise
                await self._review(seller, "reject", withdrawal)
            if not destination.is_own:
                self._operators.refuse(destination.account)

    async def _review(self, seller, verb, *arguments):
        command = ("withdrawal", verb, seller.shop.id, *arguments)
        await self._operators.decide(seller, "withdrawal in review", *command, run=self._operators.each)

    async def _retry_refund(self, shop, case):
        order = _order_of(shop, case)
        await self._operators.decide(order, "failed refund", "refund", "retry", *case.options)

    async def _cancel_refund(self, shop, case):
        if (shop.id, case.target["dispute"]) in self._operators.won_disputes:
            order = _order_of(shop, case)
            await self._operators.decide(order, "dispute won on appeal", "refund", "cancel", *case.options)

    async def _assign_loss(self, shop, case):
        order = _order_of(shop, case)
        if loss := self._operators.unnamed_losses.get((shop.id, order.id)):
            part = f"--part={loss.item.seller.id}={money(loss.amount)} EUR"
            command = ("loss", "assign", shop.id, case.target["loss"], f"--order={order.id}", part)
            await self._operators.decide(order, "loss that names nobody", *command)
            order.changes += 1

    async def _ask_for_deposit(self, shop, case):
        if shop.pays_deposits:
            await shop.top_up(case.amount)

    async def _decide_dispute(self, shop, case):
        dispute = case.target["dispute"]
        if (shop.id, dispute) in self._operators.abandoned_disputes:
            await self._operators.decide(shop, "overdue dispute", "dispute", "resolve", shop.id, dispute)

    async def _discard_file(self, file):
        command = ("bank", "files", "discard", file)
        await self._operators.decide(self._world.company.owner, "stopped payment file", *command)

    async def _retry_file(self, file):
        """This bank repeats no entry, so the statement has overtaken the one that sets it apart."""
        command = ("bank", "files", "retry", file)
        await self._operators.decide(self._world.company.owner, "overtaken statement", *command)

    async def _resolve_line(self, line):
        for shop in self._world.shops.values():
            provider = shop.provider
            if provider.name == line["provider"] and line["line"] in provider.foreign_lines:
                command = ("provider", "resolve", provider.name, line["settlement"], line["line"])
                await self._operators.decide(shop, "provider's line without an order", *command, "--to-shop")
                provider.foreign_lines.remove(line["line"])

    async def _open_suspense(self):
        for row in await self._operators.read("suspense", "list", "--limit=1000"):
            tag = _TAG.search(f"{row['text']} {row['bank_reference']}")
            if entry := tag and self._world.bank.entries.get(tag[0]):
                entry.line = row["statement_line"]
                if entry.purpose and not entry.is_booked:
                    self._take(self._match_entry, entry.tag, entry)

    async def _match_entry(self, entry):
        owner = entry.account.owner
        step = _step_for(entry)
        if step is None:
            return
        command = step[0].split()
        arguments = step[1:]
        bank = self._world.holdfast.bank_id
        if step[0] == "suspense return":
            self._operators.repaid_from_suspense.add(entry.account)
        try:
            await self._operators.decide(owner, entry.purpose, *command, bank, entry.line, *arguments)
        except Refused as refusal:
            if needed := _DEPOSIT.search(str(refusal)):
                await owner.shop.top_up(int(re.sub(r"\D", "", needed[1])))
            raise
        if entry.purpose == "overpayment" and command[1] == "accept":
            # The surplus stays in suspense.
            await owner.funded()
        else:
            entry.is_booked = True


def _order_of(shop, case):
    return shop.orders[re.search(r"Order (\S+)", case.text)[1]]


def _step_for(entry):
    """Return the runbook's command for an entry and its further arguments, or None if it is too early."""
    owner = entry.account.owner
    related = next(iter(entry.related), None)
    shop = entry.account.shop and f"--shop={entry.account.shop.id}"
    order = f"--order={owner.id}"
    is_funded = isinstance(owner, Order) and owner.events("order.funded")
    earlier = isinstance(related, Entry) and related.line
    steps = {
        "first deposit": ("shop deposit", shop),
        "deposit": ("shop deposit", shop),
        "closing deposit": ("shop deposit", shop),
        "repayment of a debt": ("suspense repay", shop, f"--seller={owner.id}"),
        "company's funding": ("book funding",),
        "buffer": ("book funding",),
        "shortfall": ("book funding",),
        "bank charge": ("book charge",),
        "payment of a cancelled order": ("suspense return",),
        "bounced return": ("suspense return",),
        "duplicate payment": is_funded and ("suspense return",),
        "overpayment": ("suspense return",) if is_funded else ("suspense accept", shop, order),
        "short payment": ("suspense accept", shop, order),
        "missing reference": ("suspense assign", shop, order),
        "payment in parts": earlier and ("suspense combine", earlier, shop, order),
        "one transfer for two orders": isinstance(related, Order)
        and ("suspense split", shop, order, f"--order={related.id}"),
        "recall": earlier and ("suspense debit", f"--reverses={earlier}"),
    }
    return steps[entry.purpose] or None
