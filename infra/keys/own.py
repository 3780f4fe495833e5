"""Holdfast's own key pairs in the database: signing keys, and keys that others encrypt to (`SEAL`)."""

import json
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final, TypedDict

from sqlalchemy import Connection, text

from infra.crypto.encryption import Vault
from infra.crypto.own_keys import KeyUse, OwnKey, generate_own_key
from infra.postgres.advisory_locks import AdvisoryLock, lock_key
from infra.postgres.bulk import insert_rows
from infra.postgres.tables import holdfast_keys

# The views through which private keys are read.
_PRIVATE: Final = {KeyUse.SIGN: "signing_keys", KeyUse.SEAL: "sealing_keys"}


class NoOwnKey(Exception):
    """The database has no unexpired key pair of Holdfast's."""


def find_own_keys(connection: Connection, vault: Vault, use: KeyUse) -> list[OwnKey]:
    """Return the unexpired key pairs of one use, newest first; each use has its own read permission."""
    return [
        OwnKey.from_bytes(vault.decrypt(bytes(row.private_encrypted), own_context(row.kid)))
        for row in connection.execute(
            text(f"""
                SELECT kid, private_encrypted FROM {_PRIVATE[use]}
                WHERE not_after IS NULL OR clock_timestamp() < not_after
                ORDER BY created_at DESC
            """)
        )
    ]


def encryption_key_problem(connection: Connection, vault: Vault) -> str | None:
    """Return an error message if the vault cannot decrypt the signing keys in use; reads no private key."""
    prefixes = connection.scalars(
        text("""
            SELECT encrypted_under FROM signing_keys JOIN holdfast_keys AS k USING (kid)
            WHERE k.not_after IS NULL OR clock_timestamp() < k.not_after
        """)
    ).all()
    if all(vault.has_key_for(bytes(prefix)) for prefix in prefixes):
        return None
    return (
        "this database's signing keys are encrypted under a key that is neither HOLDFAST_ENCRYPTION_KEY nor"
        " in HOLDFAST_OLD_ENCRYPTION_KEYS: set the key that the other processes use"
    )


def find_own_public_keys(connection: Connection) -> dict[str, Any]:
    """Return the JWK Set that shops use to verify Holdfast's events and to encrypt their secrets."""
    rows = connection.execute(
        text("""
            SELECT public_jwk FROM holdfast_keys
            WHERE not_after IS NULL OR clock_timestamp() < not_after ORDER BY use, created_at DESC
        """)
    )
    return {"keys": [row.public_jwk for row in rows]}


def find_all_public_signing_keys(connection: Connection) -> dict[str, dict[str, str]]:
    """Return all public signing keys by `kid`, including expired ones: signatures outlive their keys."""
    rows = connection.execute(text("SELECT kid, public_jwk FROM holdfast_keys WHERE use = 'sig'"))
    return {row.kid: row.public_jwk for row in rows}


class OwnKeySummary(TypedDict):
    """A key pair as `holdfast keys list --json` prints it; `good` is whether it has not expired."""

    use: str
    kid: str
    created_at: datetime
    not_after: datetime | None
    good: bool


def list_own_keys(connection: Connection) -> list[OwnKeySummary]:
    """Return the non-secret metadata of all key pairs, past and present, newest first."""
    return [
        OwnKeySummary(
            use=row.use, kid=row.kid, created_at=row.created_at, not_after=row.not_after, good=row.good
        )
        for row in connection.execute(
            text("""
                SELECT use, kid, created_at, not_after,
                       not_after IS NULL OR clock_timestamp() < not_after AS good
                FROM holdfast_keys ORDER BY use, created_at DESC
            """)
        )
    ]


def ensure_own_keys(connection: Connection, vault: Vault) -> None:
    """Generate Holdfast's first keys if there are none. Safe to call concurrently."""
    connection.execute(
        text("SELECT pg_advisory_xact_lock(:key)"), {"key": lock_key(connection, AdvisoryLock.OWN_KEYS)}
    )
    # Check the public keys, so that the caller needs no access to private ones.
    there = {key["use"] for key in find_own_public_keys(connection)["keys"]}
    for use in KeyUse:
        if use.value not in there:
            add_own_key(connection, vault, generate_own_key(use))


@dataclass(frozen=True, slots=True)
class Rotation:
    """The result of a key rotation: the new key, the replaced keys and their expiry."""

    new_kid: str
    old_kids: tuple[str, ...]
    old_good_until: datetime


def rotate_own_key(connection: Connection, vault: Vault, use: KeyUse, *, overlap_seconds: int) -> Rotation:
    """
    Generate a key pair and set an expiry on older keys of the same purpose, by the database's clock.

    No key's validity is extended. Concurrent rotations are serialized.
    """
    connection.execute(
        text("SELECT pg_advisory_xact_lock(:key)"), {"key": lock_key(connection, AdvisoryLock.OWN_KEYS)}
    )
    rows = connection.execute(
        text("""
            UPDATE holdfast_keys
            SET not_after = least(not_after, clock_timestamp() + make_interval(secs => :overlap))
            WHERE use = :use AND (not_after IS NULL OR clock_timestamp() < not_after)
            RETURNING kid
        """),
        {"use": use.value, "overlap": overlap_seconds},
    )
    old_kids = tuple(sorted(row.kid for row in rows))
    pair = generate_own_key(use)
    add_own_key(connection, vault, pair)
    until: datetime = connection.execute(
        text("SELECT clock_timestamp() + make_interval(secs => :overlap)"), {"overlap": overlap_seconds}
    ).scalar_one()
    return Rotation(pair.kid, old_kids, until)


def add_own_key(connection: Connection, vault: Vault, pair: OwnKey) -> None:
    """Store a key pair with its private part encrypted; the newest pair of each use is the current one."""
    insert_rows(
        connection,
        holdfast_keys,
        [
            {
                "kid": pair.kid,
                "use": pair.use.value,
                "public_jwk": json.dumps(pair.public_jwk),
                "private_encrypted": vault.encrypt(pair.to_bytes(), own_context(pair.kid)),
            }
        ],
    )


def own_context(kid: str) -> str:
    """Return the context that binds an encrypted private key to its row."""
    return f"holdfast key {kid}"


def destroy_ended_sealing_keys(connection: Connection) -> list[str]:
    """Destroy the retired payload decryption keys that are no longer needed; return their ids."""
    return list(connection.scalars(text("SELECT destroy_ended_sealing_keys()")))
