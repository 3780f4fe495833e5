"""Folders shared with the bank: payment files go to `out`, and the bank's files arrive in `in`."""

import os
import re
import sys
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, nullcontext
from datetime import datetime
from pathlib import Path
from typing import Protocol

from banks.iso20022.formats.lenient_text import decode
from banks.iso20022.profile import Folders
from banks.iso20022.transport.kept_files import sync_file
from infra.files import sync_path

# Names under which files are still being written, here and in most programs that copy.
_UNFINISHED = (".part", ".tmp", ".filepart", ".writing", ".swp", ".reason.txt")
_CLAIMED = ".reading"
# File systems take 255 bytes, and the connector adds prefixes and suffixes of its own.
_MAX_NAME_BYTES = 180
_MAX_SUFFIX = 10


class NothingSent(OSError):
    """An upload failed before its first byte."""


class Refused(OSError):
    """The bank's side answered a request with an error, so repeating it would not help."""


class FolderSession(Protocol):
    """A login to the folder where the bank collects payment files. Any method may raise `OSError`."""

    def upload(self, name: str, content: bytes) -> None:
        """Write a file from its first byte to its last, or raise `NothingSent` if it can't be opened."""

    def size(self, name: str) -> int | None:
        """Return a file's size, None if it does not exist, or raise `Refused`."""

    def rename(self, name: str, new_name: str) -> None:
        """Rename a file atomically, or raise `Refused`."""


class BankSide(Protocol):
    """Where the bank collects payment files and delivers its own."""

    last_login_at: datetime | None
    """When the bank's server last accepted a login of this process."""

    def login(self) -> AbstractContextManager[FolderSession]:
        """Open a session for uploads, or raise `OSError`."""

    def fetch(self, incoming: Path) -> None:
        """Download the bank's files into the incoming folder."""


class OutFolder:
    """A local folder from which the bank, or its client software, collects payment files."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.last_login_at: datetime | None = None

    def login(self) -> AbstractContextManager[FolderSession]:
        if not os.access(self._folder, os.W_OK | os.X_OK):
            raise OSError(f"the folder {self._folder} is missing or can't be written")
        return nullcontext(self)

    def upload(self, name: str, content: bytes) -> None:
        try:
            # The bank's client may run as another user, so only the umask restricts who reads the file.
            file = (self._folder / name).open("wb")
        except OSError as error:
            raise NothingSent(str(error)) from error
        # After a failure the incomplete file stays, as proof that the bank has not collected it.
        with file:
            file.write(content)
            sync_file(file)
        sync_path(self._folder)

    def size(self, name: str) -> int | None:
        try:
            return (self._folder / name).stat().st_size
        except FileNotFoundError:
            return None

    def rename(self, name: str, new_name: str) -> None:
        move(self._folder / name, self._folder / new_name)

    def fetch(self, incoming: Path) -> None:
        """Do nothing: the bank delivers its files into the local incoming folder itself."""


def unfinished_name(name: str) -> str:
    return f".{name}.part"


def is_being_written(name: str) -> bool:
    """Tell whether a name is the temporary name of an incomplete file."""
    return name.startswith(".") or name.endswith(_UNFINISHED)


def safe_name(name: str) -> str:
    """Return a file's name as printable text that fits the journal and any folder."""
    text = re.sub(r"[\x00-\x1f\x7f-\x9f/]", "_", decode(name.encode("utf-8", "surrogateescape")))
    # Under a legacy locale, the file system takes only some characters.
    text = os.fsdecode(text.encode(sys.getfilesystemencoding(), "replace"))
    if len(text.encode()) <= _MAX_NAME_BYTES:
        return text
    suffix = Path(text).suffix[:_MAX_SUFFIX]
    return text.encode()[: _MAX_NAME_BYTES - len(suffix.encode())].decode(errors="ignore") + suffix


def make_folders(folders: Folders) -> None:
    for folder in (folders.out, folders.incoming, folders.done, folders.refused):
        folder.mkdir(parents=True, exist_ok=True)


def settled_files(folder: Path, settle_seconds: float) -> Iterator[Path]:
    """Yield the completely written files of a folder, oldest first."""
    found = []
    with os.scandir(folder) as entries:
        for entry in entries:
            try:
                if is_being_written(entry.name) or not entry.is_file():
                    continue
                changed_at = entry.stat().st_mtime
            except OSError:
                # Renamed or removed since the listing, or a link that leads nowhere.
                continue
            # A time far in the future comes from a wrong clock; the file would otherwise wait until then.
            if abs(time.time() - changed_at) >= settle_seconds:
                found.append((changed_at, entry.name))
    for _, name in sorted(found):
        yield folder / name


def move(path: Path, target: Path) -> None:
    """Move a file; a crash leaves it at one of the two places."""
    path.replace(target)
    sync_path(target.parent)


def claim(path: Path) -> Path:
    """Rename an incoming file before reading it, so a new one cannot replace it; return the new path."""
    claimed = free_path(path.with_name(f".{safe_name(path.name)}{_CLAIMED}"))
    move(path, claimed)
    return claimed


def requeue_claimed(folder: Path) -> None:
    """Restore the names of incoming files whose reading was interrupted, so that they are read again."""
    for claimed in folder.glob(f".*{_CLAIMED}"):
        move(claimed, free_path(folder / claimed.name[1:].removesuffix(_CLAIMED)))


def requeue(path: Path, folder: Path) -> bool:
    """Move a file into `folder`, unless the name is taken or the file is gone; return whether it moved."""
    if (folder / path.name).exists() or not path.exists():
        return False
    move(path, folder / path.name)
    return True


def free_path(path: Path) -> Path:
    """Return the path, or a numbered variant if the path exists."""
    free = path
    number = 1
    while free.exists():
        number += 1
        free = path.with_name(f"{path.stem}.{number}{path.suffix}")
    return free
