"""
Standard Webhooks signatures over AMQP: `v1a` (Ed25519) and `v1` (HMAC-SHA256).

The signed content is `{webhook-id}.{webhook-timestamp}.{raw body}`; see https://www.standardwebhooks.com/.
"""

import base64
import binascii
import hmac
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from enum import StrEnum
from functools import lru_cache
from itertools import islice
from typing import Final

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from msgspec import Struct
from nacl.bindings import crypto_core_ed25519_is_valid_point, crypto_sign_PUBLICKEYBYTES
from nacl.exceptions import BadSignatureError
from nacl.signing import VerifyKey

from schemas.envelope import ID_HEADER, SIGNATURE_HEADER, TIMESTAMP_HEADER
from schemas.reasons import QuarantineReason

_HEADERS: Final = (ID_HEADER, TIMESTAMP_HEADER, SIGNATURE_HEADER)

_SECRET_PREFIX = "whsec_"  # noqa: S105 - the standard's prefix, not a secret
# Standard Webhooks, 'Symmetric keys'.
_MIN_SECRET_BYTES = 24
_MAX_SECRET_BYTES = 64
_MAX_SIGNATURES = 10
# Enough to try two signatures against each of a sender's eight keys.
MAX_CHECKS: Final = 16
_MAX_HEADER_CHARACTERS = 4096
_MAX_TIMESTAMP_DIGITS = 12


class InvalidKey(ValueError):
    """Unusable key material; the message never includes it."""


class SignatureRefused(Exception):
    """
    A message is not authentic; it goes to quarantine with this reason.

    `signed` is True if the sender's signature is valid and the message is refused for another reason.
    """

    def __init__(self, reason: QuarantineReason, detail: str, *, signed: bool = False) -> None:
        super().__init__(f"{reason}: {detail}")
        self.reason = reason
        self.detail = detail
        self.signed = signed


class Scheme(StrEnum):
    ED25519 = "v1a"
    HMAC_SHA256 = "v1"


# Only values of the right length count towards the limit on signatures tried.
_SIGNATURE_BYTES: Final = {Scheme.ED25519: 64, Scheme.HMAC_SHA256: 32}
_SCHEMES: Final = {scheme.value: scheme for scheme in Scheme}


@dataclass(frozen=True, slots=True)
class VerifyingKey:
    """One key of a sender; `material` is the raw public key or the raw secret and is never shown."""

    key_id: str
    scheme: Scheme
    scopes: frozenset[str]
    material: bytes
    # The scheme prefix of this key's signatures in the header.
    mark: str = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "mark", f"{self.scheme},")

    def __repr__(self) -> str:
        return f"VerifyingKey({self.key_id}, {self.scheme}, {sorted(self.scopes)})"


class VerifiedSignature(Struct, frozen=True, gc=False):
    """A valid signature; `header` is the signature header as received."""

    key: VerifyingKey
    webhook_id: str
    timestamp: int
    header: str


def parse_ed25519_public(text: str) -> bytes:
    """
    Read a raw Ed25519 public key in standard base64.

    Raises:
        InvalidKey: no base64, not 32 bytes, no point, not its canonical encoding, or of low order.
    """
    raw = _decode(text.strip())
    if raw is None:
        raise InvalidKey("the Ed25519 public key is not standard base64")
    if len(raw) != crypto_sign_PUBLICKEYBYTES:
        raise InvalidKey(f"an Ed25519 public key has {crypto_sign_PUBLICKEYBYTES} bytes, this has {len(raw)}")
    if _public_key(raw) is None:
        raise InvalidKey("the bytes are no Ed25519 public key, or one for which anybody could sign")
    return raw


def parse_hmac_secret(text: str) -> bytes:
    """
    Read a secret of the form `whsec_<base64>`.

    Raises:
        InvalidKey: the secret is malformed, is not 24 to 64 bytes long, or is all zeros.
    """
    text = text.strip()
    if not text.startswith(_SECRET_PREFIX):
        raise InvalidKey(f"an HMAC secret starts with {_SECRET_PREFIX}")
    raw = _decode(text.removeprefix(_SECRET_PREFIX))
    if raw is None:
        raise InvalidKey(f"what follows {_SECRET_PREFIX} is not standard base64")
    if not _MIN_SECRET_BYTES <= len(raw) <= _MAX_SECRET_BYTES:
        raise InvalidKey(
            f"an HMAC secret has {_MIN_SECRET_BYTES} to {_MAX_SECRET_BYTES} bytes, not {len(raw)}"
        )
    if not any(raw):
        raise InvalidKey("the HMAC secret is all zeros")
    return raw


