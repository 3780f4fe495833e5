"""
Keeps one shop's requests in flight.

Work goes in rounds. Each begins with a transaction that records the finished attempts and fetches a group of
deliveries, with the URL and the secrets. What a round has not started is dropped, and fetched again if it is
still due.
"""

import asyncio
import time
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Final
from uuid import UUID

import structlog
from sqlalchemy.exc import SQLAlchemyError

from infra.crypto.encryption import DecryptionFailed, Vault
from infra.failpoints import failpoint
from ledger.ids import ShopId
from workers.runtime.failures import describe_failure
from workers.webhooks.client import EndpointClient, compose
from workers.webhooks.decisions import FIRST_REQUESTS, DeliveryAttempt, adapt_concurrency
from workers.webhooks.delivery_store import Delivery
from workers.webhooks.rounds import Finished, Round

log = structlog.get_logger(__name__)

# No request starts later in a round, so a changed URL or secret takes effect within a second.
_ROUND_SECONDS: Final = 0.5
# How long the last attempts stay unrecorded, in case new deliveries can share their transaction and
# connections. Longer than the workers gather a batch, or steady traffic would reconnect for each one.
_LINGER_SECONDS: Final = 0.65
_DATABASE_RETRY_SECONDS: Final = 2.0
_MIN_GROUP: Final = 32
# A crash repeats at most one group, and the requests that were in flight when it was fetched.
_MAX_GROUP: Final = 100


@dataclass(slots=True)
class EndpointHistory:
    """What a process has learnt about a shop's endpoint; it outlasts idle periods."""

    concurrency: int = FIRST_REQUESTS
    last_addresses: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class SenderTools:
    """What all shops share. `advance` is `rounds.advance` in a database thread."""

    vault: Vault
    advance: Callable[[ShopId, Sequence[Finished], Collection[UUID], int], Awaitable[Round | None]]
    open_client: Callable[[str, dict[str, str]], EndpointClient]
    is_stopping: Callable[[], bool]


@dataclass(frozen=True, slots=True)
class _Group:
    """A round's deliveries that have not been started. `secrets` is empty if they cannot be decrypted."""

    round: Round
    client: EndpointClient
    secrets: Sequence[bytes]
    waiting: deque[Delivery]


class ShopSender:
    """Sends for a claimed shop until nothing is due. All methods run in the event loop."""

    def __init__(self, shop_id: ShopId, history: EndpointHistory, tools: SenderTools) -> None:
        self._shop_id = shop_id
        self._history = history
        self._tools = tools
        self._clients = AsyncExitStack()
        self._client: EndpointClient | None = None
        self._group: _Group | None = None
        self._in_flight: dict[UUID, asyncio.Task[None]] = {}
        self._finished: list[Finished] = []
        self._has_failure = False
        self._may_have_more = False
        self._changed = asyncio.Event()

    def wake(self) -> None:
        """Note that the shop has new deliveries."""
        self._may_have_more = True
        self._changed.set()

    async def run(self) -> None:
        async with self._clients:
            while True:
                try:
                    await self._begin_round()
                except SQLAlchemyError as error:
                    because = describe_failure(error)
                    log.warning("webhook_attempts_not_recorded", shop=self._shop_id, because=because)
                    if self._tools.is_stopping():
                        return
                    await asyncio.sleep(_DATABASE_RETRY_SECONDS)
                if not (self._in_flight or self._finished):
                    return
                await self._await_end_of_round()
                self._group = None

    async def _begin_round(self) -> None:
        recorded = list(self._finished)
        # A slow or failing endpoint would leave most of a large group unsent.
        limit = min(_MIN_GROUP + 2 * len(recorded), _MAX_GROUP)
        self._may_have_more = False
        round_ = await self._tools.advance(
            self._shop_id, recorded, list(self._in_flight), 0 if self._tools.is_stopping() else limit
        )
        del self._finished[: len(recorded)]
        # A request may have failed during the transaction.
        self._has_failure = not all(attempt.is_delivered for _, attempt in self._finished)
        if round_ is None:
            return
        if len(round_.due) == limit:
            self._may_have_more = True
        if self._client is None or self._client.url != round_.url:
            self._client = self._tools.open_client(round_.url, self._history.last_addresses)
            self._clients.push_async_callback(self._client.close)
        self._group = _Group(round_, self._client, _decrypt(round_, self._tools.vault), deque(round_.due))
        # Whatever the round's age, or a slow database would stop all sending.
        self._start_requests(self._group)

    async def _await_end_of_round(self) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(_ROUND_SECONDS) as deadline:
                while not self._needs_round():
                    if not self._in_flight:
                        deadline.reschedule(asyncio.get_running_loop().time() + _LINGER_SECONDS)
                    self._changed.clear()
                    await self._changed.wait()

    def _needs_round(self) -> bool:
        """Whether a failure must be recorded, or a request could start if there were a new group."""
        has_room = len(self._in_flight) < self._history.concurrency
        has_waiting = self._group is not None and bool(self._group.waiting)
        return self._has_failure or (has_room and (self._may_have_more or has_waiting))

    def _start_requests(self, group: _Group) -> None:
        """Fill the free places. A failure is recorded first: it may open the breaker, or ask for a wait."""
        if self._has_failure or self._tools.is_stopping():
            return
        while group.waiting and len(self._in_flight) < self._history.concurrency:
            delivery = group.waiting.popleft()
            request = self._deliver(group, delivery, position=len(self._in_flight) + 1)
            self._in_flight[delivery.event.event_id] = asyncio.create_task(request)

    async def _deliver(self, group: _Group, delivery: Delivery, *, position: int) -> None:
        attempt = await self._send(group, delivery, position)
        del self._in_flight[delivery.event.event_id]
        self._finished.append(Finished(delivery, attempt))
        if not attempt.is_delivered:
            self._has_failure = True
        if self._group is not None and self._group.round.age_seconds < _ROUND_SECONDS:
            self._start_requests(self._group)
        if self._needs_round() or not self._in_flight:
            self._changed.set()

    async def _send(self, group: _Group, delivery: Delivery, position: int) -> DeliveryAttempt:
        if not group.secrets:
            return DeliveryAttempt("secret cannot be decrypted")
        failpoint("webhook: before request")
        began = time.monotonic()
        now = group.round.now + timedelta(seconds=group.round.age_seconds)
        try:
            attempt = await group.client.post(*compose(delivery.event, group.secrets, now))
        except Exception as error:  # noqa: BLE001 - one event must not block the others
            # No traceback: the error's text may quote the response.
            log.error("webhook_request_broke", shop=self._shop_id, error=type(error).__name__)  # noqa: TRY400
            return DeliveryAttempt("internal error")
        failpoint("webhook: answered")
        history = self._history
        seconds = time.monotonic() - began
        history.concurrency = adapt_concurrency(
            history.concurrency, attempt, position=position, seconds=seconds
        )
        return attempt


def _decrypt(round_: Round, vault: Vault) -> list[bytes]:
    """Return the secrets that can be decrypted; none unless the current one is among them."""
    try:
        secrets = [round_.secrets[0].decrypt(vault)]
    except DecryptionFailed, IndexError:
        return []
    for earlier in round_.secrets[1:]:
        with suppress(DecryptionFailed):
            secrets.append(earlier.decrypt(vault))
    return secrets
