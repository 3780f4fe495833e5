"""A signature is valid only for its own text, passkey and origin. No malformed response raises an error."""

import os

import pytest
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ed25519, padding, rsa
from fido2.utils import websafe_decode
from pydantic import HttpUrl

from infra.crypto.webauthn import RelyingParty
from schemas.fields import MAX_PASSKEY_LENGTH
from tests.workflow_support.passkeys import ORIGIN, Device, join_parts

PAGE = RelyingParty(HttpUrl(ORIGIN))
ELSEWHERE = [
    {"origin": "https://evil.payouts.example.com"},
    {"origin": "https://example.com"},
    {"origin": f"{ORIGIN}:8443"},
    {"origin": "http://payouts.example.com"},
    {"crossOrigin": True},
    {"topOrigin": "https://shop.example.org"},
    {"type": "payment.get"},
    {"flags": 0},
]


def registered(device, page=PAGE):
    return page.read_registration(device.register("e-1"), event_id="e-1")


def an_rsa_device():
    device = Device()
    key = rsa.generate_private_key(65537, 2048)
    device.cose_key = lambda: {
        1: 3,
        3: -257,
        -1: key.public_key().public_numbers().n.to_bytes(256),
        -2: b"\1\0\1",
    }
    device.sign_bytes = lambda message: key.sign(message, padding.PKCS1v15(), hashes.SHA256())
    return device


def an_ed25519_device():
    device = Device()
    key = ed25519.Ed25519PrivateKey.generate()
    device.cose_key = lambda: {1: 1, 3: -8, -1: 6, -2: key.public_key().public_bytes_raw()}
    device.sign_bytes = key.sign
    return device


@pytest.mark.parametrize("make", [Device, an_rsa_device, an_ed25519_device])
def test_passkey_signature_is_refused_for_another_text_or_another_key(make):
    device = make()
    passkey = registered(device)
    assert PAGE.is_signed("text", device.sign("text"), passkey)
    assert not PAGE.is_signed("text", device.sign("another text"), passkey)
    assert not PAGE.is_signed("text", make().sign("text"), passkey)


@pytest.mark.parametrize("change", ELSEWHERE, ids=str)
def test_response_from_another_origin_or_without_user_presence_is_refused(change):
    device = Device()
    assert PAGE.read_registration(device.register("e-1", **change), event_id="e-1") is None
    assert not PAGE.is_signed("text", device.sign("text", **change), registered(device))


def test_registration_for_another_event_or_host_is_refused():
    device = Device()
    assert PAGE.read_registration(device.register("e-2"), event_id="e-1") is None
    device.host = "example.com"
    assert registered(device) is None


@pytest.mark.parametrize(
    ("setting", "in_browsers"),
    [
        ("https://Payouts.Example.com:443", ORIGIN),
        ("http://localhost:8490/", "http://localhost:8490"),
        ("https://bücher.example", "https://xn--bcher-kva.example"),
    ],
)
def test_configured_url_is_normalized_to_the_browsers_origin(setting, in_browsers):
    assert registered(Device(in_browsers), RelyingParty(HttpUrl(setting)))


def test_registration_accepts_1023_byte_credential_ids_and_refuses_sha_1_keys():
    device = Device()
    device.credential_id = os.urandom(1023)
    device.cose_key = lambda: {1: 3, 3: -257, -1: os.urandom(512), -2: b"\1\0\1"}
    assert registered(device)
    assert len(device.register("e-1")) < MAX_PASSKEY_LENGTH
    device.cose_key = lambda: {1: 3, 3: -65535, -1: os.urandom(512), -2: b"\1\0\1"}
    assert registered(device) is None


def malformed(token):
    yield from ("", ".", "..", "...", "A.A", "A.A.A", f"{token}.AA")
    parts = [websafe_decode(part) for part in token.split(".")]
    # Besides JSON of other types: deep nesting, and a CBOR array that claims 2**63 items.
    junk = [b"[]", b"null", b"[" * 3_000, b"\x81" * 3_000, b"\x9b\x7f" + b"\xff" * 7]
    for place, part in enumerate(parts):
        for other in [*junk, *(part[:length] for length in range(len(part)))]:
            yield join_parts(*parts[:place], other, *parts[place + 1 :])


def test_malformed_responses_are_refused():
    device = Device()
    passkey = registered(device)
    assert not any(
        PAGE.read_registration(response, event_id="e-1") for response in malformed(device.register("e-1"))
    )
    assert not any(PAGE.is_signed("text", response, passkey) for response in malformed(device.sign("text")))
