"""A body's JSON is parsed strictly: encoding, numbers, nesting and duplicate keys."""

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from schemas.envelope import (
    BATCH_CONTENT_TYPE,
    MAX_BODY_BYTES,
    MAX_DEPTH,
    MAX_EVENT_BYTES,
    SINGLE_CONTENT_TYPE,
    parse_message,
)
from schemas.inbound import InvalidData, hash_of_raw, validate_data
from schemas.reasons import QuarantineReason
from tests.unit.schemas.quarantine_reasons import reason_of
from tests.unit.schemas.schema_examples import TRACEPARENT, an_event, as_json, parse_one, valid_data

# JSON and UTF-8


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b" ",
        b"{",
        b"[",
        b"{}x",
        b"{}{}",
        b'{"a":}',
        b"{'a': 1}",
        b"\x00",
        b'{"a":1,}',
        b"nul",
        b"<xml/>",
        b'{"a": "\n"}',
        b'{"a": "\x00"}',
        b'{"a": 01}',
        b'{"a": .5}',
        b'{"a": +1}',
        b'{"a": "\\x"}',
        b"[" * 9,
    ],
)
@pytest.mark.parametrize("content_type", [SINGLE_CONTENT_TYPE, BATCH_CONTENT_TYPE])
def test_a_body_that_is_not_json_is_quarantined(body: bytes, content_type: str) -> None:
    assert reason_of(body, content_type) is QuarantineReason.NOT_JSON


@pytest.mark.parametrize("tail", [b"", b",", b", ]", b" x]", b"}", b"] x", b"]]", b",,]"])
def test_batch_with_a_malformed_ending_is_refused_as_not_json(tail: bytes) -> None:
    assert reason_of(b"[" + as_json(an_event()) + tail, BATCH_CONTENT_TYPE) is QuarantineReason.NOT_JSON


@pytest.mark.parametrize("token", [b"NaN", b"Infinity", b"-Infinity"])
@pytest.mark.parametrize("place", [b'"amount": %s', b'"x": {"y": [%s]}'])
def test_nan_and_infinity_are_refused(token: bytes, place: bytes) -> None:
    body = as_json(an_event()).replace(b'"amount": 12000', place % token)
    assert reason_of(body) is QuarantineReason.NOT_JSON
    assert reason_of(b"[" + body + b"]", BATCH_CONTENT_TYPE) is QuarantineReason.NOT_JSON


