"""Re-encrypt all data at rest under the current key, a few rows per transaction."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final
from uuid import UUID

from sqlalchemy import Connection, Engine, text

from infra.crypto.destinations import destination_context, verified_name_context
from infra.crypto.encryption import DecryptionFailed, Vault
from infra.crypto.passkeys import passkey_context
from infra.crypto.witnesses import password_context
from infra.keys.own import own_context
from infra.keys.senders import secret_context

_ROWS_AT_ONCE: Final = 500


@dataclass(frozen=True, slots=True)
class EncryptedColumn:
    """A column of ciphertexts; `context` maps a row's key to the context that its ciphertext is bound to."""

    what: str
    table: str
    column: str
    key: tuple[tuple[str, str], ...]  # name and type
    context: Callable[..., str]
    # SQL that selects the ciphertexts' prefixes, for roles that may not read the whole column.
    beginnings: str | None = None

    @property
    def key_names(self) -> str:
        return ", ".join(name for name, _ in self.key)


def webhook_context(shop_id: str, secret_id: UUID) -> str:
    """Return the encryption context that binds a webhook secret to its shop and row."""
    return f"webhook secret {shop_id} {secret_id}"


OWN_KEYS: Final = EncryptedColumn(
    what="Holdfast's private keys",
    table="holdfast_keys",
    column="private_encrypted",
    key=(("kid", "text"),),
    context=own_context,
    beginnings="SELECT encrypted_under FROM signing_keys UNION ALL SELECT encrypted_under FROM sealing_keys",
)
ENCRYPTED: Final = (
    EncryptedColumn(
        what="destinations",
        table="destinations",
        column="details_encrypted",
        key=(("shop_id", "text"), ("seller_id", "text"), ("destination_id", "text")),
        context=destination_context,
    ),
    EncryptedColumn(
        what="verified names",
        table="verified_names",
        column="name_encrypted",
        key=(("shop_id", "text"), ("seller_id", "text"), ("verdict_id", "uuid")),
        context=verified_name_context,
    ),
    EncryptedColumn(
        what="password witnesses",
        table="sellers",
        column="password_witness",
        key=(("shop_id", "text"), ("seller_id", "text")),
        context=password_context,
    ),
    EncryptedColumn(
        what="passkeys",
        table="sellers",
        column="passkey_encrypted",
        key=(("shop_id", "text"), ("seller_id", "text")),
        context=passkey_context,
    ),
    EncryptedColumn(
        what="HMAC secrets",
        table="sender_keys",
        column="secret_encrypted",
        key=(("key_id", "uuid"),),
        context=secret_context,
    ),
    EncryptedColumn(
        what="webhook secrets",
        table="webhook_secrets",
        column="secret_encrypted",
        key=(("shop_id", "text"), ("secret_id", "uuid")),
        context=webhook_context,
        beginnings="SELECT encrypted_under FROM webhook_secrets",
    ),
    OWN_KEYS,
)


@dataclass(frozen=True, slots=True)
class Moved:
    """The number of rows re-encrypted in a column, and the rows that no known key decrypts."""

    what: str
    count: int
    unreadable: tuple[str, ...]


def reencrypt(
    engine: Engine, vault: Vault, columns: Sequence[EncryptedColumn] = ENCRYPTED
) -> Iterator[Moved]:
    """
    Re-encrypt rows that are under an old key, one small batch per transaction.

    Safe to run alongside the workers, to interrupt and to repeat. Rows that fail to decrypt stay unchanged.
    Columns that this login may not access are skipped: only the owner re-encrypts Holdfast's private keys.
    """
    with engine.connect() as connection:
        columns = [column for column in columns if _may_move(connection, column)]
    for column in columns:
        count = 0
        unreadable: list[str] = []
        last: Sequence[Any] | None = None
        while True:
            with engine.begin() as connection:
                rows = _lock_rows(connection, column, vault, after=last)
                moved = []
                for row in rows:
                    context = column.context(*row[:-1])
                    try:
                        moved.append((*row[:-1], vault.encrypt(vault.decrypt(row[-1], context), context)))
                    except DecryptionFailed:
                        unreadable.append("/".join(map(str, row[:-1])))
                _write_rows(connection, column, moved)
            count += len(moved)
            if len(rows) < _ROWS_AT_ONCE:
                break
            last = rows[-1][:-1]
        yield Moved(column.what, count, tuple(unreadable))


def _may_move(connection: Connection, column: EncryptedColumn) -> bool:
    return bool(
        connection.execute(
            text("""
                SELECT has_column_privilege(:table, :column, 'SELECT')
                   AND has_column_privilege(:table, :column, 'UPDATE')
            """),
            {"table": column.table, "column": column.column},
        ).scalar_one()
    )


def count_under_other_keys(connection: Connection, vault: Vault) -> dict[str, int]:
    """Count the rows of each kind that are encrypted with an old key; omit kinds that have none."""
    counted = {
        column.what: int(
            connection.execute(
                text(f"""
                    SELECT count(*) FROM (
                        {column.beginnings or f"SELECT {_beginning(column, vault)} FROM {column.table}"}
                    ) AS c (beginning) WHERE beginning <> :prefix AND beginning <> ''
                """),
                {"prefix": vault.current_prefix},
            ).scalar_one()
        )
        for column in ENCRYPTED
    }
    return {what: count for what, count in counted.items() if count}


def _is_under_another_key(column: EncryptedColumn, vault: Vault) -> str:
    # A destroyed ciphertext is empty.
    return f"{_beginning(column, vault)} <> :prefix AND {column.column} <> ''"


def _beginning(column: EncryptedColumn, vault: Vault) -> str:
    return f"substring({column.column} FOR {len(vault.current_prefix)})"


def _lock_rows(
    connection: Connection, column: EncryptedColumn, vault: Vault, *, after: Sequence[Any] | None
) -> list[Sequence[Any]]:
    values: dict[str, object] = {"prefix": vault.current_prefix, "limit": _ROWS_AT_ONCE}
    beyond = ""
    if after is not None:
        values |= {f"after_{name}": value for (name, _), value in zip(column.key, after, strict=True)}
        beyond = f"AND ({column.key_names}) > ({', '.join(f':after_{name}' for name, _ in column.key)})"
    return [
        tuple(row)
        for row in connection.execute(
            text(f"""
                SELECT {column.key_names}, {column.column} FROM {column.table}
                WHERE {_is_under_another_key(column, vault)} {beyond}
                ORDER BY {column.key_names} LIMIT :limit FOR UPDATE
            """),
            values,
        )
    ]


def _write_rows(connection: Connection, column: EncryptedColumn, rows: Sequence[Sequence[Any]]) -> None:
    if not rows:
        return
    arrays = [*(f"CAST(:{name} AS {type_}[])" for name, type_ in column.key), "CAST(:moved AS bytea[])"]
    names = [name for name, _ in column.key]
    connection.execute(
        text(f"""
            UPDATE {column.table} SET {column.column} = given.moved
            FROM unnest({", ".join(arrays)}) AS given({column.key_names}, moved)
            WHERE ({", ".join(f"{column.table}.{name}" for name in names)})
                = ({", ".join(f"given.{name}" for name in names)})
        """),
        {name: [row[position] for row in rows] for position, name in enumerate([*names, "moved"])},
    )
