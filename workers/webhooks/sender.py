"""
Sends due deliveries to their endpoints.

Each shop with work has its own task and connections, so a slow endpoint delays no other shop. One process at
a time sends for a shop. No transaction is open during a request, and an attempt that was not recorded is
repeated.
"""

import asyncio
import random
import ssl
import threading
import time
from collections.abc import Collection, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import partial
from typing import Final
from uuid import UUID, uuid4

import structlog
from sqlalchemy import Connection, Engine
from sqlalchemy.exc import SQLAlchemyError

from infra.crypto.encryption import DecryptionFailed, Vault
from infra.failpoints import failpoint
from infra.observability.metrics import WEBHOOK_REQUESTS, begin_at_zero
from infra.outages import Outage, cause_of
from infra.postgres.polling import poll
from infra.tls import verifying_context
from ledger.ids import ShopId
from workers.runtime.failures import describe_failure
from workers.webhooks import delivery_store, store
from workers.webhooks.client import EndpointClient, compose
from workers.webhooks.decisions import (
    FIRST_REQUESTS,
    TEST_EVENT,
    Breaker,
    DeliveryAttempt,
    adapt_concurrency,
    retry_seconds,
)
from workers.webhooks.delivery_store import Delivery, Outcome

log = structlog.get_logger(__name__)

_POLL_SECONDS: Final = 0.5
_HEARTBEAT_SECONDS: Final = 2.0
_DATABASE_THREADS: Final = 3
# A name server that does not answer blocks a thread for each request.
_RESOLVER_THREADS: Final = 256

Finished = tuple[Delivery, DeliveryAttempt]

begin_at_zero(WEBHOOK_REQUESTS, ("delivered", "failed"))


@dataclass(frozen=True, slots=True)
class _Round:
    """The deliveries to start now, and what sending them needs."""

    url: str
    secrets: Sequence[store.StoredSecret]
    now: datetime
    due: Sequence[Delivery]


