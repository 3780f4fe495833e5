"""The bearer routes accept ordinary clients' spellings, sign the strict form, and list all invalid fields."""

import hashlib
import json
from datetime import UTC, datetime

import pytest
from starlette.requests import Request

from holdfast.gateway.messages import read_event_id, read_query, sign_event
from holdfast.gateway.problems import Problem
from holdfast.gateway.resources import OrdersQuery
from infra.crypto.bearer_keys import generate_bearer_key

KEY = generate_bearer_key("acme")
ORDER = {
    "order_id": "17",
    "buyer_id": "4",
    "amount": 1250,
    "currency": "EUR",
    "paid_at": "2026-11-23T08:00:00+00:00",
    "bank_reference": "ACME 17",
    "splits": [{"seller_id": "9", "amount": 1250}],
}


def signed(data, type_="order.paid"):
    body = data if isinstance(data, bytes) else json.dumps(data).encode()
    return sign_event(KEY, type_, "e-1", body, datetime.now(UTC))


def errors_of(action):
    with pytest.raises(Problem) as raised:
        action()
    document = json.loads(raised.value.response().body)
    assert document["status"] == 400
    return {error["field"]: error["detail"] for error in document["errors"]}


def a_request(query="", **headers):
    pairs = [(name.replace("_", "-").encode(), value.encode()) for name, value in headers.items()]
    return Request({"type": "http", "headers": pairs, "query_string": query.encode()})


def test_order_with_lenient_formats_is_signed_in_canonical_form():
    loose = ORDER | {"order_id": 17, "buyer_id": 4, "currency": "eur", "paid_at": "2026-11-23T08:00:00+0000"}
    loose |= {"protection_days": None, "splits": [{"seller_id": 9, "amount": 1250, "fee": None}]}
    assert json.loads(signed(loose).message.body)["data"] == ORDER
    assert signed(loose).events[0].content_hash == signed(ORDER).events[0].content_hash


def test_line_break_in_a_dispute_reason_becomes_a_space():
    dispute = {"dispute_id": 1, "order_id": 17, "reason": "It broke.\r\nTwice.", "seller_ids": [9]}
    assert json.loads(signed(dispute, "dispute.opened").message.body)["data"] == {
        "dispute_id": "1",
        "order_id": "17",
        "reason": "It broke. Twice.",
        "seller_ids": ["9"],
    }


@pytest.mark.parametrize(
    ("field", "value"),
    [
        *(("amount", value) for value in ("1250", 1250.0, None, True)),
        *(("order_id", value) for value in (True, 17.0, None)),
        ("bank_reference", 17),
        ("currency", "u\u017fd"),
        ("paid_at", "2026-11-23T08:00:00"),
        ("colour", None),
    ],
)
def test_ambiguous_or_mistyped_field_is_refused(field, value):
    assert errors_of(lambda: signed(ORDER | {"buyer_id": 4, field: value})).keys() == {field}


def test_duplicate_json_key_is_refused_despite_normalization():
    body = json.dumps(ORDER | {"currency": "eur"})[:-1] + ', "amount": 1250}'
    assert errors_of(lambda: signed(body.encode())).keys() == {"amount"}


def test_all_invalid_fields_are_listed_without_their_values():
    order = ORDER | {"amount": "hunter2", "currency": "euro", "splits": [{"amount": 0}], "x\n": 1}
    errors = errors_of(lambda: signed(order))
    assert errors.keys() == {"amount", "currency", "splits.0.seller_id", "splits.0.amount", "x?"}
    assert "hunter2" not in str(errors)
    assert errors_of(lambda: signed(ORDER | {"amount": 1})).keys() == {"splits"}


def test_query_parameters_accept_lenient_formats_and_list_all_errors():
    query = read_query(a_request("from=2026-11-23T09:00:00%2B0100"), OrdersQuery)
    assert query.from_ == datetime(2026, 11, 23, 8, tzinfo=UTC)
    errors = errors_of(lambda: read_query(a_request("state=gone&limit=0&to=today"), OrdersQuery))
    assert errors.keys() == {"state", "limit", "to"}


def test_idempotency_key_too_long_for_an_event_id_is_hashed():
    assert read_event_id(a_request(idempotency_key="k" * 64)) == "k" * 64
    assert read_event_id(a_request(idempotency_key="k" * 255)) == hashlib.sha256(b"k" * 255).hexdigest()
    with pytest.raises(Problem, match="255"):
        read_event_id(a_request(idempotency_key="k" * 256))
