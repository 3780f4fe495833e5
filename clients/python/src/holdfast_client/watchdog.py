"""Logs a handler that does not return."""

import logging
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

from holdfast_client.events import Event
from holdfast_client.outages import log

_CHECK_SECONDS = 30.0
_WARNING_SECONDS = 30.0
_ERROR_SECONDS = 300.0


class Watchdog:
    """Watches one handler from a thread of its own, so it also notices a blocked event loop."""

    def __init__(self) -> None:
        self._current: tuple[Event, float] | None = None
        self._closing = threading.Event()

    def __enter__(self) -> None:
        threading.Thread(target=self._run, name="holdfast-watchdog", daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self._closing.set()

    @contextmanager
    def watching(self, event: Event) -> Iterator[None]:
        self._current = event, time.monotonic()
        try:
            yield
        finally:
            self._current = None

    def _run(self) -> None:
        while not self._closing.wait(_CHECK_SECONDS):
            if (current := self._current) is None:
                continue
            event, started_at = current
            if (seconds := time.monotonic() - started_at) >= _WARNING_SECONDS:
                log.log(
                    logging.ERROR if seconds >= _ERROR_SECONDS else logging.WARNING,
                    "handling %s %s has taken %.0f s so far, and this consumer handles nothing else."
                    " If it hangs, kill and restart the process",
                    event.type,
                    event.id,
                    seconds,
                )
