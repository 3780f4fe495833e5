"""Track replayed messages until the outcome of each is known; there is no timeout."""

import time
from collections.abc import Callable, Sequence
from hashlib import sha256

import structlog
from sqlalchemy import Connection

from workers.recovery.replay import store
from workers.recovery.replay.windows import RetainedMessage

log = structlog.get_logger(__name__)

# `recorded_messages` has no index by time, so it is polled only while messages are outstanding.
_RECORD_SECONDS = 1.0
_STALL_SECONDS = 10.0
_LOG_SECONDS = 15.0


class Awaited:
    """
    Tracks a group of replayed messages until each has been processed or has failed.

    Each message ends in the inbox, with its password checked, or is recorded as unprocessable. An empty queue
    proves nothing: the message may be unacknowledged at a worker, or waiting for a retry.
    """

    def __init__(self, connection: Connection, messages: Sequence[RetainedMessage]) -> None:
        self._messages = [retained for retained in messages if retained.events]
        self._begun = store.find_recorded(connection)
        self._not_taken = 0
        self._moved_at = self._logged_at = time.monotonic()
        self._record_at = self._moved_at + _RECORD_SECONDS

    def look(self, connection: Connection, *, has_queued: Callable[[], bool]) -> int | None:
        """Poll the messages: return None while any is outstanding, then the number of events not ingested."""
        keys = [key for retained in self._messages for key in retained.events]
        outstanding = store.find_not_taken_in(connection, keys)
        before = len(self._messages)
        self._messages = [
            retained for retained in self._messages if not outstanding.isdisjoint(retained.events)
        ]
        now = time.monotonic()
        if len(self._messages) < before:
            self._moved_at = now
        if self._messages and now >= self._record_at:
            self._record_at = now + _RECORD_SECONDS
            self._take_out(self._find_given_up(connection, has_queued), outstanding)
        if self._messages and now - max(self._moved_at, self._logged_at) > _LOG_SECONDS:
            self._logged_at = now
            log.warning("replay_waits", messages=len(self._messages))
        return None if self._messages else self._not_taken

    def _find_given_up(
        self, connection: Connection, has_queued: Callable[[], bool]
    ) -> Sequence[RetainedMessage]:
        """
        Return the messages recorded as unprocessable since the wait began.

        A full quarantine only counts messages. If its count covers all remaining messages, return them all.
        """
        recorded = store.find_bodies_recorded_since(connection, self._begun.at)
        found = [
            retained
            for retained in self._messages
            if sha256(retained.message.delivery.body).digest() in recorded
        ]
        if found or time.monotonic() - self._moved_at < _STALL_SECONDS:
            return found
        counted = store.find_recorded(connection).counted - self._begun.counted
        return self._messages if counted >= len(self._messages) and not has_queued() else []

    def _take_out(self, messages: Sequence[RetainedMessage], outstanding: set[tuple[str, str]]) -> None:
        if not messages:
            return
        self._moved_at = time.monotonic()
        events = sum(key in outstanding for retained in messages for key in retained.events)
        log.warning("replay_not_taken_in", events=events)
        self._not_taken += events
        gone = {retained.message.offset for retained in messages}
        self._messages = [retained for retained in self._messages if retained.message.offset not in gone]
