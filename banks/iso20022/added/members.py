"""
Splits an upload into the plain bank files that it contains, however they are packed.

Only those members are previewed and stored. The connector never sees the archive, so it can find nothing in
it that the approver has not seen.
"""

import hashlib
import re
import unicodedata
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from banks.iso20022.formats.camt import kind_of
from banks.iso20022.formats.detection import EXPORT_INSTEAD, Format, format_of
from banks.iso20022.formats.messages import MessageKind, Unreadable
from banks.iso20022.formats.xml_files import has_mixed_messages
from banks.iso20022.statements.added_names import added_name
from banks.iso20022.statements.refusals import as_unreadable, is_own_failure, storable
from banks.iso20022.transport.archives import SizeLimit, unpack
from banks.iso20022.transport.folders import free_path
from banks.settlements.reports import recognise

MAX_BYTES: Final = 10 << 20
EXPORT_LESS: Final = "export fewer days at a time"
_LIMIT: Final = SizeLimit(MAX_BYTES, f"unpacks to more than {MAX_BYTES >> 20} MiB: {EXPORT_LESS}")
_MAX_MEMBERS: Final = 1_000
# An archive, however nested, and then XML with messages of several kinds.
_MAX_DEPTH: Final = 2
_MAX_NAME: Final = 100
_UNPACKED: Final = ".unpacked"


class Refused(Exception):
    """An upload cannot be added; the message names the member, the cause and the remedy."""


@dataclass(frozen=True, slots=True)
class Member:
    """One statement file or status report of an upload, in a temporary folder."""

    path: Path
    kind: MessageKind
    sha256: str
    # Its name in the upload.
    given_name: str

    @property
    def name(self) -> str:
        """Its name in the journal."""
        suffix = "sta" if self.kind is MessageKind.MT940 else "xml"
        return added_name(Path(self.given_name).stem, self.sha256, suffix)


@contextmanager
def refusing(name: str) -> Iterator[None]:
    """Turn any defect of the file with this name into `Refused`, as the reader would refuse it."""
    try:
        yield
    except Exception as error:
        if isinstance(error, Refused | MemoryError) or is_own_failure(error):
            raise
        unreadable = as_unreadable(error)
        parts = (name, unreadable.cause, unreadable.upload_remedy)
        raise Refused(storable(": ".join(filter(None, parts)))) from None


def read_members(name: str, content: bytes, folder: Path) -> list[Member]:
    """
    Put an upload's distinct members into a folder, under their names in the journal; return them in order.

    Raises:
        Refused: it is past a limit, or any part of it is damaged or no statement or status report.
    """
    upload = folder / _UNPACKED / plain_name(name)
    upload.parent.mkdir()
    upload.write_bytes(content)
    distinct: dict[str, Member] = {}
    size_bytes = 0
    with refusing(upload.name):
        if len(content) > MAX_BYTES:
            raise Unreadable(f"is larger than {MAX_BYTES >> 20} MiB", EXPORT_LESS)
        for count, member in enumerate(_members_of(upload, depth=1), start=1):
            size_bytes += member.path.stat().st_size
            if size_bytes > MAX_BYTES:
                raise Unreadable(_LIMIT.message)
            if count > _MAX_MEMBERS:
                raise Unreadable(f"contains more than {_MAX_MEMBERS:,} files", EXPORT_LESS)
            distinct.setdefault(member.sha256, member)
        if not distinct:
            raise Unreadable("contains no file", "export days for which the bank has made a statement")
    return [replace(member, path=member.path.rename(folder / member.name)) for member in distinct.values()]


def plain_name(name: str) -> str:
    """Return a file's name without its folders, in characters that any file system and locale takes."""
    base = name.replace("\\", "/").rpartition("/")[2]
    letters = "".join(part for part in unicodedata.normalize("NFKD", base) if not unicodedata.combining(part))
    return re.sub(r"[^A-Za-z0-9._-]", "_", letters)[-_MAX_NAME:].strip(".-") or "upload"


def _members_of(path: Path, *, depth: int) -> Iterator[Member]:
    """Yield the files that the reader would book as they are, without unpacking them further."""
    with refusing(path.name):
        form = _format_of(path)
        if form is Format.MT940 or (form is Format.XML and not has_mixed_messages(path)):
            kind = MessageKind.MT940 if form is Format.MT940 else _kind_of(path)
            yield Member(path, kind, hashlib.sha256(path.read_bytes()).hexdigest(), path.name)
            return
        if depth > _MAX_DEPTH:
            raise Unreadable("has messages inside one another", EXPORT_INSTEAD)
        for file in _unpack(path):
            yield from _members_of(file, depth=depth + 1)


def _unpack(path: Path) -> list[Path]:
    """Replace an archive, or XML with messages of several kinds, by its files."""
    with TemporaryDirectory(dir=path.parent) as folder:
        unpacked = unpack(path, path.name, Path(folder), limit=_LIMIT)
        if unpacked.damaged:
            raise Unreadable(unpacked.damaged[0], "export it again, as a ZIP without a password")
        path.unlink()
        return [file.replace(free_path(path.with_name(plain_name(file.name)))) for file in unpacked.files]


def _kind_of(path: Path) -> MessageKind:
    kind, _ = kind_of(path)
    if kind is MessageKind.RETURN:
        raise Unreadable("announces returns (pacs.004)", "leave it out, since the statement has them too")
    return kind


def _format_of(path: Path) -> Format:
    try:
        return format_of(path)
    except Unreadable:
        if recognise(path) is not None:
            raise Unreadable(
                "is a payment provider's report",
                "leave it out, and let the connector fetch it or find it in its folder `in`",
            ) from None
        raise
