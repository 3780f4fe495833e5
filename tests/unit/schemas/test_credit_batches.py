"""The fast reader of batches of `bank.credited` agrees with full validation, or declines the message."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from schemas.credit_batches import read_credit_batch
from schemas.envelope import BATCH_CONTENT_TYPE, MAX_BATCH_EVENTS, MAX_EVENT_BYTES, parse_message
from schemas.inbound import validate_data
from tests.unit.schemas.schema_examples import VALID_DATA

DATA = VALID_DATA["bank.credited"] | {"text": 'Müller\'s "order"'}
EVENT = {
    "specversion": "1.0",
    "id": "e-1",
    "source": "/banks/sim",
    "type": "bank.credited",
    "time": "2026-11-23T08:00:00Z",
    "datacontenttype": "application/json",
    "data": DATA,
}
BODY = json.dumps([EVENT, EVENT | {"id": "e-2"}]).encode()


def is_read_alike(body):
    """Return whether the fast reader accepts the body; if so, assert that full validation agrees."""
    fast = read_credit_batch(body)
    if fast is not None:
        events = parse_message(body, BATCH_CONTENT_TYPE)
        assert fast == [(event, validate_data(event.type, event.data)) for event in events]
    return fast is not None


def test_usual_batch_is_read():
    assert is_read_alike(BODY)


@pytest.mark.parametrize(
    "change",
    [
        {"specversion": "1"},
        {"id": "e-1\n"},
        {"id": "e" * 65},
        {"source": "/banks/other"},
        {"type": "bank.debited"},
        {"time": "2026-02-30T08:00:00Z"},
        {"datacontenttype": "text/plain"},
        {"Extension": "x"},
        {"data": DATA | {"amount": 1.0}},
        {"data": DATA | {"unknown": 1}},
    ],
)
def test_batch_with_an_invalid_event_is_declined(change):
    assert not is_read_alike(json.dumps([EVENT, EVENT | change]).encode())


@pytest.mark.parametrize(
    "body",
    [
        pytest.param(b"[]", id="empty"),
        pytest.param(json.dumps([EVENT] * (MAX_BATCH_EVENTS + 1)).encode(), id="too many"),
        pytest.param(BODY.replace(b'"data"', b" " * MAX_EVENT_BYTES + b'"data"', 1), id="oversized"),
        pytest.param(BODY.replace(b'"id"', b'"id": "e-0", "id"', 1), id="duplicate attribute"),
        pytest.param(BODY.replace(b'"amount"', b'"amount": 1, "amount"', 1), id="duplicate field"),
        pytest.param(
            BODY.replace(b'"amount"', b'"amount": 1, "amount"', 1).replace(rb"\"", rb"\u0022", 2),
            id="duplicate field behind escaped quotes",
        ),
    ],
)
def test_malformed_or_ambiguous_batch_is_declined(body):
    assert not is_read_alike(body)


@given(st.integers(0, len(BODY)), st.integers(0, 3), st.binary(max_size=3))
def test_changed_bytes_are_declined_or_read_alike(position, removed, inserted):
    is_read_alike(BODY[:position] + inserted + BODY[position + removed :])
