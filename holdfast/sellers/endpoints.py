"""Admits each request by its link, and then reads for that seller or sends their request."""

import asyncio
import re
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta
from http import HTTPStatus
from typing import Final

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from sqlalchemy import Connection, Engine
from starlette.requests import Request
from starlette.responses import Response

from holdfast.gateway import messages
from holdfast.gateway.limits import InProgress, RateLimit
from holdfast.gateway.problems import unauthorized
from holdfast.gateway.responses import json_response
from holdfast.gateway.routes import JSON_TYPE
from holdfast.gateway.sending import DATABASE_SECONDS, Sender
from holdfast.sellers import requests, store
from holdfast.sellers.views import Visit
from infra.crypto.bearer_keys import BearerKey
from infra.origins import origin_of
from infra.postgres.polling import poll
from infra.rabbitmq.publisher import Publisher
from infra.settings import Settings
from workers.payout.identity.links.store import LiveLink, find_live_link

READS_PER_MINUTE: Final = 600
SENDS_PER_MINUTE: Final = 60
_AUTHORIZATION: Final = re.compile(r"Bearer ([!-~]{1,256})")
# The longest `new_passkey`, once sealed, and the longest `passkey_signature` take 10 KiB together.
_MAX_BODY_BYTES: Final = 16 * 1024
_READING_THREADS: Final = 3


class SellerPage:
    """The state of one `sellers` process; all of it can be lost at any moment. Methods raise `Problem`."""

    def __init__(
        self,
        settings: Settings,
        engine: Engine,
        lookups: Engine,
        publisher: Publisher,
        key: Ed25519PrivateKey,
    ) -> None:
        self._cooling_off = timedelta(seconds=settings.cooling_off)
        self._origin = None if settings.sellers_url is None else origin_of(settings.sellers_url)
        self._engine = engine
        self._key = key
        self._sender = Sender(settings, lookups, publisher, requests.FIELDS)
        self._read_rate = RateLimit(READS_PER_MINUTE, "requests")
        self._send_rate = RateLimit(SENDS_PER_MINUTE, "requests")
        self._in_progress = InProgress()
        # Links have a thread of their own, so that a long statement delays no withdrawal.
        self._link_thread = ThreadPoolExecutor(1, "links")
        self._reading_threads = ThreadPoolExecutor(_READING_THREADS, "views")

    async def get(self, view: Callable[[Visit], Response], request: Request) -> Response:
        """Show a view of the link's seller, from one snapshot of the primary."""
        link, now = await self._admit(request)
        self._read_rate.count(f"{link.shop_id}/{link.seller_id}")

        def read() -> Response:
            with store.snapshot(self._engine) as connection:
                visit = Visit(
                    connection=connection,
                    link=link,
                    query=request.query_params,
                    now=now,
                    cooling_off=self._cooling_off,
                    origin=self._origin,
                )
                return view(visit)

        with self._in_progress.one(link.shop_id):
            return await _in_thread(self._reading_threads, read)

    async def post_request(self, request: Request) -> Response:
        """Sign and publish a request of the link's seller. Sending it again gets the same answer."""
        messages.read_media_type(request, JSON_TYPE)
        # Read first, because the link may end while a slow client sends the body.
        body = await messages.read_body(request, _MAX_BODY_BYTES)
        link, now = await self._admit(request)
        self._send_rate.count(f"{link.shop_id}/{link.seller_id}")
        event = requests.read_request(body, link.seller_id)
        signer = BearerKey(link.shop_id, self._key)
        with self._in_progress.one(link.shop_id):
            submission = messages.sign_event(signer, event.type, event.id, event.data, now)
            [progress] = await self._sender.wait(*await self._sender.submit(submission))
        if not progress.answers:
            return Response(status_code=HTTPStatus.ACCEPTED)
        return json_response(requests.describe_answer(event.type, progress.answers[0]))

    async def _admit(self, request: Request) -> tuple[LiveLink, datetime]:
        """Return the request's link and the database's time. Nothing is cached, so a link ends at once."""
        if given := _AUTHORIZATION.fullmatch(request.headers.get("authorization", "")):

            def read(connection: Connection) -> tuple[LiveLink | None, datetime]:
                return find_live_link(connection, given[1]), store.read_clock(connection)

            link, now = await _in_thread(self._link_thread, lambda: poll(self._engine, read))
            if link is not None:
                return link, now
        raise unauthorized("the link is unknown or has expired")


async def _in_thread[Result](threads: ThreadPoolExecutor, read: Callable[[], Result]) -> Result:
    async with asyncio.timeout(DATABASE_SECONDS):
        return await asyncio.get_running_loop().run_in_executor(threads, read)
