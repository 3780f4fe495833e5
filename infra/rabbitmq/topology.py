"""
Every exchange, queue and binding, as data.

`infra.rabbitmq.declaring` declares them and compares a broker with them.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from infra.rabbitmq import delay_lanes
from infra.rabbitmq.exchange_names import (
    DEAD_LETTER_EXCHANGE,
    DELIVER_EXCHANGE,
    EVENTS_EXCHANGE,
    INBOUND_EXCHANGE,
    MARKS_EXCHANGE,
    ORPHANS_EXCHANGE,
    ROUTING_EXCHANGE,
    UNROUTED_EXCHANGE,
)
from infra.rabbitmq.messages import DEFAULT_EXCHANGE, dead_letter_queue
from ledger.ids import ShopId
from schemas.inbound import INBOUND, types_in

# Name prefix of the temporary stream that tests a feature flag.
PROBE_PREFIX = "holdfast.probe."
MARKS_STREAM = "relay.marks"
QUARANTINE_QUEUE = "quarantine"
ORPHANS_QUEUE = "orphans"

PAYMENT_INTAKE = "payment.intake"
PAYMENT_BANK = "payment.bank"
PAYMENT_MATCH = "payment.match"
ESCROW_HOLD = "escrow.hold"
ESCROW_RELEASE = "escrow.release"
ESCROW_DISPUTE = "escrow.dispute"
PAYOUT_WITHDRAWAL = "payout.withdrawal"
PAYOUT_SELLER = "payout.seller"
PAYOUT_PASSWORD = "payout.password"  # noqa: S105 - a queue's name
PAYOUT_BANK = "payout.bank"
QUERY_QUESTION = "query.question"

# The external event types that are routed to each queue. A queue with none receives only commands.
WORK_QUEUES: Mapping[str, tuple[str, ...]] = {
    queue: types_in(queue)
    for queue in (
        PAYMENT_INTAKE,
        PAYMENT_BANK,
        PAYMENT_MATCH,
        ESCROW_HOLD,
        ESCROW_RELEASE,
        ESCROW_DISPUTE,
        PAYOUT_WITHDRAWAL,
        PAYOUT_SELLER,
        PAYOUT_PASSWORD,
        PAYOUT_BANK,
        QUERY_QUESTION,
    )
}
QUEUE_OF_EVENT: Mapping[str, str] = {type_: queue for queue, types in WORK_QUEUES.items() for type_ in types}
# The queues whose events the stream retains for a replay.
RETAINED_QUEUES = tuple(
    queue
    for queue, types in WORK_QUEUES.items()
    if any(INBOUND[type_].HANDLING.replay is not None for type_ in types)
)
# Unprocessable messages wait in these queues until the relay records them. A message that fails here is
# retried indefinitely: these queues have no dead-letter queue.
RECORDED_QUEUES = (QUARANTINE_QUEUE, ORPHANS_QUEUE, *map(dead_letter_queue, WORK_QUEUES))

# Set explicitly because RabbitMQ 4 defaults to 20, counts messages that were merely prefetched by a worker
# that died, and deletes what exceeds it where there is no dead-letter exchange. Attempts are counted by us;
# this is the guard against a message that kills every worker before it can count.
WORK_QUEUE_DELIVERY_LIMIT = 100
# Without a dead-letter exchange, reaching the limit deletes the message, so it must be unreachable.
NO_DELIVERY_LIMIT = 2_000_000_000
SHOP_QUEUE_MAX_LENGTH = 1_000_000
SHOP_QUEUE_MAX_BYTES = 1 << 30
# At two small messages a second, the stream retains about twenty minutes.
MARKS_MAX_BYTES = 1_000_000
MARKS_SEGMENT_BYTES = 250_000

# Name prefix of the stream that retains inbound messages. The suffix encodes its limits, which are immutable.
KEPT_PREFIX = "inbound.kept."
# The routing key of the fence message that a reader writes to mark the end of the stream.
FENCE_KEY = "holdfast.fence"
# Retention deletes whole segments, so a small stream needs smaller segments for its limits to work.
_MOST_SEGMENT_BYTES = 64 << 20
_SEGMENTS = 16

# The broker's `max_message_size`. Above the contract's 1 MiB, so that a body that is slightly too large is
# quarantined with its reason instead of closing its sender's channel.
MAX_MESSAGE_BYTES = 4 << 20
# The fewest replicas that survive the loss of a node.
REPLICAS = 3

OLDEST_RABBITMQ = (3, 10)
# These report a queue's depth only to users who may configure it, so a relay could send no probe.
REFUSED_RABBITMQ = ("4.2.6", "4.3.0")
_SHOP_ID = re.compile(r"[a-z0-9-]{1,64}")


@dataclass(frozen=True, slots=True)
class Exchange:
    """A durable exchange."""

    name: str
    type: str
    arguments: Mapping[str, object] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Queue:
    """A durable queue; its type is among the arguments."""

    name: str
    arguments: Mapping[str, object]


@dataclass(frozen=True, slots=True)
class KeptInbound:
    """Age and size limits of the stream that retains a copy of inbound messages."""

    age_seconds: int = 86_400
    max_bytes: int = 4 << 30

    @property
    def queue(self) -> Queue:
        """The stream's definition. Its name contains its limits, so other limits give another stream."""
        return Queue(
            f"{KEPT_PREFIX}{self.age_seconds}s.{self.max_bytes}",
            {
                "x-queue-type": "stream",
                "x-max-age": f"{self.age_seconds}s",
                "x-max-length-bytes": self.max_bytes,
                "x-stream-max-segment-size-bytes": min(_MOST_SEGMENT_BYTES, self.max_bytes // _SEGMENTS),
            },
        )


KEPT_FOR_A_DAY = KeptInbound()


@dataclass(frozen=True, slots=True)
class Binding:
    """A binding from an exchange to a queue, or to another exchange."""

    source: str
    destination: str
    routing_key: str
    to_exchange: bool = False


@dataclass(frozen=True, slots=True)
class Topology:
    """All broker objects, in an order in which they can be declared."""

    exchanges: tuple[Exchange, ...]
    queues: tuple[Queue, ...]
    bindings: tuple[Binding, ...]


class Drift(StrEnum):
    """The ways in which the broker can differ from the topology."""

    MISSING_EXCHANGE = "missing_exchange"
    DIFFERENT_EXCHANGE = "different_exchange"
    FOREIGN_EXCHANGE = "foreign_exchange"
    MISSING_QUEUE = "missing_queue"
    DIFFERENT_QUEUE = "different_queue"
    FOREIGN_QUEUE = "foreign_queue"
    MISSING_BINDING = "missing_binding"
    FOREIGN_BINDING = "foreign_binding"
    POLICY = "policy"
    DIFFERENT_RIGHTS = "different_rights"
    NOT_ALLOWED = "not_allowed"
    """The object was not checked: the broker denies this user access."""
    BROKER_TOO_OLD = "broker_too_old"
    BROKER_REFUSED = "broker_refused"
    FEATURE_FLAG_OFF = "feature_flag_off"
    MAX_MESSAGE_SIZE = "max_message_size"
    TOO_FEW_REPLICAS = "too_few_replicas"
    REQUEUE_TOO_SLOW = "requeue_too_slow"


@dataclass(frozen=True, slots=True)
class Finding:
    """One difference between the broker and the expected topology, described for an operator."""

    drift: Drift
    name: str
    detail: str


def topology(
    day_seconds: int, kept: KeptInbound | None = KEPT_FOR_A_DAY, *, streams: bool = True
) -> Topology:
    """
    Return the topology for this day length.

    With `kept` None, inbound messages are not retained. With `streams` false, there is no stream at all.
    """
    exchanges: list[Exchange] = []
    queues: list[Queue] = []
    bindings: list[Binding] = []
    outside = _outside(kept if streams else None)
    marks = _marks(streams=streams)
    for part in (outside, _work(), marks, _ladder(), _periods(day_seconds)):
        exchanges += part.exchanges
        queues += part.queues
        bindings += part.bindings
    return Topology(tuple(exchanges), tuple(queues), tuple(bindings))


def _outside(kept: KeptInbound | None) -> Topology:
    known = [
        event_type
        for event_types in WORK_QUEUES.values()
        for event_type in event_types
        if INBOUND[event_type].HANDLING.replay is not None
    ]
    return Topology(
        exchanges=(
            Exchange(UNROUTED_EXCHANGE, "fanout"),
            # An alternate exchange gets only messages that match no binding, and the stream's would match. So
            # the work queues are bound to a separate exchange, whose routing is independent of retention.
            Exchange(ROUTING_EXCHANGE, "topic", {"alternate-exchange": UNROUTED_EXCHANGE}),
            Exchange(INBOUND_EXCHANGE, "topic", {"alternate-exchange": UNROUTED_EXCHANGE}),
            Exchange(EVENTS_EXCHANGE, "topic"),
        ),
        queues=(Queue(QUARANTINE_QUEUE, _holding_queue()), *([kept.queue] if kept else [])),
        bindings=(
            Binding(UNROUTED_EXCHANGE, QUARANTINE_QUEUE, ""),
            Binding(INBOUND_EXCHANGE, ROUTING_EXCHANGE, "#", to_exchange=True),
            *(
                [
                    *(Binding(INBOUND_EXCHANGE, kept.queue.name, event_type) for event_type in known),
                    Binding(ROUTING_EXCHANGE, kept.queue.name, FENCE_KEY),
                ]
                if kept
                else []
            ),
        ),
    )


def _work() -> Topology:
    queues = [Queue(ORPHANS_QUEUE, _holding_queue())]
    bindings = [Binding(ORPHANS_EXCHANGE, ORPHANS_QUEUE, "")]
    for name, event_types in WORK_QUEUES.items():
        queues.append(Queue(dead_letter_queue(name), _holding_queue()))
        queues.append(Queue(name, work_queue_arguments(name)))
        bindings.append(Binding(DEAD_LETTER_EXCHANGE, dead_letter_queue(name), dead_letter_queue(name)))
        bindings += [Binding(ROUTING_EXCHANGE, name, event_type) for event_type in event_types]
    # Every consumed queue needs a binding for its retries.
    bindings += [
        Binding(DELIVER_EXCHANGE, name, key)
        for name in (*WORK_QUEUES, *RECORDED_QUEUES)
        for key in delay_lanes.delivery_binding_keys(name)
    ]
    return Topology(
        exchanges=(
            Exchange(ORPHANS_EXCHANGE, "fanout"),
            # No alternate exchange: a dead letter whose queue is missing stays in place until the queue is
            # restored.
            Exchange(DEAD_LETTER_EXCHANGE, "topic"),
            # A delayed message whose queue is gone must still leave its lane, or it blocks the lane.
            Exchange(DELIVER_EXCHANGE, "topic", {"alternate-exchange": ORPHANS_EXCHANGE}),
        ),
        queues=tuple(queues),
        bindings=tuple(bindings),
    )


def _marks(*, streams: bool) -> Topology:
    """Define the stream that stores the database's position (high-water marks), to detect data loss."""
    arguments = {
        "x-queue-type": "stream",
        "x-max-length-bytes": MARKS_MAX_BYTES,
        "x-stream-max-segment-size-bytes": MARKS_SEGMENT_BYTES,
    }
    return Topology(
        exchanges=(Exchange(MARKS_EXCHANGE, "fanout"),),
        queues=(Queue(MARKS_STREAM, arguments),) if streams else (),
        bindings=(Binding(MARKS_EXCHANGE, MARKS_STREAM, ""),) if streams else (),
    )


def _ladder() -> Topology:
    exchanges: list[Exchange] = []
    queues: list[Queue] = []
    bindings: list[Binding] = []
    for rung in range(delay_lanes.RUNGS):
        source = delay_lanes.rung_exchange(rung)
        exchanges.append(Exchange(source, "topic", {"alternate-exchange": ORPHANS_EXCHANGE}))
        lower = delay_lanes.rung_exchange(rung - 1)
        bindings.append(Binding(source, lower, delay_lanes.rung_binding_key(rung, 0), to_exchange=True))
        for digit in range(1, delay_lanes.BASE):
            lane = delay_lanes.ladder_lane(rung, digit)
            queues.append(Queue(lane.queue_name, lane.arguments()))
            bindings.append(Binding(source, lane.queue_name, delay_lanes.rung_binding_key(rung, digit)))
    return Topology(tuple(exchanges), tuple(queues), tuple(bindings))


def _periods(day_seconds: int) -> Topology:
    lanes = delay_lanes.period_lanes(day_seconds)
    return Topology(
        exchanges=tuple(Exchange(delay_lanes.period_exchange(lane.delay_ms), "fanout") for lane in lanes),
        queues=tuple(Queue(lane.queue_name, lane.arguments()) for lane in lanes),
        bindings=tuple(
            Binding(delay_lanes.period_exchange(lane.delay_ms), lane.queue_name, "") for lane in lanes
        ),
    )


def work_queue_arguments(name: str) -> Mapping[str, object]:
    """Return a work queue's arguments: replicated, with at-least-once dead-lettering."""
    return {
        "x-queue-type": "quorum",
        "x-delivery-limit": WORK_QUEUE_DELIVERY_LIMIT,
        "x-dead-letter-exchange": DEFAULT_EXCHANGE,
        "x-dead-letter-routing-key": dead_letter_queue(name),
        "x-dead-letter-strategy": "at-least-once",
        "x-overflow": "reject-publish",
    }


def _holding_queue() -> Mapping[str, object]:
    """Define a queue for dead letters, quarantine or orphans; its messages never expire."""
    return {"x-queue-type": "quorum", "x-delivery-limit": NO_DELIVERY_LIMIT}


def shop_queue(shop_id: ShopId) -> tuple[Queue, Binding]:
    """
    Define a shop's event queue. It is bounded, so a shop that stops reading delays only itself.

    Raises:
        ValueError: not a shop id; a dot in it would widen the binding to other shops.
    """
    if not _SHOP_ID.fullmatch(shop_id):
        raise ValueError(f"not a shop id: {shop_id!r}")
    name = f"events.{shop_id}"
    arguments = {
        "x-queue-type": "quorum",
        "x-delivery-limit": NO_DELIVERY_LIMIT,
        "x-max-length": SHOP_QUEUE_MAX_LENGTH,
        "x-max-length-bytes": SHOP_QUEUE_MAX_BYTES,
        "x-overflow": "reject-publish",
    }
    return Queue(name, arguments), Binding(EVENTS_EXCHANGE, name, f"{shop_id}.#")


def earlier_bindings() -> tuple[Binding, ...]:
    """Return the bindings of earlier versions, which `apply` removes once the current ones exist."""
    return tuple(
        Binding(INBOUND_EXCHANGE, name, event_type)
        for name, event_types in WORK_QUEUES.items()
        for event_type in event_types
    )
