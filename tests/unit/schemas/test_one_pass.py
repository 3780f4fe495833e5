"""The fast path for `order.paid` agrees with full validation, or declines the message."""

import copy
import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from schemas.envelope import (
    BATCH_CONTENT_TYPE,
    MAX_EVENT_BYTES,
    SINGLE_CONTENT_TYPE,
    Envelope,
    parse_message,
)
from schemas.inbound import InvalidData, validate_data
from schemas.one_pass import FastOrder, FastSplit, read_orders_paid
from schemas.order_paid import OrderPaid, Split
from tests.unit.schemas.schema_examples import VALID_DATA


def an_event(**changes: Any) -> dict[str, Any]:
    event = {
        "specversion": "1.0",
        "id": "e-1",
        "source": "/shops/acme",
        "type": "order.paid",
        "time": "2026-11-23T08:00:00Z",
        "datacontenttype": "application/json",
        "data": copy.deepcopy(VALID_DATA["order.paid"]),
    }
    return event | changes


def values_of(order: FastOrder | OrderPaid) -> list[object]:
    splits = [(split.seller_id, split.amount) for split in order.splits]
    return [splits if name == "splits" else getattr(order, name) for name in OrderPaid.model_fields]


def validate_fully(body: bytes, content_type: str) -> list[tuple[Envelope, OrderPaid]]:
    read = []
    for envelope in parse_message(body, content_type):
        assert envelope.type == "order.paid"
        data = validate_data(envelope.type, envelope.data)
        assert isinstance(data, OrderPaid), data
        read.append((envelope, data))
    return read


def assert_same(body: bytes, content_type: str) -> bool:
    """Assert that full validation agrees if the fast path accepts the body. Return whether it accepts it."""
    fast = read_orders_paid(body, content_type)
    if fast is None:
        return False
    slow = validate_fully(body, content_type)
    assert list(fast.envelopes) == [replace(envelope, data=None) for envelope, _ in slow]
    assert [values_of(order) for order in fast.orders] == [values_of(order) for _, order in slow]
    assert [order.content_hash() for order in fast.orders] == [other.content_hash() for _, other in slow]
    assert [order.splits_json() for order in fast.orders] == [order.splits_json() for _, order in slow]
    return True


def test_fast_and_full_models_have_the_same_fields_in_order() -> None:
    """
    The content hash depends on the order of the fields. If the two models differed, a resent
    event might not be recognized as a duplicate.
    """
    assert list(FastOrder.__struct_fields__) == list(OrderPaid.model_fields)
    assert [*FastSplit.__struct_fields__, "fee"] == list(Split.model_fields)


def test_card_payment_skips_the_fast_path():
    event = an_event()
    event["data"] |= {"provider": "acme-stripe", "provider_reference": "pi_1"}
    assert read_orders_paid(json.dumps(event).encode(), SINGLE_CONTENT_TYPE) is None


def test_order_with_a_split_fee_skips_the_fast_path():
    event = an_event()
    event["data"]["splits"][0]["fee"] = 0
    body = json.dumps(event).encode()
    assert read_orders_paid(body, SINGLE_CONTENT_TYPE) is None
    [(_, order)] = validate_fully(body, SINGLE_CONTENT_TYPE)
    assert (
        order.splits_json() == '[{"seller_id":"s-1","amount":7000,"fee":0},{"seller_id":"s-2","amount":5000}]'
    )


@pytest.mark.parametrize(
    ("paid_at", "quickly"),
    [
        ("2026-11-23T08:00:00Z", True),
        ("2026-11-23t08:00:00.5z", True),
        ("2026-11-23T08:00:00.000000Z", True),
        ("2026-11-23T08:00:00.123456789Z", True),
        ("2026-11-23T23:30:00.25-00:45", True),
        ("0001-01-01T00:00:00Z", True),
        ("0001-01-01T00:00:00+00:01", False),
        ("9999-12-31T23:59:59-00:01", False),
        ("2026-11-23T08:00:60Z", False),
        ("2026-11-23 08:00:00Z", False),
        ("2026-11-23T08:00:00", False),
    ],
)
def test_fast_path_declines_a_timestamp_or_agrees_with_full_validation(
    paid_at: str, *, quickly: bool
) -> None:
    event = an_event(time=paid_at)
    event["data"]["paid_at"] = paid_at
    assert assert_same(json.dumps(event).encode(), SINGLE_CONTENT_TYPE) is quickly


