"""Plain data types for the wire: incoming deliveries, outgoing messages and publish outcomes."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum, StrEnum

from msgspec import Struct, structs

from infra.rabbitmq import delay_lanes
from infra.rabbitmq.amqp import can_be_written
from infra.rabbitmq.exchange_names import (
    DEAD_LETTER_EXCHANGE,
    DELIVER_EXCHANGE,
    ROUTING_EXCHANGE,
    UNROUTED_EXCHANGE,
)

# The exchange without a name routes to the queue that the routing key names.
DEFAULT_EXCHANGE = ""

DEAD_LETTER_SUFFIX = ".XQ"

ATTEMPT_HEADER = "holdfast-attempt"
# Marks a message that came back because some of its events were deferred; the others are processed.
DEFERRED_HEADER = "holdfast-deferred"
QUEUE_HEADER = "holdfast-queue"
REASON_HEADER = "holdfast-reason"
DETAIL_HEADER = "holdfast-detail"
# A retry passes through internal exchanges; these headers keep its original route, which is checked again.
FIRST_EXCHANGE_HEADER = "holdfast-exchange"
FIRST_ROUTING_KEY_HEADER = "holdfast-routing-key"
# The sender's broker user as verified by RabbitMQ, and the sender whose signature is valid.
USER_HEADER = "holdfast-user"
SIGNED_BY_HEADER = "holdfast-signed-by"
# W3C Trace Context of a command's sender. External events carry it only in the signed body.
TRACEPARENT_HEADER = "traceparent"
# The sender does not wait for the answer, so the message may wait for a larger batch. Anyone may set it.
BACKGROUND_HEADER = "background"
MAX_REASON_CHARACTERS = 500
AS_TEXT_HEADER = "holdfast-headers-as-text"
# Fits into a frame even if every character takes four bytes.
MAX_TEXT_CHARACTERS = 12_000

# Headers that RabbitMQ acts on or writes itself. If re-published, CC and BCC would route copies wherever the
# sender chose, and x-death would make the broker mistake a retry for a cycle.
_BROKER_HEADER = re.compile(
    r"^(CC|BCC|x-death|x-(first|last)-death-.*|x-delivery-count|x-acquired-count|x-delay|x-opt-.*)$"
)
OWN_HEADER_PREFIX = "holdfast-"
# During a retry, the `holdfast-` headers of a dead letter or quarantined message use this prefix.
_KEPT_HEADER_PREFIX = "holdfast-kept-"
# Shops and banks cannot write to these exchanges, so `holdfast-` headers on their deliveries are trusted. The
# same holds for the exchanges that `delay_lanes.is_way_back` accepts.
_OWN_EXCHANGES = frozenset({UNROUTED_EXCHANGE, DEAD_LETTER_EXCHANGE})

# On these exchanges the routing key names the target queue.
_OF_ONE_QUEUE = frozenset({DEAD_LETTER_EXCHANGE, UNROUTED_EXCHANGE})


class Failure(Enum):
    """The class of a handler failure, which decides how the message is treated."""

    UNAVAILABLE = "unavailable"
    """The database or broker is unavailable: keep the messages, wait and retry; no attempt is counted."""
    BROKEN = "broken"
    """The session ended during the work: an outage, unless the message itself causes it."""
    RETRY = "retry"
    """Retry later through a retry lane, up to the attempt limit."""
    POISON = "poison"
    """A retry cannot help: dead-letter the message at once."""


class PublishOutcome(StrEnum):
    """The result of publishing one message."""

    CONFIRMED = "confirmed"
    REFUSED = "refused"
    """A target queue is full."""
    UNROUTABLE = "unroutable"
    """No queue is bound for the message's routing key."""
    MISSING = "missing"
    """The exchange does not exist; the message was not delivered."""
    FORBIDDEN = "forbidden"
    """This user may not publish it; the message was not delivered."""
    UNKNOWN = "unknown"
    """Connection lost or time out: it may have arrived or not."""
    UNENCODABLE = "unsayable"
    """No message could be built, so nothing was sent to the broker."""


class Delivery(Struct, frozen=True, gc=False):
    """
    One AMQP message as received; all of its content is untrusted.

    A retry differs from the original delivery only in `attempt` and in RabbitMQ's headers: `exchange`,
    `routing_key` and `headers` are those of the first arrival at this queue. `attempt` starts at 0, and only
    Holdfast increments it. Headers with the `holdfast-` prefix are present only if Holdfast wrote them.
    """

    queue_name: str
    exchange: str
    routing_key: str
    body: bytes
    content_type: str | None = None
    type: str | None = None
    headers: Mapping[str, object] = frozendict()
    message_id: str | None = None
    redelivered: bool = False
    attempt: int = 0
    # If the sender set this property, RabbitMQ has verified that it is the sender's user.
    user_id: str | None = None


