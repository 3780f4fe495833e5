"""
An archive: the signed record of one file, and that file of gzip-compressed JSON lines.

A file is written under a hidden name, and gets its own name once its record is committed. A crash therefore
never leaves a file that the audit would report as extra. The name includes the file's hash, so an archive is
never overwritten with other content.
"""

import gzip
import hashlib
import json
import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Final
from uuid import UUID

from accounting.retention.horizon_store import Kind
from infra.crypto.chain_heads import verifies
from infra.files import sync_path

_OWNER_ONLY: Final = 0o600
_COMPRESSION_LEVEL: Final = 6


class BadArchive(Exception):
    """An archive file is missing, unreadable or changed; the message names it."""


@dataclass(frozen=True, slots=True)
class Archive:
    """The signed record of one archive file, which holds a table's rows from `since` to before `until`."""

    archive_id: UUID
    kind: Kind
    since: datetime
    until: datetime
    row_count: int
    file_hash: bytes
    places_hash: bytes | None
    evidence_hash: bytes | None
    link_id: int
    archived_at: datetime
    kid: str
    signature: bytes = b""
    # Set once retention has deleted the file.
    deleted_at: datetime | None = None
    deletion_kid: str | None = None
    deletion_signature: bytes | None = None

    @property
    def name(self) -> str:
        """The file's name."""
        return f"{self.kind}-{_stamp(self.until)}-{self.file_hash.hex()[:16]}.jsonl.gz"

    @property
    def hidden_name(self) -> str:
        """The file's name until its record is committed. The retry after a crash uses the same one."""
        return f".{self.kind}-{_stamp(self.since)}.part"

    @property
    def signed_content(self) -> bytes:
        """The content that is signed; its prefix distinguishes it from anything else Holdfast signs."""
        moments = map(_stamp, (self.since, self.until, self.archived_at))
        hashes = ((digest or b"").hex() for digest in (self.file_hash, self.places_hash, self.evidence_hash))
        parts = ("holdfast-archive-1", self.archive_id, self.kind, self.row_count, self.link_id)
        return "|".join(map(str, (*parts, *moments, *hashes))).encode()

    def signed_deletion(self, deleted_at: datetime) -> bytes:
        """Return the content that is signed to record the file's deletion."""
        parts = ("holdfast-archive-deleted-1", self.archive_id, self.file_hash.hex(), _stamp(deleted_at))
        return "|".join(map(str, parts)).encode()

    def is_deleted(self, keys: Mapping[str, Mapping[str, str]]) -> bool:
        """Return whether one of Holdfast's public keys has signed the file's deletion."""
        if self.deleted_at is None or self.deletion_kid is None or self.deletion_signature is None:
            return False
        return verifies(
            self.signed_deletion(self.deleted_at), self.deletion_signature, self.deletion_kid, keys
        )


def _stamp(moment: datetime) -> str:
    return f"{moment.astimezone(UTC):%Y%m%dT%H%M%S.%fZ}"


def encode_row(row: Mapping[str, object]) -> bytes:
    """Return a row as one line of JSON, without the line feed."""
    return json.dumps(row, default=_as_text, separators=(",", ":")).encode()


def _as_text(value: object) -> str:
    match value:
        case datetime():
            return value.astimezone(UTC).isoformat()
        case bytes():
            # Signed messages are UTF-8. Any other byte would survive as a lone surrogate.
            return value.decode(errors="surrogateescape")
        case UUID():
            return str(value)
        case _:
            raise TypeError(f"cannot archive a {type(value).__name__}")


def compress(lines: Sequence[bytes]) -> bytes:
    """Return the content of an archive file; the same rows give the same file."""
    return gzip.compress(b"\n".join(sorted(lines)) + b"\n", _COMPRESSION_LEVEL, mtime=0)


def write_hidden(folder: Path, archive: Archive, content: bytes) -> None:
    """Write a file durably under its hidden name, and read it back."""
    path = folder / archive.hidden_name
    path.unlink(missing_ok=True)
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, _OWNER_ONLY), "wb") as file:
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
    sync_path(folder)
    _read(path, archive)


def reveal(folder: Path, archive: Archive) -> None:
    """Verify a committed archive's hidden file and rename it to its final name, unless that is done."""
    hidden = folder / archive.hidden_name
    if not (folder / archive.name).exists() and hidden.exists():
        _read(hidden, archive)
        hidden.rename(folder / archive.name)
    sync_path(folder)


def delete_file(folder: Path, archive: Archive) -> bool:
    """Delete an archive's file durably; return whether it existed."""
    path = folder / archive.name
    if not path.exists():
        return False
    path.unlink()
    sync_path(folder)
    return True


def read_lines(folder: Path, archive: Archive) -> list[bytes]:
    """
    Return the rows of an archive's file.

    Raises:
        BadArchive: the file is not the recorded one.
    """
    lines = gzip.decompress(read_content(folder, archive)).splitlines()
    if len(lines) != archive.row_count:
        raise BadArchive(f"{archive.name} has {len(lines)} rows instead of {archive.row_count}")
    return lines


def read_content(folder: Path, archive: Archive) -> bytes:
    """
    Return an archive's file, still compressed, after checking its hash.

    Raises:
        BadArchive: the file is not the recorded one.
    """
    # A running retention may rename the file between two of these attempts.
    for name in (archive.name, archive.hidden_name, archive.name):
        try:
            return _read(folder / name, archive)
        except FileNotFoundError:
            continue
        except OSError as error:
            raise BadArchive(f"{archive.name} cannot be read: {error.strerror}") from None
    raise BadArchive(f"{archive.name} is missing")


def _read(path: Path, archive: Archive) -> bytes:
    content = path.read_bytes()
    if hashlib.sha256(content).digest() != archive.file_hash:
        raise BadArchive(f"{archive.name} was changed")
    return content


def list_files(folder: Path) -> frozenset[str]:
    """Return the names of a folder's files, except hidden ones."""
    return frozenset(
        path.name for path in folder.iterdir() if path.is_file() and not path.name.startswith(".")
    )
