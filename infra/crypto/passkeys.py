"""
Sellers' passkeys at rest. `infra.crypto.webauthn` verifies what their devices send.

A public key is no secret. It is encrypted so that database access alone cannot put another in its place.
"""

import json
from dataclasses import dataclass, field
from datetime import UTC, datetime

from infra.crypto.encryption import DecryptionFailed, Vault
from ledger.ids import SellerId, ShopId


@dataclass(frozen=True, slots=True)
class Passkey:
    """A WebAuthn credential: its id in base64url, its relying party's host name, and its COSE key."""

    credential_id: str
    host: str
    public_key: bytes


@dataclass(frozen=True, slots=True)
class StoredPasskey:
    credential_id: str
    host: str
    set_at: datetime
    # Changing the encryption key leaves it the same passkey.
    encrypted: bytes = field(compare=False, repr=False)


def passkey_context(shop_id: ShopId, seller_id: SellerId) -> str:
    return json.dumps(["passkey", shop_id, seller_id])


def encrypt_passkey(
    vault: Vault, shop_id: ShopId, seller_id: SellerId, passkey: Passkey, *, now: datetime
) -> StoredPasskey:
    plaintext = _header(passkey, now) + passkey.public_key
    encrypted = vault.encrypt(plaintext, passkey_context(shop_id, seller_id))
    return StoredPasskey(passkey.credential_id, passkey.host, now, encrypted)


def decrypt_passkey(
    vault: Vault, shop_id: ShopId, seller_id: SellerId, stored: StoredPasskey
) -> Passkey | None:
    """Return the passkey; None if it does not decrypt, or was stored for another seller or time."""
    try:
        plaintext = vault.decrypt(stored.encrypted, passkey_context(shop_id, seller_id))
    except DecryptionFailed:
        return None
    header = _header(stored, stored.set_at)
    if not plaintext.startswith(header):
        return None
    return Passkey(stored.credential_id, stored.host, plaintext.removeprefix(header))


def _header(passkey: Passkey | StoredPasskey, set_at: datetime) -> bytes:
    """Bind the row's other columns. The time is in the safeguard log, so an earlier key cannot return."""
    return json.dumps([passkey.credential_id, passkey.host, set_at.astimezone(UTC).isoformat()]).encode()
