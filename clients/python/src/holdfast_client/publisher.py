"""The role that sends a shop's events."""

import asyncio
import time
from collections.abc import Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Self, cast

from holdfast_client.api import Api
from holdfast_client.broker import Broker
from holdfast_client.errors import BadKey, Unavailable
from holdfast_client.event_types import AnyEvent
from holdfast_client.events import SellerLink
from holdfast_client.keys import SigningKey, StrPath
from holdfast_client.lenient import Id
from holdfast_client.links import LinkRequest, make_buyer_link
from holdfast_client.ordered_pool import OrderedPool
from holdfast_client.outgoing import Outgoing, Sender, check_id
from holdfast_client.per_process import PerProcess
from holdfast_client.shop_file import ShopFile

# Together they stay far below the API's limit of 1,000 requests in progress for a shop.
_REQUEST_THREADS = 64
_HTTP_PUBLISH_THREADS = 32


class Publisher:
    """
    Signs one shop's events, and sends them over AMQP or HTTPS. It reads no queue, and stores nothing.

    Threads may share it, and a forked process reconnects by itself. Each method that waits has a twin for
    asyncio, whose name ends in `_async`.
    """

    def __init__(
        self,
        broker_url: str | None,
        *,
        shop: str,
        key: SigningKey | StrPath,
        holdfast_keys: StrPath,
        api_url: str | None = None,
        page_url: str | None = None,
        reference_prefix: str = "",
        timeout_seconds: float = 30,
    ) -> None:
        """
        Read the keys; servers are connected on first use.

        Args:
            broker_url: `amqp://` or `amqps://`, with the shop's broker user; `?cacertfile=FILE` names the
                certificate authorities to trust instead of the system's. With None, all events go to
                `api_url`.
            shop: the shop's id.
            key: a `SigningKey`, or the path of its file, which is read only once.
            holdfast_keys: the file from `holdfast keys public --json`; it may be replaced while running.
            api_url: the HTTP API's address, for `request` and `create_seller_link`.
            page_url: the pages' address, for `create_seller_link` and `buyer_link`.
            reference_prefix: the shop's prefix, for orders without a `bank_reference`.
            timeout_seconds: how long each call keeps trying.

        Raises:
            BadKey: a key file is missing or malformed, or there is no broker and the key is an HMAC secret.
            ValueError: the shop's id, a URL or `cacertfile` is unusable, or both URLs are missing.
        """
        self._sender = Sender(shop, key, holdfast_keys, reference_prefix)
        self._broker = None if broker_url is None else Broker(broker_url, timeout_seconds=timeout_seconds)
        self._api = Api(api_url, timeout_seconds=timeout_seconds) if api_url else None
        if self._broker is None:
            self._require_api("a shop without broker_url")
        self._shop = shop
        self._page_url = page_url
        self._timeout_seconds = timeout_seconds
        # Not the loop's own executor, and separate ones: slow answers must not delay a checkout.
        self._broker_thread = PerProcess(lambda: ThreadPoolExecutor(1, "holdfast-publish"))
        self._http_publishes = PerProcess(lambda: OrderedPool(_HTTP_PUBLISH_THREADS, self._publish))
        self._request_threads = PerProcess(lambda: ThreadPoolExecutor(_REQUEST_THREADS, "holdfast-request"))

    @classmethod
    def from_file(
        cls,
        path: StrPath,
        *,
        key: SigningKey | StrPath | None = None,
        api_url: str | None = None,
        page_url: str | None = None,
        timeout_seconds: float = 30,
    ) -> Self:
        """
        Return the publisher for the file that `holdfast shop create` writes; raises as the constructor does.

        Args:
            path: the shop's file, such as `acme.holdfast.json`.
            key: a `SigningKey` or a path; by default the file's own key or, as in production, `SHOP.key` or
                `SHOP.api-key` in the file's folder.
            api_url: by default the file's.
            page_url: by default the file's.
            timeout_seconds: how long each call keeps trying.
        """
        file = ShopFile.read(path)
        api_url = api_url or file.api_url
        if file.broker_url is None and not api_url:
            raise BadKey(
                f"{file.path} has neither broker_url nor api_url: add the HTTP API's address, such as"
                ' "api_url": "https://escrow.example.com"'
            )
        return cls(
            file.broker_url,
            shop=file.shop,
            key=file.find_key() if key is None else key,
            holdfast_keys=file.path,
            api_url=api_url,
            page_url=page_url or file.page_url,
            reference_prefix=file.reference_prefix,
            timeout_seconds=timeout_seconds,
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await asyncio.to_thread(self.close)

    def close(self) -> None:
        """Wait for the calls from asyncio, and close the connections. A later call opens new ones."""
        self._http_publishes.get().drain()
        for threads in (self._broker_thread.pop(), self._request_threads.pop()):
            if threads is not None:
                threads.shutdown()
        if self._broker is not None:
            self._broker.close()
        if self._api is not None:
            self._api.close()

    def payment_reference(self, order_id: Id) -> str:
        """
        Return the `bank_reference` that an order gets if it has none. No server is asked.

        Raises:
            ValueError: the id is malformed, or the shop has no prefix of at most 8 letters and digits.
        """
        return self._sender.reference(check_id("order_id", order_id))

    def buyer_link(self, order_id: Id, *, problem_url: str, locale: str | None = None) -> str:
        """
        Return the address of the buyer's page for an order, which may come later. No server is asked.

        The link works until the key is revoked. The key needs the scope `orders`.

        Args:
            order_id: the order, which anybody with the link can see.
            problem_url: your https address to which "Report a problem" leads.
            locale: the page's language, such as `de`; by default the browser's.

        Raises:
            ValueError: an argument is malformed, or there is no `page_url`.
            BadKey: the shop's key is an HMAC secret, which the page cannot verify.
        """
        return make_buyer_link(
            self._sender.key,
            shop=self._shop,
            order_id=check_id("order_id", order_id),
            page_url=self._page_url,
            problem_url=problem_url,
            locale=locale,
        )

    def publish(
        self,
        type_: str,
        data: Mapping[str, object],
        *,
        secrets: Mapping[str, object] | None = None,
        event_id: Id | None = None,
    ) -> str:
        """
        Publish an event; return its id once the broker has confirmed it. The answer goes to your handler.

        Over AMQP, no answer comes if Holdfast does not accept the key, which the broker cannot know. Over
        HTTPS, this raises `Refused` instead.

        Args:
            type_: an inbound event type, such as `order.paid`.
            data: its fields; times may be `datetime` objects with a time zone, and ids integers or UUIDs.
            secrets: the fields to seal, such as `password` and `destination`.
            event_id: by default a new one; give an earlier id only to repeat that event.

        Raises:
            ValueError: the event is too large, has a malformed `event_id` or a secret in `data`, or lacks a
                `bank_reference` that cannot be derived.
            InvalidData: the event violates its schema, so no answer will come. Over AMQP, this checks only
                the id that the answer would name, such as `order_id`.
            Refused: the broker does not let this user publish it, or the API does not accept the key.
            Unavailable: there was no confirmation in time.
        """
        return self._publish(self._sender.encode(type_, data, secrets, event_id), self._deadline())

    def request(
        self,
        type_: str,
        data: Mapping[str, object],
        *,
        secrets: Mapping[str, object] | None = None,
        event_id: Id | None = None,
    ) -> AnyEvent:
        """
        Send an event through the HTTP API, and return its answer, which your handler receives too.

        The arguments are those of `publish`. For a withdrawal the answer may be `withdrawal.pending`, and for
        a delivery it is the first hold's.

        Raises:
            ValueError: as for `publish`, or there is no `api_url`.
            BadKey: the shop's key is an HMAC secret, which the API cannot verify.
            InvalidData: the event violates its schema.
            Refused: the API does not accept the key or the address.
            Rejected: the answer is a rejection.
            NoAnswer: none arrived in time.
            Unavailable: the API could not be reached, or was overloaded, until the time was up.
        """
        return self._request(self._sender.encode(type_, data, secrets, event_id), self._deadline())

    def create_seller_link(
        self, seller_id: Id, *, page_url: str | None = None, return_url: str, locale: str | None = None
    ) -> SellerLink:
        """
        Return a link that opens the seller page for one seller, for 30 minutes; raises as `request` does.

        Only the hash of the link's token is sent. After an error, call this again for a new link.

        Args:
            seller_id: the seller, whom your own login has authenticated.
            page_url: the page's address, such as `https://payouts.example.com`; by default the publisher's.
            return_url: where the page sends the seller back to.
            locale: the seller's language, such as `de`; by default English.
        """
        wanted = LinkRequest(seller_id, page_url or self._page_url, return_url, locale)
        return wanted.link(self.request(wanted.TYPE, wanted.data))

    async def publish_async(
        self,
        type_: str,
        data: Mapping[str, object],
        *,
        secrets: Mapping[str, object] | None = None,
        event_id: Id | None = None,
    ) -> str:
        """
        Like `publish`. If the call is cancelled, the event may still be published.

        Over AMQP, events are sent one at a time. Over HTTPS they are sent concurrently, but calls with one
        `order_id` keep their order, and a call without one waits for all earlier calls. If a call raises
        `Unavailable`, or is cancelled before it is sent, those that wait for it raise `Unavailable` unsent.
        """
        event = self._sender.encode(type_, data, secrets, event_id)
        if self._broker is None:
            call = self._http_publishes.get().submit(event, self._deadline())
        else:
            call = self._broker_thread.get().submit(self._publish, event, self._deadline())
        return await self._await_call(call, event)

    async def request_async(
        self,
        type_: str,
        data: Mapping[str, object],
        *,
        secrets: Mapping[str, object] | None = None,
        event_id: Id | None = None,
    ) -> AnyEvent:
        """Like `request`. If the call is cancelled, the event may still be sent."""
        event = self._sender.encode(type_, data, secrets, event_id)
        call = self._request_threads.get().submit(self._request, event, self._deadline())
        return await self._await_call(call, event)

    async def create_seller_link_async(
        self, seller_id: Id, *, page_url: str | None = None, return_url: str, locale: str | None = None
    ) -> SellerLink:
        """Like `create_seller_link`."""
        wanted = LinkRequest(seller_id, page_url or self._page_url, return_url, locale)
        return wanted.link(await self.request_async(wanted.TYPE, wanted.data))

    def _deadline(self) -> float:
        return time.monotonic() + self._timeout_seconds

    def _publish(self, event: Outgoing, deadline: float) -> str:
        if self._broker is not None:
            return self._sender.publish(event, self._broker, deadline)
        self._require_api("a shop without broker_url").publish(event, self._sender.sign, deadline)
        return event.id

    def _request(self, event: Outgoing, deadline: float) -> AnyEvent:
        return cast("AnyEvent", self._require_api("an answer").request(event, self._sender.sign, deadline))

    def _require_api(self, needed_for: str) -> Api:
        if self._api is None:
            raise ValueError(
                f"{needed_for} needs the HTTP API's address: add api_url to the shop's file, or pass it to"
                " the Publisher. Nothing was sent"
            )
        if self._sender.key.is_hmac:
            raise BadKey(
                f"{needed_for} needs an Ed25519 key, because the HTTP API cannot verify an HMAC secret:"
                " create one with `python -m holdfast_client keygen`, and have it registered. Nothing was"
                " sent"
            )
        return self._api

    async def _await_call[Result](self, call: Future[Result], event: Outgoing) -> Result:
        """Return the result of a thread's call. The wait for that thread counts towards the timeout."""
        result = asyncio.wrap_future(call)
        try:
            await asyncio.wait([result], timeout=max(self._timeout_seconds, 1))
            if call.cancel():
                error = Unavailable(f"earlier calls were still waiting after {self._timeout_seconds:g} s")
                error.event_id = event.id
                raise error
            return await result
        finally:
            result.cancel()
