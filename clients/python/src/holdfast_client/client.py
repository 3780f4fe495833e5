"""Publishes a shop's events and receives Holdfast's."""

import hashlib
import json
import math
import os
import re
import time
import uuid
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from secrets import token_urlsafe
from typing import Self

import pika
from pika.adapters.blocking_connection import BlockingChannel

from holdfast_client.broker import Broker
from holdfast_client.errors import BadSignature, NoAnswer, Rejected, Unavailable
from holdfast_client.events import Event, SellerLink
from holdfast_client.keys import HoldfastKeys, SigningKey, StrPath, read_shop_file
from holdfast_client.lenient import normalize
from holdfast_client.references import derive_reference
from holdfast_client.store import EventStore, SqliteStore

_EXCHANGE = "holdfast.inbound"
_PERSISTENT = 2
# Holdfast quarantines an event that breaks one of these limits, and sends no answer.
_SHOP_ID = re.compile(r"[a-z0-9-]{1,64}")
_EVENT_ID = re.compile(r"[ -~]{1,64}")
_MAX_EVENT_BYTES = 64 * 1024
_SECRET_FIELDS = frozenset({"password", "old_password", "new_password", "destination", "holder_name"})
_ANSWER_POLL_SECONDS = 0.02
_IDLE_POLL_SECONDS = 0.2


