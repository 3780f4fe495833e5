"""What each route does. Each authenticates first, and raises `Problem` for any status from 400 on."""

import asyncio
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import timedelta
from functools import partial
from typing import Final
from uuid import uuid4

from msgspec.json import encode
from pydantic import HttpUrl
from sqlalchemy import Engine
from sqlalchemy.exc import DataError
from starlette.requests import Request
from starlette.responses import Response

from holdfast.gateway import buyer_links, feed, links, messages, profile_store
from holdfast.gateway.access import Access, read_bearer_key
from holdfast.gateway.answers import EventProgress, Sent
from holdfast.gateway.batching import Batcher
from holdfast.gateway.limits import InProgress, RateLimit, SignedBodies
from holdfast.gateway.messages import Submission
from holdfast.gateway.problems import invalid, unauthorized, unavailable
from holdfast.gateway.reads import ReadRoute
from holdfast.gateway.references import References
from holdfast.gateway.resources import Resource
from holdfast.gateway.responses import cloud_event, json_response, rejection, respond, respond_published
from holdfast.gateway.routes import IDEMPOTENCY_HEADER, JSON_TYPE, POSTED, READY_PARAMETER
from holdfast.gateway.sending import DATABASE_SECONDS, Sender
from infra.failpoints import failpoint
from infra.keys.own import find_own_public_keys
from infra.messaging.outbox import StoredEvent
from infra.postgres.polling import poll
from infra.rabbitmq.exchange_names import INBOUND_EXCHANGE
from infra.rabbitmq.messages import Outgoing
from infra.rabbitmq.publisher import Publisher
from infra.settings import Settings
from ledger.ids import ShopId, new_id
from schemas.answers import OrderStatusReported, QuestionRejected
from schemas.envelope import (
    BATCH_CONTENT_TYPE,
    ID_HEADER,
    MAX_BODY_BYTES,
    SIGNATURE_HEADER,
    SINGLE_CONTENT_TYPE,
    TIMESTAMP_HEADER,
)
from schemas.event_data import SHOP_SCOPES, EventData
from schemas.order_paid import OrderPaid
from schemas.questions import Question
from schemas.reasons import Reason
from schemas.seller_link_requested import SellerLinkRequested
from workers.query.listing.paging import plan_for_pages
from workers.query.service.answers import Asked, answer
from workers.query.service.decisions import BAD_CURSOR
from workers.query.service.snapshots import Snapshots

_SIGNATURE_HEADERS: Final = (ID_HEADER, TIMESTAMP_HEADER, SIGNATURE_HEADER)
_SCOPES: Final = {model.TYPE: model.shop_scopes() for model in POSTED.values()}
# Queries and the feed each have their own threads, so that slow statements delay neither orders nor the feed.
_QUERY_THREADS: Final = 2

# A message's events, and how far each had come before it was published.
_Submitted = tuple[Sequence[Sent], Sequence[EventProgress]]


