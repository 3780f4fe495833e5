"""
Shops and sellers' platforms as external clients; nothing of Holdfast is imported here.

Uses py-amqp to publish and read, `cryptography` and `hmac` to sign and verify, and `joserfc` to seal;
everything else follows the published message contract.
"""

import base64
import hashlib
import hmac
import itertools
import json
import secrets
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any, Protocol
from urllib.parse import unquote, urlsplit

import amqp
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from joserfc import jwe
from joserfc.jwk import OKPKey

SINGLE = "application/cloudevents+json"
BATCH = "application/cloudevents-batch+json"
TIMEOUT_SECONDS = 90.0
PASSWORD = "correct horse battery"

_run = secrets.token_hex(3)
_numbers = itertools.count(1)


def fresh(prefix: str) -> str:
    return f"{prefix}-{_run}-{next(_numbers)}"


def now() -> str:
    return datetime.now(UTC).isoformat().replace("+00:00", "Z")


def order_data(**changes: Any) -> dict[str, Any]:
    """`order.paid`; `splits` as {seller: amount} also sets the amount."""
    splits: dict[str, int] = changes.pop("splits", {"s-1": 10_000})
    data: dict[str, Any] = {
        "order_id": fresh("o"),
        "buyer_id": "b-1",
        "amount": sum(splits.values()),
        "currency": "CNY",
        "paid_at": now(),
        "bank_reference": fresh("REF"),
        "splits": [{"seller_id": seller, "amount": amount} for seller, amount in splits.items()],
    }
    return data | changes


class Key(Protocol):
    """What a sender signs with."""

    def sign(self, content: bytes) -> str: ...


class Ed25519Key:
    """Scheme v1a."""

    def __init__(self, private: Ed25519PrivateKey | None = None) -> None:
        self._private = private or Ed25519PrivateKey.generate()

    @property
    def public(self) -> str:
        return base64.b64encode(self._private.public_key().public_bytes_raw()).decode()

    def sign(self, content: bytes) -> str:
        return "v1a," + base64.b64encode(self._private.sign(content)).decode()


class HmacKey:
    """Scheme v1."""

    def __init__(self) -> None:
        self._secret = secrets.token_bytes(32)

    @property
    def secret(self) -> str:
        return "whsec_" + base64.b64encode(self._secret).decode()

    def sign(self, content: bytes) -> str:
        return "v1," + base64.b64encode(hmac.digest(self._secret, content, hashlib.sha256)).decode()


@dataclass(slots=True)
class Message:
    """One AMQP message; a test can corrupt any part before publishing it."""

    body: bytes
    routing_key: str
    headers: dict[str, Any]
    content_type: str | None = SINGLE
    properties: dict[str, Any] = field(default_factory=dict)


def signed(key: Key, message_id: str, body: bytes, *, at: int | None = None) -> dict[str, Any]:
    """Return the three headers of Standard Webhooks."""
    timestamp = int(time.time()) if at is None else at
    content = f"{message_id}.{timestamp}.".encode() + body
    return {
        "webhook-id": message_id,
        "webhook-timestamp": str(timestamp),
        "webhook-signature": key.sign(content),
    }


@dataclass(frozen=True, slots=True)
class Received:
    """An event received from Holdfast, with its signature verified."""

    id: str
    type: str
    data: dict[str, Any]
    traceparent: str | None = None


class Amqp:
    """A connection by py-amqp, publishing with confirms."""

    def __init__(self, broker_url: str) -> None:
        parts = urlsplit(broker_url)
        self._connection = amqp.Connection(
            host=f"{parts.hostname}:{parts.port or 5672}",
            userid=unquote(parts.username or "guest"),
            password=unquote(parts.password or "guest"),
            virtual_host=unquote(parts.path[1:]) or "/",
            confirm_publish=True,
            connect_timeout=60,
        )
        self._connection.connect()
        self.channel = self._connection.channel()

    def publish(self, *messages: Message, exchange: str = "holdfast.inbound") -> None:
        for message in messages:
            properties = {"content_type": message.content_type} if message.content_type else {}
            self.channel.basic_publish(
                amqp.Message(
                    message.body,
                    application_headers=message.headers,
                    delivery_mode=2,
                    **properties,
                    **message.properties,
                ),
                exchange=exchange,
                routing_key=message.routing_key,
                timeout=TIMEOUT_SECONDS,
            )

    def close(self) -> None:
        self._connection.close()


