"""Lets concurrent requests share one blocking call, such as a query or a round of publisher confirms."""

import asyncio
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor


class Batcher[Item, Outcome]:
    """
    Calls `run` in a thread of its own, each time with all the items that arrived during the previous call.

    A lone item starts a call at once. An item's call always starts after the item was submitted.
    """

    def __init__(self, name: str, run: Callable[[Sequence[Item]], Sequence[Outcome]]) -> None:
        self._run = run
        self._thread = ThreadPoolExecutor(1, name)
        self._waiting: dict[asyncio.Future[Outcome], Item] = {}
        self._task: asyncio.Task[None] | None = None

    async def submit(self, item: Item) -> Outcome:
        """Return the item's outcome, or raise the call's error. Cancelling drops an item that still waits."""
        future: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        self._waiting[future] = item
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._work())
        try:
            return await future
        finally:
            self._waiting.pop(future, None)

    async def _work(self) -> None:
        while self._waiting:
            batch = self._waiting
            self._waiting = {}
            call = asyncio.get_running_loop().run_in_executor(self._thread, self._run, list(batch.values()))
            await asyncio.wait([call])
            error = call.exception()
            for position, future in enumerate(batch):
                if future.done():
                    continue
                if error is None:
                    future.set_result(call.result()[position])
                else:
                    future.set_exception(error)
