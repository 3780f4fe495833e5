"""What `holdfast-client` checks before it uses the broker."""

import base64
import json
import pickle
import traceback
from datetime import datetime
from decimal import Decimal
from pathlib import Path

import pytest

import holdfast_client
from holdfast_client import (
    BadKey,
    Consumer,
    Event,
    HoldfastError,
    NoAnswer,
    Publisher,
    Rejected,
    SigningKey,
    Unavailable,
    creditor_reference,
    generate_key,
)

GUIDE = Path(__file__).parents[4] / "docs/shops/amqp.md"
KEY = SigningKey(base64.b64encode(bytes([7]) * 32).decode())


@pytest.fixture
def options(tmp_path, monkeypatch):
    monkeypatch.setattr("pika.Connection.__init__", lambda *_, **__: pytest.fail("it connects"))
    jwks = [
        {"kid": use, "use": use, "kty": "OKP", "crv": "X25519", "x": "C" + "A" * 42} for use in ("sig", "enc")
    ]
    (tmp_path / "keys.json").write_text(json.dumps({"keys": jwks}))
    return {"shop": "acme", "key": KEY, "holdfast_keys": tmp_path / "keys.json"}


def test_signature_matches_the_example_in_the_guide():
    assert KEY.sign("e-1", 1764111600, b"{}")["webhook-signature"] in GUIDE.read_text()


def test_signing_key_file_is_generated_once_and_readable_only_by_its_owner(tmp_path):
    path = tmp_path / "acme.key"
    assert generate_key(path) == generate_key(path) == SigningKey.from_file(path).public_key
    assert path.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("option", ["key", "holdfast_keys"])
@pytest.mark.parametrize("content", [None, b"", b"whsec_c2VjcmV0", b"\xff", b"[]", b'{"keys": []}'])
def test_error_names_the_bad_key_file(option, content, options, tmp_path):
    if content is not None:
        (tmp_path / "bad-file").write_bytes(content)
    with pytest.raises(BadKey, match="bad-file"):
        Publisher("amqp://unused.invalid", **options | {option: tmp_path / "bad-file"})


@pytest.mark.parametrize(
    ("data", "event_id", "message"),
    [
        ({"password": "in the open"}, None, "pass it in `secrets`"),
        ({"reason": "x" * 65_536}, None, "the limit is 65536"),
        ({"paid_at": datetime(2026, 1, 1)}, None, "time zone"),  # noqa: DTZ001
        ({"amount": Decimal("12.50")}, None, "minor units"),
        ({"order_id": "o-1"}, None, "bank_reference is required"),
        ({}, "x" * 65, "event_id"),
    ],
)
def test_bad_event_is_refused_before_it_is_published(data, event_id, message, options):
    with (
        Publisher("amqp://unused.invalid", **options) as client,
        pytest.raises((ValueError, TypeError), match=message),
    ):
        client.publish("order.paid", data, event_id=event_id)


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"\xff", "not a shop's file"),
        (b"[]", "not a shop's file"),
        (b'{\n"shop": "acme"\n"broker_url": "amqp://unused.invalid"}', r"not valid JSON: .*line 3, column 1"),
        (b'{"shop": "acme"}', "HTTP API"),
        (b'{"shop": "acme", "broker_url": "amqp://unused.invalid"}', r"keygen .*acme\.key"),
    ],
)
def test_unusable_shop_file_raises_an_error_that_states_the_cause(content, message, tmp_path):
    (tmp_path / "shop.json").write_bytes(content)
    with pytest.raises(BadKey, match=message):
        Publisher.from_file(tmp_path / "shop.json")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_consumer_loads_a_utf8_or_utf16_shop_file_without_a_signing_key(encoding, options, tmp_path):
    fields = json.loads(options["holdfast_keys"].read_text()) | {
        "shop": "acme",
        "broker_url": "amqp://x.invalid",
    }
    (tmp_path / "shop.json").write_text(json.dumps(fields, indent=2), encoding=encoding, newline="\r\n")
    consumer = Consumer.from_file(tmp_path / "shop.json")
    assert isinstance(consumer, Consumer)


def test_every_error_survives_pickling():
    outage = Unavailable("down")
    outage.event_id = "e-1"
    rejection = Event({"id": "1", "type": "order.rejected", "data": {"reason": "over_limit"}})
    special = {
        type(error): error for error in (outage, NoAnswer("e-1", 30, "Wait again."), Rejected(rejection))
    }
    kinds = [exported for exported in vars(holdfast_client).values() if isinstance(exported, type)]
    for error in (special.get(kind) or kind("why") for kind in kinds if issubclass(kind, HoldfastError)):
        copy = pickle.loads(pickle.dumps(error))  # noqa: S301 - our own bytes
        assert (type(copy), str(copy), vars(copy)) == (type(error), str(error), vars(error))


def test_answer_to_names_the_request_for_accepted_but_not_settled_refunds():
    def answer_to(type_, **data):
        return Event({"id": "1", "type": type_, "data": data}).answer_to

    assert answer_to("refund.accepted", event_id="first") == "first"
    assert answer_to("refund.accepted", event_id="first", asked_again_by="retry") == "retry"
    assert answer_to("refund.settled", event_id="first") is None


def test_a_creditor_reference_has_the_check_digits_of_iso_11649():
    assert creditor_reference("5390", "07547034") == "RF18539007547034"
    assert creditor_reference("acme", 100001) == "RF61ACME100001"


@pytest.mark.parametrize("parts", [("AC-ME", 1), ("", 1), ("ACME", -1), ("ACME", True), ("ACME", 10**17)])
def test_creditor_reference_refuses_an_invalid_prefix_or_order_number(parts):
    with pytest.raises(ValueError, match=r"prefix|order_number"):
        creditor_reference(*parts)


_CANARY = "Zq7Zq7Zq7"


def _printed(raised):
    return "".join(traceback.format_exception(raised.value))


@pytest.mark.parametrize(
    "secret",
    [
        f"{_CANARY}{'A' * 34}=",
        f"/{_CANARY}{'A' * 33}",
        f"{'A' * 33}/{_CANARY}",
        f"whsec_{_CANARY * 4}",
        f"hf_acme_{_CANARY}{'A' * 34}\n",
        f"amqp://shop:{_CANARY}@mq.invalid",
        json.dumps({"signing_key": _CANARY, "keys": "x" * 5000}),
    ],
    ids=range(7),
)
def test_error_does_not_reveal_a_secret_passed_as_a_file_path(secret, options):
    for given in secret, Path(secret):
        for option, advice in ("key", r"SigningKey\(text\)"), ("holdfast_keys", "keys public"):
            with pytest.raises(BadKey, match=advice) as raised:
                Publisher("amqp://unused.invalid", **options | {option: given})
            assert _CANARY not in _printed(raised)
        with pytest.raises(BadKey, match="shop create") as raised:
            Publisher.from_file(given)
        assert _CANARY not in _printed(raised)


@pytest.mark.parametrize("password", ["{}/x", "{}#x", "1?{}", "x@{}/x", "[{}]", "{}\u2100/"])
def test_url_with_an_unescaped_password_is_refused_without_showing_the_password(password, options):
    address = f"shop:{password.format(_CANARY)}@unused.invalid:port/"
    for broker, api in (f"amqp://{address}", None), ("amqp://unused.invalid", f"https://{address}"):
        with pytest.raises(ValueError, match="percent-encode") as raised:
            Publisher(broker, api_url=api, **options)
        assert _CANARY not in _printed(raised)
