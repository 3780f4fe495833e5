"""The sender's transaction for a shop: it records a group of attempts, and fetches the next deliveries."""

import random
import time
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import NamedTuple
from uuid import UUID

import structlog
from sqlalchemy import Connection, Engine

from infra.observability.metrics import WEBHOOK_REQUESTS, begin_at_zero
from infra.postgres.polling import begin_with
from ledger.ids import ShopId
from workers.webhooks import delivery_store, store
from workers.webhooks.decisions import TEST_EVENT, Breaker, DeliveryAttempt, retry_seconds
from workers.webhooks.delivery_store import Delivery, Outcome

log = structlog.get_logger(__name__)

begin_at_zero(WEBHOOK_REQUESTS, ("delivered", "failed"))


class Finished(NamedTuple):
    delivery: Delivery
    attempt: DeliveryAttempt


@dataclass(frozen=True, slots=True)
class Round:
    """Deliveries to send, and what that needs. `now` is the database's time at the monotonic `read_at`."""

    url: str
    secrets: Sequence[store.StoredSecret]
    now: datetime
    read_at: float
    due: Sequence[Delivery]

    @property
    def age_seconds(self) -> float:
        return time.monotonic() - self.read_at


def advance(
    engine: Engine,
    shop_id: ShopId,
    sender_id: UUID,
    *,
    finished: Sequence[Finished],
    in_flight: Collection[UUID],
    limit: int,
) -> Round | None:
    """Record finished attempts and fetch up to `limit` deliveries; release the shop once it is idle."""
    round_ = None
    with begin_with(engine, delivery_store.PREFER_INDEXES) as (connection, _):
        state = store.lock_shop(connection, shop_id)
        read_at = time.monotonic()
        if state is None:
            return None
        probe_at = _record(connection, state, finished) if finished else state.probe_at
        if state.sender_id == sender_id:
            due: list[Delivery] = []
            if limit == 0:
                pass
            elif probe_at is None:
                due = delivery_store.find_due(connection, shop_id, besides=in_flight, limit=limit)
            elif probe_at <= state.now and not in_flight:
                due = delivery_store.find_probe(connection, shop_id)
            if due and state.endpoint.url is not None:
                secrets = store.find_secrets(connection, shop_id)
                round_ = Round(
                    url=state.endpoint.url, secrets=secrets, now=state.now, read_at=read_at, due=due
                )
            elif not in_flight:
                store.release_shop(connection, shop_id)
    _report(shop_id, finished)
    return round_


def _report(shop_id: ShopId, finished: Sequence[Finished]) -> None:
    failures = [failure for failure in finished if not failure.attempt.is_delivered]
    WEBHOOK_REQUESTS.labels("delivered").inc(len(finished) - len(failures))
    for delivery, attempt in failures:
        WEBHOOK_REQUESTS.labels("failed").inc()
        log.warning(
            "webhook_failed", shop=shop_id, event_id=str(delivery.event.event_id), status=attempt.status
        )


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
            failing = state.now - (delivery.failing_since or state.now)
            chance = random.random()  # noqa: S311 - jitter
            retry = max(retry_seconds(failing.total_seconds(), chance), attempt.wait_seconds)
            waits.append(attempt.wait_seconds)
        outcomes.append(Outcome(delivery.event.event_id, attempt.status, retry))
        breaker = breaker.after(attempt, is_first=not (delivery.attempts or is_test))
    has_recovered = before.is_down and not breaker.is_down
    probe_at = state.now + timedelta(seconds=max([*waits, breaker.probe_seconds if breaker.is_down else 0]))
    if state.probe_at is not None:
        # A request that was already in flight does not shorten a wait that the endpoint has asked for.
        probe_at = max(probe_at, state.probe_at)
    waits_until = probe_at if probe_at > state.now else None
    has_delivered = any(attempt.is_delivered for _, attempt in finished)
    if has_delivered and waits_until is None and not has_recovered:
        # First, so that it leaves out the events that have just failed.
        delivery_store.catch_up(connection, shop_id)
    delivery_store.write_outcomes(connection, shop_id, outcomes)
    store.write_last_status(connection, shop_id, outcomes[-1].status, has_delivered=has_delivered)
    if breaker != before or waits_until != state.probe_at:
        store.write_breaker(connection, shop_id, breaker.score, waits_until)
    if has_recovered:
        delivery_store.make_due(connection, shop_id)
    return waits_until
