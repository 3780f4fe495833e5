"""
The database's clock as a process knows it between two looks, and whether the process's own clock agrees.

The database's clock judges everything that has a time. One clock alone may be wrong, so what must not happen
early also needs a second one: this machine's, or the monotonic time since the two last agreed.
"""

import time
from collections.abc import Callable
from datetime import UTC, datetime, timedelta

import structlog
from msgspec import Struct
from sqlalchemy import Engine, text

log = structlog.get_logger(__name__)

# What NTP keeps is milliseconds; signatures may be minutes ahead, and protection takes days.
CLOCK_MAX_OFFSET_SECONDS = 30.0
# How long the time of a look is carried on before the database is asked again. Every step is a look.
_FRESH_SECONDS = 10.0
# An answer that took longer says when it was given, not what time it is now.
_SLOW_SECONDS = 1.0


class _Look(Struct, frozen=True):
    """What the three clocks said at one moment, in seconds."""

    database: float
    own: float
    monotonic: float


class DatabaseClock:
    """
    Carries the database's time on by this process's monotonic clock; any thread may look or ask.

    Args:
        max_offset_seconds: how far apart the database's clock and this machine's may be.
    """

    def __init__(
        self,
        engine: Engine,
        *,
        max_offset_seconds: float,
        own: Callable[[], float] = lambda: time.time(),  # noqa: PLW0108 - looked up at each call
        monotonic: Callable[[], float] = time.monotonic,
    ) -> None:
        self._engine = engine
        self._max_offset_seconds = max_offset_seconds
        self._own = own
        self._monotonic = monotonic
        self._last: _Look | None = None
        self._agreed: _Look | None = None

    def begin_look(self) -> float:
        """Return what `end_look` takes; the database is asked between the two."""
        return self._monotonic()

    def end_look(self, database_now: datetime, began: float) -> None:
        """Note what the database has just said."""
        look = _Look(database_now.timestamp(), self._own(), self._monotonic())
        before = self._last
        if look.monotonic - began > _SLOW_SECONDS and before is not None:
            return
        self._last = look
        agrees = self._agrees(look)
        if agrees:
            self._agreed = look
        if agrees != (before is None or self._agrees(before)):
            say, event = (log.info, "clock_agrees") if agrees else (log.error, "clock_off")
            say(event, ahead_of_database_seconds=round(look.own - look.database, 1))

    def look(self) -> datetime:
        """
        Ask the database.

        Raises:
            SQLAlchemyError: it does not answer.
        """
        began = self.begin_look()
        with self._engine.begin() as connection:
            now: datetime = connection.execute(text("SELECT clock_timestamp()")).scalar_one()
        self.end_look(now, began)
        return now

    def now(self) -> datetime:
        """
        Tell the database's time, of the last look where that was a moment ago.

        Raises:
            SQLAlchemyError: it has to be asked, and does not answer.
        """
        last = self._last
        if last is None:
            return self.look().astimezone(UTC)
        elapsed = self._monotonic() - last.monotonic
        if elapsed > _FRESH_SECONDS:
            return self.look().astimezone(UTC)
        return datetime.fromtimestamp(last.database + elapsed, UTC)

    def vouched_until(self) -> datetime:
        """Tell the latest moment that, within the bound, has come by a clock other than the database's."""
        vouched, agreed = self._own(), self._agreed
        if agreed is not None:
            vouched = max(vouched, agreed.own + self._monotonic() - agreed.monotonic)
        return datetime.fromtimestamp(vouched, UTC) + timedelta(seconds=self._max_offset_seconds)

    @property
    def offset_seconds(self) -> float:
        """How far this machine's clock was ahead of the database's at the last look; 0 before the first."""
        last = self._last
        return 0.0 if last is None else last.own - last.database

    @property
    def problem(self) -> str | None:
        """Say in a sentence that the two clocks differ too much; None where they don't."""
        last = self._last
        if last is None or self._agrees(last):
            return None
        offset = last.own - last.database
        return (
            f"this machine's clock is {abs(offset):.0f} s {'ahead of' if offset > 0 else 'behind'}"
            " the database's"
        )

    def _agrees(self, look: _Look) -> bool:
        return abs(look.own - look.database) <= self._max_offset_seconds
