"""The benchmark's shop and bank: they publish signed orders and credits, and read the shop's events."""

import json
import random
import secrets
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any
from urllib.parse import unquote, urlsplit

import pika
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from measuring import MeasurementFailed
from pika.adapters.thread_safe_connection import Channel
from pika.spec import Basic

from banks.publishing import BankEvent, sign_events
from infra.rabbitmq.messages import Outgoing, PublishOutcome
from infra.rabbitmq.publisher import Publisher

SHOP = "bench"
SHOP_QUEUE = f"events.{SHOP}"
REFERENCE_PREFIX = "BENCH"
CURRENCY = "EUR"
SELLERS = 10_000
# The shortest protection period, with days of one second.
PROTECTION_SECONDS = 3

_STALLED_SECONDS = 90.0
_POLL_SECONDS = 0.01

Order = dict[str, Any]
Send = Callable[[Sequence[Outgoing]], None]


def make_order(seller_id: str | None = None) -> Order:
    """Return the data of a new `order.paid` for one seller, by default a random one."""
    number = secrets.token_hex(8).upper()
    amount = random.randint(100, 100_000)  # noqa: S311 - no secret
    seller_id = seller_id or f"s-{random.randrange(SELLERS)}"  # noqa: S311 - no secret
    return {
        "order_id": f"o-{number}",
        "buyer_id": f"b-{number}",
        "amount": amount,
        "currency": CURRENCY,
        "paid_at": datetime.now(UTC).isoformat(),
        "bank_reference": REFERENCE_PREFIX + number,
        "splits": [{"seller_id": seller_id, "amount": amount}],
    }


def credit_of(order: Order) -> dict[str, Any]:
    """Return the data of the `bank.credited` that pays an order."""
    same = {name: order[name] for name in ("bank_reference", "amount", "currency")}
    return same | {"booked_at": order["paid_at"], "statement_line": f"line-{order['order_id']}"}


@dataclass(frozen=True, slots=True)
class Sender:
    """A shop or a bank, which signs with Ed25519."""

    source: str
    key: Ed25519PrivateKey
    send: Send

    def publish(self, type_: str, data: Sequence[Mapping[str, Any]], *, batch_size: int) -> None:
        """Sign and publish events, `batch_size` in a message; return when the broker has confirmed them."""
        now = datetime.now(UTC)
        events = [BankEvent(secrets.token_hex(12), type_, now.isoformat(), one) for one in data]
        self.send(
            [
                sign_events(events[start : start + batch_size], self.source, self.key, now)
                for start in range(0, len(events), batch_size)
            ]
        )


@contextmanager
def publishing(broker_url: str) -> Iterator[Send]:
    """Yield a function that publishes persistent messages and waits for their confirms."""
    publisher = Publisher(broker_url, name="bench")

    def send(messages: Sequence[Outgoing]) -> None:
        outcomes = set(publisher.publish(messages, timeout_s=_STALLED_SECONDS))
        if outcomes - {PublishOutcome.CONFIRMED}:
            raise MeasurementFailed(f"the broker did not take every message: {outcomes}")

    try:
        yield send
    finally:
        publisher.close()


@contextmanager
def publishing_as_shop(broker_url: str) -> Iterator[Send]:
    """Like `publishing`, with the properties that the Python client sets: a `user_id`, and no id or type."""
    user = unquote(urlsplit(broker_url).username or "")
    with publishing(broker_url) as send:
        yield lambda messages: send(
            [replace(one, user_id=user, message_id=None, type=None) for one in messages]
        )


class Answers:
    """The events that the shop has received since the last `clear`, with arrival times by type and id."""

    def __init__(self) -> None:
        self.clear()

    def clear(self) -> None:
        self.arrived: dict[str, dict[str, float]] = defaultdict(dict)
        self.repeated: Counter[str] = Counter()
        self.released_minor = 0
        self._rejected: list[object] = []

    def note(self, event: Mapping[str, Any]) -> None:
        type_, data = event["type"], event["data"]
        subject = data.get("order_id") or data.get("withdrawal_id") or data.get("seller_id")
        if type_.endswith(".rejected"):
            self._rejected.append(data)
        elif subject in self.arrived[type_]:
            self.repeated[type_] += 1
        else:
            if type_ == "hold.released":
                self.released_minor += data["amount"] + data.get("fee", 0)
            self.arrived[type_][subject] = time.monotonic()

    def count(self, type_: str) -> int:
        return len(self.arrived[type_])

    def wait_for(self, type_: str, count: int, *, patience_seconds: float = _STALLED_SECONDS) -> None:
        """Wait until `count` events of a type have arrived; fail on a rejection or if progress stops."""
        seen, moved_at = -1, time.monotonic()
        while (arrived := self.count(type_)) < count:
            if self._rejected:
                raise MeasurementFailed(f"rejected: {self._rejected[0]}")
            if arrived > seen:
                seen, moved_at = arrived, time.monotonic()
            elif time.monotonic() - moved_at > patience_seconds:
                raise MeasurementFailed(
                    f"{arrived:,} of {count:,} {type_}, none for {patience_seconds:.0f} s"
                )
            time.sleep(_POLL_SECONDS)


@contextmanager
def reading(broker_url: str) -> Iterator[Answers]:
    """Consume the shop's queue in a thread."""
    answers = Answers()

    def note(channel: Channel, method: Basic.Deliver, _properties: object, body: bytes) -> None:
        content = json.loads(body)
        for event in content if isinstance(content, list) else [content]:
            answers.note(event)
        channel.basic_ack(method.delivery_tag)

    # Not `BrokerConnection`: a comparison also runs this file beside releases that lack it.
    with pika.Connection(pika.URLParameters(broker_url)) as connection:
        channel = connection.channel(timeout=None)
        channel.basic_qos(prefetch_count=64, timeout=None)
        channel.basic_consume(SHOP_QUEUE, note, timeout=None)
        yield answers