def test_fast_path_declines_a_field_with_a_line_feed() -> None:
    """
    The fast path joins all text fields with line feeds and checks them together, so a field
    that contains a line feed could pass as two valid fields.
    """
    event = an_event()
    event["data"] |= {
        "order_id": "o-1\nb-1",
        "buyer_id": "REF",
        "bank_reference": "2026-11-23T08:00:00Z",
        "splits": [{"seller_id": "s-1", "amount": 12000}],
    }
    assert read_orders_paid(json.dumps(event).encode(), SINGLE_CONTENT_TYPE) is None
    event = an_event()
    event["data"]["splits"] = [{"seller_id": "s-1\ns-2", "amount": 12000}]
    assert read_orders_paid(json.dumps(event).encode(), SINGLE_CONTENT_TYPE) is None


def test_common_messages_take_the_fast_path() -> None:
    single = json.dumps(an_event()).encode()
    compact = json.dumps(an_event(), separators=(",", ":")).encode()
    batch = json.dumps([an_event(id=f"e-{number}") for number in range(256)]).encode()
    least = an_event()
    del least["time"], least["datacontenttype"], least["data"]["protection_days"]
    assert assert_same(single, SINGLE_CONTENT_TYPE)
    assert assert_same(compact, SINGLE_CONTENT_TYPE)
    assert assert_same(json.dumps(least).encode(), SINGLE_CONTENT_TYPE)
    assert len(batch) > MAX_EVENT_BYTES
    assert assert_same(batch, BATCH_CONTENT_TYPE)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (b'"amount": 12000', b'"amount": 12000, "amount": 12000'),
        (b'"amount": 12000', b'"amount" : 1, "amount": 12000'),
        (b'"amount": 12000', b'"amo\\u0075nt": 1, "amount": 12000'),
        (b'"order_id": "o-1"', b'"order_id": "\\"", "order_id": "o-1"'),
        (b'"seller_id": "s-1"', b'"seller_id": "s-9", "seller_id": "s-1"'),
        (b'"type": "order.paid"', b'"type": "order.lost", "type": "order.paid"'),
        (b'"time": "2026-11-23T08:00:00Z"', b'"time": null'),
        (
            b'"time": "2026-11-23T08:00:00Z", "datacontenttype": "application/json"',
            b'"time": null, "datacontenttype": null, "specversion": "1.0"',
        ),
        (
            b'"id": "e-1", "source": "/shops/acme", "type": "order.paid", "time": "2026-11-23T08:00:00Z"',
            b'"id": 7, "id": "e-1", "source": "/shops/acme", "type": "order.paid", "time": null',
        ),
        (b'"time": "2026-11-23T08:00:00Z"', b'"time": "2026-02-30T08:00:00Z"'),
        (b'"time": "2026-11-23T08:00:00Z"', b'"time": "2026-11-23T08:00:00Z", "traceparent": "00-1"'),
        (b'"protection_days": 3', b'"protection_days": null'),
        (b'"amount": 12000', b'"amount": 12000.0'),
        (b'"amount": 12000', b'"amount": true'),
        (b'"amount": 12000', b'"amount": 12001'),
        (b'"source": "/shops/acme"', b'"source": "/banks/acme"'),
        (b'"currency": "EUR"', b'"currency": "XXX"'),
        (b'"id": "e-1"', b'"id": "e-\xff"'),
        (b"}}", b"}} x"),
        (b"}}", b"}"),
    ],
)
def test_fast_path_declines_messages_with_duplicate_keys_or_unusual_or_invalid_values(
    old: bytes, new: bytes
) -> None:
    body = json.dumps(an_event()).encode()
    assert old in body
    assert not assert_same(body.replace(old, new), SINGLE_CONTENT_TYPE)


