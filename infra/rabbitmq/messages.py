"""What goes over the wire, in plain data: a delivery as it came, a message to send, what became of it."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum, StrEnum
from types import MappingProxyType

from msgspec import Struct, structs

from infra.rabbitmq import delay_lanes
from infra.rabbitmq.amqp import can_be_written

DELIVER_EXCHANGE = delay_lanes.DELIVER_EXCHANGE
DEAD_LETTER_EXCHANGE = "holdfast.dead_letters"
UNROUTED_EXCHANGE = "holdfast.unrouted"
# The exchange without a name routes to the queue that the routing key names.
DEFAULT_EXCHANGE = ""

DEAD_LETTER_SUFFIX = ".XQ"

ATTEMPT_HEADER = "holdfast-attempt"
QUEUE_HEADER = "holdfast-queue"
REASON_HEADER = "holdfast-reason"
DETAIL_HEADER = "holdfast-detail"
# A retry travels through our own exchanges; where it first came from is judged again on the next try.
FIRST_EXCHANGE_HEADER = "holdfast-exchange"
FIRST_ROUTING_KEY_HEADER = "holdfast-routing-key"
# The broker's user that RabbitMQ found the sender to be, and the sender of whom a signature fits.
USER_HEADER = "holdfast-user"
SIGNED_BY_HEADER = "holdfast-signed-by"
# W3C Trace Context: who sent a command. On events of strangers it stands in the signed body and nowhere else.
TRACEPARENT_HEADER = "traceparent"
# RabbitMQ's shortstr; a longer routing key cannot be sent.
MAX_SHORT_STRING_BYTES = 255
MAX_REASON_CHARACTERS = 500
AS_TEXT_HEADER = "holdfast-headers-as-text"
# Even where every character takes four bytes, this fits.
MAX_TEXT_CHARACTERS = 12_000

# Headers that RabbitMQ acts upon or writes itself. Republished, CC and BCC would make the broker send copies
# wherever a stranger wished, and x-death would make it see a cycle where there is a retry.
_BROKER_HEADER = re.compile(
    r"^(CC|BCC|x-death|x-(first|last)-death-.*|x-delivery-count|x-acquired-count|x-delay|x-opt-.*)$"
)
OWN_HEADER_PREFIX = "holdfast-"
# What a dead letter or a quarantined message says of itself travels under this while it is a retry.
_KEPT_HEADER_PREFIX = "holdfast-kept-"
# Shops and banks can't write here, so what our own headers say on a delivery that names one of these is ours.
# The exchanges of a way back belong to them as well.
_OWN_EXCHANGES = frozenset({UNROUTED_EXCHANGE, DEAD_LETTER_EXCHANGE})


class Failure(Enum):
    """What a failed handler calls for."""

    UNAVAILABLE = "unavailable"
    """Database or broker can't now: keep the messages, wait, try again; no attempt is ever counted."""
    BROKEN = "broken"
    """The session ended in the middle of the work: an outage, unless the message is what ends it."""
    RETRY = "retry"
    """Worth another try later, through a retry lane, up to a bound."""
    POISON = "poison"
    """No further try can help: to the dead-letter queue at once."""


class PublishOutcome(StrEnum):
    """What became of one message that was to be published."""

    CONFIRMED = "confirmed"
    REFUSED = "refused"
    """A queue on its way is full."""
    UNROUTABLE = "unroutable"
    """No queue is bound for it."""
    MISSING = "missing"
    """Its exchange is not there; it went nowhere."""
    FORBIDDEN = "forbidden"
    """This user may not publish it; it went nowhere."""
    UNKNOWN = "unknown"
    """Connection lost or time out: it may have arrived or not."""
    UNSAYABLE = "unsayable"
    """No message can be made of it, and the broker was not asked."""


