"""Run a worker process until it is asked to stop or one of its threads dies."""

import os
import signal
import sys
import threading
import time

import structlog
from dramatiq import Worker

from infra.observability.health import Check
from infra.observability.metrics import WORKER_THREADS
from infra.rabbitmq.broker import HoldfastBroker
from infra.rabbitmq.work_queue import WorkQueue
from infra.stop_signals import on_stop_signal

log = structlog.get_logger(__name__)

# How soon a consumer that is not merely waiting for deliveries notices that it is to stop.
WORKER_IDLE_MS = 200
# How often the consumer of an empty queue checks its lease and the queue's leader. A delivery wakes it.
EMPTY_WAIT_SECONDS = 1.0
WATCH_SECONDS = 0.5
# Beyond the drain itself: closing connections to a broker that may not answer.
CLOSE_SECONDS = 3.0
# A hung worker holds up every release, and not every service manager probes `/livez`.
HUNG_SECONDS = 30.0
# After such a worker has drained: a hung thread must not keep the interpreter from exiting.
_EXIT_SECONDS = 10.0
# The GIL switch interval; Python's default is 5 ms.
_SWITCH_SECONDS = 0.001


def run(broker: HoldfastBroker, *, threads: int, drain_seconds: float, live: Check = lambda: None) -> int:
    """
    Work until SIGTERM or SIGINT, then finish the running batches, requeue the rest, and return 0.

    Returns 1 if a thread has died, the broker class reported a fatal error, or `live` keeps reporting a
    problem: such a process looks alive but does no work, so it must be restarted. Stopping takes at most
    `drain_seconds` plus a few seconds for closing connections. Call it from the main thread.
    """
    asked_to_stop = threading.Event()

    def stop(signal_number: int) -> None:
        log.info("worker_stopping", signal=signal.Signals(signal_number).name, drain_seconds=drain_seconds)
        asked_to_stop.set()
        broker.stop()

    previous = on_stop_signal(stop)
    try:
        broker.batches_ahead = threads + 1
        broker.empty_wait_seconds = EMPTY_WAIT_SECONDS
        if broker.low_priority:
            # Add a thread, as a burst occupies all the others. It must regain the GIL after each statement.
            threads += 1
            sys.setswitchinterval(_SWITCH_SECONDS)
        broker.await_recovery()
        worker = Worker(broker, worker_threads=threads, worker_timeout=WORKER_IDLE_MS)
        work_queue = worker.work_queue = WorkQueue()
        if not asked_to_stop.is_set():
            worker.start()
            WORKER_THREADS.set_function(lambda: sum(thread.is_alive() for thread in worker.workers))
            log.info("worker_started", queues=sorted(broker.queues), threads=threads)
        trouble = _watch(broker, worker, asked_to_stop, live)
        broker.stop()
        work_queue.stop()
        _drain(worker, drain_seconds)
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)
    trouble = trouble or broker.fatal_error
    if trouble is not None:
        log.critical("worker_ended", because=trouble)
        last_resort = threading.Timer(_EXIT_SECONDS, os._exit, [1])
        last_resort.daemon = True
        last_resort.start()
        return 1
    log.info("worker_stopped")
    return 0


def _watch(broker: HoldfastBroker, worker: Worker, asked_to_stop: threading.Event, live: Check) -> str | None:
    """Block until asked to stop and return None, or return a description of a fatal failure."""
    live_at = time.monotonic()
    while not asked_to_stop.wait(WATCH_SECONDS):
        if (problem := live()) is None:
            live_at = time.monotonic()
        elif time.monotonic() - live_at > HUNG_SECONDS:
            return problem
        if broker.fatal_error is not None:
            return broker.fatal_error
        dead = [thread.name for thread in worker.workers if not thread.is_alive()]
        if dead:
            return f"worker thread died: {', '.join(dead)}"
        dead = [name for name, thread in worker.consumers.items() if not thread.is_alive()]
        if dead:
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
