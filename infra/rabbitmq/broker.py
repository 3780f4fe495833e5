"""A Dramatiq broker for RabbitMQ, adapted for batches and reliable delivery.

Holdfast keeps Dramatiq's actors and worker threads, and replaces the rest. Dramatiq's envelope is never on
the wire, and commands are sent through the outbox, not by `Actor.send`. Only the topology declares queues.
Delays are lanes in the broker. A message is acknowledged only when its work is committed.
"""

import threading
import time
from collections.abc import Callable, Sequence
from functools import partial

import structlog
from dramatiq import Actor, Broker

from infra.observability.metrics import (
    BATCH_MESSAGES,
    BATCH_SECONDS,
    CONSUMER_CONNECTED,
    DATABASE_AVAILABLE,
    MESSAGES,
    begin_at_zero,
)
from infra.rabbitmq.availability import Availability
from infra.rabbitmq.batches import BECOMES, Batch, BatchHandler, BatchRunner, UnknownCommand
from infra.rabbitmq.consumer import (
    COMMAND_BATCH_BYTES,
    EVENT_BATCH_BYTES,
    SHORT_BATCH_BYTES,
    Gathering,
    QueueConsumer,
)
from infra.rabbitmq.leases import ConsumerLease
from infra.rabbitmq.messages import Delivery, Failure
from infra.rabbitmq.probes import ProbeReport
from infra.rabbitmq.publisher import Publisher

log = structlog.get_logger(__name__)

# A consumer thread polls every second, and all of its timeouts are far below this limit.
SILENT_CONSUMER_SECONDS = 120.0
# Each SQL statement and bank call times out within seconds, but a batch may make hundreds of them.
STUCK_BATCH_SECONDS = 900.0
# Prefetch of a low-priority queue. A command names hundreds of holds, and a burst must stay in the queue,
# where other processes can consume it and the overdue scan and the autoscaler can see it.
SHORT_PREFETCH = 64
# Under a steady trickle, every queue would run tiny batches back to back and take the CPU from new orders.
_IN_BACKGROUND = Gathering(seconds=0.2, most_seconds=0.6, saved_seconds=1.8)


