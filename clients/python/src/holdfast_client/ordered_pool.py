"""Publishes events from several threads, without letting a refund overtake its order."""

import threading
from collections import OrderedDict, deque
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field
from itertools import count

from holdfast_client.errors import Unavailable
from holdfast_client.outgoing import Outgoing


@dataclass(eq=False, slots=True)
class _Call:
    number: int
    event: Outgoing
    order_id: str | None
    deadline: float
    future: Future[str] = field(default_factory=Future)
    is_started: bool = False


class OrderedPool:
    """
    Calls with one `order_id` run in the order of their submission, and a call without one after all earlier.

    A call that waits for its turn occupies no thread. If a call ends in `Unavailable` or is cancelled, the
    shop will repeat it, so the calls that wait for it fail too. Any other error can be permanent, and holds
    back nothing.
    """

    def __init__(self, threads: int, publish: Callable[[Outgoing, float], str]) -> None:
        self._threads = threads
        self._publish = publish
        # Re-entrant, because ending a future runs `_finish` in the same thread.
        self._changed = threading.Condition(threading.RLock())
        self._numbers = count()
        self._unfinished: OrderedDict[int, _Call] = OrderedDict()
        self._by_order: dict[str | None, deque[_Call]] = {}
        self._executor: ThreadPoolExecutor | None = None

    def submit(self, event: Outgoing, deadline: float) -> Future[str]:
        """Return the call's future, which can be cancelled until the event is being sent."""
        given = event.data.get("order_id")
        order_id = given if isinstance(given, str) else None
        with self._changed:
            call = _Call(next(self._numbers), event, order_id, deadline)
            self._unfinished[call.number] = call
            self._by_order.setdefault(order_id, deque()).append(call)
            call.future.add_done_callback(lambda _: self._finish(call))
            self._start_next(order_id)
        return call.future

    def drain(self) -> None:
        """Wait for the calls submitted so far, and end the threads. A later call starts new ones."""
        with self._changed:
            end = next(self._numbers)
            self._changed.wait_for(lambda: next(iter(self._unfinished), end) >= end)
            executor = self._executor
            self._executor = None
        if executor is not None:
            executor.shutdown()

    def _start_next(self, order_id: str | None) -> None:
        """Hand the order's first call to the threads, if its turn has come."""
        if order_id not in self._by_order:
            return
        call = self._by_order[order_id][0]
        is_oldest = call.number == next(iter(self._unfinished))
        if call.is_started or (order_id is None and not is_oldest):
            return
        call.is_started = True
        if self._executor is None:
            self._executor = ThreadPoolExecutor(self._threads, "holdfast-publish")
        try:
            self._executor.submit(self._run, call)
        except RuntimeError:
            # The interpreter is exiting, or has no more threads. `drain` must not wait for this call.
            call.future.cancel()

    def _run(self, call: _Call) -> None:
        if not call.future.set_running_or_notify_cancel():
            return
        try:
            event_id = self._publish(call.event, call.deadline)
        except Exception as error:  # noqa: BLE001 - the caller gets it
            call.future.set_exception(error)
        else:
            call.future.set_result(event_id)

    def _finish(self, call: _Call) -> None:
        with self._changed:
            if call.number not in self._unfinished:
                return
            if call.future.cancelled():
                self._fail_calls_behind(call, "was cancelled or timed out")
            elif isinstance(error := call.future.exception(), Unavailable):
                self._fail_calls_behind(call, f"failed: {error}")
            self._remove(call)
            self._start_next(call.order_id)
            self._start_next(None)
            self._changed.notify_all()

    def _fail_calls_behind(self, failed: _Call, cause: str) -> None:
        for order_id in {failed.order_id, None}:
            calls = self._by_order.get(order_id)
            while calls and calls[-1].number > failed.number:
                call = calls[-1]
                self._remove(call)
                error = Unavailable(f"not sent, because the earlier event {failed.event.id} {cause}")
                error.event_id = call.event.id
                if call.future.set_running_or_notify_cancel():
                    call.future.set_exception(error)

    def _remove(self, call: _Call) -> None:
        del self._unfinished[call.number]
        calls = self._by_order[call.order_id]
        # Only the first call of an order runs, and a failure removes calls from the end.
        if calls[0] is call:
            calls.popleft()
        else:
            calls.pop()
        if not calls:
            del self._by_order[call.order_id]
