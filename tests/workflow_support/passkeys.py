"""A software authenticator that follows the WebAuthn specification; it shares only CBOR with the verifier."""

import hashlib
import json
import os
from base64 import urlsafe_b64encode
from urllib.parse import urlsplit

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from fido2 import cbor

ORIGIN = "https://payouts.example.com"
USER_PRESENT = 0x01
_HAS_CREDENTIAL = 0x40


def join_parts(*parts):
    return ".".join(urlsafe_b64encode(part).rstrip(b"=").decode() for part in parts)


class Device:
    """One ES256 passkey. Further arguments of its methods replace fields of the client data."""

    def __init__(self, origin=ORIGIN):
        self.origin = origin
        self.host = urlsplit(origin).hostname
        self.credential_id = os.urandom(16)
        self._key = ec.generate_private_key(ec.SECP256R1())

    def register(self, event_id, *, flags=USER_PRESENT, **client):
        """Return a `new_passkey`."""
        credential = bytes(16) + len(self.credential_id).to_bytes(2) + self.credential_id
        data = self._authenticator_data(flags | _HAS_CREDENTIAL) + credential + cbor.encode(self.cose_key())
        attestation = cbor.encode({"fmt": "none", "attStmt": {}, "authData": data})
        return join_parts(self._client_data("webauthn.create", event_id, client), attestation)

    def sign(self, sealed, *, flags=USER_PRESENT, **client):
        """Return a `passkey_signature`."""
        data = self._authenticator_data(flags)
        client_data = self._client_data("webauthn.get", sealed, client)
        return join_parts(data, client_data, self.sign_bytes(data + hashlib.sha256(client_data).digest()))

    def cose_key(self):
        point = self._key.public_key().public_numbers()
        return {1: 2, 3: -7, -1: 1, -2: point.x.to_bytes(32), -3: point.y.to_bytes(32)}

    def sign_bytes(self, message):
        return self._key.sign(message, ec.ECDSA(hashes.SHA256()))

    def _authenticator_data(self, flags):
        # The counter stays 0, as in a synced passkey.
        return hashlib.sha256(self.host.encode()).digest() + bytes([flags]) + bytes(4)

    def _client_data(self, type_, text, changes):
        challenge = join_parts(hashlib.sha256(text.encode()).digest())
        return json.dumps({"type": type_, "challenge": challenge, "origin": self.origin} | changes).encode()
