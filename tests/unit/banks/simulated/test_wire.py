"""The simulated bank refuses an invalid request and names the invalid field."""

import hashlib
import json
from http import HTTPStatus
from typing import Any

import pytest

from banks.simulated.wire import BEHAVIOUR, CREDITS, DEBITS
from banks.wire import TRANSFER, RequestRefused, read_request

TRANSFER_JSON = {
    "end_to_end_id": "e-1",
    "amount": 1,
    "currency": "EUR",
    "destination_id": "d-1",
    "destination": {"type": "iban", "iban": "DE89370400440532013000", "holder_name": "S"},
}
CREDIT_JSON = {"bank_reference": "RF-1", "amount": 1, "currency": "EUR"}


def refusal(kind: Any, document: object) -> dict[str, str]:
    with pytest.raises(RequestRefused) as refused:
        read_request(kind, document if isinstance(document, bytes) else json.dumps(document).encode())
    assert refused.value.status == HTTPStatus.BAD_REQUEST
    return refused.value.body


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("amount", 0),
        ("amount", -1),
        ("amount", 1.0),
        ("amount", "1"),
        ("amount", True),
        ("amount", 10**15 + 1),
        ("currency", "XXX"),
        ("currency", "eur"),
        ("end_to_end_id", ""),
        ("end_to_end_id", "x" * 36),
        ("destination_id", "\n"),
        ("extra", 1),
    ],
)
def test_invalid_transfer_is_refused_with_the_field_name(field: str, value: object) -> None:
    assert refusal(TRANSFER, {**TRANSFER_JSON, field: value})["field"] == field


def test_a_transfer_may_have_a_creditor_address() -> None:
    address = {"street": "Bahnhofstrasse", "building_number": "1", "town": "Zürich", "country": "CH"}
    request = read_request(TRANSFER, json.dumps({**TRANSFER_JSON, "creditor_address": address}).encode())
    assert request.creditor_address is not None
    assert request.creditor_address.model_dump(exclude_none=True) == address
    assert "Bahnhofstrasse" not in repr(request)


def test_transfer_without_an_address_hashes_to_the_sha256_of_its_json() -> None:
    body = json.dumps(TRANSFER_JSON, separators=(",", ":")).encode()
    assert read_request(TRANSFER, body).content_hash() == hashlib.sha256(body).hexdigest()


@pytest.mark.parametrize(
    ("address", "field"), [({"country": "CH"}, "town"), ({"town": "Bern", "country": "XX"}, "country")]
)
def test_invalid_address_is_refused_with_the_field_name(address: dict[str, str], field: str) -> None:
    body = refusal(TRANSFER, {**TRANSFER_JSON, "creditor_address": address})
    assert body["field"] == f"creditor_address.{field}"


def test_invalid_iban_is_refused_without_echoing_it() -> None:
    destination = {"type": "iban", "iban": "DE00370400440532013000", "holder_name": "S"}
    body = refusal(TRANSFER, {**TRANSFER_JSON, "destination": destination})
    assert body["field"].endswith("iban")
    assert "370400440532013000" not in json.dumps(body)


@pytest.mark.parametrize("missing", sorted(TRANSFER_JSON))
def test_incomplete_transfer_is_refused_with_the_missing_field(missing: str) -> None:
    assert refusal(TRANSFER, {k: v for k, v in TRANSFER_JSON.items() if k != missing})["field"] == missing


def test_invalid_list_item_is_refused_with_its_index() -> None:
    assert refusal(CREDITS, [CREDIT_JSON, {**CREDIT_JSON, "amount": 0}])["field"] == "1.amount"
    assert refusal(DEBITS, [{**CREDIT_JSON, "reason": "\n"}])["field"] == "0.reason"


@pytest.mark.parametrize("document", [[], {}, [CREDIT_JSON] * 10_001, b"", b"[", b"\xff", b"null"])
def test_body_that_is_not_a_list_of_credits_is_refused(document: object) -> None:
    assert refusal(CREDITS, document)["field"] == "body"


@pytest.mark.parametrize(
    ("change", "field"),
    [
        ({"behaviour": "explode"}, "behaviour"),
        ({"behaviour": "late", "delay_seconds": -1}, "delay_seconds"),
        ({"behaviour": "late", "delay_seconds": "soon"}, "delay_seconds"),
        ({"behaviour": "late", "destination": ""}, "destination"),
        ({}, "behaviour"),
    ],
)
def test_invalid_behaviour_is_refused_with_the_field_name(change: dict[str, object], field: str) -> None:
    assert refusal(BEHAVIOUR, change)["field"] == field


def test_delay_of_a_simulated_late_response_may_be_an_integer() -> None:
    assert read_request(BEHAVIOUR, b'{"behaviour": "late", "delay_seconds": 3}').delay_seconds == 3.0
