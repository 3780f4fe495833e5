"""Unpacks files that hold several others: zip, gzip, and XML containers with messages of different kinds."""

import gzip
import shutil
import zipfile
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from io import BufferedIOBase, BytesIO
from pathlib import Path, PurePosixPath
from typing import IO

from banks.iso20022.formats.detection import ASK_FOR, EXPORT_INSTEAD, MAX_FILE_BYTES, Format, archive_format
from banks.iso20022.formats.messages import Unreadable
from banks.iso20022.formats.xml_files import read_documents
from banks.iso20022.transport.folders import free_path, safe_name
from banks.iso20022.transport.kept_files import sync_file
from infra.files import sync_path

_MAX_MEMBERS = 10_000
_MAX_NESTING = 3
# Limit against zip bombs: statements compress about 50:1, and a run of equal bytes 1000:1.
_MAX_RATIO = 250
_ANY_RATIO_BYTES = 16 << 20
_CHUNK_BYTES = 1 << 20
# `zipfile` expands each block of these at once, however large the result is.
_UNBOUNDED = (zipfile.ZIP_BZIP2, zipfile.ZIP_LZMA)
# Hidden, so that the scan of the incoming folder skips it.
_STAGING = ".unpacking"
_METADATA = frozenset({"__macosx", ".ds_store", "thumbs.db", "desktop.ini"})

_Open = Callable[[], IO[bytes] | BufferedIOBase]


class _Damaged(Exception):
    """A member or a whole archive can't be read."""


@dataclass(slots=True)
class Unpacked:
    """The files extracted from an archive, in order, and an error message for each unreadable member."""

    files: list[Path] = field(default_factory=list)
    damaged: list[str] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class SizeLimit:
    """How much an archive may unpack to, and the message that refuses more."""

    max_bytes: int
    message: str


def unpack(
    path: Path, name: str, folder: Path, *, limit: SizeLimit | None = None, as_release_0_12: bool = False
) -> Unpacked:
    """
    Put the intact members of the archive or container with this name into a folder.

    Raises:
        Unreadable: it is damaged as a whole, or past a limit; nothing is put into the folder.
    """
    staging = folder / _STAGING
    shutil.rmtree(staging, ignore_errors=True)
    staging.mkdir()
    try:
        unpacking = _Unpacking(
            staging, limit or _usual_limit(path.stat().st_size), as_release_0_12=as_release_0_12
        )
        unpacking.extract(path, name, depth=1)
        files = [staged.replace(free_path(folder / member_name)) for staged, member_name in unpacking.staged]
        sync_path(folder)
        return Unpacked(files, unpacking.damaged)
    except _Damaged as error:
        raise Unreadable(f"cannot be unpacked as an archive: {error}") from None
    finally:
        shutil.rmtree(staging, ignore_errors=True)


def _usual_limit(packed_bytes: int) -> SizeLimit:
    max_bytes_by_ratio = max(_ANY_RATIO_BYTES, packed_bytes * _MAX_RATIO)
    if max_bytes_by_ratio >= MAX_FILE_BYTES:
        return SizeLimit(MAX_FILE_BYTES, f"unpacks to more than the limit of {MAX_FILE_BYTES >> 30} GiB")
    return SizeLimit(
        max_bytes_by_ratio,
        f"unpacks to more than {_MAX_RATIO} times its size, the limit of the compression ratio;"
        " if it is genuine, unpack it into the incoming folder yourself",
    )


