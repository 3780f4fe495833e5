"""
The database's time, extrapolated between readings, and the skew of this machine's clock against it.

The database's clock decides every deadline. A single clock may be wrong, so an action that must not happen
early also needs a second clock: this machine's, or the monotonic time since the two last agreed.
"""

import time
from collections.abc import Callable
from datetime import UTC, datetime, timedelta

import structlog
from msgspec import Struct
from sqlalchemy import Engine, text

from infra.postgres.polling import poll

log = structlog.get_logger(__name__)

# NTP keeps skew to milliseconds; signatures may be minutes ahead, and protection periods last days.
CLOCK_MAX_OFFSET_SECONDS = 30.0
# How long a reading is extrapolated before the database is queried again. Every unit of work takes a reading.
_FRESH_SECONDS = 10.0
# A reading that took longer than this is already stale when it arrives.
_SLOW_SECONDS = 1.0


class _Look(Struct, frozen=True):
    """Simultaneous readings of the database's, this machine's and the monotonic clock, in seconds."""

    database: float
    machine: float
    monotonic: float


class DatabaseClock:
    """
    Extrapolates the database's time with this process's monotonic clock. Thread-safe.

    Args:
        max_offset_seconds: how far apart the database's clock and this machine's may be.
    """

    def __init__(
        self,
        engine: Engine,
        *,
        max_offset_seconds: float,
        machine_time: Callable[[], float] = lambda: time.time(),  # noqa: PLW0108 - looked up at each call
        monotonic: Callable[[], float] = time.monotonic,
    ) -> None:
        self._engine = engine
        self._max_offset_seconds = max_offset_seconds
        self._machine_time = machine_time
        self._monotonic = monotonic
        self._last: _Look | None = None
        self._agreed: _Look | None = None

    def begin_look(self) -> float:
        """Return the monotonic time before querying the database's clock, to pass to `end_look` after."""
        return self._monotonic()

    def end_look(self, database_now: datetime, began: float) -> None:
        """Record the time that the database has just returned."""
        look = _Look(database_now.timestamp(), self._machine_time(), self._monotonic())
        before = self._last
        if look.monotonic - began > _SLOW_SECONDS and before is not None:
            return
        self._last = look
        agrees = self._agrees(look)
        if agrees:
            self._agreed = look
        if agrees != (before is None or self._agrees(before)):
            say, event = (log.info, "clock_agrees") if agrees else (log.error, "clock_off")
            say(event, ahead_of_database_seconds=round(look.machine - look.database, 1))

    def look(self) -> datetime:
        """
        Read the database's clock.

        Raises:
            SQLAlchemyError: it does not answer.
        """
        began = self.begin_look()
        now: datetime = poll(self._engine, lambda session: session.scalar(text("SELECT clock_timestamp()")))
        self.end_look(now, began)
        return now

    def now(self) -> datetime:
        """
        Return the database's time, extrapolated from the last reading if that is recent.

        Raises:
            SQLAlchemyError: the database had to be queried, and did not answer.
        """
        last = self._last
        if last is None:
            return self.look().astimezone(UTC)
        elapsed = self._monotonic() - last.monotonic
        if elapsed > _FRESH_SECONDS:
            return self.look().astimezone(UTC)
        return datetime.fromtimestamp(last.database + elapsed, UTC)

    def confirmed_until(self) -> datetime:
        """Return an upper bound for the current time that does not rely on the database's clock.

        It is the later of this machine's time and the time extrapolated since the two clocks last agreed,
        plus the allowed skew.
        """
        confirmed = self._machine_time()
        agreed = self._agreed
        if agreed is not None:
            confirmed = max(confirmed, agreed.machine + self._monotonic() - agreed.monotonic)
        return datetime.fromtimestamp(confirmed, UTC) + timedelta(seconds=self._max_offset_seconds)

    @property
    def offset_seconds(self) -> float:
        """How far this machine's clock was ahead of the database's at the last reading, or 0."""
        last = self._last
        return 0.0 if last is None else last.machine - last.database

    @property
    def problem(self) -> str | None:
        """Return an error message if the clock skew is too large, else None."""
        last = self._last
        if last is None or self._agrees(last):
            return None
        offset = last.machine - last.database
        return (
            f"this machine's clock is {abs(offset):.0f} s {'ahead of' if offset > 0 else 'behind'}"
            " the database's"
        )

    def _agrees(self, look: _Look) -> bool:
        return abs(look.machine - look.database) <= self._max_offset_seconds
