"""
The decoder that accepts any bytes. It is a format of stored data, so its results must not change.

Entries' ids derive from its text, and files that release 0.12 or an earlier one has read are read with it
again after a restore. It also reads providers' reports, and the first characters that show a format.
"""

import codecs
import re
from collections.abc import Iterator
from typing import IO

from banks.iso20022.formats.messages import Unreadable

CHUNK_BYTES = 1 << 16
_AS_WINDOWS_1252 = "holdfast_windows_1252"
# By byte order mark, or by the zeros between the first characters.
_WIDE = (
    (rb"\xff\xfe\x00\x00|\x00\x00\xfe\xff", "utf-32"),
    (rb"\xff\xfe|\xfe\xff", "utf-16"),
    (rb"(?:[^\x00]\x00){2}", "utf-16-le"),
    (rb"(?:\x00[^\x00]){2}", "utf-16-be"),
)
_DECLARED = re.compile(rb"""\s*<\?xml[^>]*?encoding\s*=\s*["']([A-Za-z0-9_.-]{1,40})["']""")


def _as_windows_1252(error: UnicodeError) -> tuple[str, int]:
    if not isinstance(error, UnicodeDecodeError):
        raise error
    return error.object[error.start : error.end].decode("cp1252", "replace"), error.end


codecs.register_error(_AS_WINDOWS_1252, _as_windows_1252)


def decode(content: bytes) -> str:
    """Decode UTF-8, and any bytes that are not UTF-8 as Windows-1252, which includes Latin-1's letters."""
    return content.decode("utf-8", _AS_WINDOWS_1252)


def read_text(file: IO[bytes], encoding: str | None = None) -> Iterator[str]:
    """
    Yield a file's text in chunks; its bytes take precedence over the encoding that it declares.

    Raises:
        Unreadable: it declares a codec that is no character encoding, such as `idna`.
    """
    chunk = file.read(CHUNK_BYTES)
    encoding = encoding or _encoding(chunk)
    errors = "replace" if encoding.startswith(("utf-16", "utf-32")) else _AS_WINDOWS_1252
    decoder = codecs.getincrementaldecoder(encoding)(errors)
    try:
        while chunk:
            yield decoder.decode(chunk)
            chunk = file.read(CHUNK_BYTES)
        yield decoder.decode(b"", final=True)
    except UnicodeError:
        raise Unreadable(f"cannot be decoded as {encoding}", "ask its sender for a file in UTF-8") from None


def wide_encoding(head: bytes) -> str | None:
    """Return the form of UTF-16 or UTF-32 that a file's first bytes show; None for any other encoding."""
    return next((encoding for pattern, encoding in _WIDE if re.match(pattern, head)), None)


def declared_encoding(head: bytes) -> str | None:
    """Return the encoding in the XML declaration with which a file begins."""
    declared = _DECLARED.match(head)
    return None if declared is None else declared[1].decode()


def _encoding(head: bytes) -> str:
    if wide := wide_encoding(head):
        return wide
    declared = declared_encoding(head)
    if declared is None:
        return "utf-8"
    try:
        name = codecs.lookup(declared).name
        # The declaration was readable as ASCII, so an encoding such as UTF-16 is not the file's.
        is_possible = b"<?xml".decode(name) == "<?xml"
    except LookupError, UnicodeError:
        return "utf-8"
    return name if is_possible and name != "ascii" else "utf-8"