@dataclass(frozen=True, slots=True)
class Outgoing:
    """One message to publish: always persistent, mandatory and confirmed."""

    exchange: str
    routing_key: str
    body: bytes
    content_type: str | None = "application/json"
    type: str | None = None
    headers: Mapping[str, object] = field(default_factory=dict)
    message_id: str | None = None
    priority: int | None = None
    user_id: str | None = None


def command_message(
    queue_name: str,
    name: str,
    body: bytes,
    *,
    delay_ms: int = 0,
    attempt: int = 0,
    day_seconds: int | None = None,
    traceparent: str | None = None,
) -> Outgoing:
    """
    Build a command for an internal queue, optionally delayed.

    With `day_seconds`, a delay of exactly one protection period uses that period's lane. The delay is rounded
    up to whole seconds, because a timer must never fire early.

    Raises:
        delay_lanes.DelayTooLong: above 30 days.
    """
    exchange, routing_key = delay_lanes.route(queue_name, delay_ms, day_seconds=day_seconds)
    headers: dict[str, object] = {ATTEMPT_HEADER: attempt} if attempt else {}
    if traceparent is not None:
        headers[TRACEPARENT_HEADER] = traceparent
    return Outgoing(exchange=exchange, routing_key=routing_key, body=body, type=name, headers=headers)


def retry_message(delivery: Delivery, *, delay_ms: int, counted: bool = True) -> Outgoing:
    """Build a delayed copy of the delivery, incrementing its attempt if `counted`."""
    exchange, routing_key = delay_lanes.route(delivery.queue_name, delay_ms)
    headers = foreign_headers(delivery.headers)
    for name, value in delivery.headers.items():
        if name.startswith(OWN_HEADER_PREFIX) and name != AS_TEXT_HEADER:
            headers[_KEPT_HEADER_PREFIX + name.removeprefix(OWN_HEADER_PREFIX)] = value
    headers[ATTEMPT_HEADER] = delivery.attempt + counted
    headers[FIRST_EXCHANGE_HEADER] = delivery.exchange
    headers[FIRST_ROUTING_KEY_HEADER] = delivery.routing_key
    if delivery.user_id is not None:
        headers[USER_HEADER] = delivery.user_id
    return _copy(delivery, exchange=exchange, routing_key=routing_key, headers=headers)


def deferred_message(delivery: Delivery, *, delay_ms: int) -> Outgoing:
    """Build a delayed copy of a delivery that has to wait for other messages; no attempt is counted."""
    return retry_message(_with(delivery, {DEFERRED_HEADER: "yes"}), delay_ms=delay_ms, counted=False)


def dead_letter_message(delivery: Delivery, *, reason: str) -> Outgoing:
    """Build a copy for the queue's dead-letter queue, with the raw body, the headers and the reason."""
    headers = foreign_headers(delivery.headers)
    headers[ATTEMPT_HEADER] = delivery.attempt
    headers[QUEUE_HEADER] = delivery.queue_name
    headers[REASON_HEADER] = reason[:MAX_REASON_CHARACTERS]
    headers[FIRST_EXCHANGE_HEADER] = delivery.exchange
    headers[FIRST_ROUTING_KEY_HEADER] = delivery.routing_key
    return _copy(
        delivery,
        # Not the default exchange: write permission on it would allow writing to every queue.
        exchange=DEAD_LETTER_EXCHANGE,
        routing_key=dead_letter_queue(delivery.queue_name),
        headers=headers,
    )


def dead_letter_queue(queue_name: str) -> str:
    """Return the name of a queue's dead-letter queue."""
    return f"{queue_name}{DEAD_LETTER_SUFFIX}"


