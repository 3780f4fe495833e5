"""Store quarantined messages, dead letters and orphans in the database, then acknowledge them."""

import base64
import math
import sys
from collections import Counter
from collections.abc import Sequence
from typing import Any, get_args

import structlog

from accounting.journal.unit_of_work import Transactions
from infra.messaging.recorded_messages import (
    ALL,
    SENDER,
    Kind,
    Quotas,
    RecordedMessage,
    apply_quotas,
    count_overflow,
    record_messages,
)
from infra.observability.metrics import QUARANTINE_OVERFLOW, RECORDED_MESSAGES, begin_at_zero
from infra.rabbitmq.messages import (
    DEAD_LETTER_SUFFIX,
    DETAIL_HEADER,
    FIRST_ROUTING_KEY_HEADER,
    QUEUE_HEADER,
    REASON_HEADER,
    SIGNED_BY_HEADER,
    USER_HEADER,
    Delivery,
)
from infra.rabbitmq.topology import ORPHANS_QUEUE, QUARANTINE_QUEUE
from schemas.reasons import QuarantineReason

log = structlog.get_logger(__name__)

NO_QUOTAS = Quotas(sys.maxsize, sys.maxsize, sys.maxsize, sys.maxsize)

begin_at_zero(QUARANTINE_OVERFLOW, (ALL, SENDER))
begin_at_zero(RECORDED_MESSAGES, get_args(Kind))


def record(transactions: Transactions, deliveries: Sequence[Delivery], quotas: Quotas = NO_QUOTAS) -> None:
    """
    Store messages that could not be processed, with everything needed to inspect and replay them.

    Unauthenticated messages beyond `quotas` are only counted.
    """
    messages = [_message(delivery) for delivery in deliveries]
    with transactions.begin("record_messages") as work:
        by_quota = apply_quotas(work.connection, messages, quotas)
        record_messages(work.connection, by_quota.kept, now=work.now)
        count_overflow(work.connection, [message for message, _ in by_quota.counted], now=work.now)
    for (sender, bound), count in Counter(
        (message.sender, bound) for message, bound in by_quota.counted
    ).items():
        QUARANTINE_OVERFLOW.labels(bound=bound).inc(count)
        log.error("quarantine_full", bound=bound, sender=sender, counted=count)
    for message in by_quota.kept:
        RECORDED_MESSAGES.labels(kind=message.kind).inc()
        log.warning("message_recorded", kind=message.kind, queue=message.queue, reason=message.reason)


def _message(delivery: Delivery) -> RecordedMessage:
    headers = {name: _json_value(value) for name, value in delivery.headers.items()}
    kind = _kind(delivery.queue_name)
    origin = detail = reason = ""
    sender = _authenticated_sender(
        headers.pop(SIGNED_BY_HEADER, None), headers.pop(USER_HEADER, delivery.user_id)
    )
    routing_key = delivery.routing_key
    # An orphan keeps its headers as a retry or command; its routing key names its target queue.
    if kind != "orphan":
        origin = str(headers.pop(QUEUE_HEADER, "") or "")
        routing_key = str(headers.pop(FIRST_ROUTING_KEY_HEADER, "") or routing_key)
        detail = str(headers.pop(DETAIL_HEADER, "") or "")
        reason = str(headers.pop(REASON_HEADER, "") or "")
    if not reason:
        # It never reached a worker: it came through an alternate exchange or a delivery limit.
        reason = QuarantineReason.UNROUTED if kind == "quarantine" else kind
    return RecordedMessage(
        kind=kind,
        queue=origin or delivery.queue_name.removesuffix(DEAD_LETTER_SUFFIX),
        exchange=delivery.exchange,
        routing_key=routing_key,
        body=delivery.body,
        reason=reason if kind == "quarantine" else reason.split(":", 1)[0],
        detail=detail or reason,
        content_type=delivery.content_type,
        message_type=delivery.type,
        headers=headers,
        sender=sender,
    )


def _authenticated_sender(signed_by: object, user_id: object) -> str:
    """Return the sender whose quarantine quota is charged; the message's own claims are ignored."""
    if isinstance(signed_by, str) and signed_by:
        return signed_by
    return f"users/{user_id}" if isinstance(user_id, str) and user_id else ""


def _kind(queue_name: str) -> Kind:
    if queue_name == QUARANTINE_QUEUE:
        return "quarantine"
    return "orphan" if queue_name == ORPHANS_QUEUE else "dead_letter"


def _json_value(value: object) -> Any:  # noqa: ANN401 - any JSON value
    """Convert an untrusted header value of any AMQP type to readable JSON."""
    if value is None or isinstance(value, bool | int | str):
        return value
    if isinstance(value, float) and math.isfinite(value):
        return value
    if isinstance(value, bytes | bytearray):
        return {"base64": base64.b64encode(bytes(value)).decode()}
    if isinstance(value, dict):
        return {str(name): _json_value(inner) for name, inner in value.items()}
    if isinstance(value, list | tuple):
        return [_json_value(inner) for inner in value]
    return str(value)
