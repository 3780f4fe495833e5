"""
Sends due deliveries to their endpoints.

Each shop with work has its own task and connections, so a slow endpoint delays no other shop. One process at
a time sends for a shop. No transaction is open during a request, and an attempt that was not recorded is
repeated.
"""

import asyncio
import ssl
import threading
import time
from collections import defaultdict
from collections.abc import Collection, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Final
from uuid import UUID, uuid4

import structlog
from sqlalchemy import Engine
from sqlalchemy.exc import SQLAlchemyError

from infra.crypto.encryption import Vault
from infra.outages import Outage, cause_of
from infra.postgres.polling import begin_with, poll
from infra.tls import verifying_context
from ledger.ids import ShopId
from workers.runtime.failures import describe_failure
from workers.webhooks import rounds, store
from workers.webhooks.client import EndpointClient
from workers.webhooks.rounds import Finished, Round
from workers.webhooks.shop_sender import EndpointHistory, SenderTools, ShopSender

log = structlog.get_logger(__name__)

_POLL_SECONDS: Final = 0.5
_HEARTBEAT_SECONDS: Final = 2.0
_DATABASE_THREADS: Final = 3
# A name server that does not answer blocks a thread for each request.
_RESOLVER_THREADS: Final = 256


class Sender:
    """
    One process's sender. `run` blocks; `wake` may be called from any thread.

    It polls only while an event is undelivered. The intake wakes it for a new one. During an outage of the
    broker, its heartbeat finds those that commands queue.
    """

    def __init__(
        self, engine: Engine, vault: Vault, stopping: threading.Event, *, is_production: bool
    ) -> None:
        self._engine = engine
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
        self._is_polling = True
        self._tools = SenderTools(vault, self._advance, self._open_client, stopping.is_set)
        self._histories: defaultdict[ShopId, EndpointHistory] = defaultdict(EndpointHistory)
        self._shops: dict[ShopId, ShopSender] = {}
        self.problem: str | None = "not connected to the database yet"

    def wake(self, shop_id: ShopId | None) -> None:
        """Look for a shop's due deliveries now. Without a shop, only resume polling."""
        if shop_id is not None or not self._is_polling:
            self._loop.call_soon_threadsafe(self._wake, shop_id)

    def _wake(self, shop_id: ShopId | None) -> None:
        if shop_id is not None and shop_id in self._shops:
            self._shops[shop_id].wake()
        else:
            self._woken.set()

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
                claim = partial(self._claim, list(tasks), is_woken=self._woken.is_set())
                self._woken.clear()
                for shop_id in await self._loop.run_in_executor(thread, claim):
                    tasks[shop_id] = asyncio.create_task(self._serve(shop_id))
                    tasks[shop_id].add_done_callback(lambda _task: self._woken.set())
                with suppress(TimeoutError):
                    await asyncio.wait_for(self._woken.wait(), _POLL_SECONDS)
                tasks = {shop_id: task for shop_id, task in tasks.items() if not task.done()}

    def _claim(self, busy: Collection[ShopId], *, is_woken: bool = False) -> list[ShopId]:
        started_at = time.monotonic()
        is_heartbeat_due = started_at >= self._heartbeat_at
        if is_woken:
            self._is_polling = True
        if not (is_heartbeat_due or self._is_polling):
            return []
        shops: list[ShopId] = []
        try:
            # Most polls find nothing, and a read costs a quarter of the statements of a transaction.
            if is_heartbeat_due or poll(
                self._engine, partial(store.has_claimable_shop, process_id=self._id, besides=busy)
            ):
                with begin_with(self._engine, store.HAS_UNDELIVERED) as (connection, has_undelivered):
                    self._is_polling = has_undelivered
                    if is_heartbeat_due:
                        store.report_alive(connection, self._id)
                    if has_undelivered and not self._stopping.is_set():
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
        self._shops[shop_id] = ShopSender(shop_id, self._histories[shop_id], self._tools)
        try:
            await self._shops[shop_id].run()
        except Exception:
            # Catch everything: a fault that one shop triggers must not stop the others.
            log.exception("webhook_sender_failed", shop=shop_id)
            await asyncio.sleep(_HEARTBEAT_SECONDS)
        finally:
            del self._shops[shop_id]

    async def _advance(
        self, shop_id: ShopId, finished: Sequence[Finished], in_flight: Collection[UUID], limit: int
    ) -> Round | None:
        advance = partial(
            rounds.advance,
            self._engine,
            shop_id,
            self._id,
            finished=finished,
            in_flight=in_flight,
            limit=limit,
        )
        return await self._loop.run_in_executor(self._database, advance)

    def _open_client(self, url: str, last_addresses: dict[str, str]) -> EndpointClient:
        return EndpointClient(
            url, self._tls, is_production=self._is_production, last_addresses=last_addresses
        )
