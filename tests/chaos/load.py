"""Load from shops, sellers and buyers over plain AMQP and HTTP; any connection may break."""

import contextlib
import json
import random
import threading
import time
from collections import deque
from collections.abc import Callable
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

import amqp
import httpx

from tests.chaos.accounting import Fate, SentMessage
from tests.workflow_support.outsider import (
    BATCH,
    PASSWORD,
    SINGLE,
    Amqp,
    Ed25519Key,
    Message,
    Received,
    Shop,
    fresh,
    order_data,
    signed,
)

SELLERS = 12
_ATTEMPT_SECONDS = 5
_PAUSE_SECONDS = 0.2
_GIVES_UP = 0.05
_REMEMBERED = 400
_BATCH = (2, 20)
_CREDITS_AT_ONCE = 200

_APPLIED = frozenset({Fate.APPLIED})
_REJECTED = frozenset({Fate.REJECTED})
_QUARANTINED = frozenset({Fate.QUARANTINED})
_JUDGED = _APPLIED | _REJECTED

# The share of each kind of message, in percent.
_WEIGHTS = {
    "order": 34,
    "batch": 22,
    "repeat": 12,
    "conflict": 8,
    "withdrawal": 14,
    "forgery": 4,
    "torn": 2,
    "invalid": 4,
}

# py-amqp reports a broken connection as any of these; a nack means that the broker wants a retry.
_BROKEN = (OSError, ValueError, amqp.exceptions.AMQPError, amqp.exceptions.MessageNacked)


@dataclass(slots=True)
class _Order:
    data: dict[str, Any]
    days: int
    reported_at: datetime


@dataclass(slots=True)
class LoadRecord:
    """Everything that a shop has sent and received: the only record independent of Holdfast's tables."""

    sent_events: dict[str, SentMessage] = field(default_factory=dict)
    orders: dict[str, _Order] = field(default_factory=dict)
    received_events: dict[str, Received] = field(default_factory=dict)
    # Each received event's own timestamp; and for each order, every distinct set of holds that was reported.
    occurred_at: dict[str, datetime] = field(default_factory=dict)
    holds: dict[str, set[tuple[str, ...]]] = field(default_factory=dict)
    unsigned: int = 0