def verify(
    *,
    body: bytes,
    headers: Mapping[str, object],
    keys: Sequence[VerifyingKey],
    now: datetime,
    max_age_s: int,
    max_ahead_s: int,
    scopes: tuple[str, ...] | None,
    first_key: str | None = None,
) -> VerifiedSignature:
    """
    Verify a message's signatures; one valid signature by a key with any of `scopes` is enough.

    `first_key` is the id of the key to try first: the one that verified this sender's last message. At most
    `MAX_CHECKS` signatures are checked, however many keys and signatures there are.

    The signature is checked before the timestamp, so only a message that its sender really signed is reported
    as stale.

    Raises:
        SignatureRefused: with the reason for quarantine.
    """
    webhook_id, timestamp, signature = signature_headers(headers)
    if not (timestamp.isdecimal() and len(timestamp) <= _MAX_TIMESTAMP_DIGITS):
        raise SignatureRefused(QuarantineReason.BAD_SIGNATURE, f"{TIMESTAMP_HEADER} is not Unix seconds")
    signed = f"{webhook_id}.{timestamp}.".encode() + body
    # Stop at the first matching key that has the scope.
    right_key = wrong_key = None
    signatures = _Signatures(signature)
    for key in signatures.fitting(keys, signed, first_key):
        if scopes is None or not key.scopes.isdisjoint(scopes):
            right_key = key
            break
        wrong_key = key
    if right_key is None and wrong_key is None:
        raise SignatureRefused(
            QuarantineReason.BAD_SIGNATURE,
            "no signature matches an active key"
            if signatures.usable
            else f"{SIGNATURE_HEADER} holds no v1 or v1a",
        )
    unix_s = int(timestamp)
    age_s = now.timestamp() - unix_s
    if not -max_ahead_s <= age_s <= max_age_s:
        direction = "old" if age_s > 0 else "ahead"
        raise SignatureRefused(
            QuarantineReason.STALE_TIMESTAMP,
            f"{TIMESTAMP_HEADER} is {round(abs(age_s))} s {direction}; check the sender's clock",
            signed=True,
        )
    if right_key is None:
        raise SignatureRefused(QuarantineReason.WRONG_SCOPE, describe_missing(scopes or ()), signed=True)
    return VerifiedSignature(right_key, webhook_id, unix_s, signature)


def describe_missing(scopes: Sequence[str]) -> str:
    return f"the key lacks the scope {' or '.join(scopes)}"


class Signer:
    """Signs Holdfast's own events with every one of its Ed25519 keys, so that rotated keys overlap."""

    def __init__(self, private_keys: Sequence[Ed25519PrivateKey]) -> None:
        self._private_keys = tuple(private_keys)

    @classmethod
    def from_jwks(cls, private_jwks: Sequence[Mapping[str, str]]) -> Signer:
        """
        Build a signer from private Ed25519 JWKs; signatures are in the same order.

        Raises:
            InvalidKey: no key is given, or one is of an unsupported type.
        """
        if not private_jwks or any(jwk.get("crv") != "Ed25519" for jwk in private_jwks):
            raise InvalidKey("events are signed with an Ed25519 key")
        return cls([Ed25519PrivateKey.from_private_bytes(_private_bytes(jwk)) for jwk in private_jwks])

    def headers(self, message_id: str, body: bytes, now: datetime) -> dict[str, str]:
        """Return the three Standard Webhooks signature headers for a message that is published now."""
        timestamp = int(now.timestamp())
        headers, *others = [sign_v1a(key, message_id, timestamp, body) for key in self._private_keys]
        signatures = [headers[SIGNATURE_HEADER], *(other[SIGNATURE_HEADER] for other in others)]
        return headers | {SIGNATURE_HEADER: " ".join(signatures)}


def _private_bytes(private_jwk: Mapping[str, str]) -> bytes:
    return base64.urlsafe_b64decode(private_jwk["d"])


def sign_v1a(private_key: Ed25519PrivateKey, message_id: str, timestamp: int, body: bytes) -> dict[str, str]:
    """Sign with Ed25519; return the `webhook-id`, `webhook-timestamp` and `webhook-signature` headers."""
    signature = private_key.sign(_signed_content(message_id, timestamp, body))
    return _headers(message_id, timestamp, Scheme.ED25519, signature)


def sign_v1(secret: bytes, message_id: str, timestamp: int, body: bytes) -> dict[str, str]:
    """Sign with HMAC-SHA256; return the `webhook-id`, `webhook-timestamp` and `webhook-signature` headers."""
    signature = hmac.digest(secret, _signed_content(message_id, timestamp, body), "sha256")
    return _headers(message_id, timestamp, Scheme.HMAC_SHA256, signature)


def _signed_content(message_id: str, timestamp: int, body: bytes) -> bytes:
    return f"{message_id}.{timestamp}.".encode() + body


def _headers(message_id: str, timestamp: int, scheme: Scheme, signature: bytes) -> dict[str, str]:
    return {
        ID_HEADER: message_id,
        TIMESTAMP_HEADER: str(timestamp),
        SIGNATURE_HEADER: f"{scheme},{_encode(signature)}",
    }


