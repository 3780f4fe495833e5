"""A marketplace's own systems: they send its requests, and keep its books."""

import asyncio
import itertools
import json
from contextlib import asynccontextmanager

from joserfc import jwe
from joserfc.jwk import OKPKey

from tests.marketplace import channels
from tests.marketplace.books import Books
from tests.marketplace.clock import until
from tests.marketplace.promises import Promise, Subject, require
from tests.marketplace.provider import Provider
from tests.workflow_support import outsider

_SCOPES = ("--scope=orders", "--scope=sellers", "--scope=compliance")


class Shop(Subject):
    def __init__(self, world, plan):
        super().__init__(plan.id, plan.id, world.rng(plan.id))
        self.world = world
        self.terms = plan.terms
        self.prefix = plan.prefix
        self.books = Books()
        self.orders = {}
        self.sellers = {}
        self.account = world.bank.open_account("Marketplace Ltd", self, self)
        self.provider = Provider(world, self)
        self.pays_deposits = True
        self.release_pauses = []
        self.changing_release_pause = asyncio.Lock()
        """The intervals in which the shop could not object, each with the day that its retries may take."""
        self._numbers = itertools.count(1)
        # The more often a shop is asked for a deposit, the more it adds.
        self._margins = itertools.chain((10_00, 50_00), itertools.repeat(250_00))
        self.is_suspended = False
        self._in_flight = 0

    async def open(self):
        world = self.world
        set_up = self.world.operators.set_up
        self.note(str(self.terms))
        # The drawn terms name only what is on.
        off = ("--no-accept-overpayments", "--unpaid-days=0", "--postpone-days=0")
        terms = (f"--reference-prefix={self.prefix}", *off, *self.terms.shop_options())
        await set_up("shop", "create", self.id, "--terms-only", *terms)
        if options := self.terms.seller_options():
            await set_up("seller", "limits", self.id, "--currency=EUR", *options)
        await set_up("shop", "page", "enable", self.id, "--name=Market")
        provider = (f"--format={self.terms.report_format}", f"--payer-account={self.provider.account.iban}")
        await set_up("provider", "add", self.provider.name, f"--shop={self.id}", *provider)
        key = await set_up("shop", "api-key", "add", self.id, *_SCOPES)
        self.http = channels.Http(world.http, world.holdfast.api_url, key["api_key"], self._receive)
        self.channel = await self._connect()
        world.start(self.channel.listen())
        world.start(self.provider.work())
        if self.terms.deposit:
            world.bank.credit(self.account, self.terms.deposit, "Deposit", "first deposit")

    async def _connect(self):
        holdfast = self.world.holdfast
        set_up = self.world.operators.set_up
        if self.terms.channel == "feed":
            await set_up("shop", "webhook", "set", self.id, "--discard")
            return self.http
        if self.terms.channel == "webhooks":
            channel = channels.Webhooks(self.http, self._receive)
            secret = self.file("secret", channel.receiver.secret)
            url = f"--url={channel.receiver.url}"
            await set_up("shop", "webhook", "set", self.id, url, f"--secret-file={secret}")
            return channel
        key = outsider.Ed25519Key()
        await set_up("shop", "key", "add", self.id, *_SCOPES, f"--ed25519={key.public}")
        client = await asyncio.to_thread(
            lambda: outsider.Shop(holdfast.broker_url(self.id), self.id, key, self.world.public_keys)
        )
        return channels.Amqp(client, self.books, self._receive)

    def new_id(self, kind):
        return f"{kind}-{next(self._numbers)}"

    def file(self, kind, content):
        """Write a file for an operator's command."""
        path = self.world.holdfast.folder / f"{self.id}.{self.new_id(kind)}"
        path.write_text(content)
        return path

    async def top_up(self, amount, purpose="deposit"):
        """Pay in a deposit unless one is on its way, and wait until operators have booked it."""
        if not self.world.operators.open_entries(self):
            self.world.bank.credit(self.account, amount + next(self._margins), "Deposit", purpose)
        await until(lambda: not self.world.operators.open_entries(self), "the deposit to be booked")

    def _receive(self, event):
        if self.books.add(event) and not event.answers_query:
            order = event.data.get("order_id")
            seller = event.data.get("seller_id")
            subjects = [party for party in (self.orders.get(order), self.sellers.get(seller)) if party]
            for subject in subjects or [self]:
                subject.note(f"  -> {event}")
            if order in self.orders:
                self.world.buyer_pages.notice(self.orders[order], event)

    def seal(self, event_id, data, secrets):
        inside = json.dumps({"shop_id": self.id, "event_id": event_id, **data, **secrets})
        jwk = next(key for key in self.world.public_keys if key["use"] == "enc")
        key = OKPKey.import_key({name: jwk[name] for name in ("kty", "crv", "x")})
        header = {"alg": "ECDH-ES", "enc": "A256GCM", "kid": jwk["kid"]}
        return jwe.encrypt_compact(header, inside.encode(), key, algorithms=["ECDH-ES", "A256GCM"])

    async def send(self, subject, type_, data, *, may=(), event_id=None):
        """Send a request and return its answer. A rejection is a failure, unless `may` lists its reason."""
        event_id = event_id or self.new_id("e")
        async with self.sending(subject, type_, data):
            answer = await self.channel.request(type_, event_id, data)
            if self.rng.random() < 0.05:
                again = await self.channel.request(type_, event_id, data)
                is_same = again.id == answer.id or answer.type == "withdrawal.pending"
                require(is_same, Promise.SHOP, f"{type_} got `{answer}`, and its repeat `{again}`", subject)
        return self.expect(subject, answer, may)

    @staticmethod
    def expect(subject, answer, may):
        require(answer.rejection in {None, *may}, Promise.SHOP, f"unexpected answer `{answer}`", subject)
        return answer

    @asynccontextmanager
    async def sending(self, subject, type_, data):
        """Wait out a suspension, because its rejections are final. A dispute or a notice cannot wait."""
        if type_ not in {"dispute.opened", "notice.reported"}:
            await until(lambda: not self.is_suspended, "the end of the suspension")
        shown = {name: value for name, value in data.items() if name not in {"sealed", "passkey_signature"}}
        subject.note(f"{type_} {shown}")
        self.world.sent.add(type_)
        self._in_flight += 1
        try:
            yield
        finally:
            self._in_flight -= 1

    @asynccontextmanager
    async def holding_back_requests(self):
        self.is_suspended = True
        try:
            await until(lambda: not self._in_flight, "answers to the requests in flight", Promise.SHOP)
            yield
        finally:
            self.is_suspended = False

    async def ask(self, type_, *, may=(), **fields):
        """Send a query."""
        self.world.sent.add(type_)
        event_id = self.new_id("q")
        answer = await self.channel.request(type_, event_id, {"request_id": event_id, **fields})
        return self.expect(self, answer, may)

    async def event(self, type_, promise=Promise.EVERYONE, **fields):
        """Wait for an event that has these values."""
        found = await until(lambda: self.books.find(type_, **fields), f"{type_} with {fields}", promise)
        return found[0]
