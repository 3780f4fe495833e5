"""A shop that sends only valid events at a fixed rate, and times the answers."""

import itertools
import json
import random
import threading
import time
from datetime import datetime
from typing import Any

import amqp

from tests.chaos.accounting import Fate
from tests.chaos.load import ShopDriver
from tests.cluster.pauses import Step, Waits
from tests.workflow_support.outsider import BATCH, PASSWORD, Message, Shop, fresh

_APPLIED = frozenset({Fate.APPLIED})
_ORDERS_PER_QUERY = 3
_ORDERS_PER_WITHDRAWAL = 6


class SteadyShop(ShopDriver):
    def __init__(self, shop: Shop, broker_url: str, *, days: int) -> None:
        super().__init__(shop, broker_url, random.Random(0), default_days=days, most_days=days)
        self.waits = Waits()
        # Each release pays for at most one small withdrawal.
        self._released_to: list[str] = []

    def send_load(self, rate: float, stopping: threading.Event) -> None:
        """Send `rate` orders a second, with queries and withdrawals in between."""
        for number in itertools.count():
            if stopping.wait(1 / rate):
                break
            order = self._an_order()
            self.waits.start(Step.ORDER, order["order_id"], time.time())
            self._send_events(self.shop.event("order.paid", order), may_become=_APPLIED, credit=[order])
            if number % _ORDERS_PER_QUERY == 0:
                self._query()
            if number % _ORDERS_PER_WITHDRAWAL == 0 and self._released_to:
                self._withdraw_from(self._released_to.pop())
        self._hang_up()

    def _query(self) -> None:
        data = {"request_id": fresh("q"), "seller_id": self.sellers[0]}
        self.waits.start(Step.QUERY, data["request_id"], time.time())
        self._send_events(self.shop.event("balance.requested", data), may_become=_APPLIED)

    def _withdraw_from(self, seller: str) -> None:
        request = {
            "withdrawal_id": fresh("w"),
            "seller_id": seller,
            "amount": 500,
            "currency": "CNY",
            "destination_id": f"d-{seller}",
        }
        event_id, data = self.shop.seals(request, password=PASSWORD)
        self.waits.start(Step.PAYOUT, request["withdrawal_id"], time.time())
        self._send_events(
            self.shop.event("withdrawal.requested", data, event_id=event_id), may_become=_APPLIED
        )

    def _transmit(self, message: Message, event_ids: list[str], **_: bool) -> None:
        """Never give up: an event that did not arrive would count as an endless pause."""
        super()._transmit(message, event_ids)

    def _note(self, message: amqp.Message) -> None:
        body = json.loads(message.body)
        for event in body if message.properties["content_type"] == BATCH else [body]:
            if event["id"] not in self.load_record.received_events:
                self._time(event["type"], event["data"])
        super()._note(message)

    def _time(self, type_: str, data: dict[str, Any]) -> None:
        now = time.time()
        match type_:
            case "order.held":
                self.waits.end(Step.ORDER, data["order_id"], now)
                release_at = datetime.fromisoformat(data["release_at"]).timestamp()
                for hold in data["holds"]:
                    self.waits.start(Step.RELEASE, hold["hold_id"], release_at)
            case "hold.released":
                self.waits.end(Step.RELEASE, data["hold_id"], now)
                self._released_to.append(data["seller_id"])
            case "payout.submitted":
                self.waits.end(Step.PAYOUT, data["withdrawal_id"], now)
            case "balance.reported":
                self.waits.end(Step.QUERY, data["request_id"], now)