class HoldfastBroker(Broker):
    """
    The broker class of every worker.

    Args:
        broker_url: AMQP URL, for the consumers; each queue has a connection of its own.
        publisher: takes retries and dead letters.
        classify: maps a handler's exception to a `Failure`.
        await_recovery: blocks until the database is writable or the event is set; returns whether the
            database was unavailable.
        describe: summarizes an outage in one line for the log.
        batch_bound: most messages that a handler gets at once.
        prefetch_batches: the channel's prefetch, in multiples of `batch_bound`.
        batches_ahead: how many batches of a queue may be in progress. One more than the number of worker
            threads keeps them busy; more would only make the batches smaller. The supervisor sets it.
        max_attempts: how often a message is tried in all.
        report_probe: stores how far a consumer has come; see `infra.rabbitmq.probes`.
        new_lease: returns a lease for a consumer of a queue that needs one; see `infra.rabbitmq.leases`.
        before_set_aside: see `BatchRunner`.
    """

    def __init__(
        self,
        broker_url: str,
        *,
        publisher: Publisher,
        classify: Callable[[BaseException], Failure],
        await_recovery: Callable[[threading.Event], bool],
        describe: Callable[[BaseException], str] = lambda error: type(error).__name__,
        batch_bound: int = 256,
        prefetch_batches: int = 2,
        batches_ahead: int = 3,
        max_attempts: int = 8,
        publish_timeout_s: float = 10.0,
        report_probe: Callable[[ProbeReport], None] = lambda _report: None,
        new_lease: Callable[[str], ConsumerLease | None] = lambda _queue: None,
        before_set_aside: Callable[[Delivery], None] = lambda _delivery: None,
    ) -> None:
        # None of Dramatiq's default middleware: `BatchRunner` retries, and the database has the time limits.
        super().__init__(middleware=[])
        self.queues: set[str] = set()
        self.stopping = threading.Event()
        self.availability = Availability()
        DATABASE_AVAILABLE.set_function(lambda: float(self.availability.open))
        self.fatal_error: str | None = None
        self._broker_url = broker_url
        self._batch_bound = batch_bound
        self._prefetch = batch_bound * prefetch_batches
        self.batches_ahead = batches_ahead
        # See `empty_seconds` of `QueueConsumer`.
        self.empty_wait_seconds = 0.0
        self._report_probe = report_probe
        self._new_lease = new_lease
        self._external: dict[str, str] = {}
        self._low_priority: set[str] = set()
        self._prefetch_limits: dict[str, int] = {}
        self._gathering: dict[str, Gathering] = {}
        self._commands: dict[str, set[str]] = {}
        self._consumers: dict[str, QueueConsumer] = {}
        self._runner = BatchRunner(
            publisher,
            classify=classify,
            await_recovery=await_recovery,
            describe=describe,
            availability=self.availability,
            stopping=self.stopping,
            max_attempts=max_attempts,
            publish_timeout_s=publish_timeout_s,
            before_set_aside=before_set_aside,
        )
        self._await_recovery = await_recovery

    # --- actors ---------------------------------------------------------------

    def declare_batch_actor(
        self,
        *,
        queue_name: str,
        actor_name: str,
        handle: BatchHandler,
        external: bool,
        low_priority: bool = False,
    ) -> None:
        """
        Register a handler for batches of a queue.

        Args:
            queue_name: a queue of the topology.
            actor_name: for commands, the AMQP type that selects this actor.
            handle: called in a worker thread.
            external: True when the queue is fed from outside: every message of it goes to this one actor,
                whatever it claims to be. False for commands: the actor is the one that the AMQP type names,
                and a type without an actor goes to the dead-letter queue.
            low_priority: True for a queue where a million messages may arrive at once, and they are less
                urgent than those of the process's other queues. Its batches are short, and are dispatched
                only when a thread is free.
        """
        if queue_name in self._external or (external and queue_name in self._commands):
            raise ValueError(f"{queue_name} is an external queue and can have only one actor")
        if external:
            self._external[queue_name] = actor_name
        else:
            if queue_name not in self._commands:
                self._commands[queue_name] = set()
                self._declare(queue_name, _unknown_actor(queue_name), _refuse_unknown)
            self._commands[queue_name].add(actor_name)
        if low_priority:
            self._low_priority.add(queue_name)
            self.limit_prefetch(queue_name, SHORT_PREFETCH)
        self._declare(queue_name, actor_name, handle)

    def _declare(self, queue_name: str, actor_name: str, handle: BatchHandler) -> None:
        begin_at_zero(MESSAGES, (queue_name,), BECOMES)
        seconds = BATCH_SECONDS.labels(actor_name)
        messages = BATCH_MESSAGES.labels(actor_name)

        def run(batch: Batch) -> None:
            began = time.perf_counter()
            try:
                self._runner.run(handle, batch)
            except BaseException as error:
                # The runner handles every handler failure, so this is a bug in the runner or the end of the
                # thread. The messages stay unacknowledged, and the process must not continue.
                self.fail(f"{actor_name}: {error!r}")
                raise
            seconds.observe(time.perf_counter() - began)
            messages.observe(len(batch.deliveries))

        # An actor registers itself with its broker.
        Actor(run, broker=self, actor_name=actor_name, queue_name=queue_name, priority=0, options={})

    def gather(self, queue_name: str, gathering: Gathering) -> None:
        """Space a queue's batches unless they are full, so that they grow larger."""
        self._gathering[queue_name] = gathering

    def gather_in_background(self, queue_name: str, *, only_marked: bool = False) -> None:
        """Like `gather`, for messages that no caller waits for."""
        self.gather(queue_name, _IN_BACKGROUND._replace(only_marked=only_marked))

    def limit_prefetch(self, queue_name: str, messages: int) -> None:
        """Cap a queue's prefetch, so that its backlog stays visible to other processes and the autoscaler."""
        self._prefetch_limits[queue_name] = min(self._prefetch, messages)

    def choose_actor(self, delivery: Delivery) -> str:
        """Choose the actor by the delivery's queue; the AMQP type counts only on command queues."""
        external = self._external.get(delivery.queue_name)
        if external is not None:
            return external
        if delivery.type in self._commands[delivery.queue_name]:
            return delivery.type
        return _unknown_actor(delivery.queue_name)

    # --- Dramatiq's broker interface ------------------------------------------

    def declare_queue(self, queue_name: str) -> None:
        """Register the queue's name; only the topology declares objects in the broker."""
        if queue_name not in self.queues:
            self.emit_before("declare_queue", queue_name)
            self.queues.add(queue_name)
            self.emit_after("declare_queue", queue_name)

    def get_declared_queues(self) -> set[str]:
        return self.queues.copy()

    def consume(self, queue_name: str, prefetch: int = 1, timeout: int = 1000) -> QueueConsumer:  # noqa: ARG002
        """Create a consumer of one queue, ignoring the worker's `prefetch`."""
        consumer = QueueConsumer(
            self._broker_url,
            queue_name,
            choose_actor=self.choose_actor,
            availability=self.availability,
            stopping=self.stopping,
            on_nack=self.fail,
            batch_bound=self._batch_bound,
            batch_bytes=self._batch_bytes(queue_name),
            prefetch=self._prefetch_limits.get(queue_name, self._prefetch),
            batches_ahead=self.batches_ahead - (queue_name in self._low_priority),
            idle_seconds=timeout / 1000,
            empty_seconds=self.empty_wait_seconds,
            gathering=self._gathering.get(queue_name),
            report_probe=self._report_probe,
            new_lease=partial(self._new_lease, queue_name),
        )
        self._consumers[queue_name] = consumer
        CONSUMER_CONNECTED.labels(queue_name).set_function(lambda: float(consumer.connected))
        return consumer

    def _batch_bytes(self, queue_name: str) -> int:
        if queue_name in self._low_priority:
            return SHORT_BATCH_BYTES
        return EVENT_BATCH_BYTES if queue_name in self._external else COMMAND_BATCH_BYTES

    # --- state ----------------------------------------------------------------

    @property
    def low_priority(self) -> bool:
        """Whether any queue is low-priority."""
        return bool(self._low_priority)

    @property
    def ready(self) -> bool:
        """Whether every queue is being consumed and all dependencies are reachable."""
        return self.unready_because is None

    @property
    def unready_because(self) -> str | None:
        """The reason why this process cannot do all of its work; None if it is ready."""
        if self.fatal_error is not None:
            return self.fatal_error
        if self.stopping.is_set():
            return "it is stopping"
        if not self.availability.open:
            return "the database or the broker is unavailable"
        consumers = [self._consumers.get(queue_name) for queue_name in sorted(self.queues)]
        if not consumers or not all(consumer is not None and consumer.connected for consumer in consumers):
            return "not every queue is being consumed"
        waiting = [
            consumer.waits_for
            for consumer in consumers
            if consumer is not None and consumer.waits_for is not None
        ]
        return "; ".join(waiting) or None

    @property
    def stalled(self) -> str | None:
        """A description of a consumer or batch that is stuck without an outage; None if there is none."""
        if self.stopping.is_set() or not self.availability.open:
            return None
        for queue_name, consumer in self._consumers.items():
            if consumer.silent_seconds > SILENT_CONSUMER_SECONDS:
                return f"the consumer of {queue_name} has not polled for {consumer.silent_seconds:.0f} s"
            if consumer.stuck_seconds > STUCK_BATCH_SECONDS:
                return f"no batch of {queue_name} has ended for {consumer.stuck_seconds:.0f} s"
        return None

    def stop(self) -> None:
        """Stop consuming and interrupt waits. Safe from any thread."""
        self.stopping.set()
        for consumer in list(self._consumers.values()):
            consumer.wake()

    def fail(self, reason: str) -> None:
        """Record a fatal error; the supervisor then ends the process."""
        if self.fatal_error is None:
            self.fatal_error = reason
            log.critical("worker_failed", reason=reason)

    def await_recovery(self) -> None:
        """Wait until the database is writable; messages consumed before then would only be requeued."""
        self._await_recovery(self.stopping)


def _unknown_actor(queue_name: str) -> str:
    return f"{queue_name}.unknown_command"


def _refuse_unknown(deliveries: Sequence[Delivery]) -> None:
    raise UnknownCommand(f"{len(deliveries)} messages of unknown type")
