from collections.abc import Mapping

import pytest

from infra.rabbitmq.exchange_names import DELIVER_EXCHANGE
from infra.rabbitmq.messages import (
    MAX_REASON_CHARACTERS,
    Delivery,
    dead_letter_message,
    delivery_from_wire,
    retry_message,
)


def _arrived(
    headers: Mapping[str, object], *, exchange: str = DELIVER_EXCHANGE, routing_key: str = "payment.intake"
) -> Delivery:
    return delivery_from_wire(
        "payment.intake",
        exchange,
        routing_key,
        b"{}",
        content_type="application/json",
        type_="order.paid",
        headers=headers,
        message_id="m-1",
        redelivered=False,
    )


def test_attempt_header_is_trusted_only_from_the_delivery_exchange() -> None:
    headers = {"holdfast-attempt": 3}
    assert _arrived(headers).attempt == 3
    assert _arrived(headers, exchange="holdfast.inbound").attempt == 0
    assert _arrived(headers, exchange="").attempt == 0


@pytest.mark.parametrize("hostile", [True, -1, 1.5, "7", None, [], {}])
def test_malformed_attempt_header_counts_as_zero(hostile: object) -> None:
    assert _arrived({"holdfast-attempt": hostile}).attempt == 0


def test_retry_keeps_the_original_exchange_and_routing_key() -> None:
    """A message's routing key must match its event type, and the delay queue's routing key would not."""
    first = _arrived({"webhook-id": "w"}, exchange="holdfast.inbound", routing_key="order.paid")
    retry = retry_message(first, delay_ms=2000)
    again = _arrived(retry.headers, routing_key=retry.routing_key)
    assert (again.exchange, again.routing_key, again.attempt) == ("holdfast.inbound", "order.paid", 1)
    assert again.headers["webhook-id"] == "w"
    twice = _arrived(retry_message(again, delay_ms=2000).headers)
    assert (twice.exchange, twice.routing_key, twice.attempt) == ("holdfast.inbound", "order.paid", 2)


@pytest.mark.parametrize(
    "header",
    ["CC", "BCC", "x-death", "x-first-death-queue", "x-last-death-reason", "x-delivery-count", "x-opt-a"],
)
def test_broker_control_headers_are_dropped_from_retries_and_dead_letters(header: str) -> None:
    delivery = _arrived({header: ["somebody.elses.queue"], "x-request-id": "kept"})
    for message in (retry_message(delivery, delay_ms=1000), dead_letter_message(delivery, reason="r")):
        assert header not in message.headers
        assert message.headers["x-request-id"] == "kept"


def test_external_sender_cannot_set_internal_headers() -> None:
    delivery = _arrived({"holdfast-reason": "forged", "holdfast-anything": 1}, exchange="holdfast.inbound")
    retry = retry_message(delivery, delay_ms=1000)
    assert "holdfast-reason" not in retry.headers
    assert "holdfast-anything" not in retry.headers


@pytest.mark.parametrize("exchange", ["holdfast.inbound", "", "amq.topic", "holdfast.events"])
def test_internal_headers_are_ignored_on_externally_writable_queues(exchange: str) -> None:
    """The ignored headers include those in which a retry stores its original exchange and routing key."""
    forged = {
        "holdfast-attempt": 7,
        "holdfast-exchange": "holdfast.deliver",
        "holdfast-routing-key": "bank.credited",
        "holdfast-queue": "payment.bank",
        "holdfast-kept-reason": "x",
    }
    delivery = _arrived({**forged, "webhook-id": "w"}, exchange=exchange, routing_key="order.paid")
    assert (delivery.exchange, delivery.routing_key, delivery.attempt) == (exchange, "order.paid", 0)
    assert delivery.headers == {"webhook-id": "w"}


def test_headers_converted_to_text_stay_text_through_every_retry() -> None:
    first = _arrived({"n": 1 << 80, "webhook-id": "w"}, exchange="holdfast.inbound")
    again = _arrived(retry_message(first, delay_ms=1000).headers)
    twice = _arrived(retry_message(again, delay_ms=1000).headers)
    assert again.headers == twice.headers
    assert str(1 << 80) in str(twice.headers["holdfast-headers-as-text"])


def test_dead_letter_keeps_the_message_and_records_the_reason() -> None:
    delivery = _arrived({"webhook-signature": "v1,x", "holdfast-attempt": 7})
    message = dead_letter_message(delivery, reason="x" * 10_000)
    assert (message.exchange, message.routing_key) == ("holdfast.dead_letters", "payment.intake.XQ")
    assert (message.body, message.type, message.message_id) == (b"{}", "order.paid", "m-1")
    assert message.headers["webhook-signature"] == "v1,x"
    assert message.headers["holdfast-queue"] == "payment.intake"
    assert message.headers["holdfast-attempt"] == 7
    assert len(str(message.headers["holdfast-reason"])) == MAX_REASON_CHARACTERS


def test_undecodable_properties_become_none() -> None:
    delivery = delivery_from_wire(
        "q",
        "",
        "q",
        b"",
        content_type=b"\xff",
        type_=b"\xfe",
        headers=None,
        message_id=b"\xfd",
        redelivered=True,
    )
    assert (delivery.content_type, delivery.type, delivery.message_id) == (None, None, None)
    assert delivery.headers == {}
