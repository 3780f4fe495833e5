"""
Probes: marker messages that show how far a queue with several consumers has been processed.

A prober sees that the queue has no ready message and `consumers` consumers, then publishes probes to it.
Every earlier message is by then finished or held by one of those consumers. A consumer reports a probe once
it has finished everything that its channel delivered before it. When all of them have reported, nothing that
reached the queue before `observed_from` is unfinished. A consumer that dies instead never reports, so the
messages that it returns to the queue are covered by a later observation.

Behind a backlog the broker's count proves nothing, since more consumers may subscribe before the probe is
delivered. Such a probe is `UNCOUNTED`, and every holder of a lease must report it (`infra.rabbitmq.leases`).
"""

from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Final
from uuid import UUID

from msgspec import DecodeError, Struct, json

from infra.rabbitmq.exchange_names import DELIVER_EXCHANGE
from infra.rabbitmq.messages import Delivery, Outgoing, command_message

PROBE_TYPE: Final = "probe"
# More consumers than can ever report.
UNCOUNTED: Final = 2**31 - 1


class Probe(Struct, frozen=True):
    """A marker message for a queue that was observed between two readings of the database's clock."""

    observed_from: datetime
    observed_until: datetime
    consumers: int


_LONG_AGO: Final = datetime(1970, 1, 1, tzinfo=UTC)
VOID_PROBE: Final = Probe(_LONG_AGO, _LONG_AGO, UNCOUNTED)


@dataclass(frozen=True, slots=True)
class ProbeReport:
    """A consumer's report that it has finished all messages before a probe; `subscribed_at` is monotonic."""

    queue: str
    consumer_id: UUID
    subscribed_at: float
    probe: Probe


def probe_message(queue: str, probe: Probe) -> Outgoing:
    message = command_message(queue, PROBE_TYPE, json.encode(probe))
    # RabbitMQ 4.3 always applies priorities, and the default of 4 would overtake a backlog with a lower one.
    return replace(message, priority=0) if probe.consumers == UNCOUNTED else message


def read_probe(delivery: Delivery) -> Probe | None:
    """Parse a delivery as a progress probe; None for any other. Shops and banks cannot publish probes."""
    if delivery.type != PROBE_TYPE or delivery.exchange != DELIVER_EXCHANGE:
        return None
    try:
        return json.decode(delivery.body, type=Probe)
    except DecodeError:
        return None
