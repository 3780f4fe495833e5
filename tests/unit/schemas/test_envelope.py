"""Parsing of single and batched CloudEvents, and the quarantine reason for each malformed message."""

import json
from datetime import UTC, datetime

import pytest
from msgspec import Raw

from schemas.envelope import (
    BATCH_CONTENT_TYPE,
    MAX_BATCH_EVENTS,
    SINGLE_CONTENT_TYPE,
    OwnEvent,
    encode_batch,
    encode_event,
    parse_message,
)
from schemas.event_data import EventData
from schemas.inbound import validate_data
from schemas.reasons import QuarantineReason
from tests.unit.schemas.quarantine_reasons import reason_of
from tests.unit.schemas.schema_examples import (
    TRACEPARENT,
    an_event,
    as_json,
    parse_batch,
    parse_one,
    valid_data,
)

# What is read


def test_a_single_event_is_read_with_its_attributes() -> None:
    envelope = parse_one(an_event(traceparent=TRACEPARENT))
    assert (envelope.id, envelope.source, envelope.type) == ("e-1", "/shops/acme", "order.paid")
    assert envelope.sender == ("shop", "acme")
    assert envelope.data == valid_data("order.paid")
    assert envelope.traceparent == TRACEPARENT


def test_source_distinguishes_a_bank_from_a_shop() -> None:
    assert parse_one(an_event("bank.credited")).sender == ("bank", "sim")


def test_a_batch_is_read_in_order() -> None:
    events = [an_event(id=f"e-{number}") for number in range(MAX_BATCH_EVENTS)]
    assert [envelope.id for envelope in parse_batch(events)] == [event["id"] for event in events]


@pytest.mark.parametrize("event_count", [1, 2])
def test_whitespace_around_and_between_events_is_ignored(event_count: int) -> None:
    body = b" \r\n\t[ " + b" ,\n ".join([as_json(an_event())] * event_count) + b" ]\n "
    assert len(parse_message(body, BATCH_CONTENT_TYPE)) == event_count
    assert len(parse_message(b"\n " + as_json(an_event()) + b" \n", SINGLE_CONTENT_TYPE)) == 1


@pytest.mark.parametrize(
    "content_type",
    [
        "application/cloudevents+json",
        "application/cloudevents+json; charset=utf-8",
        "Application/CloudEvents+JSON;charset=UTF-8",
        " application/cloudevents+json ",
    ],
)
def test_the_content_type_may_carry_parameters_and_any_case(content_type: str) -> None:
    assert len(parse_message(as_json(an_event()), content_type)) == 1


@pytest.mark.parametrize("value", ["x", 1, True, None, "\u2028"], ids=repr)
def test_an_unknown_extension_attribute_is_accepted(value: object) -> None:
    assert parse_one(an_event(partitionkey=value, x1=value)).id == "e-1"


@pytest.mark.parametrize("name", ["time", "datacontenttype", "traceparent", "dataschema", "subject"])
def test_an_optional_attribute_may_be_null_or_left_out(name: str) -> None:
    """CloudEvents' JSON format says that null means unset."""
    event = an_event() | {name: None}
    assert parse_one(event).id == "e-1"
    del event[name]
    assert parse_one(event).id == "e-1"


@pytest.mark.parametrize(
    "traceparent",
    [
        "",
        "x",
        7,
        TRACEPARENT.upper(),
        TRACEPARENT + "\n",
        "ff" + TRACEPARENT[2:],
        "x" * 50000,
        ["x"],
        "00-" + "0" * 32 + "-00f067aa0ba902b7-01",
        "00-4bf92f3577b34da6a3ce929d0e0e4736-" + "0" * 16 + "-01",
    ],
)
def test_malformed_traceparent_is_ignored(traceparent: object) -> None:
    assert parse_one(an_event(traceparent=traceparent)).traceparent is None


# The form


@pytest.mark.parametrize(
    "content_type",
    [
        None,
        "",
        ";",
        "application/json",
        "text/plain",
        "application/cloudevents",
        "application/cloudevents+xml",
        "application/cloudevents+jsonx",
        "application/cloudevents+json, x",
        "\x00",
        "x" * 255,
    ],
)
def test_unsupported_content_type_is_refused_as_wrong_form(content_type: str | None) -> None:
    assert reason_of(as_json(an_event()), content_type) is QuarantineReason.WRONG_FORM


