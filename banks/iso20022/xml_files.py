"""
Reads XML from outside: streamed, without entities, document types or the network, bounded in size and depth.

Versions, namespaces and prefixes differ from bank to bank, so elements are known by their local names, and a
part of a file is handed on as flat text by path.
"""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import IO

from lxml import etree

from banks.iso20022.messages import Unreadable

MAX_FILE_BYTES = 4 << 30
_FORBIDDEN = (b"<!DOCTYPE", b"<!ENTITY")
_OVERLAP = max(map(len, _FORBIDDEN)) - 1
# Deeper than any message nests; libxml2 itself stops at 256.
_MAX_DEPTH = 64


class Fields:
    """The text of an element (path "") and of all in it, by path of local names, and of `path@Ccy`."""

    __slots__ = ("_values", "line")

    def __init__(self, element: etree._Element) -> None:
        self._values: dict[str, list[str]] = {"": [element.text or ""]}
        self.line: int | None = element.sourceline
        self._collect(element, "", _MAX_DEPTH)

    def first(self, *paths: str) -> str:
        """Return the first of these that is there and not blank; empty if none is."""
        for path in paths:
            for value in self._values.get(path, ()):
                if value and not value.isspace():
                    return value.strip()
        return ""

    def all(self, path: str) -> tuple[str, ...]:
        return tuple(value for value in self._values.get(path, ()) if value and not value.isspace())

    def has(self, path: str) -> bool:
        """Whether an element is there, whatever is in it."""
        return path in self._values

    def _collect(self, element: etree._Element, above: str, depth: int) -> None:
        if not depth:
            raise Unreadable("nested too deeply", line=self.line)
        values = self._values
        for child in element:
            tag = child.tag
            # Comments, processing instructions and entities have no name.
            if not isinstance(tag, str):
                continue
            path = above + tag[tag.rfind("}") + 1 :]
            text = child.text or ""
            if "\n" in text or "\t" in text:
                text = " ".join(text.split())
            values.setdefault(path, []).append(text)
            currency = child.get("Ccy")
            if currency is not None:
                values.setdefault(f"{path}@Ccy", []).append(currency)
            if len(child):
                self._collect(child, f"{path}/", depth - 1)


class _Guarded:
    """A file wrapper that aborts reading at the size limit, or at a DOCTYPE or ENTITY declaration."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self._read = 0
        self._last = b""

    def read(self, size: int = -1) -> bytes:
        chunk = self._file.read(size)
        self._read += len(chunk)
        if self._read > MAX_FILE_BYTES:
            raise Unreadable(f"has more than {MAX_FILE_BYTES >> 30} GiB")
        # In UTF-16 every other byte is zero.
        looked_at = self._last + (chunk.replace(b"\0", b"") if b"\0" in chunk else chunk)
        if any(word in looked_at for word in _FORBIDDEN):
            raise Unreadable("has a document type or entities, which no bank's message has")
        self._last = looked_at[-_OVERLAP:]
        return chunk


def read_elements(path: Path, names: Sequence[str]) -> Iterator[tuple[str, etree._Element]]:
    """
    Yield each element of these names when it is complete, and forget those that were yielded before.

    Raises:
        Unreadable: the file is no XML, ends too early, or is none that may be read.
    """
    previous: dict[str, etree._Element] = {}
    with path.open("rb") as file:
        events = etree.iterparse(
            _Guarded(file),
            events=("end",),
            tag=tuple(f"{{*}}{name}" for name in names),
            resolve_entities=False,
            load_dtd=False,
            no_network=True,
            huge_tree=False,
            # lxml ends `.text` at a comment, which could truncate an amount.
            remove_comments=True,
            remove_pis=True,
        )
        try:
            for _, element in events:
                name = element.tag[element.tag.rfind("}") + 1 :]
                yield name, element
                element.clear(keep_tail=False)
                # While parsing, only earlier, completed elements may be removed from the tree.
                before, parent = previous.get(name), element.getparent()
                if before is not None and parent is not None and before.getparent() is parent:
                    parent.remove(before)
                previous[name] = element
        except etree.XMLSyntaxError as error:
            raise Unreadable(f"is no whole XML: {error.msg}", line=error.lineno) from None
