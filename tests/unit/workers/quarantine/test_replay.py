"""A recorded message goes back to where it came from, as it was."""

import base64
import json
from typing import Any
from uuid import UUID

import pytest

from infra.rabbitmq.messages import delivery_from_wire
from schemas.envelope import truncated_body
from workers.quarantine.republishing import NotReplayable, replayed_message
from workers.quarantine.store import Record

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


def test_quarantined_message_is_revalidated_by_its_own_routing_key() -> None:
    message = replayed_message(a_record())
    assert (message.exchange, message.routing_key) == ("holdfast.inbound", "order.paid")
    assert message.body == b'{"raw": "\xff"}'
    assert message.content_type == "application/cloudevents+json"
    assert message.headers == SIGNED


def test_headers_that_the_broker_acts_upon_do_not_travel_again() -> None:
    hostile = {"CC": ["escrow.hold"], "BCC": ["x"], "x-death": [], "holdfast-attempt": 7, "other": 1}
    assert replayed_message(a_record(headers=SIGNED | hostile)).headers == SIGNED | {"other": 1}


def test_bytes_in_headers_are_bytes_again() -> None:
    raw = {"base64": base64.b64encode(b"\x00\xff").decode()}
    headers = {"webhook-signature": raw, "table": {"inner": [raw, 1]}, "odd": {"base64": "!"}}
    assert replayed_message(a_record(headers=headers)).headers == {
        "webhook-signature": b"\x00\xff",
        "table": {"inner": [b"\x00\xff", 1]},
        "odd": {"base64": "!"},
    }


def test_a_dead_letter_arrives_as_it_first_did() -> None:
    """Its routing key is judged again: were it the queue's name, it would only be quarantined."""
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


def test_a_command_goes_back_to_its_queue_with_its_name() -> None:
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


def test_what_rabbitmq_itself_dead_lettered_is_traced_back_by_its_own_notes() -> None:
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
def test_an_orphan_goes_to_the_queue_that_its_key_names(key: str) -> None:
    message = replayed_message(
        a_record(kind="orphan", queue="orphans", routing_key=key, message_type="release_hold", headers={})
    )
    assert (message.exchange, message.routing_key) == ("holdfast.deliver", "escrow.release")


# What versions recorded that took a rung's exchange and key for the first ones.
AN_ORDER = json.dumps(
    {"specversion": "1.0", "id": "e-1", "source": "/shops/acme", "type": "order.paid", "data": {}}
).encode()
THROUGH_A_RUNG = {"body": AN_ORDER, "exchange": "holdfast.delay.rung.0"}


@pytest.mark.parametrize("queue", ["payment.intake", "quarantine"])
def test_an_event_that_was_quarantined_for_its_ladder_key_goes_in_by_its_type(queue: str) -> None:
    """The second is the same message after a replay that published the ladder's key."""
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
def test_orphaned_quarantine_message_is_revalidated(key: str) -> None:
    headers = SIGNED | {"holdfast-exchange": "holdfast.unrouted", "holdfast-attempt": 1}
    message = replayed_message(
        a_record(**THROUGH_A_RUNG, kind="orphan", queue="orphans", routing_key=key, headers=headers)
    )
    assert (message.exchange, message.routing_key, message.headers) == (
        "holdfast.inbound",
        "order.paid",
        SIGNED,
    )


def test_an_orphan_of_a_dead_letter_queue_goes_to_the_work_queue_before_it() -> None:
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


def test_an_orphan_that_was_an_orphan_before_goes_to_the_first_target() -> None:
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
def test_a_dead_letter_that_names_a_rung_is_traced_back_by_queue_and_type(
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


def test_a_banks_refused_event_has_no_signature_to_replay() -> None:
    with pytest.raises(NotReplayable):
        replayed_message(a_record(queue="", headers={}))


def test_a_truncated_body_is_not_replayed() -> None:
    record = a_record(body=truncated_body(b"x" * 5_000, size=2 << 20, sha256="0" * 64))
    with pytest.raises(NotReplayable, match="only the start of its 2097152 bytes"):
        replayed_message(record)