class Shop:
    """A shop client: signs its events, reads its own queue and verifies Holdfast's signatures."""

    def __init__(
        self,
        broker_url: str,
        shop_id: str,
        key: Key,
        holdfast_keys: Sequence[Mapping[str, str]],
        *,
        now: Callable[[], float] = time.time,
        prefix: str = "",
    ) -> None:
        """
        `now` returns the database's time, which Holdfast signs with; it is for tests that step the clock.
        `prefix` starts the payment references of the shop's orders.
        """
        self.id = shop_id
        self.prefix = prefix
        self._now = now
        self._since = time.time()
        self.key = key
        self._broker_url = broker_url
        self._verifying = [_public_key(jwk) for jwk in holdfast_keys if jwk["use"] == "sig"]
        [self._sealing_jwk] = [jwk for jwk in holdfast_keys if jwk["use"] == "enc"]
        self._amqp = Amqp(broker_url)
        self.published: list[Message] = []
        self.received: list[Received] = []

    def close(self) -> None:
        self._amqp.close()

    def reconnect(self) -> None:
        self._amqp = Amqp(self._broker_url)

    # Speaking.

    def event(
        self, type_: str, data: object, *, event_id: str | None = None, **attributes: Any
    ) -> dict[str, Any]:
        """Make an event; an order that `order_data` made gets the shop's prefix, for the buyer to quote."""
        if isinstance(data, dict) and str(data.get("bank_reference")).startswith("REF-"):
            data["bank_reference"] = self.prefix + data["bank_reference"]
        return {
            "specversion": "1.0",
            "id": event_id or fresh("e"),
            "source": f"/shops/{self.id}",
            "type": type_,
            "time": now(),
            "datacontenttype": "application/json",
            "data": data,
        } | attributes

    def message(self, *events: dict[str, Any], batch: bool = False) -> Message:
        """Sign one event, or several of one type as a batch."""
        first = events[0]
        body = json.dumps(list(events) if batch else first, ensure_ascii=False).encode()
        message_id = fresh("batch") if batch else first["id"]
        return Message(body, first["type"], signed(self.key, message_id, body), BATCH if batch else SINGLE)

    def publish(self, *messages: Message) -> None:
        self.published += messages
        self._amqp.publish(*messages)

    def send_event(self, type_: str, data: object, **event: Any) -> str:
        """Publish one signed event; return its id."""
        made = self.event(type_, data, **event)
        self.publish(self.message(made))
        return str(made["id"])

    def seals(
        self, outside: Mapping[str, Any], *, signed_by=None, registers=None, **secret: Any
    ) -> tuple[str, dict[str, Any]]:
        """
        Return an event id, and data whose secret is encrypted to Holdfast's public key.

        `signed_by` is the device with the seller's passkey, and `registers` one that creates a new passkey.
        """
        event_id = fresh("e")
        inside = {"shop_id": self.id, "event_id": event_id, **outside, **secret}
        if registers:
            inside["new_passkey"] = registers.register(inside["event_id"])
        header = {"alg": "ECDH-ES", "enc": "A256GCM", "kid": self._sealing_jwk["kid"]}
        key = OKPKey.import_key({name: self._sealing_jwk[name] for name in ("kty", "crv", "x")})
        token = jwe.encrypt_compact(
            header, json.dumps(inside).encode(), key, algorithms=["ECDH-ES", "A256GCM"]
        )
        signature = {"passkey_signature": signed_by.sign(token)} if signed_by else {}
        return event_id, {**outside, "sealed": token, **signature}

    def enrols(self, seller: str, *, destination_id: str = "d-1", password: str = PASSWORD, **devices) -> str:
        event_id, data = self.seals(
            {"seller_id": seller, "destination_id": destination_id},
            password=password,
            destination={"type": "iban", "iban": "DE89370400440532013000", "holder_name": "Ada Seller"},
            **devices,
        )
        return self.send_event("seller.enrolled", data, event_id=event_id)

    def sets_passkey(self, seller, device, *, signed_by=None):
        event_id, data = self.seals(
            {"seller_id": seller}, password=PASSWORD, registers=device, signed_by=signed_by
        )
        return self.send_event("seller.passkey_set", data, event_id=event_id)

    def withdraws(
        self,
        seller: str,
        amount: int,
        *,
        password: str = PASSWORD,
        destination_id: str = "d-1",
        currency: str = "CNY",
    ) -> str:
        """Ask for a withdrawal; return its id."""
        outside = {
            "withdrawal_id": fresh("w"),
            "seller_id": seller,
            "amount": amount,
            "currency": currency,
            "destination_id": destination_id,
        }
        event_id, data = self.seals(outside, password=password)
        self.send_event("withdrawal.requested", data, event_id=event_id)
        return str(outside["withdrawal_id"])

    # Listening.

    def wait_for_event(self, type_: str, *, timeout_s: float = TIMEOUT_SECONDS, **data: Any) -> Received:
        """Wait for an event whose data has these values; other events stay available to later calls."""
        return self.wait_for_events(
            lambda event: event.type == type_ and _has(event.data, data), 1, timeout_s=timeout_s
        )[0]

    def wait_for_events(
        self, wanted: Callable[[Received], bool], count: int, *, timeout_s: float = TIMEOUT_SECONDS
    ) -> list[Received]:
        """Wait until `count` distinct matching events have arrived."""
        began = time.monotonic()
        while True:
            found = {event.id: event for event in self.received if wanted(event)}
            if len(found) >= count:
                return list(found.values())
            waited = time.monotonic() - began
            assert waited < timeout_s, (
                f"{len(found)} of {count} came; last: {[(e.type, e.data) for e in self.received[-3:]]}"
            )
            if not self.listen():
                # Even an empty `basic_get` is a write to a quorum queue's log.
                time.sleep(min(max(0.02, waited / 10), 0.2))

    def wait_for_outcomes(self, event_ids, *, timeout_s=TIMEOUT_SECONDS):
        """Return the outcome of each seller request by its id: the change, or the rejection's reason."""
        outcomes = {}
        for id_ in event_ids:
            [answer] = self.wait_for_events(
                lambda event, id_=id_: event.data.get("event_id") == id_, 1, timeout_s=timeout_s
            )
            outcomes[id_] = answer.data.get("reason") or answer.data["change"]
        return outcomes

    def wait_for_copies(self, count: int, type_: str, **data: Any) -> None:
        """Wait until a matching event has arrived `count` times, duplicates included."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while (copies := self.count_received(type_, **data)) < count:
            assert time.monotonic() < deadline, f"{copies} of {count} copies of {type_} came"
            time.sleep(0.02)

    def count_received(self, type_: str, **data: Any) -> int:
        """Return how many matching events have arrived, duplicates included."""
        while self.listen():
            pass
        return sum(event.type == type_ and _has(event.data, data) for event in self.received)

    def count_distinct_received(self, type_: str, **data: Any) -> int:
        """Count distinct matching events; the relay republishes an event whose confirm was slow."""
        self.count_received(type_)
        return len({event.id for event in self.received if event.type == type_ and _has(event.data, data)})

    def listen(self) -> bool:
        """Take one message from the shop's queue; False if there is none."""
        message = self._amqp.channel.basic_get(f"events.{self.id}", no_ack=True)
        if message is None:
            return False
        body = message.body if isinstance(message.body, bytes) else message.body.encode()
        headers = message.headers
        self._prove(headers, body)
        emitted = json.loads(body)
        events = emitted if message.properties["content_type"] == BATCH else [emitted]
        for event in events:
            assert (event["specversion"], event["source"]) == ("1.0", "/holdfast")
            assert message.delivery_info["routing_key"] == f"{self.id}.{event['type']}"
            self.received.append(
                Received(event["id"], event["type"], event["data"], event.get("traceparent"))
            )
        if message.properties["content_type"] == SINGLE:
            assert headers["webhook-id"] == emitted["id"]
        return True

    def has_valid_signature(self, headers: Mapping[str, str], body: bytes) -> bool:
        """Return whether Holdfast signed this message."""
        content = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.".encode() + body
        # While Holdfast's key is being changed, one of several that is right is enough.
        return any(
            _is_right(key, signature, content)
            for key in self._verifying
            for signature in headers["webhook-signature"].split(" ")
        )

    def _prove(self, headers: Mapping[str, str], body: bytes) -> None:
        assert self.has_valid_signature(headers, body)
        # Since this shop is there, by whatever time the database has had meanwhile.
        assert self._since - 60 < int(headers["webhook-timestamp"]) < self._now() + 60


def _is_right(key: Ed25519PublicKey, signature: str, content: bytes) -> bool:
    scheme, _, encoded = signature.partition(",")
    assert scheme == "v1a"
    try:
        key.verify(base64.b64decode(encoded), content)
    except InvalidSignature:
        return False
    return True


def _public_key(jwk: Mapping[str, str]) -> Ed25519PublicKey:
    assert (jwk["kty"], jwk["crv"]) == ("OKP", "Ed25519")
    return Ed25519PublicKey.from_public_bytes(base64.urlsafe_b64decode(jwk["x"] + "="))


def _has(data: Mapping[str, Any], wanted: Mapping[str, Any]) -> bool:
    return all(data.get(name) == value for name, value in wanted.items())


def dispute_of(order):
    return {"dispute_id": fresh("d"), "order_id": order["order_id"], "reason": "it never came"}


def an_order():
    return order_data(splits={"s": 10_000})
