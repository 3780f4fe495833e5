"""A message is accepted only with a recent signature of exactly its bytes by a key of its sender."""

import base64
import json
from datetime import UTC, datetime, timedelta
from decimal import Decimal

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from hypothesis import given
from hypothesis import strategies as st
from standardwebhooks import Webhook

from infra.crypto.own_keys import KeyUse, decode_base64url, generate_own_key
from infra.crypto.signatures import (
    InvalidKey,
    Scheme,
    SignatureRefused,
    Signer,
    VerifiedSignature,
    VerifyingKey,
    parse_ed25519_public,
    parse_hmac_secret,
    sign_v1,
    sign_v1a,
)
from schemas.envelope import ID_HEADER, SIGNATURE_HEADER, TIMESTAMP_HEADER
from schemas.reasons import QuarantineReason
from tests.unit.infra.crypto.signing_support import (
    BODY,
    BOTH,
    NOW,
    ORDERS,
    SECRET,
    SIGNED_AT,
    V1_HEADERS,
    V1_KEY,
    V1A_HEADERS,
    V1A_KEY,
    check,
    refusal,
)


@BOTH
def test_a_signed_message_is_attributed_to_its_key(key: VerifyingKey, signed: dict[str, str]) -> None:
    assert check(signed, key) == VerifiedSignature(key, "e-1", SIGNED_AT, signed["webhook-signature"])


@BOTH
def test_flipping_any_body_bit_invalidates_the_signature(key: VerifyingKey, signed: dict[str, str]) -> None:
    for position in range(len(BODY)):
        for bit in range(8):
            changed = bytearray(BODY)
            changed[position] ^= 1 << bit
            assert refusal(signed, key, body=bytes(changed)).reason is QuarantineReason.BAD_SIGNATURE


@BOTH
def test_flipping_any_header_bit_invalidates_the_signature(key: VerifyingKey, signed: dict[str, str]) -> None:
    """The flipped bits include base64's unused trailing bits, so a signature has only one valid encoding."""
    for name, value in signed.items():
        for position in range(len(value)):
            for bit in range(8):
                changed = bytearray(value.encode())
                changed[position] ^= 1 << bit
                refusal({**signed, name: bytes(changed)}, key)


@BOTH
@pytest.mark.parametrize("body", [b"", BODY[:-1], BODY + b"\n", b" " + BODY])
def test_truncated_or_extended_body_is_refused(
    key: VerifyingKey, signed: dict[str, str], body: bytes
) -> None:
    refusal(signed, key, body=body)


def test_rfc_8032_test_vector_is_reproduced_and_verified() -> None:
    """
    The vector is TEST 2 of section 7.1. Its message is a single byte, so the test also signs and
    verifies a Holdfast message with the same key.
    """
    private = Ed25519PrivateKey.from_private_bytes(
        bytes.fromhex("4ccd089b28ff96da9db6c346ec114e0f5b8a319f35aba624da8cf6ed4fb8a6fb")
    )
    public = bytes.fromhex("3d4017c3e843895a92b70aa74d1b7ebc9c982ccf2ec4968cc0cd55f12af4660c")
    assert parse_ed25519_public(base64.b64encode(public).decode()) == public
    assert private.public_key().public_bytes_raw() == public
    assert private.sign(b"\x72").hex() == (
        "92a009a9f0d4cab8720e820b5f642540a2b27b5416503f8fb3762223ebdb69da"
        "085ac1e43e15996e458f3613d0f11d8c387b2eaeb4302aeeb00d291612bb0c00"
    )
    key = VerifyingKey(key_id="rfc", scheme=Scheme.ED25519, scopes=ORDERS, material=public)
    assert check(sign_v1a(private, "e-1", SIGNED_AT, BODY), key).key is key


def test_malleated_ed25519_signature_is_refused() -> None:
    """With the group order L added, the scalar S + L also satisfies the equation. RFC 8032 forbids it."""
    order = 2**252 + 27742317777372353535851937790883648493
    raw = base64.b64decode(V1A_HEADERS[SIGNATURE_HEADER].removeprefix("v1a,"))
    raised = raw[:32] + (int.from_bytes(raw[32:], "little") + order).to_bytes(32, "little")
    forged = f"v1a,{base64.b64encode(raised).decode()}"
    refusal({**V1A_HEADERS, SIGNATURE_HEADER: forged}, V1A_KEY)


def test_signature_by_the_standardwebhooks_library_is_accepted() -> None:
    text = BODY.decode()
    signature = Webhook(SECRET).sign("e-1", NOW, text)
    headers = {ID_HEADER: "e-1", TIMESTAMP_HEADER: str(SIGNED_AT), SIGNATURE_HEADER: signature}
    assert check(headers, V1_KEY).webhook_id == "e-1"


