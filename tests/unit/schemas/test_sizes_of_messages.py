"""How large an event, a batch and a body may be, to the byte."""

import json

import pytest

from schemas.envelope import (
    BATCH_CONTENT_TYPE,
    MAX_BATCH_EVENTS,
    MAX_BODY_BYTES,
    MAX_EVENT_BYTES,
    SINGLE_CONTENT_TYPE,
    MalformedMessage,
    parse_message,
    truncated_body,
)
from schemas.inbound import InvalidData, validate_data
from schemas.order_paid import OrderPaid
from schemas.reasons import QuarantineReason
from tests.unit.schemas.quarantine_reasons import reason_of
from tests.unit.schemas.schema_examples import an_event, as_json


def event_of_size(size: int, event_id: str = "e-1") -> bytes:
    body = as_json(an_event(id=event_id, pad=""))
    return body.replace(b'"pad": ""', b'"pad": "%s"' % (b"x" * (size - len(body))))


def test_a_body_of_two_mebibytes_is_refused_unread() -> None:
    assert reason_of(b"\xff" * 2 * 1024 * 1024) is QuarantineReason.BODY_TOO_LARGE
    assert reason_of(b" " * (MAX_BODY_BYTES + 1), BATCH_CONTENT_TYPE) is QuarantineReason.BODY_TOO_LARGE


def test_event_at_the_size_limit_is_accepted() -> None:
    assert len(parse_message(event_of_size(MAX_EVENT_BYTES), SINGLE_CONTENT_TYPE)) == 1
    assert len(parse_message(b"[" + event_of_size(MAX_EVENT_BYTES) + b"]", BATCH_CONTENT_TYPE)) == 1


def test_event_one_byte_above_the_size_limit_is_refused() -> None:
    large = event_of_size(MAX_EVENT_BYTES + 1)
    assert reason_of(large) is QuarantineReason.EVENT_TOO_LARGE


def verdicts_of(*events: bytes) -> list[object]:
    envelopes = parse_message(b"[" + b",".join(events) + b"]", BATCH_CONTENT_TYPE)
    return [validate_data(envelope.type, envelope.data) for envelope in envelopes]


def test_oversized_event_is_refused_while_the_rest_of_its_batch_is_accepted() -> None:
    before, large, after = verdicts_of(
        as_json(an_event(id="e-0")), event_of_size(MAX_EVENT_BYTES + 1), event_of_size(MAX_EVENT_BYTES, "e-2")
    )
    assert isinstance(before, OrderPaid)
    assert isinstance(after, OrderPaid)
    assert large == InvalidData("the event has 65537 bytes, at most 65536", before.order_id)


def test_truncated_body_is_refused_even_if_it_holds_a_whole_event() -> None:
    kept = truncated_body(as_json(an_event()) + b" " * MAX_BODY_BYTES, size=5 << 20, sha256="0" * 64)
    with pytest.raises(MalformedMessage, match="body_too_large: 5242880 bytes, at most 1048576"):
        parse_message(kept, SINGLE_CONTENT_TYPE)


def test_an_events_size_is_counted_in_bytes_not_in_characters() -> None:
    body = json.dumps(an_event(pad="é" * (MAX_EVENT_BYTES // 2)), ensure_ascii=False).encode()
    assert isinstance(verdicts_of(body)[0], InvalidData)


def test_batch_of_maximum_size_events_that_fills_the_body_limit_is_parsed() -> None:
    count = MAX_BODY_BYTES // (MAX_EVENT_BYTES + 1)
    body = b"[" + b",".join(event_of_size(MAX_EVENT_BYTES, f"e-{n}") for n in range(count)) + b"]"
    assert len(parse_message(body, BATCH_CONTENT_TYPE)) == count


def test_batch_above_the_event_count_limit_is_refused() -> None:
    body = as_json([an_event(id=f"e-{number}") for number in range(MAX_BATCH_EVENTS + 1)])
    assert reason_of(body, BATCH_CONTENT_TYPE) is QuarantineReason.BATCH_TOO_LARGE
