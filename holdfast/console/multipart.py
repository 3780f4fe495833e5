"""Parses a form with a file, as browsers send it (RFC 7578), in memory: the file must reach no disk."""

from email.message import Message
from email.parser import HeaderParser
from typing import Final

from accounting.actions.fields import RawFile

_MAX_HEADER_BYTES: Final = 2048


def is_multipart(content_type: str) -> bool:
    return content_type.lower().startswith("multipart/form-data")


def parse_multipart(
    content_type: str, body: bytes, *, max_parts: int
) -> tuple[list[tuple[str, str]], list[RawFile]]:
    """
    Return a form's fields and its files; the value of a file's field is the file's name.

    Raises:
        ValueError: the body is malformed or incomplete, or has too many parts.
    """
    boundary = _parse_headers(f"Content-Type: {content_type}").get_boundary()
    if not boundary:
        raise ValueError("no boundary")
    _, *parts, end = (b"\r\n" + body).split(b"\r\n--" + boundary.encode(), max_parts + 1)
    if not end.startswith(b"--"):
        raise ValueError("no closing boundary")
    pairs = []
    files = []
    for part in parts:
        head_end = part.index(b"\r\n\r\n", 0, _MAX_HEADER_BYTES)
        headers = _parse_headers(part[:head_end].decode().lstrip())
        content = part[head_end:].removeprefix(b"\r\n\r\n")
        name = str(headers.get_param("name", "", header="content-disposition"))
        file_name = headers.get_filename()
        pairs.append((name, content.decode() if file_name is None else file_name))
        if file_name:
            files.append(RawFile.of(file_name, content))
    return pairs, files


def _parse_headers(text: str) -> Message:
    return HeaderParser().parsestr(text)