class ShopDriver:
    """One shop and its sellers' platform, with a sending thread and a receiving thread."""

    WEIGHTS: tuple[tuple[str, int], ...] = tuple(_WEIGHTS.items())

    def __init__(
        self,
        shop: Shop,
        broker_url: str,
        draw: random.Random,
        *,
        default_days: int,
        most_days: int = 7,
        is_consistent: Callable[[], bool] = lambda: False,
        withheld: AbstractSet[str] = frozenset(),
    ) -> None:
        """
        Send nothing yet.

        While `is_consistent`, no conflicting events are sent. Each `withheld` event is resent once.
        """
        self.shop = shop
        self.load_record = LoadRecord()
        self.to_credit: deque[dict[str, Any]] = deque()
        self.to_dispute: deque[tuple[str, datetime]] = deque()
        # Periods whose messages are to be published again; each is removed when that is done.
        self.to_republish: deque[tuple[datetime, datetime]] = deque()
        self._confirmed: list[tuple[datetime, datetime, Message, list[str]]] = []
        self._url = broker_url
        self._draw = draw
        self._default_days = default_days
        self._most_days = most_days
        self._is_consistent = is_consistent
        self._unprocessed = withheld
        self._resent: set[str] = set()
        self._line: Amqp | None = None
        self._sent: deque[tuple[Message, list[str]]] = deque(maxlen=_REMEMBERED)
        self._contradictions: set[str] = set()
        self._withdrawals: dict[str, Message] = {}
        self._acts: dict[str, Callable[[], None]] = {
            "order": self._send_order,
            "batch": self._send_batch,
            "repeat": self._resend,
            "conflict": self._contradict,
            "withdrawal": self._withdraw,
            "forgery": self._forge,
            "torn": self._tear,
            "invalid": self._send_malformed,
        }

    @property
    def sellers(self) -> list[str]:
        return [f"s-{number}" for number in range(SELLERS)]

    def enrol_sellers(self) -> None:
        for seller in self.sellers:
            destination = {"type": "iban", "iban": "DE89370400440532013000", "holder_name": "Ada Seller"}
            event_id, data = self.shop.seals(
                {"seller_id": seller, "destination_id": f"d-{seller}"},
                password=PASSWORD,
                destination=destination,
            )
            self._send_events(
                self.shop.event("seller.enrolled", data, event_id=event_id), may_become=_APPLIED
            )

    def send_load(self, rate: float, stopping: threading.Event) -> None:
        """Send random events, `rate` times a second, until `stopping` is set."""
        names, weights = zip(*self.WEIGHTS, strict=True)
        due = time.monotonic()
        while not stopping.is_set():
            [name] = self._draw.choices(names, weights)
            self._acts[name]()
            self._resend_unprocessed()
            while self.to_republish:
                self._republish(*self.to_republish[0])
                self.to_republish.popleft()
            while self.to_dispute:
                self._dispute(*self.to_dispute.popleft())
            # An outage is not made up for: the rate is an upper bound.
            due = max(due + self._draw.expovariate(rate), time.monotonic() - 1)
            stopping.wait(max(0.0, due - time.monotonic()))
        self._hang_up()

    def listen(self, stopping: threading.Event) -> None:
        """Record and acknowledge the events in the shop's queue until `stopping` is set."""
        while not stopping.is_set():
            with contextlib.suppress(*_BROKEN):
                line = Amqp(self._url)
                try:
                    line.channel.basic_qos(0, 100, a_global=False)
                    line.channel.basic_consume(f"events.{self.shop.id}", callback=self._note)
                    while not stopping.is_set():
                        with contextlib.suppress(TimeoutError):
                            line.channel.connection.drain_events(timeout=0.5)
                finally:
                    with contextlib.suppress(*_BROKEN):
                        line.close()
            stopping.wait(_PAUSE_SECONDS)

    def _note(self, message: amqp.Message) -> None:
        body = message.body if isinstance(message.body, bytes) else message.body.encode()
        if not self.shop.has_valid_signature(message.headers, body):
            self.load_record.unsigned += 1
        emitted = json.loads(body)
        for event in emitted if message.properties["content_type"] == BATCH else [emitted]:
            self._note_event(event)
        message.channel.basic_ack(message.delivery_tag)

    def _note_event(self, event: dict[str, Any]) -> None:
        self.load_record.received_events[event["id"]] = Received(event["id"], event["type"], event["data"])
        self.load_record.occurred_at[event["id"]] = datetime.fromisoformat(event["time"])
        if event["type"] == "order.held":
            holds = tuple(sorted(hold["hold_id"] for hold in event["data"]["holds"]))
            self.load_record.holds.setdefault(event["data"]["order_id"], set()).add(holds)

    # The kinds of message.

    def _an_order(self) -> dict[str, Any]:
        paid_to = self._draw.sample(self.sellers, self._draw.choice([1, 1, 1, 2, 3]))
        order = order_data(splits={seller: self._draw.randrange(1_000, 5_000) for seller in paid_to})
        days = self._default_days
        if self._draw.random() < 0.3:
            days = order["protection_days"] = self._draw.randint(3, self._most_days)
        self.load_record.orders[order["order_id"]] = _Order(order, days, datetime.now(UTC))
        return order

    def _send_order(self) -> None:
        order = self._an_order()
        self._send_events(self.shop.event("order.paid", order), may_become=_APPLIED, credit=[order])

    def _send_batch(self) -> None:
        orders = [self._an_order() for _ in range(self._draw.randint(*_BATCH))]
        events = [self.shop.event("order.paid", order) for order in orders]
        self._send_events(*events, may_become=_APPLIED, batch=True, credit=orders)

    def _resend(self) -> None:
        if self._sent:
            message, event_ids = self._draw.choice(self._sent)
            if self._is_consistent() and not self._contradictions.isdisjoint(event_ids):
                return
            self._transmit(message, event_ids)

    def _resend_unprocessed(self) -> None:
        for event_id in self._unprocessed & self._withdrawals.keys() - self._resent:
            self._resent.add(event_id)
            self._transmit(self._withdrawals[event_id], [event_id])

    def _republish(self, since: datetime, until: datetime) -> None:
        """Publish the period's messages again, each once and in their order."""
        of_period = {
            message.body: (message, event_ids)
            for sent_at, confirmed_at, message, event_ids in self._confirmed
            if since <= confirmed_at and sent_at <= until
        }
        for message, event_ids in of_period.values():
            self._transmit(message, event_ids)

    def _contradict(self) -> None:
        if self._is_consistent():
            return
        held = [
            event
            for event in list(self.load_record.received_events.values())[-50:]
            if event.type == "order.held"
        ]
        if not held:
            return
        order = self.load_record.orders[self._draw.choice(held).data["order_id"]].data
        other = {**order, "buyer_id": "somebody-else"}
        event = self.shop.event("order.paid", other)
        self._contradictions.add(event["id"])
        self._send_events(event, may_become=_REJECTED)

    def _dispute(self, order_id: str, release_at: datetime) -> None:
        data = {"dispute_id": fresh("dispute"), "order_id": order_id, "reason": "it never came"}
        event = self.shop.event("dispute.opened", data)
        self._record_sent([event["id"]], _JUDGED)
        self._transmit(self.shop.message(event), [event["id"]])
        if datetime.now(UTC) < release_at:
            self.load_record.sent_events[event["id"]].may_become = _APPLIED

    def _withdraw(self) -> None:
        seller = self._draw.choice(self.sellers)
        mistyped = self._draw.random() < 0.08
        outside = {
            "withdrawal_id": fresh("w"),
            "seller_id": seller,
            "amount": self._draw.choice([self._draw.randrange(1, 3_000), 10**12]),
            "currency": "CNY",
            "destination_id": f"d-{seller}",
        }
        event_id, data = self.shop.seals(outside, password="not this one" if mistyped else PASSWORD)
        self._send_events(
            self.shop.event("withdrawal.requested", data, event_id=event_id),
            may_become=_REJECTED if mistyped or outside["amount"] == 10**12 else _JUDGED,
        )

    def _forge(self) -> None:
        event = self.shop.event("order.paid", order_data())
        body = json.dumps(event).encode()
        message = Message(body, "order.paid", signed(Ed25519Key(), event["id"], body), SINGLE)
        self._record_sent([event["id"]], _QUARANTINED)
        self._transmit(message, [event["id"]])

    def _tear(self) -> None:
        event = self.shop.event("order.paid", order_data())
        body = json.dumps(event).encode()
        torn = body[: self._draw.randrange(1, len(body))]
        self._record_sent([event["id"]], _QUARANTINED)
        message = Message(torn, "order.paid", signed(self.shop.key, event["id"], torn), SINGLE)
        self._transmit(message, [event["id"]])

    def _send_malformed(self) -> None:
        order = order_data()
        order["amount"] += 1
        self._send_events(self.shop.event("order.paid", order), may_become=_REJECTED)

    # Sending.

    def _send_events(
        self,
        *events: dict[str, Any],
        may_become: frozenset[Fate],
        batch: bool = False,
        credit: list[dict[str, Any]] | None = None,
    ) -> None:
        message = self.shop.message(*events, batch=batch)
        event_ids = [str(event["id"]) for event in events]
        self._record_sent(event_ids, may_become)
        if message.routing_key == "withdrawal.requested":
            self._withdrawals[event_ids[0]] = message
        self._transmit(message, event_ids, gives_up=self._draw.random() < _GIVES_UP)
        self._sent.append((message, event_ids))
        # Buyers have paid, whether or not their shop got through to us.
        self.to_credit.extend(credit or ())

    def _record_sent(self, event_ids: list[str], may_become: frozenset[Fate]) -> None:
        for event_id in event_ids:
            self.load_record.sent_events[event_id] = SentMessage(event_id, may_become)

    def _transmit(self, message: Message, event_ids: list[str], *, gives_up: bool = False) -> None:
        """Publish until the broker has confirmed it, as a shop must; some give up after the first failure."""
        while True:
            sent_at = datetime.now(UTC)
            for event_id in event_ids:
                self.load_record.sent_events[event_id].attempts += 1
            try:
                if self._line is None:
                    self._line = Amqp(self._url)
                self._line.channel.basic_publish(
                    amqp.Message(
                        message.body,
                        application_headers=message.headers,
                        delivery_mode=2,
                        content_type=message.content_type,
                    ),
                    exchange="holdfast.inbound",
                    routing_key=message.routing_key,
                    timeout=_ATTEMPT_SECONDS,
                )
            except _BROKEN:
                self._hang_up()
                if gives_up:
                    return
                time.sleep(_PAUSE_SECONDS)
            else:
                for event_id in event_ids:
                    self.load_record.sent_events[event_id].confirmed += 1
                self._confirmed.append((sent_at, datetime.now(UTC), message, event_ids))
                return

    def _hang_up(self) -> None:
        line, self._line = self._line, None
        if line is not None:
            with contextlib.suppress(*_BROKEN):
                line.close()


class Buyers:
    """Pay at the bank, each order once, a moment after it was announced."""

    def __init__(self, drivers: list[ShopDriver], bank_url: str) -> None:
        self._drivers = drivers
        # One client: building one loads the certificate authorities, which costs more than the request.
        self._bank = httpx.Client(base_url=bank_url, timeout=10)

    def pay(self, stopping: threading.Event) -> None:
        while not stopping.wait(_PAUSE_SECONDS):
            self.pay_what_is_due()
        self.pay_what_is_due()

    def pay_what_is_due(self) -> None:
        for driver in self._drivers:
            while driver.to_credit:
                orders = [
                    driver.to_credit.popleft() for _ in range(min(_CREDITS_AT_ONCE, len(driver.to_credit)))
                ]
                self._credit([{n: o[n] for n in ("bank_reference", "amount", "currency")} for o in orders])

    def _credit(self, lines: list[dict[str, Any]]) -> None:
        # The same key each time: a bank that was killed in the middle makes these credits once.
        headers = {"Idempotency-Key": fresh("credits")}
        while True:
            with contextlib.suppress(httpx.HTTPError):
                self._bank.post("/credits", json=lines, headers=headers).raise_for_status()
                return
            time.sleep(_PAUSE_SECONDS)
