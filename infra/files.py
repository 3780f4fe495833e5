"""Small text files: atomic writes, and reads of UTF-8 and UTF-16 with any line ending."""

import codecs
import contextlib
import io
import json
import os
import secrets
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import cast

_OWNER_ONLY = 0o600
_UTF16_MARKS = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)


class BadText(ValueError):
    """The input is not text, or is too long. The message never quotes it, because it may be a secret."""


def decode_text(raw: bytes) -> str:
    """Decode UTF-8, or UTF-16 with a byte order mark; strip the mark, and convert line ends to LF.

    Notepad writes a UTF-8 mark, and `>` in Windows PowerShell writes UTF-16.

    Raises:
        BadText: the bytes are in another encoding.
    """
    text = "".join(_decode_lines(io.BufferedReader(io.BytesIO(raw))))
    if "\x00" in text:
        raise BadText("contains NUL characters; save the file as UTF-8 text")
    return text


def stream_lines(path: Path | None) -> Iterator[str]:
    """Yield the lines of a text of any size, from a file or standard input; otherwise like `read_text`."""
    if path is None and not hasattr(sys.stdin, "buffer"):
        yield from sys.stdin
        return
    yield from _decode_lines(
        path.open("rb") if path else io.BufferedReader(cast("io.RawIOBase", sys.stdin.buffer))
    )


def _decode_lines(file: io.BufferedReader) -> Iterator[str]:
    encoding = "utf-16" if file.peek().startswith(_UTF16_MARKS) else "utf-8-sig"
    try:
        with io.TextIOWrapper(file, encoding) as lines:
            yield from lines
    except UnicodeDecodeError as error:
        raise BadText(f"is not {error.encoding.upper()} text; save the file as UTF-8") from None


def read_text(path: Path, *, max_bytes: int | None = None) -> str:
    """
    Read a text file that a person may have saved; see `decode_text`.

    Raises:
        BadText: it is not text, or is longer than `max_bytes`.
        OSError: it cannot be read.
    """
    return decode_text(read_bytes(path, max_bytes=max_bytes))


def read_bytes(path: Path | None, *, max_bytes: int | None = None) -> bytes:
    """
    Read a file, or standard input, unchanged.

    Raises:
        BadText: it is longer than `max_bytes`.
        OSError: it cannot be read.
    """
    size = -1 if max_bytes is None else max_bytes + 1
    if path is not None:
        with path.open("rb") as file:
            raw = file.read(size)
    elif hasattr(sys.stdin, "buffer"):
        raw = sys.stdin.buffer.read(size)
    else:
        # A caller has replaced the stream with one that holds text.
        raw = sys.stdin.read(size).encode()
    if max_bytes is not None and len(raw) > max_bytes:
        raise BadText(f"is longer than {max_bytes} bytes")
    return raw


def write_whole(path: Path, text: str, *, mode: int = 0o644, durable: bool = False) -> None:
    """Replace a file atomically: a reader sees the old text or the new. `durable` survives a power cut."""
    written = _written_beside(path, text, mode)
    if durable:
        sync_path(written)
    written.replace(path)
    if durable:
        sync_path(path.parent)


def sync_path(path: Path) -> None:
    """Flush a file, or the entries of a folder, to disk."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def secret(path: Path, make: Callable[[], str]) -> str:
    """Return the secret in a file that only its owner may read; the first caller creates the file."""
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    if not path.exists():
        made = _written_beside(path, make() + "\n", _OWNER_ONLY)
        # Unlike a rename, a link never replaces what another process or thread put there meanwhile.
        with contextlib.suppress(FileExistsError):
            os.link(made, path)
        made.unlink()
    return read_text(path).strip()


def _written_beside(path: Path, text: str, mode: int) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    temporary = path.with_name(f".{path.name}.{os.getpid()}.{secrets.token_hex(4)}")
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
    with os.fdopen(descriptor, "w") as file:
        file.write(text)
    return temporary


def read_json_object(path: Path) -> dict[str, object]:
    """Return the JSON object in a file; an empty one if the file is missing or damaged."""
    try:
        content = json.loads(read_text(path))
    except FileNotFoundError, ValueError:
        return {}
    return content if isinstance(content, dict) else {}
