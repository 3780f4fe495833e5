"""Rebuilds a recorded message for republishing to its original destination."""

from collections.abc import Mapping
from dataclasses import replace

from holdfast.office.repair.quarantine.store import Record
from infra.messaging.recorded_messages import amqp_value
from infra.rabbitmq.delay_lanes import is_way_back, target_of
from infra.rabbitmq.exchange_names import DELIVER_EXCHANGE, INBOUND_EXCHANGE
from infra.rabbitmq.messages import (
    ATTEMPT_HEADER,
    DEAD_LETTER_SUFFIX,
    FIRST_EXCHANGE_HEADER,
    FIRST_ROUTING_KEY_HEADER,
    OWN_HEADER_PREFIX,
    Delivery,
    Outgoing,
    kept_headers,
    retry_message,
)
from infra.rabbitmq.topology import ORPHANS_QUEUE, QUARANTINE_QUEUE, RECORDED_QUEUES, WORK_QUEUES
from schemas.envelope import SIGNATURE_HEADER, MalformedMessage, parse_message, size_before_truncation
from schemas.inbound import INBOUND

_OF_A_RETRY = (ATTEMPT_HEADER, FIRST_EXCHANGE_HEADER, FIRST_ROUTING_KEY_HEADER)


class NotReplayable(Exception):
    """The message cannot be replayed; the error says why."""


def replayed_message(record: Record) -> Outgoing:
    """
    Build the message to publish, with its raw body and headers and a reset attempt count.

    A quarantined message is validated again under its routing key. A dead letter goes to its work queue, with
    its original route in the headers. An orphan goes to its original destination. A record whose route is a
    delay exchange or has delay digits, as earlier releases stored for some retries, is routed by event type.

    Raises:
        NotReplayable: it is a rejected bank event whose signature was not kept, its body was truncated, or
            its type is unknown.
    """
    if (size := size_before_truncation(record.body)) is not None:
        raise NotReplayable(
            f"only the start of its {size} bytes was kept; its sender must send smaller messages"
        )
    if record.kind == "orphan":
        return _to_original_destination(record)
    if record.kind == "dead_letter":
        noted = record.headers.get(FIRST_EXCHANGE_HEADER), record.routing_key
        return _to_queue(record, record.queue, noted)
    if not record.queue and SIGNATURE_HEADER not in record.headers:
        raise NotReplayable("it was authentic but rejected by a business rule; its sender must send it again")
    return _to_intake(record, record.routing_key)


def _to_original_destination(record: Record) -> Outgoing:
    target = target_of(record.routing_key)
    headers = record.headers
    while target == ORPHANS_QUEUE and FIRST_ROUTING_KEY_HEADER in headers:
        target = target_of(str(headers[FIRST_ROUTING_KEY_HEADER]))
        headers = kept_headers(_without(headers, *_OF_A_RETRY))
    if target in WORK_QUEUES:
        noted = headers.get(FIRST_EXCHANGE_HEADER), headers.get(FIRST_ROUTING_KEY_HEADER)
        return _to_queue(record, target, noted)
    if target in RECORDED_QUEUES:
        # The relay's own retry, which this replay completes.
        before = kept_headers(_without(headers, *_OF_A_RETRY))
        noted = before.get(FIRST_EXCHANGE_HEADER), before.get(FIRST_ROUTING_KEY_HEADER)
        if target == QUARANTINE_QUEUE:
            return _to_intake(record, str(noted[1] or target))
        return _to_queue(record, target.removesuffix(DEAD_LETTER_SUFFIX), noted)
    if target in INBOUND:
        return _to_intake(record, target)
    return replace(_as_retry(record, target, DELIVER_EXCHANGE, target), headers=_foreign(record))


def _to_intake(record: Record, routing_key: str) -> Outgoing:
    """Address a recorded message to the inbound exchange, with its original routing key or event type."""
    if target_of(routing_key) != routing_key or routing_key in (*WORK_QUEUES, *RECORDED_QUEUES):
        type_ = _event_type(record)
        if type_ is None:
            raise NotReplayable("neither its routing key nor its body identifies its type")
        routing_key = type_
    message = _as_retry(record, record.queue, INBOUND_EXCHANGE, routing_key)
    return replace(message, exchange=INBOUND_EXCHANGE, routing_key=routing_key, headers=_foreign(record))


def _to_queue(record: Record, queue: str, noted: tuple[object, object]) -> Outgoing:
    exchange, routing_key = _first_arrival(record, queue, noted)
    message = _as_retry(record, queue, exchange, routing_key)
    return replace(message, headers=_without(message.headers, ATTEMPT_HEADER))


def _first_arrival(record: Record, queue: str, noted: tuple[object, object]) -> tuple[str, str]:
    """
    Return the original route of a dead letter.

    Holdfast's dead-lettering records it; RabbitMQ's (at the delivery limit) has it in `x-death`. Otherwise a
    command is routed by its queue, and an event by its type.
    """
    if not WORK_QUEUES.get(queue):
        return DELIVER_EXCHANGE, queue
    for exchange, routing_key in (noted, _death_in(record, queue)):
        if isinstance(exchange, str) and isinstance(routing_key, str) and not is_way_back(exchange):
            return exchange, routing_key
    type_ = _event_type(record)
    return (DELIVER_EXCHANGE, queue) if type_ is None else (INBOUND_EXCHANGE, type_)


def _death_in(record: Record, queue: str) -> tuple[object, object]:
    deaths = record.headers.get("x-death")
    for death in deaths if isinstance(deaths, list) else ():
        if isinstance(death, dict) and death.get("queue") == queue:
            keys = death.get("routing-keys")
            if isinstance(keys, list) and keys:
                return str(death.get("exchange") or ""), str(keys[0])
    return None, None


def _event_type(record: Record) -> str | None:
    try:
        type_ = parse_message(record.body, record.content_type)[0].type
    except MalformedMessage:
        return None
    return type_ if type_ in INBOUND else None


def _as_retry(record: Record, queue: str, exchange: str, routing_key: str) -> Outgoing:
    # `retry_message` knows which headers to drop.
    return retry_message(
        Delivery(
            queue_name=queue,
            exchange=exchange,
            routing_key=routing_key,
            body=record.body,
            content_type=record.content_type,
            type=record.message_type,
            headers={
                name: amqp_value(value)
                for name, value in record.headers.items()
                if not name.startswith(OWN_HEADER_PREFIX)
            },
        ),
        delay_ms=0,
    )


def _foreign(record: Record) -> dict[str, object]:
    return _without(_as_retry(record, record.queue, "", "").headers, *_OF_A_RETRY)


def _without(headers: Mapping[str, object], *names: str) -> dict[str, object]:
    return {name: value for name, value in headers.items() if name not in names}
