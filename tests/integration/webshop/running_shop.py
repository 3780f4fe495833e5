"""examples/webshop on SQLite, called through its routes and connected to the engine's real handlers."""

import asyncio
import os
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from unittest.mock import patch

import httpx
from sqlalchemy import StaticPool, create_engine, func, select

from accounting.journal.balances import read_seller_balances
from examples.webshop import consumer, database, outbox
from examples.webshop.web import create_app
from holdfast_client import Event
from holdfast_client.lenient import repair_dispute_reason
from tests.integration.webshop.webhooks import SECRET
from tests.integration.workers.query.query_support import query_tools, send_query
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.events import an_event, fresh
from workers.relay.reconciler import sweep


class InProcess(httpx.Client):
    """Calls the app without a socket."""

    def __init__(self, app):
        super().__init__(base_url="http://shop", trust_env=False)
        self.app = app

    def send(self, request, **_):
        async def call():
            async with httpx.AsyncClient(transport=httpx.ASGITransport(self.app)) as client:
                return await client.send(request)

        return asyncio.run(call())


@dataclass
class Order:
    """A cart of A 60.00 and B 40.00, whose sellers have no other order."""

    id: str = field(default_factory=lambda: fresh("o"))

    def seller(self, name):
        return f"{self.id}.{name}"

    def parts(self, cents):
        return {self.seller(name): amount for name, amount in cents.items()}

    @property
    def data(self):
        return {"order_id": self.id, "provider_reference": self.id, "amount": 10_000}


class Webshop:
    """Stands in for the example's publisher, and passes the engine's events to the example's consumer."""

    def __init__(self, harness):
        self.harness = harness
        self.holdfast = CardShop(harness, currency="EUR", fee_bps=1_000)
        self.engine = create_engine(
            "sqlite://", poolclass=StaticPool, connect_args={"check_same_thread": False}
        )
        database.metadata.create_all(self.engine)
        self.http = InProcess(create_app(self.engine, self))
        self._query_tools = query_tools(harness)
        self._published = []
        self._consumed = 0

    def payment_reference(self, order_id):
        return order_id

    def publish(self, type_, data, *, event_id):
        if type_ == "dispute.opened":
            # As the client does.
            data = data | {"reason": repair_dispute_reason(data["reason"])}
        state = self.harness.value("SELECT state FROM shops WHERE shop_id = :id", id=self.holdfast.id)
        source = f"/shops/{self.holdfast.id}"
        self._published.append(an_event(source, type_, data, event_id=event_id, active=state == "active"))

    def request(self, type_, data, *, event_id=None):
        if type_ == "order.paid":
            return self.harness.send_orders(
                an_event(f"/shops/{self.holdfast.id}", type_, data, event_id=event_id)
            )
        return send_query(self.harness, self._query_tools, self.holdfast.id, type_, **data)

    def exchange(self):
        """Deliver each side's events, the latest first, until neither has any."""
        while True:
            emitted = self.harness.emitted[self._consumed :]
            self._consumed = len(self.harness.emitted)
            for event in reversed(emitted):
                envelope = {"id": str(event.event_id), "type": event.type, "data": event.data}
                consumer.handle(self.engine, Event(envelope | {"time": datetime.now(UTC).isoformat()}))
            while outbox.publish_due(self.engine, self):
                pass
            published = self._published[::-1]
            self._published = []
            if not published:
                return
            orders = [message for message in published if message.envelope.type == "order.paid"]
            self.harness.send_buyer_requests(*(message for message in published if message not in orders))
            if orders:
                self.harness.send_orders(*orders)

    def check_out(self, *orders, by_card=True):
        for order in orders:
            cart = {"order_id": order.id, "buyer_id": "b-1", "splits": order.parts({"A": 6_000, "B": 4_000})}
            card = {"provider": self.holdfast.provider, "provider_reference": order.id}
            self.http.post("/orders", json=cart | {"card": card if by_card else None}).raise_for_status()

    def complain(self, order, name, reason="It came broken."):
        complaint = {"sellers": [order.seller(name)], "reason": reason}
        self.http.put(f"/orders/{order.id}/complaints/{name}", json=complaint).raise_for_status()

    def put(self, order, path, cents):
        response = self.http.put(f"/orders/{order.id}/{path}", json=order.parts(cents))
        return response.raise_for_status().json().get("holdfast")

    def deliver(self, order, webhook, day=1, sellers=None):
        """Post a webhook. If it has reported a refund or dispute, staff then name its `sellers`."""
        webhook.post(self.http, order.id, day).raise_for_status()
        if sellers:
            path = f"/orders/{order.id}/cases/{order.id}-{getattr(webhook, 'case', 1)}"
            assert self.http.put(path, json=order.parts(sellers)).status_code in {200, 409}

    def ships(self, order):
        sellers = self.http.get(f"/orders/{order.id}").raise_for_status().json()["ships"]
        return None if sellers is None else "".join(seller[-1] for seller in sellers)

    def sell(self, *orders):
        self.check_out(*orders)
        self.exchange()
        self.report(orders, "payment", 10_000)

    def report(self, orders, kind, gross):
        if orders:
            self.holdfast.settle(*(line(kind, order.data, gross) for order in orders))
            self.exchange()

    def release(self, *orders):
        """Release what is not frozen, after the overdue scan has ended the freezes whose line is booked."""
        if orders:
            sweep(self.harness.transactions, grace_seconds=3_600, queue_depth=lambda _: 0)
            self.harness.run()
            self.holdfast.release(*(order.data for order in orders))
            self.exchange()

    def rows(self, table):
        with self.engine.connect() as db:
            return db.execute(table.select().order_by(*table.primary_key)).all()

    def balances(self):
        """Return each seller's held money, and released money less debt. The shop's books must agree."""
        with self.harness.engine.connect() as connection:
            true = read_seller_balances(connection, self.holdfast.id)
        entries = database.entries.c
        sums = select(entries.seller_id, *map(func.sum, entries["held", "available", "owed"]))
        with self.engine.connect() as db:
            books = {seller: tuple(cents) for seller, *cents in db.execute(sums.group_by(entries.seller_id))}
        assert books == {
            balance.seller_id: (balance.held, balance.available, balance.owed) for balance in true
        }
        return {balance.seller_id: (balance.held, balance.available - balance.owed) for balance in true}

    def balances_of(self, order):
        balances = self.balances()
        return balances[order.seller("A")], balances[order.seller("B")]


@contextmanager
def running_shop(harness):
    shop = Webshop(harness)
    settings = dict.fromkeys(["STRIPE_PROVIDER", "ADYEN_PROVIDER"], shop.holdfast.provider)
    with patch.dict(os.environ, settings, STRIPE_WEBHOOK_SECRET=SECRET, ADYEN_HMAC_KEY=SECRET):
        yield shop
    shop.engine.dispose()
