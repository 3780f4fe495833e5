"""The lease that lets one relay at a time run a replay."""

import threading
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from typing import Self

from sqlalchemy import Connection, Engine
from sqlalchemy.exc import SQLAlchemyError

from workers.recovery.replay import store

# Payouts are paused during a replay, so a killed relay must be replaced quickly.
LEASE_SECONDS = 5.0
_RENEW_SECONDS = 1.0


class ReplayStopped(Exception):
    """This relay no longer runs the replay: it is stopping, lost its lease, or the replay was abandoned."""


class Lease:
    """
    Renews a lease in the background, and gives it up on exit so that the next relay need not wait.

    A thread renews it because a single call to the broker may take longer than the lease.
    """

    def __init__(self, engine: Engine, replay_id: int, held_until: datetime) -> None:
        self._engine = engine
        self._replay_id = replay_id
        self._held_until = held_until
        self._lock = threading.Lock()
        self._ended = threading.Event()

    def __enter__(self) -> Self:
        threading.Thread(target=self._keep_renewing, name="replay-lease", daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        # If the database is unavailable, the lease expires instead.
        with suppress(SQLAlchemyError), self._lock, self._engine.begin() as connection:
            store.extend_lease(connection, self._replay_id, held_until=self._held_until, lease_seconds=0)

    @property
    def is_lost(self) -> bool:
        return self._ended.is_set()

    def write[Result](self, act: Callable[[Connection], Result]) -> Result:
        """
        Run `act` in a transaction that also renews the lease, so that a former holder cannot write.

        Raises:
            ReplayStopped: the lease is lost.
        """
        with self._lock:
            if self.is_lost:
                raise ReplayStopped
            with self._engine.begin() as connection:
                held_until = store.extend_lease(
                    connection, self._replay_id, held_until=self._held_until, lease_seconds=LEASE_SECONDS
                )
                if held_until is None:
                    self._ended.set()
                    raise ReplayStopped
                result = act(connection)
            self._held_until = held_until
        return result

    def _keep_renewing(self) -> None:
        while not self._ended.wait(_RENEW_SECONDS):
            # The replay's own thread meets the same error and reports it.
            with suppress(SQLAlchemyError, ReplayStopped):
                self.write(lambda _connection: None)