class _Unpacking:
    """Extracts an archive and any archives nested in it, all under the same limits."""

    def __init__(self, staging: Path, limit: SizeLimit, *, as_release_0_12: bool) -> None:
        self._as_release_0_12 = as_release_0_12
        self._staging = staging
        self._limit = limit
        self._bytes = 0
        self._members = 0
        self.staged: list[tuple[Path, str]] = []
        self.damaged: list[str] = []

    def extract(self, path: Path, name: str, depth: int) -> None:
        if depth > _MAX_NESTING:
            raise Unreadable(f"has archives nested more than {_MAX_NESTING} deep")
        for member, file_name, open_member in self._members_of(path, name):
            self._members += 1
            if self._members > _MAX_MEMBERS:
                raise Unreadable(f"has more than {_MAX_MEMBERS} members")
            staged = self._staging / str(self._members)
            try:
                self._copy(open_member, staged)
                if archive_format(staged) and not _is_office_document(staged):
                    self.extract(staged, safe_name(file_name), depth + 1)
                else:
                    self.staged.append((staged, safe_name(file_name)))
            except _Damaged as error:
                self.damaged.append(f"member {safe_name(member)} can't be unpacked ({error})")

    def _members_of(self, path: Path, name: str) -> Iterator[tuple[str, str, _Open]]:
        """Yield each member's name, the name for its file, and a function that opens it."""
        stem = Path(name).stem
        match archive_format(path):
            case Format.GZIP:
                yield stem, stem, partial(gzip.GzipFile, path)
            case Format.ZIP:
                if _is_office_document(path):
                    raise Unreadable(
                        "looks like a spreadsheet or another office document",
                        ASK_FOR,
                        upload_remedy=EXPORT_INSTEAD,
                    )
                with _open_zip(path) as archive:
                    members = [member for member in archive.infolist() if _is_content(member)]
                    self._check_methods(members)
                    self._check_size(self._bytes + sum(member.file_size for member in members))
                    for member in members:
                        # Use the base name only, against path traversal.
                        base = _path_of(member).name
                        yield base, f"{stem}.{base}", partial(archive.open, member)
            case _:
                for number, document in enumerate(
                    read_documents(path, as_release_0_12=self._as_release_0_12), start=1
                ):
                    yield str(number), f"{stem}.{number}.xml", partial(BytesIO, document)

    def _copy(self, open_member: _Open, target: Path) -> None:
        with target.open("wb") as file:
            for chunk in _chunks(open_member):
                self._bytes += len(chunk)
                self._check_size(self._bytes)
                file.write(chunk)
            sync_file(file)

    def _check_methods(self, members: Sequence[zipfile.ZipInfo]) -> None:
        if not self._as_release_0_12 and any(member.compress_type in _UNBOUNDED for member in members):
            raise Unreadable(
                "is a ZIP compressed with bzip2 or LZMA", "unpack it yourself, or pack it as an ordinary ZIP"
            )

    def _check_size(self, unpacked_bytes: int) -> None:
        if unpacked_bytes > self._limit.max_bytes:
            raise Unreadable(self._limit.message)


def _chunks(open_member: _Open) -> Iterator[bytes]:
    """Yield a member's bytes. An error in writing them, such as a full disk, is not caught here."""
    try:
        with open_member() as source:
            while chunk := source.read(_CHUNK_BYTES):
                yield chunk
    except Exception as error:  # noqa: BLE001 - each decompressor has its own errors, OSError among them
        raise _Damaged(_cause(error)) from None


def _open_zip(path: Path) -> zipfile.ZipFile:
    try:
        return zipfile.ZipFile(path)
    except Exception as error:  # noqa: BLE001 - a damaged directory raises errors of many classes
        raise _Damaged(_cause(error)) from None


def _cause(error: Exception) -> str:
    if isinstance(error, NotImplementedError):
        return "its compression method is not supported"
    if isinstance(error, RuntimeError):
        return "it is protected by a password"
    return "it is damaged or incomplete"


def _path_of(member: zipfile.ZipInfo) -> PurePosixPath:
    return PurePosixPath(member.filename.replace("\\", "/"))


def _is_content(member: zipfile.ZipInfo) -> bool:
    """Whether a member is neither a folder nor an operating system's metadata."""
    path = _path_of(member)
    is_metadata = path.name.startswith("._") or any(part.lower() in _METADATA for part in path.parts)
    return not (is_metadata or member.filename.endswith(("/", "\\")))


def _is_office_document(path: Path) -> bool:
    if archive_format(path) is not Format.ZIP:
        return False
    with _open_zip(path) as archive:
        return not {"[Content_Types].xml", "META-INF/manifest.xml"}.isdisjoint(archive.namelist())