class Client:
    """
    One shop's connection to Holdfast. Threads may share it, and a forked process reconnects by itself.

    Holdfast sends answers and all other events to one queue. The client verifies each message and commits it
    to the store before acknowledging it, so waiting for an answer loses no other event.
    """

    def __init__(
        self,
        broker_url: str,
        *,
        shop: str,
        key: SigningKey | StrPath,
        holdfast_keys: StrPath,
        store: EventStore | StrPath,
        timeout_seconds: float = 30,
        reference_prefix: str = "",
    ) -> None:
        """
        Read the keys and open the store; the broker is connected on first use.

        Args:
            broker_url: `amqp://` or `amqps://`, with the shop's broker user; `?cacertfile=FILE` names the
                certificate authorities to trust instead of the system's.
            shop: the shop's id.
            key: the shop's signing key, or its file.
            holdfast_keys: the file from `holdfast keys public --json`; it may be replaced while running.
            store: where received events are kept; a path names a SQLite file.
            timeout_seconds: how long to keep trying to publish, and to wait for an answer.
            reference_prefix: the shop's prefix, for orders without a `bank_reference`.

        Raises:
            BadKey: a key file is missing or malformed.
            ValueError: the shop's id, the URL or its `cacertfile` is unusable.
        """
        if not _SHOP_ID.fullmatch(shop):
            raise ValueError("shop must have 1 to 64 characters from a-z, 0-9 and -")
        self._shop = shop
        self._reference_prefix = reference_prefix
        self._page_url: str | None = None
        self._broker = Broker(broker_url, timeout_seconds=timeout_seconds)
        self._key = key if isinstance(key, SigningKey) else SigningKey.from_file(key)
        self._holdfast_keys_file = holdfast_keys
        self._holdfast_keys = HoldfastKeys(holdfast_keys)
        self._timeout_seconds = timeout_seconds
        self._own_store: SqliteStore | None = None
        if isinstance(store, str | os.PathLike):
            store = self._own_store = SqliteStore(store)
        self._store = store
        # The ids that this client last published with other content than they first had.
        self._reused_ids: set[str] = set()

    @classmethod
    def from_file(
        cls,
        path: StrPath,
        *,
        key: SigningKey | StrPath | None = None,
        store: EventStore | StrPath | None = None,
        timeout_seconds: float = 30,
    ) -> Self:
        """
        Return the client for the file that `holdfast shop create` writes; raises as the constructor does.

        Args:
            path: the shop's file, such as `acme.holdfast.json`.
            key: by default the file's own key or, as in production, `SHOP.key` in the file's folder.
            store: by default `SHOP.sqlite3` in the file's folder.
            timeout_seconds: how long to keep trying to publish, and to wait for an answer.
        """
        file = Path(path).absolute()
        given = read_shop_file(file)
        shop = given["shop"]
        if key is None:
            key = SigningKey(given["signing_key"]) if "signing_key" in given else file.parent / f"{shop}.key"
        client = cls(
            given["broker_url"],
            shop=shop,
            key=key,
            holdfast_keys=file,
            store=file.parent / f"{shop}.sqlite3" if store is None else store,
            timeout_seconds=timeout_seconds,
            reference_prefix=given.get("reference_prefix", ""),
        )
        client._page_url = given.get("page_url")
        return client

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connection, and the store if it was given as a path."""
        self._broker.close()
        if self._own_store is not None:
            self._own_store.close()

    def request(
        self,
        type_: str,
        data: Mapping[str, object],
        *,
        secrets: Mapping[str, object] | None = None,
        event_id: str | None = None,
    ) -> Event:
        """Publish an event and return Holdfast's answer; see `publish` and `wait`."""
        # Publish nothing if the answer could not be read.
        self._receive(self._deadline())
        return self.wait(self.publish(type_, data, secrets=secrets, event_id=event_id))

    def create_seller_link(
        self, seller_id: str, *, page_url: str | None = None, return_url: str, locale: str | None = None
    ) -> SellerLink:
        """
        Return a link that opens the seller page for one seller, for 30 minutes; raises as `request` does.

        Only the hash of the link's token is sent or stored. After an error, call this again for a new link.

        Args:
            seller_id: the seller, whom your own login has authenticated.
            page_url: the page's address, such as `https://payouts.example.com`; by default the shop's file's.
            return_url: where the page sends the seller back to.
            locale: the seller's language, such as `de`; by default English.
        """
        if (page_url := page_url or self._page_url) is None:
            raise ValueError("page_url is required, unless the shop's file has it")
        token = token_urlsafe(32)
        link_id = hashlib.sha256(token.encode()).hexdigest()
        data = {"link_id": link_id, "seller_id": seller_id, "return_url": return_url}
        answer = self.request("seller.link_requested", data | ({} if locale is None else {"locale": locale}))
        expires_at = datetime.fromisoformat(answer.data["expires_at"])
        return SellerLink(f"{page_url.rstrip('/')}/#{token}", expires_at)

    def publish(
        self,
        type_: str,
        data: Mapping[str, object],
        *,
        secrets: Mapping[str, object] | None = None,
        event_id: str | None = None,
    ) -> str:
        """
        Sign and publish an event; return its id once the broker has confirmed it.

        Args:
            type_: an inbound event type, such as `order.paid`.
            data: its fields; times may be `datetime` objects with a time zone, and ids integers.
            secrets: the fields to seal, such as `password` and `destination`.
            event_id: by default a new one; give an earlier id only to repeat that event.

        Raises:
            ValueError: the event is too large, has a malformed id or a secret in `data`, or lacks a
                `bank_reference` that cannot be derived.
            Refused: the broker does not let this user publish it.
            Unavailable: there was no confirmation in time.
        """
        if event_id is None:
            event_id = str(uuid.uuid4())
        elif _EVENT_ID.fullmatch(event_id):
            # Holdfast answers again, and differently if the content has changed.
            self._store.unlink_answers(event_id)
        else:
            raise ValueError("event_id must have 1 to 64 printable ASCII characters")
        data = normalize(data)
        if type_ == "order.paid" and "order_id" in data and "bank_reference" not in data:
            data["bank_reference"] = self._reference(str(data["order_id"]))
        body = self._encode(event_id, type_, data, secrets)
        properties = pika.BasicProperties(
            content_type="application/cloudevents+json",
            delivery_mode=_PERSISTENT,
            user_id=self._broker.user,
            headers={**self._key.sign(event_id, int(time.time()), body)},
        )
        try:
            self._broker.run(
                lambda channel: channel.basic_publish(_EXCHANGE, type_, body, properties, mandatory=True),
                deadline=self._deadline(),
            )
        except Unavailable as error:
            error.event_id = event_id
            raise
        self._reused_ids.discard(event_id)
        if (add_request := getattr(self._store, "add_request", None)) is not None:
            digest = _digest(data)
            if add_request(event_id, type_, digest) != digest:
                self._reused_ids.add(event_id)
        return event_id

    def wait(self, event_id: str) -> Event:
        """
        Return the answer to a published event. For a withdrawal it may be `withdrawal.pending`.

        Raises:
            Rejected: the answer is a rejection.
            NoAnswer: none arrived in time.
            BadSignature: a message in the queue cannot be verified.
        """
        deadline = self._deadline()
        while not (answers := self._answers(event_id)):
            if time.monotonic() > deadline:
                raise NoAnswer(event_id, self._timeout_seconds)
            try:
                if not self._receive(deadline):
                    time.sleep(_ANSWER_POLL_SECONDS)
            except Unavailable as error:
                raise NoAnswer(event_id, self._timeout_seconds) from error
        # Answers are unordered: a rejection outranks the others, and a pending notice comes last.
        answer = max(
            answers, key=lambda one: (one.type.endswith(".rejected"), one.type != "withdrawal.pending")
        )
        if answer.type.endswith(".rejected"):
            raise Rejected(answer)
        return answer

    def events(self, *, idle_seconds: float = math.inf) -> Iterator[Event]:
        """
        Yield each of the shop's events, answers included, until none has arrived for `idle_seconds`.

        An event counts as handled when the loop asks for the next one, and is then never yielded again. If
        the loop is left or the process dies before that, the next loop begins with it. Run only one loop on
        a store at a time.

        Raises:
            Unavailable: the broker was unreachable for `idle_seconds`.
            BadSignature: a message in the queue cannot be verified.
        """
        deadline = time.monotonic() + idle_seconds
        while True:
            if (event := self._store.next_unhandled()) is not None:
                yield event
                self._store.mark_handled(event)
                deadline = time.monotonic() + idle_seconds
            elif not self._receive(deadline):
                if time.monotonic() >= deadline:
                    return
                time.sleep(_IDLE_POLL_SECONDS)

    def _answers(self, event_id: str) -> Sequence[Event]:
        """Return the stored answers to an event; one for its id's earlier content may arrive at any time."""
        answers = self._store.answers(event_id)
        if event_id in self._reused_ids:
            return [one for one in answers if one.data.get("reason") == "conflicting_duplicate"]
        return answers

    def _reference(self, order_id: str) -> str:
        reference = derive_reference(self._reference_prefix, self._shop, order_id)
        if (keep_reference := getattr(self._store, "keep_reference", None)) is not None:
            reference = keep_reference(order_id, reference)
        if reference is None:
            raise ValueError(
                "bank_reference is required, unless the client has a reference_prefix of at most 8 letters"
                " and digits"
            )
        return reference

    def _deadline(self) -> float:
        return time.monotonic() + self._timeout_seconds

    def _encode(
        self, event_id: str, type_: str, data: Mapping[str, object], secrets: Mapping[str, object] | None
    ) -> bytes:
        if exposed := sorted(_SECRET_FIELDS & data.keys()):
            raise ValueError(f"{exposed[0]} would be sent unencrypted: pass it in `secrets`")
        if secrets is not None:
            # The copy of the open fields binds the secrets to this event.
            inside = {**data, **secrets, "shop_id": self._shop, "event_id": event_id}
            data = {**data, "sealed": HoldfastKeys(self._holdfast_keys_file).seal(_json(inside))}
        body = _json(
            {
                "specversion": "1.0",
                "id": event_id,
                "source": f"/shops/{self._shop}",
                "type": type_,
                "time": datetime.now(UTC),
                "datacontenttype": "application/json",
                "data": dict(data),
            }
        )
        if len(body) > _MAX_EVENT_BYTES:
            raise ValueError(f"the event has {len(body)} bytes, and the limit is {_MAX_EVENT_BYTES}")
        return body

    def _receive(self, deadline: float) -> bool:
        """Move one message from the queue to the store; return whether there was one."""
        return self._broker.run(self._get, deadline=deadline)

    def _get(self, channel: BlockingChannel) -> bool:
        # A consumer would hold prefetched messages between calls, including other clients' answers.
        queue = f"events.{self._shop}"
        method, properties, body = channel.basic_get(queue)
        if method is None or properties is None or body is None:
            return False
        headers = properties.headers or {}
        if not self._holdfast_keys.has_signed(headers, body):
            self._holdfast_keys = HoldfastKeys(self._holdfast_keys_file)
            if not self._holdfast_keys.has_signed(headers, body):
                raise BadSignature(
                    f"a message in {queue} is not signed by a key in {self._holdfast_keys_file}: if"
                    " Holdfast's keys were rotated, replace that file"
                )
        content = json.loads(body)
        self._store.add([Event(one) for one in (content if isinstance(content, list) else [content])])
        channel.basic_ack(method.delivery_tag)
        return True


def _digest(data: Mapping[str, object]) -> str:
    """Hash an event's content as Holdfast compares it: fields in any order, and times as instants."""
    content = json.loads(_json(dict(data)))
    for name, value in content.items():
        if name.endswith(("_at", "valid_until")) and isinstance(value, str):
            with suppress(ValueError, OverflowError):
                content[name] = datetime.fromisoformat(value).astimezone(UTC).isoformat()
    return hashlib.sha256(json.dumps(content, sort_keys=True).encode()).hexdigest()


def _json(value: Mapping[str, object]) -> bytes:
    return json.dumps(value, default=_format_time, allow_nan=False, separators=(",", ":")).encode()


def _format_time(value: object) -> str:
    if not isinstance(value, datetime):
        raise TypeError(f"{type(value).__name__} is not a JSON value; amounts are integers in minor units")
    if value.utcoffset() is None:
        raise ValueError("a time needs a time zone")
    return value.isoformat()
