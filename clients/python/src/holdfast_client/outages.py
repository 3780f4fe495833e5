"""Back-off and logging while a server is unavailable."""

import logging
import time
from collections.abc import Iterator
from contextvars import ContextVar

log = logging.getLogger("holdfast_client")

_FIRST_PAUSE_SECONDS = 0.05
_LONGEST_PAUSE_SECONDS = 2.0
_REMINDER_SECONDS = 30
# Each of these logs a lost connection. A filter on their parent would not see their records.
_PIKA_LOGGERS = (
    "pika.adapters.base_connection",
    "pika.adapters.thread_safe_connection",
    "pika.adapters.utils.io_services_utils",
)
_is_muted = ContextVar("is_muted", default=False)


def _is_worth_logging(record: logging.LogRecord) -> bool:
    return record.levelno < logging.WARNING or not _is_muted.get()


for _name in _PIKA_LOGGERS:
    logging.getLogger(_name).addFilter(_is_worth_logging)


def mute_pika_in_this_thread() -> None:
    """Keep the thread of one of our connections from logging its loss, which `OutageLog` reports."""
    _is_muted.set(True)


def pauses() -> Iterator[float]:
    """Yield the seconds to wait after each failed attempt to reach a server."""
    pause = _FIRST_PAUSE_SECONDS
    while True:
        yield pause
        pause = min(2 * pause, _LONGEST_PAUSE_SECONDS)


class OutageLog:
    """Logs an outage when it begins, twice a minute while it lasts, and when it ends."""

    def __init__(self) -> None:
        self._logged_at: float | None = None

    def failed(self, description: str) -> None:
        logged_at = self._logged_at
        now = time.monotonic()
        if logged_at is None or now - logged_at >= _REMINDER_SECONDS:
            self._logged_at = now
            log.warning("%s", description)

    def succeeded(self, place: str) -> None:
        if self._logged_at is not None:
            self._logged_at = None
            log.info("%s is available again", place)
