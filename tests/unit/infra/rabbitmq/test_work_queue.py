"""Idle worker threads sleep until there is a batch, or the process stops."""

from concurrent.futures import ThreadPoolExecutor
from queue import Empty

import pytest

from infra.rabbitmq.work_queue import WorkQueue


def test_get_ignores_its_timeout_and_waits_for_a_batch_or_stop():
    queue = WorkQueue()
    with ThreadPoolExecutor(2) as threads:
        try:
            waiting = threads.submit(queue.get, timeout=0)
            with pytest.raises(TimeoutError):
                waiting.result(0.1)
            queue.put("batch")
            assert waiting.result(30) == "batch"
            idle = [threads.submit(queue.get, timeout=0) for _ in range(2)]
        finally:
            queue.stop()
        assert all(isinstance(future.exception(30), Empty) for future in idle)
