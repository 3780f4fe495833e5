"""Recognises a file's format by its first bytes."""

import re
from enum import StrEnum
from pathlib import Path

from banks.iso20022.formats.lenient_text import CHUNK_BYTES
from banks.iso20022.formats.messages import Unreadable
from banks.iso20022.formats.xml_encoding import wide_encoding

MAX_FILE_BYTES = 4 << 30
EXPORT_INSTEAD = "export the statement as camt.053 (XML) or MT940, and leave other files out of a ZIP"
ASK_FOR = "ask the bank for statements as camt.053 (XML) or MT940, and status reports as pain.002"


class Format(StrEnum):
    """The formats that are read."""

    XML = "xml"
    MT940 = "mt940"
    ZIP = "zip"
    GZIP = "gzip"


_ARCHIVES = {b"PK\x03\x04": Format.ZIP, b"PK\x05\x06": Format.ZIP, b"\x1f\x8b": Format.GZIP}
_OTHER_ARCHIVE = "ask the bank for plain files, zip or gzip"
_DECRYPT = "decrypt it before it reaches the incoming folder, or add [pgp] to the profile"
# Matched at the start of the file: the pattern, what the file looks like, and what to do.
_BINARY = (
    (rb"%PDF-", "a PDF document", ASK_FOR),
    (rb"\xd0\xcf\x11\xe0", "an Excel or Word document", ASK_FOR),
    (rb"7z\xbc\xaf", "a 7z archive", _OTHER_ARCHIVE),
    (rb"Rar!", "a RAR archive", _OTHER_ARCHIVE),
    (rb"BZh[1-9]", "a bzip2 archive", _OTHER_ARCHIVE),
    (rb"\xfd7zXZ", "an xz archive", _OTHER_ARCHIVE),
    (rb"(?s).{257}ustar[\x00 ]", "a tar archive", _OTHER_ARCHIVE),
    (rb"(?s)-----BEGIN PGP|[\x84\xc1].\x03|[\x85\xc1]..\x03", "a PGP message", _DECRYPT),
)
_NOT_XML = (
    (r"(?i)<!DOCTYPE html|<html", "an HTML page, perhaps of an error or a login"),
    (r"OFXHEADER|<OFX>|(?:<\?xml[^>]*>\s*)?<\?OFX", "OFX"),
)
_OTHER_TEXT = (
    (r"(?s).*?^:34F:", "MT942, an intraday report"),
    (r"01,[^\n]*/\s*\n02,", "BAI2"),
    (r"UN[AB]", "EDIFACT"),
    (r"!Type:", "QIF"),
    (r"0000\d{7}05[ D]", "CODA"),
    (r"PD94bW", "XML encoded in Base64"),
    (r'\[\s*[{"\]]|\{\s*["}]', "JSON"),
    (r"(?:[^\n]*\n){0,10}?[^\n;,\t]*([;,\t])[^\n]*\1", "CSV"),
)


def archive_format(path: Path) -> Format | None:
    """Return the format of an archive, or None for any other file."""
    with path.open("rb") as file:
        head = file.read(4)
    return next((found for magic, found in _ARCHIVES.items() if head.startswith(magic)), None)


def read_head(path: Path) -> str:
    """Return a file's beginning, to look for tags and column names. Only its ASCII is reliable."""
    with path.open("rb") as file:
        head = file.read(CHUNK_BYTES)
    return head.decode(wide_encoding(head) or "utf-8", "replace")


def format_of(path: Path, *, csv_advice: str = ASK_FOR) -> Format:
    """
    Return a file's format. `csv_advice` says what to send instead of a CSV file.

    Raises:
        Unreadable: it is too large, empty, or in another format; the message says what it looks like.
    """
    size = path.stat().st_size
    if size > MAX_FILE_BYTES:
        raise Unreadable(f"has {size} bytes, and the limit is {MAX_FILE_BYTES >> 30} GiB")
    if archive := archive_format(path):
        return archive
    with path.open("rb") as file:
        head = file.read(512)
    text = read_head(path).lstrip("\ufeff \t\r\n")[:4096].replace("\r", "\n")
    for magic, name, advice in _BINARY:
        if re.match(magic, head):
            raise _other_format(f"looks like {name}", advice)
    if not text and size <= CHUNK_BYTES:
        raise _other_format("is empty", "ask the bank to send it again")
    is_markup = text.startswith("<") or not text
    if not is_markup and all(re.search(tag, text) for tag in (r"(?:^|\n|@@):25P?:", r"(?:\n|@@):60[FM]:")):
        return Format.MT940
    for pattern, name in _NOT_XML if is_markup else (*_NOT_XML, *_OTHER_TEXT):
        if re.match(pattern, text, re.MULTILINE) and "\0" not in text:
            raise _other_format(f"looks like {name}", csv_advice if name == "CSV" else ASK_FOR)
    if not is_markup:
        raise _other_format(f"is {'binary data' if chr(0) in text else 'text'} in an unknown format", ASK_FOR)
    return Format.XML


def _other_format(cause: str, remedy: str) -> Unreadable:
    return Unreadable(cause, remedy, upload_remedy=EXPORT_INSTEAD)
