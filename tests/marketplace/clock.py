"""The simulation's time: short days, and waiting for conditions."""

import asyncio
import inspect
import time
from weakref import WeakKeyDictionary

from tests.marketplace.promises import Broken, Promise

DAY_SECONDS = 3
# Only a failing run waits this long.
timeout_seconds = 150.0
# For the task of a buyer's story: the event that is cleared during a quiet moment.
may_act = WeakKeyDictionary()


async def days(count):
    """Let time pass in a story. Nothing may depend on what Holdfast has done meanwhile."""
    await asyncio.sleep(count * DAY_SECONDS)
    if event := may_act.get(asyncio.current_task()):
        await event.wait()


async def until(condition, what, promise=Promise.EVERYONE):
    """Return the condition's first true result. `what` is the expectation, or a function that words it."""
    deadline = time.monotonic() + timeout_seconds
    is_query = inspect.iscoroutinefunction(condition)
    while True:
        # An attempt may take long, and bring about what the next one needs.
        is_last_attempt = time.monotonic() > deadline
        if result := await condition() if is_query else condition():
            return result
        if is_last_attempt:
            raise Broken(promise, f"waited in vain: {what() if callable(what) else what}")
        await asyncio.sleep(1.0 if is_query else 0.1)
