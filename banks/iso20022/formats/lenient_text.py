"""
The decoder that accepts any bytes. It is a format of stored data, so its results must not change.

Ids derive from its text of MT940 entries and file names. After a restore, it also reads the statements
that releases up to 0.12 have read, and the providers' reports that releases up to 0.13 have read.
"""

import codecs
from collections.abc import Iterator
from typing import IO

from banks.iso20022.formats.messages import Unreadable
from banks.iso20022.formats.xml_encoding import declared_encoding, wide_encoding

CHUNK_BYTES = 1 << 16
_AS_WINDOWS_1252 = "holdfast_windows_1252"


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
