"""Parses a form with a file, as browsers send it, in memory: the file must reach no disk."""

from io import BytesIO
from threading import Event
from typing import cast

from python_multipart.multipart import Field, File, FormParser, parse_options_header

from accounting.actions.fields import RawFile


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
    pairs: list[tuple[str, str]] = []
    files = []

    def add_pair(name: bytes | None, value: bytes | None) -> None:
        if len(pairs) == max_parts:
            raise ValueError("too many parts")
        pairs.append(((name or b"").decode(), (value or b"").decode()))

    def add_field(field: Field) -> None:
        add_pair(field.field_name, field.value)

    def add_file(file: File) -> None:
        add_pair(file.field_name, file.file_name)
        if file.file_name:
            files.append(RawFile.of(file.file_name.decode(), cast("BytesIO", file.file_object).getvalue()))

    ended = Event()
    parser = FormParser(
        "multipart/form-data",
        add_field,
        add_file,
        on_end=ended.set,
        boundary=parse_options_header(content_type)[1].get(b"boundary"),
        config={"MAX_MEMORY_FILE_SIZE": len(body)},
    )
    parser.write(body)
    if not ended.is_set():
        raise ValueError("no closing boundary")
    return pairs, files
