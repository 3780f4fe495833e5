"""Holdfast's own signatures: verify those of the hash chain's heads, and find the key that signs now."""

from dataclasses import dataclass

from sqlalchemy import Connection

from accounting.journal.chain import find_signed_heads
from infra.crypto.chain_heads import Head, is_signed_by
from infra.crypto.encryption import DecryptionFailed, Vault
from infra.crypto.own_keys import KeyUse, OwnKey
from infra.keys.own import find_all_public_signing_keys, find_own_keys


class NoSigningKey(Exception):
    """Nothing can be signed; the message says why."""


@dataclass(frozen=True, slots=True)
class HeadsProof:
    """The result of verifying chain heads: their count, the invalid ones, and the newest valid one."""

    heads: int
    broken: tuple[str, ...]
    newest: Head | None


def prove_heads(connection: Connection) -> HeadsProof:
    """Verify the signatures of all of the chain's heads."""
    keys = find_all_public_signing_keys(connection)
    newest = None
    above = 0
    count = 0
    broken: list[str] = []
    while heads := find_signed_heads(connection, above=above):
        above = heads[-1].head.link_id
        count += len(heads)
        for signed in heads:
            if is_signed_by(signed, keys):
                newest = signed.head
            else:
                broken.append(f"signed link {signed.head.link_id} is not signed by key {signed.kid}")
    return HeadsProof(count, tuple(broken), newest)


def find_signing_key(connection: Connection, vault: Vault) -> OwnKey:
    """
    Return Holdfast's current signing key.

    Raises:
        NoSigningKey: there is none, or the encryption key does not decrypt it.
    """
    try:
        keys = find_own_keys(connection, vault, KeyUse.SIGN)
    except DecryptionFailed:
        raise NoSigningKey("HOLDFAST_ENCRYPTION_KEY does not decrypt the signing key") from None
    if not keys:
        raise NoSigningKey("there is no signing key")
    return keys[0]
