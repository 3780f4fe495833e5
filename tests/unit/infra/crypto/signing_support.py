"""One message, signed under both schemes, and helpers that verify it."""

from datetime import UTC, datetime
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from infra.crypto.signatures import (
    Scheme,
    SignatureRefused,
    VerifiedSignature,
    VerifyingKey,
    sign_v1,
    sign_v1a,
    verify,
)

NOW = datetime(2026, 11, 23, 8, 0, tzinfo=UTC)
SIGNED_AT = int(NOW.timestamp())
BODY = b'{"specversion":"1.0","id":"e-1","type":"order.paid","data":{"amount":1250}}'
PRIVATE = Ed25519PrivateKey.from_private_bytes(bytes(range(32)))
SECRET = bytes(range(100, 132))
ORDERS = frozenset({"orders"})
V1A_KEY = VerifyingKey(
    key_id="v1a-key",
    scheme=Scheme.ED25519,
    scopes=ORDERS,
    material=PRIVATE.public_key().public_bytes_raw(),
)
V1_KEY = VerifyingKey(key_id="v1-key", scheme=Scheme.HMAC_SHA256, scopes=ORDERS, material=SECRET)
V1A_HEADERS = sign_v1a(PRIVATE, "e-1", SIGNED_AT, BODY)
V1_HEADERS = sign_v1(SECRET, "e-1", SIGNED_AT, BODY)
BOTH = pytest.mark.parametrize(
    ("key", "signed"), [(V1A_KEY, V1A_HEADERS), (V1_KEY, V1_HEADERS)], ids=["v1a", "v1"]
)


def check(
    headers: Any,
    *keys: VerifyingKey,
    body: bytes = BODY,
    now: datetime = NOW,
    scope: str | None = "orders",
    first_key: str | None = None,
) -> VerifiedSignature:
    return verify(
        body=body,
        headers=headers,
        keys=keys,
        now=now,
        max_age_s=3600,
        max_ahead_s=300,
        scopes=scope and (scope,),
        first_key=first_key,
    )


def refusal(headers: Any, *keys: VerifyingKey, **others: Any) -> SignatureRefused:
    with pytest.raises(SignatureRefused) as caught:
        check(headers, *keys, **others)
    return caught.value
