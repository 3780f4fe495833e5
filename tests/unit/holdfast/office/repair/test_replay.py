"""A recorded message is replayed unchanged to its original destination."""

import base64
import json
from typing import Any
from uuid import UUID

import pytest

from holdfast.office.repair.quarantine.republishing import NotReplayable, replayed_message
from holdfast.office.repair.quarantine.store import Record
from infra.rabbitmq.messages import delivery_from_wire
from schemas.envelope import truncated_body

SIGNED: dict[str, Any] = {"webhook-id": "e-1", "webhook-timestamp": "1", "webhook-signature": "v1a,AAAA"}


def a_record(**changes: Any) -> Record:
    values: dict[str, Any] = {
        "record_id": UUID(int=1),
        "kind": "quarantine",
        "queue": "payment.intake",
        "exchange": "",
        "routing_key": "order.paid",
        "content_type": "application/cloudevents+json",
        "message_type": None,
        "headers": SIGNED,
        "body": b'{"raw": "\xff"}',
        "reason": "bad_signature",
        "state": "open",
    }
    return Record(**values | changes)


def ladder_key(queue: str) -> str:
    """The routing key of a delay of three seconds."""
    return ".".join(["0"] * 12 + ["1", "0", queue])


def test_quarantined_message_is_replayed_to_the_inbound_exchange_unchanged() -> None:
    message = replayed_message(a_record())
    assert (message.exchange, message.routing_key) == ("holdfast.inbound", "order.paid")
    assert message.body == b'{"raw": "\xff"}'
    assert message.content_type == "application/cloudevents+json"
    assert message.headers == SIGNED


def test_broker_control_and_internal_headers_are_dropped_on_replay() -> None:
    hostile = {"CC": ["escrow.hold"], "BCC": ["x"], "x-death": [], "holdfast-attempt": 7, "other": 1}
    assert replayed_message(a_record(headers=SIGNED | hostile)).headers == SIGNED | {"other": 1}


def test_binary_header_values_are_restored_on_replay() -> None:
    raw = {"base64": base64.b64encode(b"\x00\xff").decode()}
    headers = {"webhook-signature": raw, "table": {"inner": [raw, 1]}, "odd": {"base64": "!"}}
    assert replayed_message(a_record(headers=headers)).headers == {
        "webhook-signature": b"\x00\xff",
        "table": {"inner": [b"\x00\xff", 1]},
        "odd": {"base64": "!"},
    }


def test_replayed_dead_letter_has_its_original_exchange_and_routing_key() -> None:
    """
    The consumer validates the routing key again, and would quarantine a message that had the
    queue's name as its key.
    """
    record = a_record(
        kind="dead_letter", headers=SIGNED | {"holdfast-exchange": "holdfast.inbound", "holdfast-attempt": 8}
    )
    message = replayed_message(record)
    assert (message.exchange, message.routing_key) == ("holdfast.deliver", "payment.intake")
    arrived = delivery_from_wire(
        "payment.intake",
        message.exchange,
        message.routing_key,
        message.body,
        content_type=message.content_type,
        type_=message.type,
        headers=message.headers,
        message_id=None,
        redelivered=False,
    )
    assert (arrived.exchange, arrived.routing_key) == ("holdfast.inbound", "order.paid")
    assert arrived.attempt == 0


def test_dead_lettered_command_is_replayed_to_its_queue_with_its_type() -> None:
    record = a_record(
        kind="dead_letter",
        queue="escrow.hold",
        routing_key="escrow.hold",
        message_type="hold_funds",
        content_type="application/json",
        headers={"holdfast-exchange": "holdfast.deliver"},
    )
    message = replayed_message(record)
    assert (message.exchange, message.routing_key) == ("holdfast.deliver", "escrow.hold")
    assert message.type == "hold_funds"


def test_origin_of_a_broker_dead_letter_is_read_from_x_death() -> None:
    deaths = [
        {"queue": "delay.rung.1", "exchange": "x", "routing-keys": ["y"]},
        {"queue": "payment.intake", "exchange": "holdfast.inbound", "routing-keys": ["order.paid"]},
    ]
    record = a_record(
        kind="dead_letter", routing_key="payment.intake.XQ", headers=SIGNED | {"x-death": deaths}
    )
    headers = replayed_message(record).headers
    assert headers["holdfast-exchange"] == "holdfast.inbound"
    assert headers["holdfast-routing-key"] == "order.paid"