def test_standardwebhooks_library_accepts_our_signature() -> None:
    """The library allows five minutes from the real clock, so this signs with the current time."""
    secret = "whsec_" + base64.b64encode(SECRET).decode()
    headers = sign_v1(parse_hmac_secret(secret), "e-1", int(datetime.now(UTC).timestamp()), BODY)
    assert Webhook(secret).verify(BODY, headers) == json.loads(BODY)


def test_our_own_events_verify_with_the_published_key_alone() -> None:
    pair = generate_own_key(KeyUse.SIGN)
    headers = Signer.from_jwks([pair.private_jwk]).headers("e-9", BODY, NOW)
    public = decode_base64url(pair.public_jwk["x"])
    key = VerifyingKey(key_id="own", scheme=Scheme.ED25519, scopes=frozenset(), material=public)
    assert check(headers, key, scope=None).timestamp == SIGNED_AT


def test_only_an_ed25519_key_signs_our_events() -> None:
    with pytest.raises(InvalidKey):
        Signer.from_jwks([generate_own_key(KeyUse.SEAL).private_jwk])


@pytest.mark.parametrize("spaces", [" ", "  "])
def test_one_valid_signature_among_others_is_enough(spaces: str) -> None:
    others = ["v1a," + "A" * 86 + "==", *["v2,whatever"] * 20, *["v1,AAAA"] * 20, "v1a,", ",", "nonsense"]
    header = spaces.join([*others, V1A_HEADERS[SIGNATURE_HEADER]])
    assert check({**V1A_HEADERS, SIGNATURE_HEADER: header}, V1_KEY, V1A_KEY).key is V1A_KEY


def test_signature_by_the_old_or_the_new_key_is_accepted_during_rotation() -> None:
    other = Ed25519PrivateKey.generate()
    new = VerifyingKey(
        key_id="new",
        scheme=Scheme.ED25519,
        scopes=ORDERS,
        material=other.public_key().public_bytes_raw(),
    )
    assert check(V1A_HEADERS, new, V1A_KEY).key is V1A_KEY
    assert check(sign_v1a(other, "e-1", SIGNED_AT, BODY), new, V1A_KEY).key is new


@pytest.mark.parametrize(
    "header",
    [
        "v2," + V1A_HEADERS[SIGNATURE_HEADER].removeprefix("v1a,"),
        "V1A," + V1A_HEADERS[SIGNATURE_HEADER].removeprefix("v1a,"),
        V1A_HEADERS[SIGNATURE_HEADER].removeprefix("v1a,"),
        V1A_HEADERS[SIGNATURE_HEADER].replace(",", ", "),
        V1A_HEADERS[SIGNATURE_HEADER].rstrip("="),
        V1A_HEADERS[SIGNATURE_HEADER] + "=",
        V1A_HEADERS[SIGNATURE_HEADER].replace("v1a,", "v1a,\n"),
        "v1a," + "A" * 88,
        "v1a,!!!!",
        "v1a,é",
        "v1a,",
        ",",
        " ",
    ],
)
def test_malformed_signature_is_refused(header: str) -> None:
    assert (
        refusal({**V1A_HEADERS, SIGNATURE_HEADER: header}, V1A_KEY).reason is QuarantineReason.BAD_SIGNATURE
    )


def test_hmac_signature_made_with_the_public_key_as_secret_is_refused() -> None:
    """This is the algorithm confusion attack: anyone can compute an HMAC with a public key."""
    headers = sign_v1(V1A_KEY.material, "e-1", SIGNED_AT, BODY)
    refusal(headers, V1A_KEY)
    relabelled = headers[SIGNATURE_HEADER].replace("v1,", "v1a,")
    refusal({**headers, SIGNATURE_HEADER: relabelled}, V1A_KEY)


def test_signature_is_refused_without_an_active_key() -> None:
    assert refusal(V1A_HEADERS).reason is QuarantineReason.BAD_SIGNATURE


def test_signature_is_refused_under_another_senders_key() -> None:
    other = VerifyingKey(
        key_id="other",
        scheme=Scheme.ED25519,
        scopes=ORDERS,
        material=Ed25519PrivateKey.generate().public_key().public_bytes_raw(),
    )
    refusal(V1A_HEADERS, other)


def test_signature_by_a_key_without_the_scope_is_refused() -> None:
    assert refusal(V1A_HEADERS, V1A_KEY, scope="sellers").reason is QuarantineReason.WRONG_SCOPE


