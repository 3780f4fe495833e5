"""A shop and its sellers as an ordinary AMQP client: pika, an HMAC or Ed25519 key, and a JWE.

Apart from reading the broker's URL, it relies only on the message contract, not on Holdfast's code.
"""

import base64
import hashlib
import hmac
import json
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from types import TracebackType
from typing import Any, Self

import httpx
import pika
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from joserfc import jwe
from joserfc.jwk import OKPKey
from pika.exceptions import AMQPError

from holdfast.sandbox.demo.errors import DemoFailed
from holdfast.sandbox.demo.scenario import BankBehaviour, DemoOrder, Seller, Withdrawal
from infra.rabbitmq.amqp import parse_broker_url
from infra.rabbitmq.connection import BrokerConnection

INBOUND = "holdfast.inbound"
SINGLE = "application/cloudevents+json"
BATCH = "application/cloudevents-batch+json"

_PERSISTENT = 2
_READ_SECONDS = 0.2
_WAIT_SECONDS = 0.5

# Returns the `webhook-signature` value for the signed content.
Sign = Callable[[bytes], str]


def sign_with_hmac(secret: bytes) -> Sign:
    return lambda content: "v1," + base64.b64encode(hmac.digest(secret, content, hashlib.sha256)).decode()


def sign_with_ed25519(key: Ed25519PrivateKey) -> Sign:
    return lambda content: "v1a," + base64.b64encode(key.sign(content)).decode()


# --- events that a shop publishes ---


@dataclass(frozen=True, slots=True)
class Message:
    """One AMQP message to Holdfast, not signed yet."""

    type: str
    message_id: str
    body: bytes
    content_type: str = SINGLE


def event(shop_id: str, event_id: str, type_: str, data: Mapping[str, object]) -> dict[str, object]:
    """Build a CloudEvent."""
    return {
        "specversion": "1.0",
        "id": event_id,
        "source": f"/shops/{shop_id}",
        "type": type_,
        "time": datetime.now(UTC).isoformat(),
        "datacontenttype": "application/json",
        "data": data,
    }


def order_paid(
    order: DemoOrder,
    *,
    event_id: str | None = None,
    amount: int | None = None,
    card: Mapping[str, str] | None = None,
) -> dict[str, object]:
    """Build an `order.paid` message; the demo passes a wrong `amount` once, to show a rejection."""
    data: dict[str, object] = {
        "order_id": order.order_id,
        "buyer_id": order.buyer_id,
        "amount": order.amount if amount is None else amount,
        "currency": order.currency,
        "paid_at": "2026-11-23T08:00:00Z",
        "bank_reference": order.bank_reference,
        "splits": [{"seller_id": split.seller_id, "amount": split.amount} for split in order.splits],
        **(card or {}),
    }
    if order.protection_days is not None:
        data["protection_days"] = order.protection_days
    return event(order.shop_id, event_id or order.event_id, "order.paid", data)


def single(content: Mapping[str, object]) -> Message:
    return Message(str(content["type"]), str(content["id"]), json.dumps(content).encode())


def batch(contents: list[dict[str, object]]) -> Message:
    body = json.dumps(contents).encode()
    return Message(str(contents[0]["type"]), f"batch-{contents[0]['id']}", body, BATCH)


def seal(secrets: Mapping[str, object], jwk: Mapping[str, str]) -> str:
    """Encrypt a password or an account to Holdfast's X25519 key, as a compact JWE."""
    header = {"alg": "ECDH-ES", "enc": "A256GCM", "kid": jwk["kid"]}
    key = OKPKey.import_key({"kty": jwk["kty"], "crv": jwk["crv"], "x": jwk["x"]})
    plaintext = json.dumps(secrets).encode()
    return jwe.encrypt_compact(header, plaintext, key, algorithms=["ECDH-ES", "A256GCM"])


def seller_enrolled(seller: Seller, jwk: Mapping[str, str]) -> Message:
    event_id = f"enrol-{seller.seller_id}"
    public_fields = {"seller_id": seller.seller_id, "destination_id": seller.destination_id}
    sealed = seal(
        {
            "shop_id": seller.shop_id,
            "event_id": event_id,
            **public_fields,
            "password": seller.password,
            "destination": dict(seller.destination),
        },
        jwk,
    )
    return single(event(seller.shop_id, event_id, "seller.enrolled", {**public_fields, "sealed": sealed}))