def signature_headers(headers: Mapping[str, object]) -> list[str]:
    """
    Return the id, timestamp and signature headers, as the text that is verified.

    Raises:
        SignatureRefused: one is missing or is not text.
    """
    return [_text(headers, name) for name in _HEADERS]


def _text(headers: Mapping[str, object], name: str) -> str:
    """Read an untrusted header, which AMQP allows to be of any type."""
    value = headers.get(name)
    if not isinstance(value, str):
        if isinstance(value, bytes | bytearray):
            value = bytes(value).decode("latin-1")
        elif isinstance(value, int) and not isinstance(value, bool):
            # Many AMQP clients send a number as a number.
            value = str(value)
    if not isinstance(value, str) or not value:
        raise SignatureRefused(QuarantineReason.BAD_SIGNATURE, f"{name} is missing or is not text")
    if not (len(value) <= _MAX_HEADER_CHARACTERS and value.isascii() and value.isprintable()):
        raise SignatureRefused(QuarantineReason.BAD_SIGNATURE, f"{name} is too long or not printable")
    return value


class _Signatures:
    """The signatures in a `webhook-signature` header."""

    def __init__(self, header: str) -> None:
        self._header = header
        self.usable = self._parse()
        self._ed25519 = [raw for scheme, raw in self.usable if scheme is Scheme.ED25519]

    def _parse(self) -> list[tuple[Scheme, bytes]]:
        """Return the first signatures of known schemes; others are ignored."""
        found: list[tuple[Scheme, bytes]] = []
        for part in self._header.split():
            name, _, encoded = part.partition(",")
            scheme = _SCHEMES.get(name)
            if scheme is not None:
                raw = _decode(encoded)
                if raw is not None and len(raw) == _SIGNATURE_BYTES[scheme]:
                    found.append((scheme, raw))
                    if len(found) == _MAX_SIGNATURES:
                        break
        return found

    def fitting(
        self, keys: Sequence[VerifyingKey], signed: bytes, first_key: str | None
    ) -> Iterator[VerifyingKey]:
        """Yield the keys that verify a signature, `first_key` first; stop after `MAX_CHECKS` attempts."""
        for key, raw in islice(self._attempts(keys, first_key), MAX_CHECKS):
            is_hmac = key.scheme is Scheme.HMAC_SHA256
            if self._is_hmac(key, signed) if is_hmac else is_signed(key.material, raw, signed):
                yield key

    def _attempts(
        self, keys: Sequence[VerifyingKey], first_key: str | None
    ) -> Iterator[tuple[VerifyingKey, bytes]]:
        """
        Pair keys with signatures in the order in which they are checked.

        The first key with each signature; each HMAC key once, as one digest is compared with all; then the
        first signature with every other key, the second with every other key, and so on.
        """
        if len(keys) > 1 and first_key is not None:
            keys = sorted(keys, key=lambda key: key.key_id != first_key)
        others: list[VerifyingKey] = []
        for position, key in enumerate(keys):
            # Most senders have keys of both schemes and sign with one.
            if key.mark not in self._header:
                continue
            if key.scheme is Scheme.HMAC_SHA256:
                yield key, b""
            elif position == 0:
                yield from ((key, raw) for raw in self._ed25519)
            else:
                others.append(key)
        yield from ((key, raw) for raw in self._ed25519 for key in others)

    def _is_hmac(self, key: VerifyingKey, signed: bytes) -> bool:
        digest = hmac.digest(key.material, signed, "sha256")
        return any(
            scheme is Scheme.HMAC_SHA256 and hmac.compare_digest(digest, raw) for scheme, raw in self.usable
        )


def is_signed(raw_public_key: bytes, signature: bytes, signed: bytes) -> bool:
    """Return whether an Ed25519 signature of 64 bytes is valid."""
    public_key = _public_key(raw_public_key)
    if public_key is None:
        return False
    try:
        public_key.verify(signed, signature)
    except BadSignatureError:
        return False
    return True


@lru_cache(maxsize=16_384)
def _public_key(raw: bytes) -> VerifyKey | None:
    """Load a key for libsodium, which verifies in half of OpenSSL's time; None if the key is unusable."""
    # For a point of low order, anybody can make signatures that verify.
    is_valid = len(raw) == crypto_sign_PUBLICKEYBYTES and crypto_core_ed25519_is_valid_point(raw)
    return VerifyKey(raw) if is_valid else None


def _decode(text: str) -> bytes | None:
    """Decode canonical base64 only: unused bits must be zero, or a changed byte might pass."""
    try:
        raw = binascii.a2b_base64(text, strict_mode=True)
    except ValueError:  # includes binascii.Error
        return None
    return raw if _encode(raw) == text else None


def _encode(raw: bytes) -> str:
    return binascii.b2a_base64(raw, newline=False).decode()
