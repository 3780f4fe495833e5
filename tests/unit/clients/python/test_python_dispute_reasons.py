"""The client and the API's bearer route turn any text of a buyer into the same valid dispute `reason`."""

import base64
import json
from datetime import UTC, datetime

import pytest
from hypothesis import given
from hypothesis import strategies as st
from jsonschema import Draft202012Validator

from holdfast.gateway.messages import read_envelopes, sign_event, validate_events
from holdfast.gateway.openapi import openapi_document
from holdfast.gateway.problems import Problem
from holdfast_client import SigningKey
from holdfast_client.outgoing import Sender
from infra.crypto.bearer_keys import generate_bearer_key
from schemas.envelope import SINGLE_CONTENT_TYPE
from schemas.examples import example_event
from schemas.inbound import InvalidData, validate_data

API_KEY = generate_bearer_key("acme")
DISPUTE = {"dispute_id": "d-1", "order_id": "o-1"}
SURROGATES = st.characters(categories=["Cs"])
CONTROLS = st.characters(categories=["Cc", "Zl", "Zp"])
COMPLAINTS = st.builds(
    lambda length, characters: "x" * length + "".join(characters),
    st.sampled_from([0, 195]),
    st.lists(st.characters() | SURROGATES | CONTROLS, max_size=12),
)


@pytest.fixture(scope="module")
def sender(tmp_path_factory):
    key = SigningKey(base64.b64encode(bytes([7]) * 32).decode())
    public = base64.urlsafe_b64encode(base64.b64decode(key.public_key)).decode().rstrip("=")
    jwks = [{"kid": use, "use": use, "kty": "OKP", "crv": "X25519", "x": public} for use in ("sig", "enc")]
    keys_file = tmp_path_factory.mktemp("keys") / "keys.json"
    keys_file.write_text(json.dumps({"keys": jwks}))
    return Sender("acme", key, keys_file, lambda _: None)


def from_client(sender, data, type_="dispute.opened"):
    return json.loads(sender.encode(type_, data, None, "e-1").body)["data"]


def post(body, type_="dispute.opened"):
    return sign_event(API_KEY, type_, "e-1", body, datetime.now(UTC))


def from_api(data, type_="dispute.opened"):
    return json.loads(post(json.dumps(data).encode(), type_).message.body)["data"]


def is_valid(data):
    return not isinstance(validate_data("dispute.opened", data), InvalidData)


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        pytest.param({}, "none given", id="missing"),
        pytest.param({"reason": None}, "none given", id="null"),
        pytest.param({"reason": ""}, "none given", id="empty"),
        pytest.param({"reason": "  "}, "  ", id="only spaces"),
        pytest.param({"reason": "\r\n"}, " ", id="only a line break"),
        pytest.param({"reason": "x" * 200 + "y"}, "x" * 200, id="201 characters"),
        pytest.param({"reason": "\U0001f4e6" * 201}, "\U0001f4e6" * 200, id="201 emoji"),
        pytest.param({"reason": "x" * 198 + "\r\ny"}, "x" * 198 + " y", id="200 on one line"),
        pytest.param({"reason": "a\x00\x1bb\x7f"}, "a  b ", id="control characters"),
        pytest.param({"reason": "broken \ud83d"}, "broken  ", id="first half of an emoji"),
        pytest.param({"reason": "\udce6broken"}, " broken", id="second half of an emoji"),
        pytest.param({"reason": "\ud83d\udce6"}, "\U0001f4e6", id="both halves of an emoji"),
    ],
)
def test_client_and_api_default_truncate_and_sanitize_a_dispute_reason_identically(sender, fields, reason):
    assert from_client(sender, DISPUTE | fields) == DISPUTE | {"reason": reason}
    assert from_api(DISPUTE | fields) == DISPUTE | {"reason": reason}


@given(COMPLAINTS)
def test_client_and_api_normalize_any_reason_alike_and_keep_valid_ones(sender, complaint):
    dispute = DISPUTE | {"reason": complaint}
    sent = from_client(sender, dispute)
    assert is_valid(sent)
    assert from_api(dispute) == sent
    assert from_client(sender, sent) == sent
    as_received = json.loads(json.dumps(dispute))
    if is_valid(as_received):
        assert sent == as_received


def test_dispute_has_the_same_content_hash_through_client_and_api(sender):
    dispute = DISPUTE | {"reason": "It broke.\n" * 50}
    [first] = post(json.dumps(dispute).encode()).events
    envelopes = read_envelopes(
        sender.encode("dispute.opened", dispute, None, "e-1").body, SINGLE_CONTENT_TYPE
    )
    [repeat] = validate_events(envelopes, SINGLE_CONTENT_TYPE)
    assert repeat.content_hash == first.content_hash


def test_client_shortens_a_reason_that_exceeds_the_event_size(sender):
    assert from_client(sender, DISPUTE | {"reason": "x" * 100_000})["reason"] == "x" * 200


@pytest.mark.parametrize("reason", [0, 17, False, [], {}])
def test_non_string_reason_is_sent_unchanged_and_refused_by_the_api(sender, reason):
    dispute = DISPUTE | {"reason": reason}
    assert from_client(sender, dispute) == dispute
    with pytest.raises(Problem, match="reason"):
        from_api(dispute)


def test_reason_of_a_refund_is_not_shortened(sender):
    refund = example_event("refund.requested")["data"] | {"reason": "x" * 201}
    assert from_client(sender, refund, "refund.requested") == refund
    with pytest.raises(Problem, match="reason"):
        from_api(refund, "refund.requested")


@pytest.mark.parametrize(
    "body",
    [
        rb'{"dispute_id": "d-1", "order_id": "o-1", "reason": "\ud83d"}, "subject": "x"',
        rb'{"dispute_id": "d-1", "order_id": "o-1", "reason": "\ud83d", "reason": ""}',
        rb'{"dispute_id": "\ud83d", "order_id": "o-1"}',
        rb'{"dispute_id": "d-1", "order_id": "o-1", "\ud83d": 1}',
        rb'{"dispute_id": "d-1", "order_id": "o-1", "reason": "\ud83d", "seller_ids": NaN}',
        rb'["\ud83d", ' + b"[" * 5_000,
        rb'"\ud83d"',
    ],
    ids=["two values", "duplicate key", "id", "field name", "NaN", "nesting", "no object"],
)
def test_invalid_body_with_a_lone_surrogate_is_still_refused(body):
    with pytest.raises(Problem) as raised:
        post(body)
    assert raised.value.response().status_code == 400


@pytest.mark.parametrize("fields", [{}, {"reason": ""}, {"reason": "x" * 201}], ids=["none", "empty", "long"])
def test_only_the_bearer_route_accepts_a_missing_or_long_reason(fields):
    document = openapi_document()
    event = example_event("dispute.opened") | {"data": DISPUTE | fields}

    def fits(path, value):
        content = document["paths"][path]["post"]["requestBody"]["content"]
        schema = next(iter(content.values()))["schema"]
        return Draft202012Validator(schema | {"components": document["components"]}).is_valid(value)

    assert fits("/v1/dispute.opened", event["data"])
    assert fits("/v1/events", event | {"data": DISPUTE | {"reason": "It broke."}})
    assert not fits("/v1/events", event)
    envelopes = read_envelopes(json.dumps(event).encode(), SINGLE_CONTENT_TYPE)
    with pytest.raises(Problem, match="reason"):
        validate_events(envelopes, SINGLE_CONTENT_TYPE)
