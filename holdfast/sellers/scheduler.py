"""The thread of the `sellers` process that signs and publishes scheduled payouts when they are due."""

import hmac
import threading
import time
from collections.abc import Sequence
from datetime import datetime
from typing import Final

import structlog
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from msgspec import Raw
from sqlalchemy import Engine
from sqlalchemy.exc import OperationalError

from infra.crypto.signatures import sign_v1a
from infra.observability.metrics import SCHEDULER_FAILS
from infra.postgres.engine import read_now
from infra.rabbitmq.exchange_names import INBOUND_EXCHANGE
from infra.rabbitmq.messages import Outgoing, PublishOutcome
from infra.rabbitmq.publisher import Publisher
from schemas.envelope import SINGLE_CONTENT_TYPE, OwnEvent, encode_event
from workers.payout.identity.links.store import find_page_shops
from workers.payout.schedules.decisions import utc_date
from workers.payout.withdrawals.scheduled.planning import Planner, Run

log = structlog.get_logger(__name__)

_PAUSE_SECONDS: Final = 5.0
# Sellers with nothing to pay are looked at all day, which may take a twentieth of one connection's time.
_PAUSE_FACTOR: Final = 20
_LONGEST_PAUSE_SECONDS: Final = 300.0
# Few enough for the broker to confirm in time, and for the page's own requests to get through in between.
_PUBLISH_AT_ONCE: Final = 250


def run_scheduler(
    engine: Engine, publisher: Publisher, key: Ed25519PrivateKey, stopping: threading.Event
) -> None:
    """Send due runs until the process stops. A failed round changes nothing, and the next repeats it."""
    planner = Planner()
    public_key = key.public_key().public_bytes_raw()
    pause_seconds = _PAUSE_SECONDS
    while not stopping.wait(pause_seconds):
        has_succeeded = False
        try:
            began = time.monotonic()
            now, runs = _plan(engine, planner, public_key)
            planning_seconds = time.monotonic() - began
            wanted_seconds = max(_PAUSE_SECONDS, planning_seconds * _PAUSE_FACTOR)
            pause_seconds = min(wanted_seconds, _LONGEST_PAUSE_SECONDS)
            confirmed = _send(publisher, runs, key, now, stopping)
            planner.confirm(confirmed, now=now)
            has_succeeded = len(confirmed) == len(runs)
            if runs:
                log.info(
                    "scheduled_payouts_sent", count=len(confirmed), unconfirmed=len(runs) - len(confirmed)
                )
        except OperationalError as error:
            log.warning("scheduler_waits_for_database", problem=type(error.orig).__name__)
        except Exception:
            # The page would keep serving beside a dead thread, and nobody would be paid.
            if not stopping.is_set():
                log.exception("scheduler_failed")
        SCHEDULER_FAILS.set(not has_succeeded)


def _plan(engine: Engine, planner: Planner, public_key: bytes) -> tuple[datetime, list[Run]]:
    snapshot = engine.execution_options(isolation_level="REPEATABLE READ", postgresql_readonly=True)
    with snapshot.begin() as connection:
        now = read_now(connection)
        return now, planner.plan(connection, find_page_shops(connection, public_key), now=now)


def _send(
    publisher: Publisher,
    runs: Sequence[Run],
    key: Ed25519PrivateKey,
    now: datetime,
    stopping: threading.Event,
) -> list[Run]:
    """Publish runs until the broker fails to confirm one; return those that it confirmed."""
    confirmed: list[Run] = []
    for start in range(0, len(runs), _PUBLISH_AT_ONCE):
        if stopping.is_set() or len(confirmed) < start:
            break
        batch = runs[start : start + _PUBLISH_AT_ONCE]
        outcomes = publisher.publish([sign_run(run, key, now) for run in batch])
        confirmed += [
            run for run, outcome in zip(batch, outcomes, strict=True) if outcome is PublishOutcome.CONFIRMED
        ]
    return confirmed


def sign_run(run: Run, key: Ed25519PrivateKey, now: datetime) -> Outgoing:
    """
    Return a run's message, signed at the database time at which it was planned.

    Each run has its own message, because a replay withholds a whole message if one withdrawal lacks money.

    The event id is a MAC: all schedulers choose the same one, and no other sender can use it up beforehand.
    It changes daily, so that a run which was rejected on arrival, as for a suspended shop, is tried again.
    """
    request = run.request
    subject = f"event id of {request.withdrawal_id} on {utc_date(now)}".encode()
    event_id = "schedule-" + hmac.digest(key.private_bytes_raw(), subject, "sha256")[:20].hex()
    data = Raw(request.model_dump_json(exclude_none=True))
    body = encode_event(
        OwnEvent(id=event_id, source=f"/shops/{run.shop_id}", type=request.TYPE, time=now, data=data)
    )
    headers = sign_v1a(key, event_id, int(now.timestamp()), body)
    return Outgoing(INBOUND_EXCHANGE, request.TYPE, body, SINGLE_CONTENT_TYPE, headers=headers)
