"""Run a worker process until it is asked to stop or one of its threads dies."""

import sys
import threading
import time

import structlog
from dramatiq import Worker

from infra.observability.health import Check
from infra.observability.metrics import WORKER_THREADS
from infra.rabbitmq.broker import HoldfastBroker
from infra.rabbitmq.work_queue import WorkQueue
from infra.runner import Runner

log = structlog.get_logger(__name__)

# How soon a consumer that is not merely waiting for deliveries notices that it is to stop.
WORKER_IDLE_MS = 200
# How often the consumer of an empty queue checks its lease and the queue's leader. A delivery wakes it.
EMPTY_WAIT_SECONDS = 1.0
# Beyond the drain itself: closing connections to a broker that may not answer.
CLOSE_SECONDS = 3.0
# The GIL switch interval; Python's default is 5 ms.
_SWITCH_SECONDS = 0.001


def run(runner: Runner, broker: HoldfastBroker, *, threads: int, live: Check) -> None:
    """
    Work until the process stops, then finish the running batches and requeue the rest.

    The process fails if a thread has died, the broker class reported a fatal error, or `live` keeps reporting
    a problem. Stopping takes at most the time to drain, plus a few seconds for closing connections.
    """
    runner.drain_on_signal(on_stop=broker.stop)
    broker.batches_ahead = threads + 1
    broker.empty_wait_seconds = EMPTY_WAIT_SECONDS
    if broker.low_priority:
        # Add a thread, as a burst occupies all the others. It must regain the GIL after each statement.
        threads += 1
        sys.setswitchinterval(_SWITCH_SECONDS)
    broker.await_recovery()
    worker = Worker(broker, worker_threads=threads, worker_timeout=WORKER_IDLE_MS)
    work_queue = worker.work_queue = WorkQueue()
    if not runner.stopping.is_set():
        worker.start()
        WORKER_THREADS.set_function(lambda: sum(thread.is_alive() for thread in worker.workers))
        log.info("worker_started", queues=sorted(broker.queues), threads=threads)
    runner.wait(live=live, fatal=lambda: broker.fatal_error or _dead_threads(worker))
    broker.stop()
    work_queue.stop()
    _drain(worker, runner.drain_seconds)
    if broker.fatal_error is not None:
        runner.fail(broker.fatal_error)


def _dead_threads(worker: Worker) -> str | None:
    if dead := [thread.name for thread in worker.workers if not thread.is_alive()]:
        return f"worker thread died: {', '.join(dead)}"
    if dead := [name for name, thread in worker.consumers.items() if not thread.is_alive()]:
        return f"consumer thread died: {', '.join(dead)}"
    return None


def _drain(worker: Worker, drain_seconds: float) -> None:
    """Stop the worker from a daemon thread, so that a hung handler or broker cannot block the exit."""
    if not worker.workers:
        return
    drained = threading.Event()

    def stop() -> None:
        worker.stop(timeout=int(drain_seconds * 1000))
        drained.set()

    began = time.monotonic()
    threading.Thread(target=stop, name="holdfast-drain", daemon=True).start()
    drained.wait(drain_seconds + CLOSE_SECONDS)
    stuck = [thread.name for thread in worker.workers if thread.is_alive()]
    if stuck or not drained.is_set():
        # Their transactions roll back when the process exits, and their messages are redelivered.
        log.warning("worker_drain_incomplete", threads=stuck, seconds=round(time.monotonic() - began, 1))
