"""Holdfast's own key pairs: Ed25519 to sign events, X25519 to decrypt payloads encrypted to Holdfast.

A key's `kid` is its RFC 7638 thumbprint, so it is derived from the key and two keys never share an id.
"""

import base64
import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
lazy from joserfc.jwk import thumbprint

_PUBLIC_MEMBERS: Final = ("kty", "crv", "x", "kid", "use", "alg")


class KeyUse(StrEnum):
    """The purpose of a key pair; the value is the JWK's `use`."""

    SIGN = "sig"
    SEAL = "enc"


_CURVE: Final = {KeyUse.SIGN: "Ed25519", KeyUse.SEAL: "X25519"}
_ALGORITHM: Final = {KeyUse.SIGN: "EdDSA", KeyUse.SEAL: "ECDH-ES"}


class BadOwnKey(ValueError):
    """A stored key pair is invalid. The message contains no key material."""


@dataclass(frozen=True, slots=True)
class OwnKey:
    """One of Holdfast's key pairs, as a JWK with its private part."""

    kid: str
    use: KeyUse
    private_jwk: Mapping[str, str] = field(repr=False)

    @property
    def public_jwk(self) -> dict[str, str]:
        """The public JWK, built from an allowlist of members so that no private member can leak."""
        return {name: self.private_jwk[name] for name in _PUBLIC_MEMBERS}

    def to_bytes(self) -> bytes:
        """Serialise the private JWK, for the vault."""
        return json.dumps(dict(self.private_jwk), sort_keys=True, separators=(",", ":")).encode("ascii")

    @classmethod
    def from_bytes(cls, raw: bytes) -> OwnKey:
        """Parse a key pair that `to_bytes` serialised.

        Raises:
            BadOwnKey: not a private JWK of a supported type, or its parts do not belong together.
        """
        try:
            jwk = json.loads(raw)
            key = _from_private(KeyUse(jwk["use"]), decode_base64url(jwk["d"]))
        except (ValueError, KeyError, TypeError) as error:
            raise BadOwnKey(f"a stored key of Holdfast is damaged ({type(error).__name__})") from None
        if key.private_jwk != jwk:
            raise BadOwnKey("a stored key of Holdfast does not match its own name, use or public part")
        return key


def generate_own_key(use: KeyUse) -> OwnKey:
    """Make a fresh random key pair."""
    generated = Ed25519PrivateKey.generate() if use is KeyUse.SIGN else X25519PrivateKey.generate()
    return _from_private(use, generated.private_bytes_raw())


def decode_base64url(text: str) -> bytes:
    """Decode base64url without padding, as JWKs have it.

    Raises:
        ValueError: the text is invalid, or not the canonical encoding of its bytes.
    """
    return base64.b64decode(text, altchars=b"-_", padded=False, ignorechars=b"", canonical=True)


def encode_base64url(raw: bytes) -> str:
    """Encode as base64url without padding, the form used in JWKs."""
    return base64.urlsafe_b64encode(raw, padded=False).decode("ascii")


def _from_private(use: KeyUse, private: bytes) -> OwnKey:
    """Derive the whole JWK from the private key, so that its stored fields can be checked against it."""
    key_class = Ed25519PrivateKey if use is KeyUse.SIGN else X25519PrivateKey
    public = key_class.from_private_bytes(private).public_key().public_bytes_raw()
    public_jwk = {"kty": "OKP", "crv": _CURVE[use], "x": encode_base64url(public)}
    kid = thumbprint(public_jwk)
    return OwnKey(
        kid,
        use,
        public_jwk | {"d": encode_base64url(private), "kid": kid, "use": use.value, "alg": _ALGORITHM[use]},
    )
