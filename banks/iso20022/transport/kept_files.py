"""The `kept` folder: an archive of sent payment files, which a database restore cannot roll back.

Each file is on disk here before its first byte leaves, beside the record of its upload. The folder must be on
a different disk from the database and be backed up; see docs/operate/connector.md.
"""

import fcntl
import os
import re
import secrets
from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import datetime
from itertools import islice
from pathlib import Path
from typing import IO

import msgspec

from banks.iso20022.formats.messages import Unreadable
from banks.iso20022.formats.pain001 import KeptFile, read_payment_file
from banks.iso20022.transport.upload_stages import Upload, UploadStage
from banks.startup_errors import CannotStart
from infra.files import sync_path
from infra.startup import LockTaken

_OWNER_ONLY = 0o600
_LISTED_AT_ONCE = 2_000
_SUFFIX = ".xml"
_CANCELLED = ".cancelled"
_GIVEN_UP = ".given-up"
_MESSAGE_ID = re.compile(r"[A-Za-z0-9-]{1,35}\Z")


class Cancellation(msgspec.Struct, frozen=True):
    """A payment that was cancelled while it was in no file, and must never be sent."""

    end_to_end_id: str
    amount_minor: int
    currency: str
    reason: str


class KeptFiles:
    """The archive of sent payment files, locked against other processes."""

    def __init__(self, folder: Path) -> None:
        """
        Open the folder, or make one.

        Raises:
            LockTaken: another connector has it open.
            CannotStart: it can't be written.
        """
        self.folder = folder
        # For what only this folder's connector needs. Writing there does not change `version`.
        # Backups leave it out: it changes every second, and nothing in it needs restoring.
        self.local = folder / ".local"
        # The names of the files that were written and are not copied yet, if there is a copy.
        self.changed: set[str] = set()
        self._added = 0
        try:
            folder.mkdir(parents=True, exist_ok=True, mode=0o700)
            self._lock = os.open(folder / ".lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, _OWNER_ONLY)
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            self.id = self._read_id()
            self.local.mkdir(exist_ok=True, mode=0o700)
            # By end-to-end id. The lock makes this process the only one that adds any.
            self.cancellations = self._read_cancellations()
        except BlockingIOError:
            self.close()
            raise LockTaken(f"another connector is using {folder}") from None
        except OSError as error:
            raise CannotStart(f"the folder of kept files can't be used: {error}") from error

    def names(self) -> set[str]:
        """Return the ids of all files that were ever written."""
        return {name for batch in self.name_batches() for name in batch}

    def name_batches(self) -> Iterator[list[str]]:
        """Yield the same ids a batch at a time."""
        for names in list_in_batches(self.folder):
            yield [name.removesuffix(_SUFFIX) for name in names if name.endswith(_SUFFIX) and name[0] != "."]

    def version(self) -> object:
        """Return a value that changes when a file is added or removed."""
        # The count does not depend on the resolution of the file system's clock.
        return self._added, folder_version(self.folder)

    def path(self, message_id: str) -> Path:
        return payment_file_path(self.folder, message_id)

    def has(self, message_id: str) -> bool:
        return self.path(message_id).exists()

    def keep(self, message_id: str, content: bytes, upload: Upload | None = None) -> None:
        """Store a file durably and permanently, by default as not uploaded; never overwrite one."""
        if not self.has(message_id):
            # The record comes first, because a file without one is never uploaded.
            self.record_upload(message_id, upload or Upload(UploadStage.NOT_STARTED))
            try:
                self._write(self.path(message_id), content)
            finally:
                self._added += 1

    def rewrite(self, message_id: str, content: bytes) -> None:
        """Replace a file that was made from the bank's list by one with more payments."""
        self._write(self.path(message_id), content)

    def find_given_up_at(self) -> datetime | None:
        """Return when operators last gave up a payment file that this folder lacks."""
        try:
            return datetime.fromisoformat((self.folder / _GIVEN_UP).read_text(encoding="ascii").strip())
        except FileNotFoundError:
            return None
        except ValueError:
            raise CannotStart(f"{self.folder / _GIVEN_UP} is damaged: restore it from the backup") from None

    def record_given_up_at(self, at: datetime) -> None:
        if (earlier := self.find_given_up_at()) is None or at > earlier:
            self._write(self.folder / _GIVEN_UP, at.isoformat().encode())

    def find_upload(self, message_id: str) -> Upload | None:
        """Return the record of a file's upload; None if it is missing or damaged."""
        try:
            return msgspec.json.decode(self.upload_path(message_id).read_bytes(), type=Upload)
        except FileNotFoundError, msgspec.DecodeError:
            return None

    def record_upload(self, message_id: str, upload: Upload) -> None:
        self._write(self.upload_path(message_id), encode_upload(upload))

    def _write(self, path: Path, content: bytes) -> None:
        try:
            write_durably(path, content)
        finally:
            self.changed.add(path.name)

    def record_cancellations(self, cancelled: Sequence[Cancellation]) -> None:
        """Store cancellations durably and permanently."""
        if cancelled:
            content = msgspec.json.encode(cancelled) + b"\n"
            self._write(self.folder / f"{secrets.token_hex(8)}{_CANCELLED}", content)
            self.cancellations.update(
                (cancellation.end_to_end_id, cancellation) for cancellation in cancelled
            )

    def _read_cancellations(self) -> dict[str, Cancellation]:
        found: list[Cancellation] = []
        for path in self.folder.glob(f"*{_CANCELLED}"):
            try:
                found += msgspec.json.decode(path.read_bytes(), type=list[Cancellation])
            except msgspec.DecodeError as error:
                self.close()
                raise CannotStart(
                    f"{path} is damaged ({error}): restore it from the folder's backup"
                ) from None
        return {cancellation.end_to_end_id: cancellation for cancellation in found}

    def upload_path(self, message_id: str) -> Path:
        return self.path(message_id).with_suffix(".upload")

    def replace(self, message_id: str, content: bytes) -> None:
        """
        Replace a file, atomically, by a version with less personal data.

        Raises:
            Unreadable: a restore would not find the same payments in both; the file is unchanged.
        """
        path = self.path(message_id)
        unfinished = path.with_name(f".{path.name}.blanked")
        write_unfinished(unfinished, content)
        try:
            if _as_recalled(unfinished) != _as_recalled(path):
                raise Unreadable("would lose a payment's id or amount")
            unfinished.replace(path)
            self.changed.add(path.name)
        finally:
            unfinished.unlink(missing_ok=True)
        sync_path(self.folder)

    def close(self) -> None:
        os.close(self._lock)

    def _read_id(self) -> str:
        path = self.folder / ".id"
        if not path.exists():
            write_durably(path, secrets.token_hex(8).encode())
        return path.read_text(encoding="ascii").strip()


def payment_file_path(folder: Path, message_id: str) -> Path:
    if not _MESSAGE_ID.match(message_id):
        raise ValueError("not a payment file id")
    return folder / f"{message_id}{_SUFFIX}"


def encode_upload(upload: Upload) -> bytes:
    return msgspec.json.encode(upload) + b"\n"


def _as_recalled(path: Path) -> KeptFile:
    """Return all that a restored journal takes from a kept file."""
    file = read_payment_file(path)
    return replace(file, payments=[replace(payment, payee_account="") for payment in file.payments])


def list_in_batches(folder: Path) -> Iterator[list[str]]:
    """Yield the names of a folder's files, in constant memory."""
    with os.scandir(folder) as entries:
        names = (entry.name for entry in entries if entry.is_file())
        while batch := list(islice(names, _LISTED_AT_ONCE)):
            yield batch


def folder_version(folder: Path) -> object:
    """Return a value that changes when a folder gains or loses a file, or is replaced."""
    status = folder.stat()
    return status.st_dev, status.st_ino, status.st_mtime_ns, status.st_ctime_ns


def write_durably(path: Path, content: bytes) -> None:
    """Write a file atomically and durably."""
    unfinished = path.with_name(f".{path.name.lstrip('.')}.part")
    write_unfinished(unfinished, content)
    unfinished.replace(path)
    sync_path(path.parent)


def append_durably(path: Path, line: bytes) -> None:
    """Add a line to a file, durably."""
    is_new = not path.exists()
    with path.open("ab") as file:
        # The newline comes first, so that a write cut short does not damage the next line.
        file.write(b"\n" + line)
        sync_file(file)
    if is_new:
        sync_path(path.parent)


def write_unfinished(path: Path, content: bytes) -> None:
    """Write and fsync a file under its temporary name."""
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, _OWNER_ONLY)
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(content)
            sync_file(file)
    except OSError:
        path.unlink(missing_ok=True)
        raise


def sync_file(file: IO[bytes]) -> None:
    """Flush an open file to disk."""
    file.flush()
    os.fsync(file.fileno())
