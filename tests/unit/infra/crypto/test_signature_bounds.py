"""A message costs a bounded number of checks, however many signatures and keys there are."""

import base64
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import permutations

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from nacl.signing import SigningKey, VerifyKey

from infra.crypto.signatures import MAX_CHECKS, Scheme, Signer, VerifyingKey, is_signed
from schemas.envelope import SIGNATURE_HEADER
from tests.unit.infra.crypto.signing_support import (
    BODY,
    NOW,
    ORDERS,
    V1_HEADERS,
    V1A_HEADERS,
    V1A_KEY,
    check,
    refusal,
)


def test_at_most_ten_signatures_of_a_header_are_checked(monkeypatch: pytest.MonkeyPatch) -> None:
    tried = []
    real = SigningKey.generate().verify_key

    class Counting:
        def verify(self, data: bytes, signature: bytes) -> None:
            tried.append(signature)
            real.verify(data, signature)

    monkeypatch.setattr("infra.crypto.signatures._public_key", lambda _: Counting())
    parts = (base64.b64encode(bytes([i]) * 64).decode() for i in range(40))
    refusal({**V1A_HEADERS, SIGNATURE_HEADER: " ".join(f"v1a,{part}" for part in parts)}, V1A_KEY)
    assert 0 < len(tried) <= 10


EIGHT = [Ed25519PrivateKey.from_private_bytes(bytes([number]) * 32) for number in range(1, 9)]
EIGHT_KEYS = [
    VerifyingKey(f"key-{number}", Scheme.ED25519, ORDERS, private.public_key().public_bytes_raw())
    for number, private in enumerate(EIGHT)
]


@contextmanager
def counted_checks(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[bytes]]:
    checked: list[bytes] = []

    def count(key: bytes, signature: bytes, signed: bytes) -> bool:
        checked.append(key)
        return is_signed(key, signature, signed)

    with monkeypatch.context() as patched:
        patched.setattr("infra.crypto.signatures.is_signed", count)
        yield checked


def signed_by(*privates: Ed25519PrivateKey) -> dict[str, str]:
    return Signer(privates).headers("e-1", BODY, NOW)


def test_ten_forged_signatures_against_eight_keys_are_refused_after_sixteen_checks(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    strangers = [Ed25519PrivateKey.generate() for _ in range(10)]
    with counted_checks(monkeypatch) as checked:
        refusal(signed_by(*strangers), *EIGHT_KEYS)
    assert len(checked) == MAX_CHECKS == 16


def test_two_signatures_by_any_of_eight_keys_verify_within_the_check_limit(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The limit also holds if one signer is unknown, and whichever key is tried first."""
    stranger = Ed25519PrivateKey.generate()
    for first_key in (None, "key-0", "key-5", "gone"):
        for signers in [*permutations(EIGHT, 2), *((stranger, private) for private in EIGHT)]:
            with counted_checks(monkeypatch) as checked:
                check(signed_by(*signers), *EIGHT_KEYS, first_key=first_key)
            assert len(checked) <= MAX_CHECKS


def test_last_matching_key_is_tried_first_against_all_ten_signatures(monkeypatch: pytest.MonkeyPatch) -> None:
    strangers = [Ed25519PrivateKey.generate() for _ in range(9)]
    with counted_checks(monkeypatch) as checked:
        verified = check(signed_by(*strangers, EIGHT[7]), *EIGHT_KEYS, first_key="key-7")
    assert verified.key.key_id == "key-7"
    assert checked == [EIGHT_KEYS[7].material] * 10


def test_valid_second_signature_is_accepted_with_eight_keys_mixing_hmac_and_ed25519(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """
    The number of signature verifications per message is capped, for HMAC and Ed25519 keys
    together. The cap must be high enough to try the second signature against the last key.
    """
    stranger = Ed25519PrivateKey.generate()
    for hmacs in range(8):
        secrets = [
            VerifyingKey(f"s-{i}", Scheme.HMAC_SHA256, ORDERS, bytes([i + 1]) * 32) for i in range(hmacs)
        ]
        headers = signed_by(stranger, EIGHT[7])
        headers[SIGNATURE_HEADER] += " " + V1_HEADERS[SIGNATURE_HEADER]
        assert check(headers, *EIGHT_KEYS[hmacs:], *secrets).key.key_id == "key-7"


def test_verification_stops_at_the_first_matching_key(monkeypatch: pytest.MonkeyPatch) -> None:
    asked = []
    real = VerifyKey(V1A_KEY.material)

    def load(material: bytes) -> object:
        asked.append(material)
        return real

    monkeypatch.setattr("infra.crypto.signatures._public_key", load)
    other = VerifyingKey(key_id="o", scheme=Scheme.ED25519, scopes=ORDERS, material=b"other")
    check(V1A_HEADERS, V1A_KEY, other)
    assert asked == [V1A_KEY.material]
