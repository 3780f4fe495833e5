"""
Verify that data encrypted at rest still decrypts in the context of its own row.

An attacker with only database access can alter or swap a seller's account or password, or a shared secret,
but cannot forge a ciphertext that decrypts.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

from sqlalchemy import Connection, text

from infra.crypto.encryption import DecryptionFailed, Vault
from infra.crypto.passkeys import StoredPasskey, decrypt_passkey
from infra.crypto.witnesses import is_cursor_witnessed, is_witnessed
from infra.keys.reencryption import ENCRYPTED, OWN_KEYS, EncryptedColumn

_ROWS_AT_ONCE: Final = 1_000
# Ciphertexts that erasure overwrites; the check `erasures_are_on_record` covers these rows.
_MAY_BE_EMPTY: Final = {"destinations": "erased_at IS NOT NULL"}


@dataclass(frozen=True, slots=True)
class Opened:
    """The number of stored ciphertexts and MACs that were checked, and those that failed."""

    tried: int
    broken: tuple[str, ...]


def prove_encrypted(connection: Connection, vault: Vault) -> Opened:
    """Check that stored ciphertexts still decrypt and MACs match.

    Holdfast's own keys and webhook secrets are skipped. Memory use is bounded.
    """
    tried = 0
    broken: list[str] = []
    for column in ENCRYPTED:
        # Own keys and webhook secrets are decrypted on signing, and operators may not read them all.
        # Passwords and passkeys are checked below.
        if column is OWN_KEYS or column.table in {"webhook_secrets", "sellers"}:
            continue
        last: Sequence[Any] | None = None
        while rows := _read(connection, column, after=last):
            for *key, ciphertext in rows:
                try:
                    vault.decrypt(bytes(ciphertext), column.context(*key))
                except DecryptionFailed as error:
                    broken.append(f"{column.what} {'/'.join(map(str, key))}: {error}")
            tried += len(rows)
            last = rows[-1][:-1]
    passwords, exchanged = _verify_passwords(connection, vault)
    places, moved = _verify_cursors(connection, vault)
    passkeys, swapped = _verify_passkeys(connection, vault)
    return Opened(tried + passwords + places + passkeys, (*broken, *exchanged, *moved, *swapped))


def _verify_cursors(connection: Connection, vault: Vault) -> tuple[int, Sequence[str]]:
    """Check each bank feed's cursor against the MAC that the worker stored with it."""
    rows = connection.execute(text("SELECT feed, position, witness FROM bank_cursors")).all()
    return len(rows), [
        f"the cursor of the bank feed {row.feed} at {row.position} fails authentication"
        for row in rows
        if not is_cursor_witnessed(vault, row.feed, row.position, row.witness)
    ]


def _verify_passwords(connection: Connection, vault: Vault) -> tuple[int, Sequence[str]]:
    """Check each password hash against its MAC; older releases wrote none."""
    last = ("", "")
    count = 0
    broken: list[str] = []
    while rows := connection.execute(
        text("""
            SELECT shop_id, seller_id, password_hash, password_witness,
                   coalesce(password_changed_at > (SELECT signed_since FROM deployment), false) AS needs_one
            FROM sellers
            WHERE (shop_id, seller_id) > (:shop, :seller) AND erased_at IS NULL
            ORDER BY shop_id, seller_id LIMIT :limit
        """),
        {"shop": last[0], "seller": last[1], "limit": _ROWS_AT_ONCE},
    ).all():
        for row in rows:
            key = row.shop_id, row.seller_id
            if (
                row.needs_one
                if row.password_witness is None
                else not is_witnessed(vault, *key, row.password_hash, bytes(row.password_witness))
            ):
                broken.append(f"the password hash of {row.shop_id}/{row.seller_id} was replaced")
        count += len(rows)
        last = rows[-1].shop_id, rows[-1].seller_id
    return count, broken


def _verify_passkeys(connection: Connection, vault: Vault) -> tuple[int, Sequence[str]]:
    """Check that each passkey is the one that was stored for its seller at its time."""
    query = text("""
        SELECT shop_id, seller_id, passkey_id, passkey_host, passkey_set_at, coalesce(passkey_encrypted, '')
        FROM sellers WHERE passkey_set_at IS NOT NULL
    """).execution_options(yield_per=_ROWS_AT_ONCE)
    count = 0
    broken: list[str] = []
    rows = connection.execute(query)
    for shop_id, seller_id, credential_id, host, set_at, encrypted in rows:
        count += 1
        stored = StoredPasskey(credential_id=credential_id, host=host, set_at=set_at, encrypted=encrypted)
        if decrypt_passkey(vault, shop_id, seller_id, stored) is None:
            broken.append(f"the passkey of {shop_id}/{seller_id} was replaced")
    return count, broken


def _read(
    connection: Connection, column: EncryptedColumn, *, after: Sequence[Any] | None
) -> list[Sequence[Any]]:
    values: dict[str, object] = {"limit": _ROWS_AT_ONCE}
    beyond = ""
    if after is not None:
        values |= {f"after_{name}": value for (name, _), value in zip(column.key, after, strict=True)}
        beyond = f"AND ({column.key_names}) > ({', '.join(f':after_{name}' for name, _ in column.key)})"
    return [
        tuple(row)
        for row in connection.execute(
            text(f"""
                SELECT {column.key_names}, {column.column} FROM {column.table}
                WHERE {column.column} IS NOT NULL {beyond}
                  AND NOT ({column.column} = '' AND {_MAY_BE_EMPTY.get(column.table, "false")})
                ORDER BY {column.key_names} LIMIT :limit
            """),
            values,
        )
    ]