@pytest.mark.parametrize("key", ["escrow.release", ladder_key("escrow.release")])
def test_orphan_is_replayed_to_the_queue_in_its_routing_key(key: str) -> None:
    message = replayed_message(
        a_record(kind="orphan", queue="orphans", routing_key=key, message_type="release_hold", headers={})
    )
    assert (message.exchange, message.routing_key) == ("holdfast.deliver", "escrow.release")


# Records of earlier versions, which mistook the delay ladder's exchange and key for the original ones.
AN_ORDER = json.dumps(
    {"specversion": "1.0", "id": "e-1", "source": "/shops/acme", "type": "order.paid", "data": {}}
).encode()
THROUGH_A_RUNG = {"body": AN_ORDER, "exchange": "holdfast.delay.rung.0"}


@pytest.mark.parametrize("queue", ["payment.intake", "quarantine"])
def test_event_quarantined_after_a_delayed_retry_is_routed_by_type_on_replay(queue: str) -> None:
    """
    With queue="quarantine", the event was already replayed once with the delay queues' routing
    key instead of its type, and was quarantined again.
    """
    message = replayed_message(
        a_record(**THROUGH_A_RUNG, queue=queue, routing_key=ladder_key("payment.intake"))
    )
    assert (message.exchange, message.routing_key, message.headers) == (
        "holdfast.inbound",
        "order.paid",
        SIGNED,
    )


def test_message_without_a_type_cannot_be_replayed() -> None:
    with pytest.raises(NotReplayable):
        replayed_message(a_record(routing_key=ladder_key("payment.intake")))


@pytest.mark.parametrize("key", ["quarantine", ladder_key("quarantine")])
def test_orphaned_message_meant_for_quarantine_is_replayed_to_the_inbound_exchange(key: str) -> None:
    headers = SIGNED | {"holdfast-exchange": "holdfast.unrouted", "holdfast-attempt": 1}
    message = replayed_message(
        a_record(**THROUGH_A_RUNG, kind="orphan", queue="orphans", routing_key=key, headers=headers)
    )
    assert (message.exchange, message.routing_key, message.headers) == (
        "holdfast.inbound",
        "order.paid",
        SIGNED,
    )


def test_orphaned_dead_letter_is_replayed_to_its_work_queue() -> None:
    headers = SIGNED | {"holdfast-exchange": "holdfast.dead_letters", "holdfast-attempt": 1}
    key = ladder_key("payment.intake.XQ")
    message = replayed_message(
        a_record(**THROUGH_A_RUNG, kind="orphan", queue="orphans", routing_key=key, headers=headers)
    )
    assert (message.exchange, message.routing_key) == ("holdfast.deliver", "payment.intake")
    assert message.headers == SIGNED | {
        "holdfast-exchange": "holdfast.inbound",
        "holdfast-routing-key": "order.paid",
    }


def test_twice_orphaned_message_is_replayed_to_its_first_target() -> None:
    headers = {"holdfast-exchange": "holdfast.deliver", "holdfast-routing-key": ladder_key("escrow.hold")}
    message = replayed_message(
        a_record(
            **THROUGH_A_RUNG,
            kind="orphan",
            queue="orphans",
            routing_key=ladder_key("orphans"),
            headers=headers,
            message_type="hold_funds",
        )
    )
    assert (message.exchange, message.routing_key, message.type) == (
        "holdfast.deliver",
        "escrow.hold",
        "hold_funds",
    )


@pytest.mark.parametrize(
    ("queue", "first"),
    [
        ("payment.intake", ("holdfast.inbound", "order.paid")),
        ("escrow.hold", ("holdfast.deliver", "escrow.hold")),
    ],
)
def test_dead_letter_from_a_delayed_retry_keeps_its_original_exchange_and_key(
    queue: str, first: tuple[str, str]
) -> None:
    message = replayed_message(
        a_record(
            **THROUGH_A_RUNG,
            kind="dead_letter",
            queue=queue,
            routing_key=ladder_key(queue),
            headers=SIGNED | {"holdfast-exchange": "holdfast.delay.rung.0", "holdfast-attempt": 8},
        )
    )
    assert (message.exchange, message.routing_key) == ("holdfast.deliver", queue)
    assert (message.headers["holdfast-exchange"], message.headers["holdfast-routing-key"]) == first
    assert "holdfast-attempt" not in message.headers


def test_refused_bank_event_without_a_signature_cannot_be_replayed() -> None:
    with pytest.raises(NotReplayable):
        replayed_message(a_record(queue="", headers={}))


def test_a_truncated_body_is_not_replayed() -> None:
    record = a_record(body=truncated_body(b"x" * 5_000, size=2 << 20, sha256="0" * 64))
    with pytest.raises(NotReplayable, match="only the start of its 2097152 bytes"):
        replayed_message(record)