def test_batch_sent_with_the_single_event_content_type_is_refused() -> None:
    assert reason_of(as_json([an_event()]), SINGLE_CONTENT_TYPE) is QuarantineReason.BAD_ENVELOPE


@pytest.mark.parametrize("body", [as_json(an_event()), b"[]", b"[ ]", b"7", b'"x"', b"null"])
def test_empty_or_non_array_batch_is_refused_as_wrong_form(body: bytes) -> None:
    assert reason_of(body, BATCH_CONTENT_TYPE) is QuarantineReason.WRONG_FORM


DRAMATIQ_ENVELOPE = {
    "queue_name": "payment.intake",
    "actor_name": "order_paid",
    "args": [valid_data("order.paid")],
    "kwargs": {},
    "options": {"max_retries": 0, "pipe_target": None},
    "message_id": "0b8e4d1e",
    "message_timestamp": 1_795_420_800_000,
}


@pytest.mark.parametrize("content_type", [SINGLE_CONTENT_TYPE, BATCH_CONTENT_TYPE, "application/json", None])
def test_dramatiq_envelope_is_refused(content_type: str | None) -> None:
    body = as_json([DRAMATIQ_ENVELOPE] if content_type == BATCH_CONTENT_TYPE else DRAMATIQ_ENVELOPE)
    declared = content_type in (SINGLE_CONTENT_TYPE, BATCH_CONTENT_TYPE)
    expected = QuarantineReason.BAD_ENVELOPE if declared else QuarantineReason.WRONG_FORM
    assert reason_of(body, content_type) is expected


@pytest.mark.parametrize("options", [None, [], "x", {"throws": ["Exception"]}])
def test_event_with_dramatiq_envelope_keys_is_refused(options: object) -> None:
    """
    Dramatiq's envelope keys are not valid CloudEvents attribute names, so a sender cannot use
    them to pass options to Dramatiq.
    """
    event = an_event() | DRAMATIQ_ENVELOPE | {"options": options}
    assert reason_of(as_json(event)) is QuarantineReason.BAD_ENVELOPE


@pytest.mark.parametrize(
    "spoiled", ['"amount": 1, "amount": 12000', '"amount": ' + "9" * 5_000, '"amount": 1e999']
)
def test_event_with_invalid_data_leaves_the_other_events_of_its_batch_valid(spoiled: str) -> None:
    events = [as_json(an_event(id=f"e-{number}")) for number in range(3)]
    events[1] = events[1].replace(b'"amount": 12000', spoiled.encode())
    envelopes = parse_message(b"[" + b",".join(events) + b"]", BATCH_CONTENT_TYPE)
    checked = [validate_data(envelope.type, envelope.data) for envelope in envelopes]
    assert [isinstance(data, EventData) for data in checked] == [True, False, True]
    assert getattr(checked[1], "subject_id", None) == "o-1"


@pytest.mark.parametrize("other", [{"source": "/shops/other"}, {"type": "order.unpaid"}])
def test_a_batch_of_two_sources_or_types_is_refused(other: dict[str, str]) -> None:
    body = as_json([an_event(), an_event(id="e-2") | other])
    assert reason_of(body, BATCH_CONTENT_TYPE) is QuarantineReason.MIXED_BATCH


# The attributes

NOT_TEXT = [None, 7, 1.5, True, [], {}]