class Delivery(Struct, frozen=True, gc=False):
    """
    One AMQP message as it came; everything in it is untrusted.

    A retry differs in `attempt`, and in headers of RabbitMQ's, from the delivery that it repeats, however it
    travelled: `exchange`, `routing_key` and `headers` are those of its first arrival at this queue. `attempt`
    is 0 at first and only ever counted by us. Headers with our own prefix are there only where we wrote them.
    """

    queue_name: str
    exchange: str
    routing_key: str
    body: bytes
    content_type: str | None = None
    type: str | None = None
    headers: Mapping[str, object] = MappingProxyType({})
    message_id: str | None = None
    redelivered: bool = False
    attempt: int = 0
    # Where its sender set it, RabbitMQ took the message only because that is the sender's user.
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
    A command to one of our own queues, now or after a delay.

    With `day_seconds`, a delay that is one protection period waits in that period's own lane. The delay is
    rounded up to whole seconds, never down: early is a broken promise.

    Raises:
        delay_lanes.DelayTooLong: above 30 days.
    """
    exchange, routing_key = delay_lanes.route(queue_name, delay_ms, day_seconds=day_seconds)
    headers: dict[str, object] = {ATTEMPT_HEADER: attempt} if attempt else {}
    if traceparent is not None:
        headers[TRACEPARENT_HEADER] = traceparent
    return Outgoing(exchange=exchange, routing_key=routing_key, body=body, type=name, headers=headers)


def retry_message(delivery: Delivery, *, delay_ms: int, counted: bool = True) -> Outgoing:
    """The same message once more, after a delay and, where it is counted, with one attempt more."""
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


def dead_letter_message(delivery: Delivery, *, reason: str) -> Outgoing:
    """The same message for the dead-letter queue of its queue: raw bytes, its headers, and why."""
    headers = foreign_headers(delivery.headers)
    headers[ATTEMPT_HEADER] = delivery.attempt
    headers[QUEUE_HEADER] = delivery.queue_name
    headers[REASON_HEADER] = reason[:MAX_REASON_CHARACTERS]
    headers[FIRST_EXCHANGE_HEADER] = delivery.exchange
    headers[FIRST_ROUTING_KEY_HEADER] = delivery.routing_key
    return _copy(
        delivery,
        # Not the default exchange: whoever may write there may write into every queue.
        exchange=DEAD_LETTER_EXCHANGE,
        routing_key=dead_letter_queue(delivery.queue_name),
        headers=headers,
    )


def dead_letter_queue(queue_name: str) -> str:
    """Where messages of a queue go that ran out of attempts."""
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

    Our own headers mean something only on a message that came through our own exchanges, where nobody
    else may publish; from anywhere else they are as foreign as the body, and left out.
    """
    # The client library leaves a name that is not UTF-8 as bytes.
    named = {
        name if isinstance(name, str) else bytes(name).decode("utf-8", "backslashreplace"): value
        for name, value in (headers or {}).items()
    }
    own = {name: value for name, value in named.items() if name.startswith(OWN_HEADER_PREFIX)}
    delivery = Delivery(
        queue_name,
        *route_of(exchange, routing_key),
        body,
        _text(content_type),
        _text(type_),
        {name: value for name, value in named.items() if name not in own} if own else named,
        _text(message_id),
        redelivered,
    )
    if user_id is not None:
        delivery = structs.replace(delivery, user_id=_text(user_id))
    if not own:
        return delivery
    if delay_lanes.is_way_back(exchange):
        # Elsewhere lie orphans: what was on its way to another queue.
        returns = delivery.routing_key == queue_name
        return _as_first_delivered(delivery, own) if returns else _with(delivery, own)
    return _with(delivery, own) if exchange in _OWN_EXCHANGES else delivery


def route_of(exchange: str, routing_key: str) -> tuple[str, str]:
    """Return exchange and routing key as a delivery names them: the lane that it waited in is left out."""
    if delay_lanes.is_way_back(exchange):
        return DELIVER_EXCHANGE, delay_lanes.target_of(routing_key)
    return exchange, routing_key


def _as_first_delivered(delivery: Delivery, own: dict[str, object]) -> Delivery:
    """Undo what `retry_message` did, but for the attempt."""
    counted = own.pop(ATTEMPT_HEADER, 0)
    exchange, routing_key = own.pop(FIRST_EXCHANGE_HEADER, None), own.pop(FIRST_ROUTING_KEY_HEADER, None)
    user_id = own.pop(USER_HEADER, None)
    if not (isinstance(exchange, str) and isinstance(routing_key, str)):
        exchange, routing_key = delivery.exchange, delivery.routing_key
    return structs.replace(
        _with(delivery, kept_headers(own)),
        exchange=exchange,
        routing_key=routing_key,
        user_id=_text(user_id),
        # A boolean is an int in Python, and no count.
        attempt=int(counted)
        if isinstance(counted, int) and not isinstance(counted, bool) and counted > 0
        else 0,
    )


def kept_headers(own: Mapping[str, object]) -> dict[str, object]:
    """What a message that waits for another try said of itself before it became a retry."""
    return {
        OWN_HEADER_PREFIX + name.removeprefix(_KEPT_HEADER_PREFIX)
        if name.startswith(_KEPT_HEADER_PREFIX)
        else name: value
        for name, value in own.items()
    }


def _with(delivery: Delivery, own: Mapping[str, object]) -> Delivery:
    return structs.replace(delivery, headers={**delivery.headers, **own})


def _text(value: object) -> str | None:
    # The client library leaves a short string that is not UTF-8 as bytes; as a property it names nothing.
    return value if isinstance(value, str) else None


def foreign_headers(headers: Mapping[str, object]) -> dict[str, object]:
    """
    A stranger's headers as they may be sent on: without what the broker acts upon and without our own names.

    Headers that cannot be written again become their text, cut to what fits.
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
