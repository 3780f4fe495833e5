"""SQL for the connector's reading terms, and for approved files that it has yet to read."""

import json
from collections.abc import Collection
from dataclasses import asdict, dataclass

from sqlalchemy import Connection, text

from banks.iso20022.added.terms import ReadingTerms


@dataclass(frozen=True, slots=True)
class AddedFile:
    """An approved file: its name in the journal, its hash, and the digest of the terms of its preview."""

    file: str
    sha256: str
    terms_digest: str


def find_terms(connection: Connection) -> ReadingTerms | None:
    """Return the connector's terms; None unless its profile has `bank.by_hand`."""
    row = connection.execute(text("SELECT settings, public_key FROM connector.reading_terms")).one_or_none()
    return None if row is None else ReadingTerms(row.settings, bytes(row.public_key))


def save_terms(connection: Connection, terms: ReadingTerms | None) -> None:
    """Replace the stored terms; None deletes them."""
    connection.execute(text("DELETE FROM connector.reading_terms"))
    if terms is not None:
        connection.execute(
            text("""
                INSERT INTO connector.reading_terms (settings, public_key)
                VALUES (CAST(:settings AS jsonb), :public_key)
            """),
            {"settings": json.dumps(terms.settings), "public_key": terms.public_key},
        )


def find_known(connection: Connection, hashes: Collection[str]) -> set[str]:
    """Return those of these SHA-256 hashes whose file has been read, or waits to be."""
    found = connection.execute(
        text("""
            SELECT sha256 FROM connector.received_files WHERE sha256 = ANY(:hashes) AND state = 'read'
            UNION SELECT sha256 FROM connector.added_files WHERE sha256 = ANY(:hashes)
        """),
        {"hashes": [*hashes]},
    )
    return {*found.scalars()}


def insert_file(connection: Connection, added: AddedFile, sealed: bytes) -> None:
    connection.execute(
        text("""
            INSERT INTO connector.added_files (file, sha256, terms_digest, sealed)
            VALUES (:file, :sha256, :terms_digest, :sealed)
        """),
        {**asdict(added), "sealed": sealed},
    )


def find_files(connection: Connection) -> list[AddedFile]:
    """Return the approved files, in the order of their previews."""
    rows = connection.execute(
        text("SELECT file, sha256, terms_digest FROM connector.added_files ORDER BY seq")
    )
    return [AddedFile(**row) for row in rows.mappings()]


def find_sealed(connection: Connection, added: AddedFile) -> bytes:
    query = text("SELECT sealed FROM connector.added_files WHERE sha256 = :sha256")
    return bytes(connection.execute(query, {"sha256": added.sha256}).scalar_one())


def unread_files_sql() -> str:
    """A query for the approved files that have been neither read nor refused."""
    return f"SELECT file, added_at FROM connector.added_files AS a WHERE NOT {_is_finished_sql('a')}"


def has_unread_files(connection: Connection) -> bool:
    return bool(connection.scalar(text(f"SELECT EXISTS ({unread_files_sql()})")))


def delete_finished(connection: Connection) -> None:
    connection.execute(text(f"DELETE FROM connector.added_files AS a WHERE {_is_finished_sql('a')}"))


def _is_finished_sql(added: str) -> str:
    """SQL for whether a file has been read, or refused since its approval; each half has an index."""
    received = f"SELECT FROM connector.received_files WHERE sha256 = {added}.sha256"
    return f"""(EXISTS ({received} AND state = 'read')
        OR EXISTS ({received} AND state <> 'read' AND received_at >= {added}.added_at))"""
