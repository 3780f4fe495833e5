"""The queue in memory from which Dramatiq's worker threads take their batches."""

from queue import PriorityQueue
from typing import Any

# Once stopping has begun: how soon a thread notices that Dramatiq has stopped it.
_STOPPING_SECONDS = 0.02


class WorkQueue(PriorityQueue[Any]):
    """
    Lets idle threads sleep until a batch arrives or `stop` is called.

    With Dramatiq's own queue, each thread wakes several times a second to check whether it should stop.
    """

    _is_stopping = False

    def get(self, block: bool = True, timeout: float | None = None) -> Any:  # noqa: ANN401, ARG002, FBT001, FBT002
        """Return the next item, ignoring `timeout`; may raise `Empty` if another thread took it first."""
        with self.not_empty:
            self.not_empty.wait_for(lambda: self.queue or self._is_stopping or not block)
        return super().get(block, _STOPPING_SECONDS)

    def stop(self) -> None:
        with self.not_empty:
            self._is_stopping = True
            self.not_empty.notify_all()