@pytest.mark.parametrize(
    "bad", [b"\xff", b"\xc3", b"\xc0\xaf", b"\xed\xa0\x80", b"\xf4\x90\x80\x80", b"\x80"]
)
def test_invalid_utf8_is_quarantined_in_any_position(bad: bytes) -> None:
    body = as_json(an_event())
    for at in (0, len(body) // 2, len(body)):
        assert reason_of(body[:at] + bad + body[at:]) is QuarantineReason.NOT_UTF8


@pytest.mark.parametrize("codec", ["utf-16", "utf-16-le", "utf-32", "utf-8-sig"])
def test_another_encoding_or_a_byte_order_mark_is_refused(codec: str) -> None:
    body = json.dumps(an_event()).encode(codec)
    assert reason_of(body) in {QuarantineReason.NOT_UTF8, QuarantineReason.NOT_JSON}


@pytest.mark.parametrize("content_type", [SINGLE_CONTENT_TYPE, BATCH_CONTENT_TYPE])
@pytest.mark.parametrize("depth", [MAX_DEPTH + 1, 900, 980, 985, 990, 995, 1_000, 5_000, 30_000])
@pytest.mark.parametrize("opening", [b"[", b'{"a":'])
def test_nesting_beyond_the_limit_is_refused_at_any_depth(
    content_type: str, depth: int, opening: bytes
) -> None:
    if depth * (len(opening) + 1) > MAX_EVENT_BYTES - 1_000:
        depth = 10_000
    closing = b"]" if opening == b"[" else b"}"
    nested = opening * depth + b"1" + closing * depth
    body = as_json(an_event(data="HERE")).replace(b'"HERE"', nested)
    body = b"[" + body + b"," + body.replace(b'"e-1"', b'"e-2"') + b"]" if "batch" in content_type else body
    assert reason_of(body, content_type) is QuarantineReason.NOT_JSON


def test_a_megabyte_of_opening_brackets_is_refused() -> None:
    assert reason_of(b"[" * MAX_BODY_BYTES, BATCH_CONTENT_TYPE) is QuarantineReason.NOT_JSON


def test_nesting_within_the_limit_reaches_schema_validation() -> None:
    nested: Any = 1
    for _ in range(MAX_DEPTH - 2):
        nested = [nested]
    envelope = parse_one(an_event(data={"order_id": "o-1", "x": nested}))
    assert isinstance(validate_data("order.paid", envelope.data), InvalidData)


# Duplicate keys


@pytest.mark.parametrize("name", ["id", "source", "type", "specversion", "data", "time", "traceparent"])
def test_duplicate_attribute_invalidates_the_envelope(name: str) -> None:
    body = as_json(an_event(traceparent=TRACEPARENT))
    value = json.dumps(an_event(traceparent=TRACEPARENT)[name]).encode()
    assert reason_of(b'{"%s": %s, ' % (name.encode(), value) + body[1:]) is QuarantineReason.BAD_ENVELOPE


@pytest.mark.parametrize(
    ("place", "twice", "subject"),
    [
        (b'"amount": 12000', b'"amount": 1, "amount": 12000', "o-1"),
        (b'"amount": 12000', b'"amount": 12000, "amount": 12000', "o-1"),
        (b'"amount": 12000', b'"amount": 1, "\\u0061mount": 12000', "o-1"),
        (b'"seller_id": "s-1"', b'"seller_id": "s-9", "seller_id": "s-1"', "o-1"),
        (b'"order_id": "o-1"', b'"order_id": "o-9", "order_id": "o-1"', None),
        (b'"buyer_id": "b-1"', b'"buyer_id": "b-1", "order_id": "o-9"', None),
    ],
)
def test_duplicate_key_makes_the_data_invalid(place: bytes, twice: bytes, subject: str | None) -> None:
    """Parsers differ in which value wins, so the signer and Holdfast might read different payments."""
    body = as_json(an_event()).replace(place, twice, 1)
    (envelope,) = parse_message(body, SINGLE_CONTENT_TYPE)
    checked = validate_data("order.paid", envelope.data)
    assert isinstance(checked, InvalidData)
    assert checked.detail.endswith("Duplicate key in an object")
    assert checked.subject_id == subject
    assert len(hash_of_raw("order.paid", envelope.data)) == 32


# Anything at all


@given(st.binary(max_size=400), st.sampled_from([SINGLE_CONTENT_TYPE, BATCH_CONTENT_TYPE, None]))
def test_arbitrary_bytes_are_read_or_refused_but_never_fail_otherwise(
    body: bytes, content_type: str | None
) -> None:
    reason_of(body, content_type)


JSON_VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False) | st.text(st.characters()),
    lambda children: st.lists(children, max_size=4) | st.dictionaries(st.text(), children, max_size=4),
    max_leaves=12,
)


@given(
    JSON_VALUES, st.sampled_from(["order_id", "splits", "amount", "paid_at", "currency", "note", "\ud800"])
)
def test_arbitrary_json_in_an_order_is_validated_and_hashed_without_raising(value: object, name: str) -> None:
    envelope = parse_one(an_event(data=valid_data("order.paid") | {name: value}))
    checked = validate_data("order.paid", envelope.data)
    if isinstance(checked, InvalidData):
        assert checked.detail.isprintable()
        assert len(hash_of_raw("order.paid", envelope.data)) == 32
    else:
        assert len(checked.content_hash()) == 32