def withdrawal_requested(withdrawal: Withdrawal, jwk: Mapping[str, str]) -> Message:
    seller = withdrawal.seller
    event_id = f"ask-{withdrawal.withdrawal_id}"
    public_fields: dict[str, object] = {
        "withdrawal_id": withdrawal.withdrawal_id,
        "seller_id": seller.seller_id,
        "amount": withdrawal.amount,
        "currency": withdrawal.currency,
        "destination_id": seller.destination_id,
    }
    sealed = seal(
        {"shop_id": seller.shop_id, "event_id": event_id, **public_fields, "password": withdrawal.password},
        jwk,
    )
    return single(
        event(seller.shop_id, event_id, "withdrawal.requested", {**public_fields, "sealed": sealed})
    )


class Publisher:
    """One connection that publishes signed messages, each persistent and confirmed by the broker."""

    def __init__(self, broker_url: str, sign: Sign) -> None:
        self._broker_url = broker_url
        self._sign = sign

    def __enter__(self) -> Self:
        self._connection = BrokerConnection(parse_broker_url(self._broker_url))
        self._channel = self._connection.channel()
        return self

    def __exit__(
        self, _type: type[BaseException] | None, _error: BaseException | None, _trace: TracebackType | None
    ) -> None:
        self._connection.close()

    def send(self, message: Message) -> None:
        """Publish and wait for the confirm; raises if the broker refuses or can't route it."""
        timestamp = str(int(time.time()))
        content = f"{message.message_id}.{timestamp}.".encode() + message.body
        self._channel.basic_publish(
            exchange=INBOUND,
            routing_key=message.type,
            body=message.body,
            properties=pika.BasicProperties(
                content_type=message.content_type,
                delivery_mode=_PERSISTENT,
                message_id=message.message_id,
                headers={
                    "webhook-id": message.message_id,
                    "webhook-timestamp": timestamp,
                    "webhook-signature": self._sign(content),
                },
            ),
            mandatory=True,
        )


# --- events that a shop receives ---


@dataclass(frozen=True, slots=True)
class Event:
    """One event from Holdfast with a valid signature."""

    id: str
    type: str
    data: Mapping[str, Any]


@dataclass(slots=True)
class Inbox:
    """The events that a shop has received, deduplicated by id because delivery is at least once.

    One thread writes and others read; every delivery wakes the waiting threads.
    """

    by_type: dict[str, dict[str, Event]] = field(default_factory=dict)
    deliveries: Counter[str] = field(default_factory=Counter)
    forged: int = 0
    failure: BaseException | None = None
    changed: threading.Condition = field(default_factory=threading.Condition)

    def note(self, events: Iterable[Event]) -> None:
        with self.changed:
            for heard in events:
                # The same reply again, for another event with the same request.
                if "asked_again_by" in heard.data:
                    continue
                self.by_type.setdefault(heard.type, {})[heard.id] = heard
                self.deliveries[heard.id] += 1
            self.changed.notify_all()

    def of(self, type_: str) -> list[Event]:
        with self.changed:
            return list(self.by_type.get(type_, {}).values())

    def count(self, type_: str) -> int:
        with self.changed:
            return len(self.by_type.get(type_, {}))

    def wait_for(self, arrived: Callable[[], bool], *, what: str, timeout_s: float) -> None:
        """Wait until the condition holds.

        Raises:
            DemoFailed: it timed out, or the connection broke.
        """
        deadline = time.monotonic() + timeout_s
        with self.changed:
            while not arrived():
                if self.failure is not None:
                    raise DemoFailed(f"reading events ended with {self.failure!r}")
                if time.monotonic() > deadline:
                    raise DemoFailed(f"after {timeout_s:.0f} s still waiting for {what}; {self._summary()}")
                # A condition's own lock is reentrant, so `arrived` may ask the methods above.
                self.changed.wait(_WAIT_SECONDS)

    def _summary(self) -> str:
        counts = ", ".join(f"{len(events):,} {type_}" for type_, events in self.by_type.items())
        refusals = {
            f"{type_} for {rejection.data['reason']}: {rejection.data['detail']}"
            for type_, events in self.by_type.items()
            if type_.endswith(".rejected")
            for rejection in events.values()
        }
        return "; ".join([f"received {counts or 'no events'}", *sorted(refusals)])


