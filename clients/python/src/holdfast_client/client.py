"""The client of versions before 0.3, which both sends events and reads the shop's queue."""

import hashlib
import json
import math
import os
import time
import warnings
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Self

from pika.adapters.blocking_connection import BlockingChannel
from pika.exceptions import ChannelClosedByBroker

from holdfast_client.broker import Broker
from holdfast_client.errors import NoAnswer, Rejected, Unavailable
from holdfast_client.events import Event, SellerLink, parse_events
from holdfast_client.keys import HoldfastKeys, SigningKey, StrPath
from holdfast_client.lenient import Id
from holdfast_client.links import LinkRequest
from holdfast_client.outages import log
from holdfast_client.outgoing import Sender, to_json
from holdfast_client.references import derive_reference
from holdfast_client.shop_file import ShopFile
from holdfast_client.store import EventStore, SqliteStore

_CONSUMER_CHECK_SECONDS = 10
_ANSWER_POLL_SECONDS = 0.02
_IDLE_POLL_SECONDS = 0.2


class Client:
    """
    One shop's connection to Holdfast. Threads may share it, and a forked process reconnects by itself.

    New programs should use `Publisher` and `Consumer`. While this client waits for an answer, it takes events
    from every reader of the queue that does not share its store.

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
        self._sender = Sender(shop, key, holdfast_keys, self._reference)
        self._shop = shop
        self._queue = f"events.{shop}"
        self._reference_prefix = reference_prefix
        self._page_url: str | None = None
        self._broker = Broker(broker_url, timeout_seconds=timeout_seconds)
        self._holdfast_keys = HoldfastKeys(holdfast_keys)
        self._timeout_seconds = timeout_seconds
        self._own_store: SqliteStore | None = None
        if isinstance(store, str | os.PathLike):
            store = self._own_store = SqliteStore(store)
        self._store = store
        # The ids that this client last published with other content than they first had.
        self._reused_ids: set[str] = set()
        self._check_consumers_at = -math.inf
        self._has_checked_loop = False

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
        file = ShopFile.read(path)
        client = cls(
            file.require_broker_url(),
            shop=file.shop,
            key=file.find_key() if key is None else key,
            holdfast_keys=file.path,
            store=file.path.parent / f"{file.shop}.sqlite3" if store is None else store,
            timeout_seconds=timeout_seconds,
            reference_prefix=file.reference_prefix,
        )
        client._page_url = file.page_url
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
        event_id: Id | None = None,
    ) -> Event:
        """Publish an event and return Holdfast's answer; see `publish` and `wait`."""
        # Publish nothing if the answer could not be read.
        self._receive(self._deadline())
        return self.wait(self.publish(type_, data, secrets=secrets, event_id=event_id))

    def create_seller_link(
        self, seller_id: Id, *, page_url: str | None = None, return_url: str, locale: str | None = None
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
        wanted = LinkRequest(seller_id, page_url or self._page_url, return_url, locale)
        return wanted.link(self.request(wanted.TYPE, wanted.data))

    def publish(
        self,
        type_: str,
        data: Mapping[str, object],
        *,
        secrets: Mapping[str, object] | None = None,
        event_id: Id | None = None,
    ) -> str:
        """
        Sign and publish an event; return its id once the broker has confirmed it.

        Args:
            type_: an inbound event type, such as `order.paid`.
            data: its fields; times may be `datetime` objects with a time zone, and ids integers or UUIDs.
            secrets: the fields to seal, such as `password` and `destination`.
            event_id: by default a new one; give an earlier id only to repeat that event.

        Raises:
            ValueError: the event is too large, has a malformed `event_id` or a secret in `data`, or lacks a
                `bank_reference` that cannot be derived.
            Refused: the broker does not let this user publish it.
            Unavailable: there was no confirmation in time.
        """
        event = self._sender.encode(type_, data, secrets, event_id)
        if event_id is not None:
            # Holdfast answers again, and differently if the content has changed.
            self._store.unlink_answers(event.id)
        self._sender.publish(event, self._broker, self._deadline())
        self._reused_ids.discard(event.id)
        if (add_request := getattr(self._store, "add_request", None)) is not None:
            digest = _digest(event.data)
            if add_request(event.id, type_, digest) != digest:
                self._reused_ids.add(event.id)
        return event.id

    def wait(self, event_id: Id) -> Event:
        """
        Return the answer to a published event. For a withdrawal it may be `withdrawal.pending`.

        Raises:
            Rejected: the answer is a rejection.
            NoAnswer: none arrived in time.
            BadSignature: a message in the queue cannot be verified.
        """
        event_id = str(event_id)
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
            answers, key=lambda event: (event.type.endswith(".rejected"), event.type != "withdrawal.pending")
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
        if isinstance(self._store, SqliteStore):
            self._store.record_loop()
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
            return [answer for answer in answers if answer.data.get("reason") == "conflicting_duplicate"]
        return answers

    def _reference(self, order_id: str) -> str | None:
        reference = derive_reference(self._reference_prefix, self._shop, order_id)
        if (keep_reference := getattr(self._store, "keep_reference", None)) is not None:
            reference = keep_reference(order_id, reference)
        return reference

    def _deadline(self) -> float:
        return time.monotonic() + self._timeout_seconds

    def _receive(self, deadline: float) -> bool:
        """Move one message from the queue to the store; return whether there was one."""
        if time.monotonic() >= self._check_consumers_at:
            self._check_consumers(deadline)
        events = self._broker.run(self._get, deadline=deadline)
        if not self._has_checked_loop and any(event.type == "order.funded" for event in events):
            self._check_loop()
        return bool(events)

    def _get(self, channel: BlockingChannel) -> list[Event]:
        # A consumer would hold prefetched messages between calls, including other clients' answers.
        method, properties, body = channel.basic_get(self._queue)
        if method is None or properties is None or body is None:
            return []
        self._holdfast_keys = self._holdfast_keys.verify(properties.headers or {}, body, self._queue)
        events = parse_events(body)
        self._store.add(events)
        channel.basic_ack(method.delivery_tag)
        return events

    def _check_consumers(self, deadline: float) -> None:
        has_consumers = self._broker.run(self._count_consumers, deadline=deadline) > 0
        self._check_consumers_at = math.inf if has_consumers else time.monotonic() + _CONSUMER_CHECK_SECONDS
        if has_consumers:
            _warn(f"{self._queue} has a consumer, which never sees the events that this Client takes")

    def _count_consumers(self, channel: BlockingChannel) -> int:
        # A broker may refuse this to a shop's user. That closes the channel, so it has one of its own.
        with suppress(ChannelClosedByBroker), channel.connection.channel() as probe_channel:
            return int(probe_channel.queue_declare(self._queue, passive=True).method.consumer_count)
        return 0

    def _check_loop(self) -> None:
        self._has_checked_loop = True
        if isinstance(self._store, SqliteStore) and not self._store.has_had_loop():
            _warn(
                f"a request took order.funded from {self._queue} into a store that no loop over `events()`"
                " has read, so that order may never be shipped"
            )


def _warn(problem: str) -> None:
    message = f"{problem}. Use Publisher and Consumer instead, after handling what this Client's store holds"
    log.warning("%s", message)
    warnings.warn(message, RuntimeWarning, stacklevel=5)


def _digest(data: Mapping[str, object]) -> str:
    """Hash an event's content as Holdfast compares it: fields in any order, and times as instants."""
    content = json.loads(to_json(dict(data)))
    for name, value in content.items():
        if name.endswith(("_at", "valid_until", "deliver_by")) and isinstance(value, str):
            with suppress(ValueError, OverflowError):
                content[name] = datetime.fromisoformat(value).astimezone(UTC).isoformat()
    return hashlib.sha256(json.dumps(content, sort_keys=True).encode()).hexdigest()
