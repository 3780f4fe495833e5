"""Caches the overview page's slow-to-compute figures, which are the same for every operator."""

import threading
import time
from collections import Counter
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final

import structlog
from sqlalchemy import Engine
from sqlalchemy.exc import SQLAlchemyError

from holdfast.monitoring.backlog import Backlog, read_backlogs
from holdfast.office.overview.figures import (
    Daily,
    Delays,
    FlowReader,
    Flows,
    IncomingParts,
    read_delays,
    read_due,
    read_incoming_parts,
)
from infra.postgres.engine import read_now
from infra.rabbitmq.management import ManagementApi, ManagementUnavailable
from infra.rabbitmq.topology import WORK_QUEUES
from infra.settings import Settings

log = structlog.get_logger(__name__)

_FRESH_SECONDS: Final = 15.0
# A page waits a moment for a new reading, and longer if the last one is too old to show.
_WAIT_SECONDS: Final = 0.05
_USABLE_SECONDS: Final = 300.0
_LONG_WAIT_SECONDS: Final = 3.0


@dataclass(frozen=True, slots=True)
class Reading:
    """A snapshot of the overview's figures; `queues_problem` says why `queues` (depths) is empty."""

    at: datetime
    flows: Flows
    due: dict[bool, Daily]
    delays: Delays
    backlogs: list[Backlog]
    incoming: IncomingParts
    queues: dict[str, int]
    queues_problem: str


class _QueueMonitor(ManagementApi):
    def queue_totals(self) -> list[dict[str, Any]]:
        """Return the queues of every vhost that the user sees; this works without the metrics collector."""
        queues: list[dict[str, Any]] = self._get("/api/queues?disable_stats=true&enable_queue_totals=true")
        return queues


class Readings:
    """Refreshes the overview's figures in the background, on the viewing operator's connection."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._flows = FlowReader()
        self._lock = threading.Lock()
        self._thread: threading.Thread | None = None
        self._last: Reading | None = None
        self._taken = float("-inf")

    def latest(self, engine: Engine) -> Reading | None:
        """Return the cached figures, starting a refresh if they are stale; None until the first completes."""
        with self._lock:
            age = time.monotonic() - self._taken
            if age >= _FRESH_SECONDS and (self._thread is None or not self._thread.is_alive()):
                self._thread = threading.Thread(
                    target=self._take, args=(engine,), name="reading", daemon=True
                )
                self._thread.start()
            thread = self._thread
        if thread is not None:
            thread.join(_WAIT_SECONDS if age < _USABLE_SECONDS else _LONG_WAIT_SECONDS)
        return self._last

    def _take(self, engine: Engine) -> None:
        try:
            with engine.connect() as connection:
                flows = self._flows.read(connection)
                due = read_due(connection)
                delays = read_delays(connection)
                backlogs = read_backlogs(connection)
                incoming = read_incoming_parts(connection)
                at = read_now(connection)
        except SQLAlchemyError as error:
            log.warning("console_reading_failed", error=type(error).__name__)
            return
        queues, queues_problem = self._read_queues()
        self._last = Reading(
            at=at,
            flows=flows,
            due=due,
            delays=delays,
            backlogs=backlogs,
            incoming=incoming,
            queues=queues,
            queues_problem=queues_problem,
        )
        self._taken = time.monotonic()

    def _read_queues(self) -> tuple[dict[str, int], str]:
        url = self._settings.broker_management_url
        if url is None:
            return {}, "Set `HOLDFAST_BROKER_MANAGEMENT_URL` for the console to see queue depths."
        try:
            with _QueueMonitor(str(url), str(self._settings.broker_url)) as api:
                totals = api.queue_totals()
        except ManagementUnavailable as error:
            return {}, f"Queue depths are unknown: {error}."
        depths: Counter[str] = Counter()
        for queue in totals:
            if queue["name"] in WORK_QUEUES and queue.get("messages") is not None:
                depths[queue["name"]] += queue["messages"]
        return dict(sorted(depths.items())), "" if depths else "The broker reports no queue depths yet."
