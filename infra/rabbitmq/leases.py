"""
Consumer leases: a record in the database of every consumer that may hold a queue's messages.

A quorum queue requeues the messages of a crashed node's consumers, but counts those consumers until the node
returns. They never report a probe, so the broker's count alone would stop all deferred work. Leases give a
second count: a consumer subscribes only with a lease, and disconnects if it cannot renew it. A lease lasts
longer than that by the time that the broker may take to notice a lost consumer or node. Once a lease has
expired, the broker has therefore requeued whatever that consumer held. A consumer that has returned its
messages to the queue's leader ends its lease early.
"""

import math
import threading
import time
from collections.abc import Callable
from typing import Final
from uuid import UUID, uuid4

from infra.rabbitmq.amqp import HEARTBEAT_SECONDS

RENEW_SECONDS: Final = 5.0
_RETRY_SECONDS: Final = 1.0
# A consumer disconnects this long after its last renewal.
USABLE_SECONDS: Final = 20.0
# From the moment that the broker gives up on a consumer until its messages are back, with a leader election.
RETURN_SECONDS: Final = 5
# What `requeue_seconds_of` gives for the default timeouts of RabbitMQ 4.3, which are the longest.
DEFAULT_REQUEUE_SECONDS: Final = 140


def lease_seconds(requeue_seconds: int) -> float:
    """Return the length of a lease, given the longest time that the broker takes to requeue messages."""
    return USABLE_SECONDS + requeue_seconds


def requeue_seconds_of(*, net_ticktime: float, disconnected_timeout_ms: float) -> int:
    """Return how long a cluster with these timeouts may keep the messages of a lost node's consumers."""
    # Erlang notices a silent node within a quarter more than its tick time.
    return math.ceil(1.25 * net_ticktime + disconnected_timeout_ms / 1000 + RETURN_SECONDS)


class ConsumerLease:
    """
    The lease of one broker connection.

    `store` writes it, and returns whether that succeeded. `shorten` lets it expire in `RETURN_SECONDS`.
    """

    def __init__(
        self,
        store: Callable[[UUID], bool],
        requeue_seconds: int = DEFAULT_REQUEUE_SECONDS,
        shorten: Callable[[UUID], object] = lambda _consumer_id: None,
    ) -> None:
        self.consumer_id = uuid4()
        # The broker notices a silent client within three heartbeat intervals.
        self.heartbeat_seconds = min(HEARTBEAT_SECONDS, (requeue_seconds - RETURN_SECONDS) // 3)
        self._store = store
        self._shorten = shorten
        self._renewal: threading.Thread | None = None
        self._requested_at = self._renewed_at = -math.inf

    @property
    def is_usable(self) -> bool:
        return time.monotonic() - self._renewed_at < USABLE_SECONDS

    def renew(self, *, wait_seconds: float = 0.0) -> None:
        """Acquire or renew the lease in the background, if that is due."""
        now = time.monotonic()
        is_due = now - self._renewed_at > RENEW_SECONDS and now - self._requested_at > _RETRY_SECONDS
        if is_due and not (self._renewal and self._renewal.is_alive()):
            self._requested_at = now
            self._renewal = threading.Thread(target=self._renew, name="consumer-lease", daemon=True)
            self._renewal.start()
            self._renewal.join(wait_seconds)

    def end(self, *, wait_seconds: float) -> None:
        """End the lease of a consumer that holds nothing any more. If that fails, it expires as usual."""
        ending = threading.Thread(target=self._end, name="consumer-lease", daemon=True)
        ending.start()
        ending.join(wait_seconds)

    def _end(self) -> None:
        if self._renewal:
            self._renewal.join()
        self._shorten(self.consumer_id)

    def _renew(self) -> None:
        if self._store(self.consumer_id):
            self._renewed_at = self._requested_at