class Gateway:
    """The state of one `api` process; all of it can be lost at any moment."""

    def __init__(
        self, settings: Settings, engine: Engine, lookups: Engine, publisher: Publisher, snapshots: Snapshots
    ) -> None:
        self._engine = engine
        self._snapshots = snapshots
        self._page_url = settings.sellers_url
        self._cooling_off = timedelta(seconds=settings.cooling_off)
        self._access = Access(engine, settings)
        self._sender = Sender(settings, lookups, publisher, _SCOPES)
        self._references = References(lookups)
        self._request_rate = RateLimit(settings.api_requests_per_minute, "requests")
        self._query_rate = RateLimit(settings.questions_per_minute, "queries")
        self._in_progress = InProgress()
        self._signed_bodies = SignedBodies()
        self._query_threads = ThreadPoolExecutor(_QUERY_THREADS, "queries")
        self._feed_thread = ThreadPoolExecutor(1, "feed")
        self._own_keys: Batcher[None, object] = Batcher("own-keys", self._read_own_keys)

    async def post_event(self, model: type[EventData], request: Request) -> Response:
        """Sign the body as an event of this type, publish it, and return its answer."""
        bearer = read_bearer_key(request.headers.getlist("authorization"))
        scopes = model.shop_scopes()
        async with asyncio.timeout(DATABASE_SECONDS):
            await self._access.admit_bearer(bearer, scopes)

        async def submit() -> _Submitted | None:
            messages.read_media_type(request, JSON_TYPE)
            event_id = messages.read_event_id(request)
            data = await messages.read_event_data(request)
            async with asyncio.timeout(DATABASE_SECONDS):
                derived = await self._references.choose(bearer.shop_id, data) if model is OrderPaid else None
                # The key may have been revoked while a slow client sent the body.
                now = await self._access.admit_bearer(bearer, scopes)
            submission = messages.sign_event(bearer, model.TYPE, event_id, data, now, reference=derived)
            return await self._submit(request, submission)

        self._request_rate.count(bearer.shop_id)
        with self._in_progress.one(bearer.shop_id):
            return await self._respond(await submit(), is_batch=False)

    async def post_link(self, request: Request) -> Response:
        """Request a link to the seller page, and return its URL."""
        bearer = read_bearer_key(request.headers.getlist("authorization"))
        scopes = SellerLinkRequested.shop_scopes()
        async with asyncio.timeout(DATABASE_SECONDS):
            await self._access.admit_bearer(bearer, scopes)
        self._request_rate.count(bearer.shop_id)
        with self._in_progress.one(bearer.shop_id):
            messages.read_media_type(request, JSON_TYPE)
            # A second link does no harm, so the key is optional.
            has_key = IDEMPOTENCY_HEADER in request.headers
            event_id = messages.read_event_id(request) if has_key else str(uuid4())
            token = links.derive_token(bearer, event_id)
            data = links.add_link_id(await messages.read_event_data(request), token)
            async with asyncio.timeout(DATABASE_SECONDS):
                now = await self._access.admit_bearer(bearer, scopes)
            submission = messages.sign_event(bearer, SellerLinkRequested.TYPE, event_id, data, now)
            page_url = self._require_page_url()
            sent, known = await self._sender.submit(submission)
            progress = await self._sender.wait(sent, known)
            return links.respond_with_link(sent, known, progress, page_url=page_url, token=token, now=now)

    async def get_buyer_link(self, request: Request) -> Response:
        """Sign a link to the buyer's page. The order need not be booked yet."""
        await self._admit_reader(request, (buyer_links.SCOPE,))
        bearer = read_bearer_key(request.headers.getlist("authorization"))
        query = messages.read_query(request, buyer_links.BuyerLinkQuery)
        return json_response(buyer_links.make_link(bearer, query, self._require_page_url()).model_dump())

    async def post_signed(self, request: Request) -> Response:
        """Pass on a message that the shop has signed itself, and return its answers."""
        if not all(name in request.headers for name in _SIGNATURE_HEADERS):
            raise unauthorized(f"sign the message, and send the headers {', '.join(_SIGNATURE_HEADERS)}")
        media_type = messages.read_media_type(request, SINGLE_CONTENT_TYPE, BATCH_CONTENT_TYPE)
        with ExitStack() as in_progress:

            async def submit() -> _Submitted | None:
                with self._signed_bodies.one() as count:
                    body = await messages.read_body(request, MAX_BODY_BYTES, count)
                    submission = await self._verify(request, body, media_type)
                    in_progress.enter_context(self._in_progress.one(submission.events[0].shop_id))
                    return await self._submit(request, submission)

            return await self._respond(await submit(), is_batch=media_type == BATCH_CONTENT_TYPE)

    async def get_answer(self, model: type[Question], request: Request) -> Response:
        """Answer a query from the read model, without storing the query or its answer."""
        shop_id = await self._admit_reader(request, model.shop_scopes())
        self._query_rate.count(shop_id)
        event_id = str(new_id())
        question = messages.read_query(request, model, request_id=event_id)
        read = partial(self._answer, Asked(shop_id, event_id, question))
        return json_response(cloud_event(await self._read(shop_id, self._query_threads, read)))

    async def get_resource(self, route: ReadRoute, request: Request) -> Response:
        """Return a list or a profile from the read model."""
        shop_id = await self._admit_reader(request, route.scopes)
        self._query_rate.count(shop_id)
        query = messages.read_query(request, route.query)

        def read() -> Resource:
            with self._snapshots.open() as snapshot:
                plan_for_pages(snapshot.connection)
                return route.read(snapshot, shop_id, query, self._cooling_off)

        found = await self._read(shop_id, self._query_threads, read)
        return json_response(found.model_dump(mode="json", exclude_none=True))

    async def get_feed(self, request: Request) -> Response:
        """Return the shop's next events."""
        shop_id = await self._admit_reader(request, SHOP_SCOPES)
        query = messages.read_query(request, feed.FeedQuery)

        def read() -> feed.Page:
            with self._engine.begin() as connection:
                return feed.read_page(connection, shop_id, query)

        page = await self._read(shop_id, self._feed_thread, read)
        archived = {} if page.complete_from is None else {"complete_from": page.complete_from}
        events = [cloud_event(event) for event in page.events]
        return json_response({"events": events, "next": page.next, "has_more": page.has_more, **archived})

    async def get_keys(self, request: Request) -> Response:
        """Return Holdfast's public keys, which need no authentication."""
        if READY_PARAMETER in request.query_params:
            await self._sender.require_broker()
        async with asyncio.timeout(DATABASE_SECONDS):
            return json_response(await self._own_keys.submit(None))

    def _require_page_url(self) -> HttpUrl:
        if self._page_url is None:
            raise unavailable("an operator has to set HOLDFAST_SELLERS_URL for the `api` process")
        return self._page_url

    async def _verify(self, request: Request, body: bytes, media_type: str) -> Submission:
        envelopes = messages.read_envelopes(body, media_type)
        first = envelopes[0]
        kind, shop_id = first.sender
        scopes = _SCOPES.get(first.type)
        if scopes is None:
            raise invalid("type: is not an event that shops send")
        if kind != "shop":
            raise invalid("source: must be /shops/<shop_id>")
        headers = {name: request.headers[name] for name in _SIGNATURE_HEADERS}
        async with asyncio.timeout(DATABASE_SECONDS):
            signature = await self._access.admit_signed(shop_id, scopes, headers, body)
        self._request_rate.count(shop_id)
        if media_type == SINGLE_CONTENT_TYPE and signature.webhook_id != first.id:
            raise invalid(f"{ID_HEADER}: must be the event's id")
        message = Outgoing(INBOUND_EXCHANGE, first.type, body, media_type, headers=headers)
        return Submission(message, messages.validate_events(envelopes, media_type))

    async def _submit(self, request: Request, submission: Submission) -> _Submitted | None:
        """Publish a message; return what is needed to wait for its answers, unless the shop wants none."""
        if messages.prefers_async(request):
            # Also a repeat, so that a worker sends its answer to the shop again.
            await self._sender.publish(submission.in_background())
            return None
        return await self._sender.submit(submission)

    async def _respond(self, submitted: _Submitted | None, *, is_batch: bool) -> Response:
        if submitted is None:
            return respond_published()
        sent, known = submitted
        progress = await self._sender.wait(sent, known)
        failpoint("api: before response")
        return respond(sent, known, progress, is_batch=is_batch)

    async def _admit_reader(self, request: Request, scopes: tuple[str, ...]) -> ShopId:
        bearer = read_bearer_key(request.headers.getlist("authorization"))
        async with asyncio.timeout(DATABASE_SECONDS):
            await self._access.admit_bearer(bearer, scopes)
        self._request_rate.count(bearer.shop_id)
        return bearer.shop_id

    async def _read[Read](
        self, shop_id: ShopId, threads: ThreadPoolExecutor, read: Callable[[], Read]
    ) -> Read:
        with self._in_progress.one(shop_id):
            async with asyncio.timeout(DATABASE_SECONDS):
                return await asyncio.get_running_loop().run_in_executor(threads, read)

    def _answer(self, asked: Asked) -> StoredEvent:
        try:
            with self._snapshots.open() as snapshot:
                [answered] = answer(snapshot, [asked])
                data = answered.data
                fields = data.model_dump(mode="json", exclude_none=True)
                if isinstance(data, OrderStatusReported):
                    details = profile_store.read_order_details(
                        snapshot.connection, asked.shop_id, data.order_id
                    )
                    fields |= details.model_dump(mode="json", exclude_none=True)
        except DataError, UnicodeEncodeError:
            # Every other field is validated; an edited cursor can hold text that PostgreSQL refuses.
            raise invalid(BAD_CURSOR.detail) from None
        event = StoredEvent(
            event_id=new_id(),
            shop_id=asked.shop_id,
            type=data.TYPE,
            occurred_at=snapshot.now,
            data=encode(fields).decode(),
        )
        if isinstance(data, QuestionRejected):
            raise invalid(data.detail) if data.reason == Reason.INVALID_DATA else rejection(event)
        return event

    def _read_own_keys(self, requests: Sequence[None]) -> list[object]:
        return [poll(self._engine, find_own_public_keys)] * len(requests)