def test_batch_of_two_shops_skips_the_fast_path() -> None:
    body = json.dumps([an_event(), an_event(id="e-2", source="/shops/other")]).encode()
    assert read_orders_paid(body, BATCH_CONTENT_TYPE) is None


def test_fast_path_declines_an_event_padded_above_the_size_limit() -> None:
    """Both paths refuse an event above 64 KiB, even if it is mostly white space."""
    event = json.dumps(an_event()).encode()
    for gap in (b" " * MAX_EVENT_BYTES, b"\t" * MAX_EVENT_BYTES):
        padded = event.replace(b'"data": ', b'"data": ' + gap)
        assert not assert_same(padded, SINGLE_CONTENT_TYPE)
        assert read_orders_paid(b"[" + padded + b"," + event + b"]", BATCH_CONTENT_TYPE) is None


def test_largest_valid_event_is_far_below_the_size_limit() -> None:
    """
    Only white space can push a valid event over the size limit, so the fast path need not
    measure each event of a batch.
    """
    event = an_event(id="~" * 64, source="/shops/" + "a" * 64)
    event["data"] |= {
        "order_id": "~" * 64,
        "buyer_id": "~" * 64,
        "bank_reference": "A" * 35,
        "amount": 10**15,
        "splits": [{"seller_id": f"{number:~>64}", "amount": 10**15} for number in range(64)],
    }
    longest = json.dumps(event).encode()
    # Every character may be spelled as an escape of six, and every token may have fifteen spaces around it.
    assert 6 * sum(len(part) for part in longest.split(b'"')[1::2]) + 16 * 2 * 64 * 8 < MAX_EVENT_BYTES


_VALUES = st.one_of(
    st.none(),
    st.booleans(),
    st.integers(-(10**16), 10**16),
    st.floats(),
    st.text(max_size=70),
    st.sampled_from(["EUR", "order.paid", "2026-11-23T08:00:00Z", "1.0", "/shops/acme", "s-1"]),
    st.lists(st.integers(), max_size=2),
)


@given(st.data())
def test_fast_path_declines_or_agrees_with_full_validation_when_fields_are_mutated(
    data: st.DataObject,
) -> None:
    event = an_event()
    places = [event, event["data"], event["data"]["splits"][0]]
    for _ in range(data.draw(st.integers(0, 2))):
        place = data.draw(st.sampled_from(places))
        name = data.draw(st.sampled_from([*place, "extra"]))
        if data.draw(st.booleans()):
            place[name] = data.draw(_VALUES)
        else:
            place.pop(name, None)
    body = json.dumps(event, indent=data.draw(st.sampled_from([None, 1]))).encode()
    assert_same(body, SINGLE_CONTENT_TYPE)
    assert_same(b"[" + body + b"]", BATCH_CONTENT_TYPE)


@given(st.data())
def test_fast_path_declines_or_agrees_with_full_validation_when_bytes_are_mutated(
    data: st.DataObject,
) -> None:
    body = json.dumps(an_event()).encode()
    start = data.draw(st.integers(0, len(body)))
    end = data.draw(st.integers(start, min(len(body), start + 40)))
    put = data.draw(
        st.one_of(
            st.binary(max_size=4), st.sampled_from([b'"a":1,', b'"amount":1,', b'"id":"x",', b" ", b'\\"'])
        )
    )
    assert_same(body[:start] + put + body[end:], SINGLE_CONTENT_TYPE)


def test_fast_path_declines_data_that_full_validation_refuses() -> None:
    event = an_event()
    event["data"]["splits"][1]["seller_id"] = "s-1"
    body = json.dumps(event).encode()
    (envelope,) = parse_message(body, SINGLE_CONTENT_TYPE)
    assert isinstance(validate_data("order.paid", envelope.data), InvalidData)
    assert read_orders_paid(body, SINGLE_CONTENT_TYPE) is None
