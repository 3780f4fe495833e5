"""Key material is validated on reading, is never shown, and fails safely when damaged."""

import base64

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from hypothesis import given
from hypothesis import strategies as st

from infra.crypto.signatures import (
    InvalidKey,
    Scheme,
    VerifyingKey,
    parse_ed25519_public,
    parse_hmac_secret,
)
from schemas.envelope import SIGNATURE_HEADER
from tests.unit.infra.crypto.signing_support import (
    ORDERS,
    SECRET,
    V1_KEY,
    V1A_HEADERS,
    V1A_KEY,
    check,
    refusal,
)

# The eight points of low order in all their encodings, canonical or not (as libsodium lists them).
LOW_ORDER = [bytes.fromhex(start + "00" * 30 + end) for start in ("00", "01") for end in ("00", "80")] + [
    bytes.fromhex(y + end)
    for y in (
        "26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc",
        "c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac03",
        "ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff",
        "edffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff",
        "eeffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff",
    )
    for end in (("05", "85") if y.startswith("26") else ("7a", "fa") if y.startswith("c7") else ("7f", "ff"))
]


def test_key_material_is_never_shown() -> None:
    assert "material" not in repr(V1_KEY)
    assert repr(SECRET) not in repr(V1_KEY)


@pytest.mark.parametrize("raw", LOW_ORDER, ids=bytes.hex)
def test_low_order_public_key_is_refused(raw: bytes) -> None:
    with pytest.raises(InvalidKey):
        parse_ed25519_public(base64.b64encode(raw).decode())


def test_stored_low_order_public_key_does_not_verify_a_forged_signature() -> None:
    """
    If the public key is the curve's neutral point, the signature (neutral point, 0) satisfies the
    Ed25519 equation for every message.
    """
    neutral = b"\x01" + bytes(31)
    forged = f"v1a,{base64.b64encode(neutral + bytes(32)).decode()}"
    key = VerifyingKey(key_id="low", scheme=Scheme.ED25519, scopes=ORDERS, material=neutral)
    refusal({**V1A_HEADERS, SIGNATURE_HEADER: forged}, key)


@pytest.mark.parametrize("material", [b"", b"\x02" + bytes(31), bytes(31), bytes(33), b"\xff" * 32])
def test_damaged_key_verifies_nothing_and_other_keys_still_work(material: bytes) -> None:
    key = VerifyingKey(key_id="bad", scheme=Scheme.ED25519, scopes=ORDERS, material=material)
    refusal(V1A_HEADERS, key)
    assert check(V1A_HEADERS, key, V1A_KEY).key is V1A_KEY


@pytest.mark.parametrize(
    "text",
    [
        "",
        "not base64!",
        base64.b64encode(bytes(31)).decode(),
        base64.b64encode(bytes(33)).decode(),
        base64.b64encode(b"\x02" + bytes(31)).decode(),
        base64.b64encode(b"\xff" * 32).decode(),
        base64.b64encode(V1A_KEY.material).decode().rstrip("="),
        base64.urlsafe_b64encode(b"\xfb" * 32).decode(),
        "ключ",
    ],
)
def test_malformed_public_key_is_refused(text: str) -> None:
    with pytest.raises(InvalidKey):
        parse_ed25519_public(text)


@given(st.binary(min_size=32, max_size=32))
def test_every_real_public_key_is_accepted(seed: bytes) -> None:
    raw = Ed25519PrivateKey.from_private_bytes(seed).public_key().public_bytes_raw()
    assert parse_ed25519_public(f" {base64.b64encode(raw).decode()}\n") == raw


@given(st.binary(max_size=40))
def test_public_key_check_accepts_only_32_bytes_and_raises_no_unexpected_error(raw: bytes) -> None:
    try:
        parse_ed25519_public(base64.b64encode(raw).decode())
    except InvalidKey:
        return
    assert len(raw) == 32


@pytest.mark.parametrize("size", [24, 32, 64])
def test_an_hmac_secret_of_a_proper_size_is_read(size: int) -> None:
    raw = bytes(range(1, size + 1))
    assert parse_hmac_secret(f"whsec_{base64.b64encode(raw).decode()}\n") == raw


@pytest.mark.parametrize(
    "text",
    [
        "",
        "whsec_",
        "whsec_SECRET!",
        base64.b64encode(SECRET).decode(),
        "WHSEC_" + base64.b64encode(SECRET).decode(),
        "whsec_" + base64.b64encode(SECRET[:23]).decode(),
        "whsec_" + base64.b64encode(SECRET * 3).decode(),
        "whsec_" + base64.b64encode(bytes(32)).decode(),
        "whsec_" + base64.b64encode(SECRET).decode().rstrip("="),
        "whsec_" + base64.b64encode(SECRET).decode() + "\x00",
    ],
)
def test_malformed_hmac_secret_is_refused_and_not_echoed(text: str) -> None:
    with pytest.raises(InvalidKey) as caught:
        parse_hmac_secret(text)
    message = str(caught.value)
    assert "SECRET" not in message
    assert base64.b64encode(SECRET).decode()[:12] not in message
