"""
Verify passkeys' registrations and signatures (WebAuthn) without a clock, a stored challenge or a counter.

A challenge is the SHA-256 of a text that belongs to one request, so the result is the same after any backlog
or replay. A response's parts are base64url, joined by dots.
"""

import hashlib
import logging
from typing import Final

from fido2 import cbor
from fido2.cose import ES256, RS256, CoseKey, EdDSA
from fido2.server import Fido2Server, reject_cross_origin
from fido2.utils import websafe_decode, websafe_encode
from fido2.webauthn import (
    Aaguid,
    AttestedCredentialData,
    PublicKeyCredentialRpEntity,
    PublicKeyCredentialUserEntity,
)
from pydantic import HttpUrl

from infra.crypto.passkeys import Passkey
from infra.origins import origin_of

_ALGORITHMS: Final = (ES256.ALGORITHM, EdDSA.ALGORITHM, RS256.ALGORITHM)
_MAX_ID_BYTES: Final = 1023
# The library asks for a user, which only the options for a browser contain.
_ANY_USER: Final = PublicKeyCredentialUserEntity(id=b"seller", name="seller")

# It logs credential ids, which erasure could not remove.
logging.getLogger("fido2").setLevel(logging.WARNING)


class RelyingParty:
    """The web page at one URL. Another port, a subdomain, or a frame in another site is not that page."""

    def __init__(self, url: HttpUrl) -> None:
        self.host = url.host or ""
        self.origin = origin_of(url)
        self._server = Fido2Server(
            PublicKeyCredentialRpEntity(id=self.host, name=self.host),
            verify_origin=lambda origin: origin == self.origin,
            verify_top_origin=reject_cross_origin,
            allowed_algorithms=_ALGORITHMS,
        )

    def read_registration(self, token: str, *, event_id: str) -> Passkey | None:
        """Return the new passkey; None unless it was created on this page and for this event."""
        _, state = self._server.register_begin(_ANY_USER, challenge=_challenge(event_id))
        try:
            response = _response(token, "", "clientDataJSON", "attestationObject")
            created = self._server.register_complete(state, response).credential_data
            if created is None or not 0 < len(created.credential_id) <= _MAX_ID_BYTES:
                return None
            return Passkey(websafe_encode(created.credential_id), self.host, cbor.encode(created.public_key))
        except Exception:  # noqa: BLE001 - the library's parsers raise many types for malformed input
            return None

    def is_signed(self, text: str, token: str, passkey: Passkey) -> bool:
        """Return whether the passkey has signed this text on this page, with its user present."""
        _, state = self._server.authenticate_begin(challenge=_challenge(text))
        try:
            key = CoseKey.parse(cbor.decode_from(passkey.public_key)[0])
            known = AttestedCredentialData.create(Aaguid.NONE, websafe_decode(passkey.credential_id), key)
            parts = ("authenticatorData", "clientDataJSON", "signature")
            self._server.authenticate_complete(
                state, [known], _response(token, passkey.credential_id, *parts)
            )
        except Exception:  # noqa: BLE001 - as above
            return False
        return True


def _challenge(text: str) -> bytes:
    return hashlib.sha256(text.encode()).digest()


def _response(token: str, credential_id: str, *parts: str) -> dict[str, object]:
    """Return a token in WebAuthn's JSON form."""
    return {"rawId": credential_id, "response": dict(zip(parts, token.split("."), strict=True))}