class Sender:
    """One process's sender. `run` blocks; `wake` may be called from any thread."""

    def __init__(
        self, engine: Engine, vault: Vault, stopping: threading.Event, *, is_production: bool
    ) -> None:
        self._engine = engine
        self._vault = vault
        self._stopping = stopping
        self._outage = Outage("webhook sender")
        self._is_production = is_production
        self._tls: ssl.SSLContext = verifying_context(None)
        self._id = uuid4()
        self._loop = asyncio.new_event_loop()
        self._loop.set_default_executor(ThreadPoolExecutor(_RESOLVER_THREADS, "resolver"))
        self._database = ThreadPoolExecutor(_DATABASE_THREADS, "database")
        self._woken = asyncio.Event()
        self._heartbeat_at = 0.0
        # What this process has learnt about endpoints; it outlasts their idle periods.
        self._concurrency: dict[ShopId, int] = {}
        self._last_addresses: dict[ShopId, dict[str, str]] = {}
        self.problem: str | None = "not connected to the database yet"

    def wake(self) -> None:
        """Look for due deliveries now, instead of at the next poll."""
        self._loop.call_soon_threadsafe(self._woken.set)

    def run(self) -> None:
        """Send until the process stops, then finish and record the requests in flight."""
        self._loop.run_until_complete(self._serve_all())
        with suppress(SQLAlchemyError), self._engine.begin() as connection:
            store.report_stopped(connection, self._id)

    async def _serve_all(self) -> None:
        tasks: dict[ShopId, asyncio.Task[None]] = {}
        # A thread of its own, so that busy shops cannot delay the heartbeat.
        with ThreadPoolExecutor(1, "heartbeat") as thread:
            while tasks or not self._stopping.is_set():
                self._woken.clear()
                for shop_id in await self._loop.run_in_executor(thread, self._claim, list(tasks)):
                    tasks[shop_id] = asyncio.create_task(self._serve(shop_id))
                    tasks[shop_id].add_done_callback(lambda _task: self._woken.set())
                with suppress(TimeoutError):
                    await asyncio.wait_for(self._woken.wait(), _POLL_SECONDS)
                tasks = {shop_id: task for shop_id, task in tasks.items() if not task.done()}

    def _claim(self, busy: Collection[ShopId]) -> list[ShopId]:
        started_at = time.monotonic()
        is_heartbeat_due = started_at >= self._heartbeat_at
        shops: list[ShopId] = []
        try:
            # Most polls find nothing, and a read costs a quarter of the statements of a transaction.
            if is_heartbeat_due or poll(
                self._engine, partial(store.has_claimable_shop, process_id=self._id, besides=busy)
            ):
                with self._engine.begin() as connection:
                    if is_heartbeat_due:
                        store.report_alive(connection, self._id)
                    if not self._stopping.is_set():
                        shops = store.claim_shops(connection, self._id, besides=busy)
        except SQLAlchemyError as error:
            if self._outage.record(cause_of(error)):
                log.warning("database_awaited", because=describe_failure(error))
            self.problem = f"the database is unavailable ({describe_failure(error)})"
            return []
        if is_heartbeat_due:
            self._heartbeat_at = started_at + _HEARTBEAT_SECONDS
        self.problem = None
        self._outage.end()
        return shops

    async def _serve(self, shop_id: ShopId) -> None:
        try:
            async with AsyncExitStack() as clients:
                await self._send_all(shop_id, clients)
        except Exception:
            # Catch everything: a fault that one shop triggers must not stop the others.
            log.exception("webhook_sender_failed", shop=shop_id)
            await asyncio.sleep(_HEARTBEAT_SECONDS)

    async def _send_all(self, shop_id: ShopId, clients: AsyncExitStack) -> None:
        """Keep a shop's requests in flight until none is due."""
        requests: dict[asyncio.Task[DeliveryAttempt], Delivery] = {}
        finished: list[Finished] = []
        client: EndpointClient | None = None
        while True:
            in_flight = [delivery.event.event_id for delivery in requests.values()]
            try:
                round_ = await self._loop.run_in_executor(
                    self._database, self._advance, shop_id, finished, in_flight
                )
                finished = []
            except SQLAlchemyError as error:
                log.warning("webhook_attempts_not_recorded", shop=shop_id, because=describe_failure(error))
                if self._stopping.is_set():
                    return
                round_ = None
                await asyncio.sleep(_HEARTBEAT_SECONDS)
            if round_ is not None:
                if client is None or client.url != round_.url:
                    client = EndpointClient(
                        round_.url,
                        self._tls,
                        is_production=self._is_production,
                        last_addresses=self._last_addresses.setdefault(shop_id, {}),
                    )
                    clients.push_async_callback(client.close)
                for delivery in round_.due:
                    requests[asyncio.create_task(self._send(client, round_, delivery, len(requests) + 1))] = (
                        delivery
                    )
            if requests:
                done, _ = await asyncio.wait(requests, timeout=_POLL_SECONDS, return_when="FIRST_COMPLETED")
                finished += [(requests.pop(task), task.result()) for task in done]
            elif not finished:
                return

    async def _send(
        self, client: EndpointClient, round_: _Round, delivery: Delivery, position: int
    ) -> DeliveryAttempt:
        try:
            secrets = [round_.secrets[0].decrypt(self._vault)]
        except (DecryptionFailed, IndexError):
            return DeliveryAttempt("secret cannot be decrypted")
        for earlier in round_.secrets[1:]:
            with suppress(DecryptionFailed):
                secrets.append(earlier.decrypt(self._vault))
        failpoint("webhook: before request")
        shop_id = delivery.event.shop_id
        began = time.monotonic()
        try:
            attempt = await client.post(*compose(delivery.event, secrets, round_.now))
        except Exception as error:  # noqa: BLE001 - one event must not block the others
            # No traceback: the error's text may quote the response.
            log.error("webhook_request_broke", shop=shop_id, error=type(error).__name__)  # noqa: TRY400
            return DeliveryAttempt("internal error")
        failpoint("webhook: answered")
        limit = self._concurrency.get(shop_id, FIRST_REQUESTS)
        seconds = time.monotonic() - began
        self._concurrency[shop_id] = adapt_concurrency(limit, attempt, position=position, seconds=seconds)
        return attempt

    def _advance(
        self, shop_id: ShopId, finished: Sequence[Finished], in_flight: Collection[UUID]
    ) -> _Round | None:
        """Record finished attempts and choose the next deliveries; release the shop once it is idle."""
        round_ = None
        with self._engine.begin() as connection:
            state = store.lock_shop(connection, shop_id)
            if state is None:
                return None
            probe_at = _record(connection, state, finished) if finished else state.probe_at
            if state.sender_id == self._id:
                due: list[Delivery] = []
                if self._stopping.is_set():
                    pass
                elif probe_at is None:
                    free = max(0, self._concurrency.get(shop_id, FIRST_REQUESTS) - len(in_flight))
                    due = delivery_store.find_due(connection, shop_id, besides=in_flight, limit=free)
                elif probe_at <= state.now and not in_flight:
                    due = delivery_store.find_probe(connection, shop_id)
                if due and state.endpoint.url is not None:
                    round_ = _Round(
                        state.endpoint.url, store.find_secrets(connection, shop_id), state.now, due
                    )
                elif not in_flight:
                    store.release_shop(connection, shop_id)
        for delivery, attempt in finished:
            WEBHOOK_REQUESTS.labels("delivered" if attempt.is_delivered else "failed").inc()
            if not attempt.is_delivered:
                event_id = str(delivery.event.event_id)
                log.warning("webhook_failed", shop=shop_id, event_id=event_id, status=attempt.status)
        return round_


def _record(connection: Connection, state: store.State, finished: Sequence[Finished]) -> datetime | None:
    """Store attempts and their effect on the endpoint; return the time of its next probe if it is down."""
    shop_id = state.shop_id
    before = breaker = Breaker(state.failure_score)
    outcomes = []
    waits = []
    for delivery, attempt in finished:
        is_test = delivery.event.type == TEST_EVENT
        retry = None
        if not (attempt.is_delivered or is_test):
            chance = random.random()  # noqa: S311 - jitter
            retry = max(retry_seconds(delivery.attempts + 1, chance), attempt.wait_seconds)
            waits.append(attempt.wait_seconds)
        outcomes.append(Outcome(delivery.event.event_id, attempt.status, retry))
        breaker = breaker.after(attempt, is_first=not (delivery.attempts or is_test))
    delivery_store.write_outcomes(connection, shop_id, outcomes)
    has_delivered = any(attempt.is_delivered for _, attempt in finished)
    store.write_last_status(connection, shop_id, outcomes[-1].status, has_delivered=has_delivered)
    has_recovered = before.is_down and not breaker.is_down
    probe_at = state.now + timedelta(seconds=max([*waits, breaker.probe_seconds if breaker.is_down else 0]))
    if state.probe_at is not None and not has_recovered:
        # A request that was already in flight does not shorten a wait that the endpoint has asked for.
        probe_at = max(probe_at, state.probe_at)
    waits_until = probe_at if probe_at > state.now else None
    if breaker != before or waits_until != state.probe_at:
        store.write_breaker(connection, shop_id, breaker.score, waits_until)
    if has_recovered:
        delivery_store.make_due(connection, shop_id)
    return waits_until