def delivery_from_wire(
    queue_name: str,
    exchange: str,
    routing_key: str,
    body: bytes,
    *,
    content_type: object,
    type_: object,
    headers: Mapping[str, object] | Mapping[str | bytes, object] | None,
    message_id: object,
    redelivered: bool,
    user_id: object = None,
) -> Delivery:
    """
    Build a delivery from what the client library decoded.

    `holdfast-` headers are trusted only on messages from internal exchanges, where no outsider may publish.
    On any other message they are dropped.
    """
    # The client library leaves a name that is not UTF-8 as bytes.
    all_headers = {
        name if isinstance(name, str) else bytes(name).decode("utf-8", "backslashreplace"): value
        for name, value in (headers or {}).items()
    }
    holdfast_headers = {
        name: value for name, value in all_headers.items() if name.startswith(OWN_HEADER_PREFIX)
    }
    other_headers = all_headers
    if holdfast_headers:
        other_headers = {name: value for name, value in all_headers.items() if name not in holdfast_headers}
    plain_exchange, plain_routing_key = route_of(exchange, routing_key)
    delivery = Delivery(
        queue_name=queue_name,
        exchange=plain_exchange,
        routing_key=plain_routing_key,
        body=body,
        content_type=_text(content_type),
        type=_text(type_),
        headers=other_headers,
        message_id=_text(message_id),
        redelivered=redelivered,
    )
    if user_id is not None:
        delivery = structs.replace(delivery, user_id=_text(user_id))
    if not holdfast_headers:
        return delivery
    if delay_lanes.is_way_back(exchange):
        if delivery.routing_key == queue_name:
            return _as_first_delivered(delivery, holdfast_headers)
        # The routing key names another queue, so the message is an orphan.
        return _with(delivery, holdfast_headers)
    if exchange == ROUTING_EXCHANGE:
        # A relay's retry of a message that was unroutable.
        return _as_first_delivered(delivery, holdfast_headers)
    return _with(delivery, holdfast_headers) if exchange in _OWN_EXCHANGES else delivery


def route_of(exchange: str, routing_key: str) -> tuple[str, str]:
    """Return a delivery's exchange and routing key, without the parts that a delay added."""
    if delay_lanes.is_way_back(exchange):
        return DELIVER_EXCHANGE, delay_lanes.target_of(routing_key)
    return exchange, routing_key


def _as_first_delivered(delivery: Delivery, holdfast_headers: dict[str, object]) -> Delivery:
    """Restore a retried delivery's original route and headers, keeping its attempt count."""
    counted = holdfast_headers.pop(ATTEMPT_HEADER, 0)
    exchange = holdfast_headers.pop(FIRST_EXCHANGE_HEADER, None)
    routing_key = holdfast_headers.pop(FIRST_ROUTING_KEY_HEADER, None)
    user_id = holdfast_headers.pop(USER_HEADER, None)
    if not (isinstance(exchange, str) and isinstance(routing_key, str)):
        exchange = delivery.exchange
        routing_key = delivery.routing_key
    # A `bool` is an `int` in Python, but not a valid count.
    attempt = (
        int(counted) if isinstance(counted, int) and not isinstance(counted, bool) and counted > 0 else 0
    )
    return structs.replace(
        _with(delivery, kept_headers(holdfast_headers)),
        exchange=exchange,
        routing_key=routing_key,
        user_id=_text(user_id),
        attempt=attempt,
    )


def kept_headers(headers: Mapping[str, object]) -> dict[str, object]:
    """Restore the original names of `holdfast-` headers that were renamed for a retry."""
    return {
        OWN_HEADER_PREFIX + name.removeprefix(_KEPT_HEADER_PREFIX)
        if name.startswith(_KEPT_HEADER_PREFIX)
        else name: value
        for name, value in headers.items()
    }


def _with(delivery: Delivery, extra_headers: Mapping[str, object]) -> Delivery:
    return structs.replace(delivery, headers={**delivery.headers, **extra_headers})


def _text(value: object) -> str | None:
    # The client library leaves a short string that is not UTF-8 as bytes; ignore such a property.
    return value if isinstance(value, str) else None


def foreign_headers(headers: Mapping[str, object]) -> dict[str, object]:
    """
    Return the headers that are safe to re-publish: all but the broker's and Holdfast's own.

    Headers that cannot be re-encoded are replaced by their truncated `repr`.
    """
    foreign = {
        name: value
        for name, value in headers.items()
        if name == AS_TEXT_HEADER or not (_BROKER_HEADER.match(name) or name.startswith(OWN_HEADER_PREFIX))
    }
    if can_be_written(foreign):
        return foreign
    return {AS_TEXT_HEADER: repr(foreign)[:MAX_TEXT_CHARACTERS]}


def _copy(delivery: Delivery, *, exchange: str, routing_key: str, headers: Mapping[str, object]) -> Outgoing:
    return Outgoing(
        exchange=exchange,
        routing_key=routing_key,
        body=delivery.body,
        content_type=delivery.content_type,
        type=delivery.type,
        headers=headers,
        message_id=delivery.message_id,
    )


class PublishBlocked(Exception):
    """The broker is reachable but rejects a required publish; the source queue pauses."""

    def __init__(self, message: Outgoing, outcome: PublishOutcome) -> None:
        of_the_exchange = outcome in {PublishOutcome.MISSING, PublishOutcome.FORBIDDEN}
        of_one_queue = message.exchange in _OF_ONE_QUEUE and not of_the_exchange
        self.waits_for = message.routing_key if of_one_queue else message.exchange
        self.because = outcome
        super().__init__(f"{self.waits_for}: {outcome.value}")
