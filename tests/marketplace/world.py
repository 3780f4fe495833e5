"""Runs a plan against an installation, and collects the broken promises."""

import asyncio
import random
import time

import httpx

from tests.marketplace import alerts, closing
from tests.marketplace.accountant import Accountant
from tests.marketplace.bank import Bank
from tests.marketplace.buyer_page import BuyerPages
from tests.marketplace.clock import days, may_act
from tests.marketplace.nights import Nights
from tests.marketplace.operators import Operators
from tests.marketplace.order import Item, Order
from tests.marketplace.promises import Broken, Subject
from tests.marketplace.quiet import QuietMoments
from tests.marketplace.runbook import Runbook
from tests.marketplace.seller import Seller
from tests.marketplace.shop import Shop
from tests.marketplace.shop_stories import DISRUPTIONS
from tests.marketplace.treasury import Treasury
from tests.workflow_support.iso_files import OURS

_ORDERS_AT_ONCE = 150


class World:
    def __init__(self, holdfast, seed, say):
        self.holdfast = holdfast
        self.seed = seed
        self._say = say
        self.started_at = time.time()
        self.failures = []
        self.sent = set()
        """The types of the inbound events that the parties have caused."""
        self.shops = {}
        self.is_trading = True
        # Under load, httpx can keep a request waiting for a pooled connection for a minute.
        unpooled = httpx.Limits(max_connections=None, max_keepalive_connections=0)
        self.http = httpx.AsyncClient(timeout=60, trust_env=False, limits=unpooled)
        self.bank = Bank(self, holdfast.bank_folder, self.rng("bank"))
        self.company = self.bank.open_account("Escrow Ltd", Subject("the client account", None, None), None)
        self.operators = Operators(self)
        self.treasury = Treasury(self)
        self.accountant = Accountant(self)
        self.buyer_pages = BuyerPages(self)
        self.nights = Nights(self)
        self.runbook = Runbook(self)
        self.quiet = QuietMoments(self, say)
        self._stories = set()
        self._background = set()
        self._room = asyncio.Semaphore(_ORDERS_AT_ONCE)

    def rng(self, name):
        """Return a party's own random numbers, so that its story is the same when it runs alone."""
        return random.Random(f"{self.seed} {name}")

    def fail(self, broken, subject):
        subject = broken.subject or subject
        if all(subject is not other for _, other in self.failures):
            self.failures.append((broken, subject))
            self._say(f"BROKEN {subject.id}: {broken}")

    def check(self, subject, check):
        try:
            check()
        except Broken as broken:
            self.fail(broken, subject)

    def play(self, subject, story):
        """Start a story. If it breaks a promise, the others go on."""

        async def play_and_record():
            try:
                await story
            except Broken as broken:
                self.fail(broken, subject)

        return self._keep(self._stories, play_and_record())

    def start(self, routine):
        """Start a party's routine, which ends with the run."""
        self._keep(self._background, routine)

    def _keep(self, tasks, coroutine):
        task = self._group.create_task(coroutine)
        tasks.add(task)
        task.add_done_callback(tasks.discard)
        return task

    async def _finish_stories(self):
        while self._stories:
            await asyncio.wait(self._stories)

    async def run(self, plan):
        self.is_rough = plan.is_rough
        async with self.http, asyncio.TaskGroup() as self._group:
            try:
                await self._run(plan)
            finally:
                for task in (*self._stories, *self._background):
                    task.cancel()
                await self.runbook.todo_list.close()

    async def _run(self, plan):
        await self._open_the_bank_account()
        self.start(self.bank.work())
        self.start(self.runbook.work())
        await self.play(self.company.owner, self.treasury.open())
        if self.failures:
            return
        shops = await asyncio.gather(*map(self._open_shop, plan.shops))
        self._say(f"{len(shops)} shops are trading")
        self.play(self.company.owner, self.quiet.work())
        self.play(self.company.owner, self.accountant.work())
        await asyncio.gather(*map(self._trade, shops, plan.shops, strict=True))
        self.is_trading = False
        await self._finish_stories()
        for shop, shop_plan in zip(shops, plan.shops, strict=True):
            if shop_plan.own_story in DISRUPTIONS:
                await self.play(shop, shop_plan.own_story(shop))
        self._say("the shops close")
        for shop in shops:
            self.play(shop, closing.close_shop(shop))
        await self._finish_stories()
        for stop in self.operators.stops:
            for payment in self.bank.payments.values():
                self.check(stop.subject, lambda stop=stop, payment=payment: stop.check(payment))
        if not self.failures:
            await self.play(self.company.owner, closing.close_the_books(self))
            await self.play(self.company.owner, self.accountant.check_filed_reports())
            await self.play(self.company.owner, self.accountant.check_month())
            self._say(f"{len(self.nights.midnights)} midnights are checked")
            await self.play(self.company.owner, self.nights.check())
        if self.holdfast.is_monitored and not self.failures:
            self._say("the alerts are checked")
            await self.play(self.company.owner, alerts.expect_silence(self))

    async def _open_the_bank_account(self):
        account = (self.holdfast.bank_id, OURS)
        await self.operators.set_up("bank", "account", "add", *account, "--currency=EUR", "--purpose=clients")
        await self.operators.set_up("bank", "account", "payouts", *account)
        self.public_keys = (await self.operators.read("keys", "public"))["keys"]

    async def _open_shop(self, plan):
        shop = self.shops[plan.id] = Shop(self, plan)
        await shop.open()
        return shop

    async def _trade(self, shop, plan):
        sellers = [(Seller(shop, id_), story) for id_, story in plan.sellers.items()]
        stories = [self.play(seller, self._sell(seller, story)) for seller, story in sellers]
        stories += [self.play(shop, self._befall(shop, incident)) for incident in plan.incidents]
        if plan.own_story and plan.own_story not in DISRUPTIONS:
            stories.append(self.play(shop, plan.own_story(shop)))
        for order_plan in plan.orders:
            items = [Item(shop.sellers[seller], *what) for seller, *what in order_plan.items]
            order = Order(
                None,
                order_plan.id,
                items,
                is_card=order_plan.method == "card",
                is_pre_order=order_plan.is_pre_order,
            )
            stories.append(self.play(order, self._buy(order, order_plan)))
            await asyncio.sleep(0)
        await asyncio.gather(*stories)

    async def _sell(self, seller, story):
        seller.note(f"story: {story.name}")
        await story.play(seller)
        self.play(seller, seller.keep_withdrawing())

    async def _befall(self, shop, incident):
        await days(self.rng(f"{shop.id} {incident.name}").uniform(0, len(shop.orders) / 10))
        shop.note(f"story: {incident.name}")
        await incident.play(shop)

    async def _buy(self, order, plan):
        may_act[asyncio.current_task()] = self.quiet.buyers_may_act
        await days(order.rng.uniform(0, 2))
        async with self._room:
            await self.quiet.buyers_may_act.wait()
            order.note(f"story: {plan.method}, {plan.payment.name}, {plan.after_sale.name}")
            await plan.payment.play(order)
            await plan.after_sale.play(order)
            await order.ends()