class EventReader(threading.Thread):
    """Reads one shop's event queue, accepts only events that Holdfast signed, and acknowledges them."""

    def __init__(
        self, broker_url: str, shop_id: str, jwks: Iterable[Mapping[str, str]], inbox: Inbox
    ) -> None:
        super().__init__(name=f"events-{shop_id}", daemon=True)
        self._broker_url = broker_url
        self._queue = f"events.{shop_id}"
        self._keys = [Ed25519PublicKey.from_public_bytes(base64.urlsafe_b64decode(jwk["x"])) for jwk in jwks]
        self._inbox = inbox
        self._stopping = threading.Event()

    def run(self) -> None:
        try:
            self._read()
        except AMQPError as error:
            with self._inbox.changed:
                self._inbox.failure = error
                self._inbox.changed.notify_all()

    def stop(self) -> None:
        self._stopping.set()
        self.join(timeout=5)

    def _read(self) -> None:
        with BrokerConnection(parse_broker_url(self._broker_url)) as connection:
            channel = connection.channel()
            channel.basic_qos(prefetch_count=200)
            channel.consume(self._queue)
            while not self._stopping.is_set():
                if received := channel.take(_READ_SECONDS):
                    self._take(received.properties, received.body)
                    channel.basic_ack(received.tag)

    def _take(self, properties: pika.BasicProperties, body: bytes) -> None:
        if not self._is_authentic(properties.headers or {}, body):
            self._inbox.forged += 1
            return
        content = json.loads(body)
        events = content if properties.content_type == BATCH else [content]
        self._inbox.note(Event(envelope["id"], envelope["type"], envelope["data"]) for envelope in events)

    def _is_authentic(self, headers: Mapping[str, Any], body: bytes) -> bool:
        content = f"{headers.get('webhook-id')}.{headers.get('webhook-timestamp')}.".encode() + body
        for part in str(headers.get("webhook-signature", "")).split():
            scheme, _, signature = part.partition(",")
            for key in self._keys if scheme == "v1a" else ():
                try:
                    key.verify(base64.b64decode(signature), content)
                except InvalidSignature, ValueError:
                    continue
                return True
        return False


# --- the simulated bank ---


class BankClient:
    """Sends buyers' transfers to the simulated bank and configures how it treats payouts."""

    def __init__(self, bank_url: str, accounts: Mapping[str, str] | None = None) -> None:
        """`accounts` are the bank accounts that buyers pay into, by currency."""
        self._accounts = accounts or {}
        self._client = httpx.Client(base_url=bank_url, timeout=20, trust_env=False)

    def credit(self, orders: Iterable[DemoOrder]) -> None:
        """Simulate the buyers' bank transfers that pay for these orders."""
        lines = [
            {"bank_reference": order.bank_reference, "amount": order.amount, "currency": order.currency}
            | ({"account": self._accounts[order.currency]} if order.currency in self._accounts else {})
            for order in orders
        ]
        if lines:
            self._client.post("/credits", json=lines).raise_for_status()

    def transfer_in(self, amount_minor: int, currency: str, reference: str, account: str) -> str:
        """Simulate an incoming transfer to an account; return the statement entry."""
        line = {"bank_reference": reference, "amount": amount_minor, "currency": currency, "account": account}
        return str(self._client.post("/credits", json=[line]).raise_for_status().json()["statement_lines"][0])

    def close_statement(self, account: str) -> None:
        self._client.post("/statements", json={"account": account}).raise_for_status()

    def behave(self, seller: Seller) -> None:
        """Set the outcome of transfers to this seller, as the scenario specifies."""
        if seller.behaviour is not BankBehaviour.SETTLE:
            rule = {"behaviour": seller.behaviour.value, "destination": seller.destination_id}
            self._client.put("/behaviour", json=rule).raise_for_status()

    def journal(self) -> list[dict[str, Any]]:
        """Return the bank's journal."""
        answer = self._client.get("/journal").raise_for_status().json()
        return [dict(entry) for entry in answer]

    def close(self) -> None:
        self._client.close()