@pytest.mark.parametrize(
    ("name", "value"),
    [
        *[(name, value) for name in ("id", "source", "type", "specversion") for value in [*NOT_TEXT, ""]],
        *[("id", value) for value in ("x" * 65, "ü", "a\nb", "a\x00", "e-1\n", "\ud800")],
        *[("specversion", value) for value in ("1", "0.3", "1.0 ", "2.0", 1.0)],
        *[
            ("source", value)
            for value in ("/shops/", "/shops/ACME", "/shops/a/b", "shops/acme", "/shop/acme", "/holdfast")
        ],
        *[
            ("source", value)
            for value in ("/shops/acme\n", "/shops/" + "x" * 65, "/shops/..", "/sellers/s-1")
        ],
        *[("source", value) for value in ("https://acme.example/shops/acme", "/shops/acmé", "/banks/")],
        *[("type", value) for value in ("x" * 65, "order.paid\n", "order\x00paid", "заказ")],
        *[
            ("time", value)
            for value in (1, 1.5, True, [], {}, "", "now", "2026-11-23", "2026-11-23T08:00:00")
        ],
        *[("datacontenttype", value) for value in ("text/plain", "", 7, [], {}, "application/json\n")],
    ],
)
def test_malformed_attribute_is_refused_as_bad_envelope(name: str, value: object) -> None:
    assert reason_of(as_json(an_event() | {name: value})) is QuarantineReason.BAD_ENVELOPE


@pytest.mark.parametrize("name", ["id", "source", "type", "specversion", "data"])
def test_missing_required_attribute_is_refused_as_bad_envelope(name: str) -> None:
    event = an_event()
    del event[name]
    assert reason_of(as_json(event)) is QuarantineReason.BAD_ENVELOPE
    assert reason_of(as_json([an_event(), event]), BATCH_CONTENT_TYPE) is QuarantineReason.BAD_ENVELOPE


@pytest.mark.parametrize("name", ["data_base64", "Upper", "with-dash", "", "x" * 65, "a\n", "ü", "\ud800"])
def test_invalid_attribute_name_is_refused_as_bad_envelope(name: str) -> None:
    assert reason_of(as_json(an_event() | {name: "x"})) is QuarantineReason.BAD_ENVELOPE


@pytest.mark.parametrize("event", [None, 7, 1.5, True, "x", [], [[]]], ids=repr)
def test_event_that_is_not_a_json_object_is_refused(event: object) -> None:
    assert reason_of(as_json(event)) is QuarantineReason.BAD_ENVELOPE
    assert reason_of(as_json([event]), BATCH_CONTENT_TYPE) is QuarantineReason.BAD_ENVELOPE


def test_unknown_event_type_passes_envelope_parsing() -> None:
    """Intake checks the type later, and quarantines an unknown one with its own reason."""
    assert parse_one(an_event(type="com.example.v2.thing")).type == "com.example.v2.thing"


# What we write ourselves


def test_outgoing_event_is_a_cloudevent_in_compact_json() -> None:
    noon = datetime(2026, 11, 23, 12, tzinfo=UTC)
    event = OwnEvent(id="e-1", type="order.held", time=noon, data=Raw(b'{"order_id":"o-1"}'))
    encoded = encode_event(event)
    assert encoded == (
        b'{"specversion":"1.0","id":"e-1","source":"/holdfast","type":"order.held",'
        b'"time":"2026-11-23T12:00:00Z","datacontenttype":"application/json","data":{"order_id":"o-1"}}'
    )
    batch = encode_batch([event] * 2)
    assert batch == b"[" + encoded + b"," + encoded + b"]"


def test_outgoing_event_preserves_unicode_and_quotes() -> None:
    data = json.dumps({"detail": 'Größe 包裹 "quoted" \\'}, ensure_ascii=False)
    body = encode_event(
        OwnEvent(id='e"1', type="order.rejected", time=datetime.now(UTC), data=Raw(data.encode()))
    )
    read = json.loads(body)
    assert read["data"] == json.loads(data)
    assert read["id"] == 'e"1'


@pytest.mark.parametrize(
    "media_type",
    [
        "application/json; charset=utf-8",
        'application/json;charset="UTF-8"',
        "Application/JSON",
        "application/vnd.acme.order+json; v=2",
        "text/json",
    ],
)
def test_every_json_media_type_is_accepted(media_type: str) -> None:
    [envelope] = parse_message(as_json(an_event(datacontenttype=media_type)), SINGLE_CONTENT_TYPE)
    assert envelope.data == an_event()["data"]


@pytest.mark.parametrize("media_type", ["application/jsonl", "application/xml; x=json", "json"])
def test_other_media_types_are_refused(media_type: str) -> None:
    assert reason_of(as_json(an_event(datacontenttype=media_type))) is QuarantineReason.BAD_ENVELOPE