def test_doubly_signed_message_is_accepted_if_one_key_has_the_required_scope() -> None:
    sellers = VerifyingKey(
        key_id="s", scheme=Scheme.HMAC_SHA256, scopes=frozenset({"sellers"}), material=SECRET
    )
    header = f"{V1A_HEADERS[SIGNATURE_HEADER]} {V1_HEADERS[SIGNATURE_HEADER]}"
    assert check({**V1A_HEADERS, SIGNATURE_HEADER: header}, V1A_KEY, sellers, scope="sellers").key is sellers


def test_key_with_two_scopes_verifies_for_each() -> None:
    both = VerifyingKey(
        key_id="b", scheme=Scheme.HMAC_SHA256, scopes=frozenset({"orders", "sellers"}), material=SECRET
    )
    assert check(V1_HEADERS, both, scope="orders").key is both
    assert check(V1_HEADERS, both, scope="sellers").key is both


@pytest.mark.parametrize("seconds", [-300, 0, 3600])
def test_a_timestamp_at_the_edge_of_the_window_is_accepted(seconds: int) -> None:
    check(V1A_HEADERS, V1A_KEY, now=NOW + timedelta(seconds=seconds))


@pytest.mark.parametrize("seconds", [-300.001, 3600.001, 10**9, -(10**9)])
def test_a_timestamp_outside_the_window_is_stale(seconds: float) -> None:
    refused = refusal(V1A_HEADERS, V1A_KEY, now=NOW + timedelta(seconds=seconds))
    assert refused.reason is QuarantineReason.STALE_TIMESTAMP
    assert "the sender's clock" in refused.detail


@pytest.mark.parametrize(
    "timestamp",
    [
        "",
        " ",
        "-1",
        "+1",
        "1.0",
        "1e9",
        "0x10",
        "1_000",
        "٣",
        "²",
        f" {SIGNED_AT}",
        f"{SIGNED_AT}\n",
        "9" * 13,
        b"\xff",
        True,
        False,
        -1,
        10**18,
        1.5,
        Decimal(SIGNED_AT),
        None,
        [],
        {},
        NOW,
    ],
    ids=repr,
)
def test_a_timestamp_that_is_not_unix_seconds_is_refused(timestamp: object) -> None:
    refusal({**V1A_HEADERS, TIMESTAMP_HEADER: timestamp}, V1A_KEY)


def test_headers_may_come_as_bytes_and_the_timestamp_as_a_number() -> None:
    """AMQP clients in other languages may send the signature headers with these types."""
    check({**V1A_HEADERS, TIMESTAMP_HEADER: SIGNED_AT}, V1A_KEY)
    check({name: value.encode() for name, value in V1A_HEADERS.items()}, V1A_KEY)


@pytest.mark.parametrize("name", list(V1A_HEADERS))
def test_missing_header_is_refused_and_named_in_the_error(name: str) -> None:
    headers = {key: value for key, value in V1A_HEADERS.items() if key != name}
    refused = refusal(headers, V1A_KEY)
    assert refused.reason is QuarantineReason.BAD_SIGNATURE
    assert name in refused.detail


AMQP_VALUES = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(2**63), 2**63 - 1)
    | st.floats()
    | st.decimals()
    | st.text(max_size=40)
    | st.binary(max_size=40)
    | st.datetimes(),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=5), inner, max_size=3),
    max_leaves=6,
)


@given(name=st.sampled_from(list(V1A_HEADERS)), value=AMQP_VALUES)
def test_arbitrary_header_value_is_refused_without_another_exception(name: str, value: object) -> None:
    with pytest.raises(SignatureRefused):
        check({**V1A_HEADERS, name: value}, V1A_KEY, V1_KEY)


@pytest.mark.parametrize("name", list(V1A_HEADERS))
def test_huge_header_is_refused_and_not_echoed(name: str) -> None:
    refused = refusal({**V1A_HEADERS, name: "x" * 1_000_000}, V1A_KEY)
    assert len(str(refused)) < 200


@BOTH
@pytest.mark.parametrize("order", [1, -1])
def test_sender_with_hmac_and_ed25519_keys_may_sign_with_either(
    key: VerifyingKey, signed: dict[str, str], order: int
) -> None:
    assert check(signed, *[V1_KEY, V1A_KEY][::order]).key is key
    both = {**signed, SIGNATURE_HEADER: f"{V1A_HEADERS[SIGNATURE_HEADER]} {V1_HEADERS[SIGNATURE_HEADER]}"}
    assert check(both, *[V1_KEY, V1A_KEY][::order]).key in {V1_KEY, V1A_KEY}
