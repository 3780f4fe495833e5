"""
Remembers which files were first read by an earlier release's rules.

After a database restore these files are read again, and must yield the same lines. Otherwise a credit that
was returned to its payer could also fund its order. The lists are in `kept`, which outlives a restore.
"""

import json
import os
from collections.abc import Callable
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Final

from sqlalchemy import Connection

from banks.iso20022.profile import Folders
from banks.iso20022.statements import reading_store
from banks.iso20022.transport.kept_files import write_durably
from infra.postgres.deployment import Gate, find_disputes_direct_since

# In `kept`: the names of the files in `done`, one per line, in the order of reading.
READING_ORDER: Final = ".reading-order"
# In `done`, which neither the bank nor its client writes: the files that have passed the PGP checks.
VERIFIED: Final = ".verified"

_RELEASES: Final = ("0.2", "0.3", "0.4", "0.5", "0.6", "0.7", "0.11", "0.12", "0.13")

_Files = dict[str, os.stat_result]


def read_order(folders: Folders) -> dict[str, int]:
    """Return the order in which each file was first read, by name; release 0.2 did not record it."""
    order = folders.kept / READING_ORDER
    names = order.read_bytes().splitlines() if order.exists() else []
    return {os.fsdecode(name): position for position, name in reversed([*enumerate(names)])}


def list_read_files(folders: Folders) -> _Files:
    """Return the files in `done`, and those that a restore has taken out of it."""
    waiting = _list(folders.incoming) | _list(folders.done / VERIFIED)
    return {file: waiting[file] for file in waiting.keys() & read_order(folders)} | _list(folders.done)


class EarlierFiles:
    """For each release, the sizes by name of the files that had been read when newer rules took effect."""

    def __init__(self, folders: Folders, *, keeps_notes: bool = True) -> None:
        self._folders = folders
        self._keeps_notes = keeps_notes
        self._sizes: dict[str, dict[str, int]] = {}
        for release in ("0.2", "0.3", "0.4"):
            self._load(release, partial(_list, folders.done))

    def find_releases(self, connection: Connection, path: Path, name: str) -> set[str]:
        """
        Return the earlier release by whose rules a file is read, if any, and all that followed it.

        This writes the lists that are missing, because `migrate --finalize` does not. A release lists its
        predecessor's files before it reads one itself, so a missing list has all files that were read so far.
        """
        read_so_far = partial(self._read_so_far, path, name)
        self._load("0.5", partial(self._read_before_0_6, connection, path, name))
        for release in ("0.6", "0.7", "0.11", "0.12"):
            self._load(release, read_so_far)
        # The rules of 0.13 apply to every file until the upgrade from it is final.
        if self._note("0.13").exists() or Gate.RELEASE_0_14.is_open(connection):
            self._load("0.13", read_so_far)
        size = path.stat().st_size
        for position, release in enumerate(_RELEASES):
            if release not in self._sizes or self._sizes[release].get(name) == size:
                return set(_RELEASES[position:])
        return set()

    def _note(self, release: str) -> Path:
        return self._folders.kept / f".read-by-{release}.json"

    def _load(self, release: str, find: Callable[[], _Files]) -> None:
        if release in self._sizes:
            return
        note = self._note(release)
        if note.exists():
            self._sizes[release] = json.loads(note.read_bytes())
            return
        sizes = {name: status.st_size for name, status in find().items()}
        if self._keeps_notes:
            write_durably(note, json.dumps(sizes).encode())
        self._sizes[release] = sizes

    def _read_so_far(self, path: Path, name: str) -> _Files:
        """Return the files that have been read, of which `path` may be one."""
        current = {name: path.stat()} if name in read_order(self._folders) else {}
        return current | list_read_files(self._folders)

    def _read_before_0_6(self, connection: Connection, path: Path, name: str) -> _Files:
        """Release 0.6.0 wrote no list, so compare with the time at which its upgrade became final."""
        final_at = find_disputes_direct_since(connection)
        if final_at is None:
            return {}
        files = self._read_so_far(path, name)
        read_at = reading_store.find_read_times(connection, files)
        return {
            file: status
            for file, status in files.items()
            if (read_at.get(file) or datetime.fromtimestamp(status.st_mtime, UTC)) < final_at
        }


def _list(folder: Path) -> _Files:
    return {path.name: path.stat() for path in folder.glob("*") if path.is_file()}
