"""
Handlers for SIGTERM and SIGINT.

During start-up a process exits at once with code 0. Nothing is in flight yet, and every start-up step is safe
to interrupt, so there is nothing to drain.
"""

import gc
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

_SIGNALS = (signal.SIGTERM, signal.SIGINT)


def prepare_service_imports() -> None:
    """Exit cleanly on SIGTERM or SIGINT during a service's imports, and speed them up; for its `__init__.py`.

    Does nothing unless `python -m` is locating a module in that package, to run it without arguments.
    """
    if sys.argv == ["-m"]:
        exit_if_stopped()
        # By default the collector runs 300 times during the imports, and takes a seventh of their time.
        gc.set_threshold(50_000, 20, 50)


def exit_if_stopped() -> None:
    """Exit with code 0 on SIGTERM or SIGINT from now on, until the process installs other handlers."""
    for number in _SIGNALS:
        signal.signal(number, _exit)


@contextmanager
def exiting_if_stopped() -> Iterator[None]:
    """Exit with code 0 on SIGTERM or SIGINT in this block of the main thread, unless it sets handlers."""
    previous = {number: signal.signal(number, _exit) for number in _SIGNALS}
    try:
        yield
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)


def on_stop_signal(stop: Callable[[int], None]) -> None:
    """
    Call `stop` with the signal's number on SIGTERM or SIGINT.

    It runs in a thread of its own. A handler interrupts the main thread, and would wait for ever for a lock
    which that holds, such as the lock of the `Event` that it is waiting for.
    """

    def handle(number: int, _frame: object) -> None:
        threading.Thread(target=stop, args=(number,), name="stop", daemon=True).start()

    for number in _SIGNALS:
        signal.signal(number, handle)


def _exit(*_: object) -> None:
    # Not `SystemExit`: it could be swallowed inside an import or a library's callback.
    os._exit(0)
