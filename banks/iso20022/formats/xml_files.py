"""Parses untrusted XML: streamed, limited in size and depth, without entities, DTDs or network access.

Versions, namespaces and prefixes differ from bank to bank, so elements are matched by local name, and each
subtree is returned as a flat map from path to text.

The parser decodes a file as it declares. With `as_release_0_12`, a wrongly declared file is read too.
"""

import codecs
import re
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import IO

from lxml import etree

from banks.iso20022.formats.lenient_text import CHUNK_BYTES, read_text
from banks.iso20022.formats.messages import Unreadable
from banks.iso20022.formats.xml_encoding import declared_encoding, wide_encoding

_FORBIDDEN = (b"<!DOCTYPE", b"<!ENTITY")
_UNPARSED = re.compile(rb"<!(?:\[CDATA\[|--)")
# The parser holds everything between two elements that a reader asks for, at many times its size.
_MAX_UNREAD_BYTES = 64 << 20
# Longer than any tag that is searched for in the bytes.
_MAX_TAG = 128
# XML forbids control characters, which banks copy from payers' texts. NUL stays: it is a sign of damage.
_CONTROLS = bytes(code for code in range(1, 32) if code not in b"\t\n\r")
_WITHOUT_CONTROLS = bytes.maketrans(_CONTROLS, b" " * len(_CONTROLS))
_MESSAGE_END = re.compile(
    rb"</(?:[\w.-]++:)?(BkToCstmrStmt|BkToCstmrAcctRpt|BkToCstmrDbtCdtNtfctn|CstmrPmtStsRpt|PmtRtr)(?:V\d\d)?\s*>"
)
# Deeper than any message nests; libxml2 itself stops at 256.
_MAX_DEPTH = 64
# Longer than any name and path in a message. Each of an element's children repeats its path in memory.
_LONG_NAME = b"<" + b"x" * 129
# Turns all that can be part of a name into `x`. A regular expression would search ten times as long.
_NAMES_AS_X = bytes(code if code in b"<> \t\n\r" else ord("x") for code in range(256))
_MAX_PATH = 400
_DECLARATION = re.compile(rb"<\?xml\s[^>]*>")
_ENTRY_END = re.compile(rb"</(?:[\w.-]++:)?Ntry\s*>")
_ENCODING_ERRORS = (etree.ErrorTypes.ERR_INVALID_ENCODING, etree.ErrorTypes.ERR_UNSUPPORTED_ENCODING)


class Fields:
    """An XML subtree's texts by path of local names; "" is the root and `path@Ccy` an amount's currency."""

    __slots__ = ("_texts", "line")

    def __init__(self, element: etree._Element) -> None:
        # Each element has its path here, but only texts that are not blank are listed.
        self._texts: dict[str, list[str]] = {"": [element.text] if (element.text or "").strip() else []}
        self.line: int | None = element.sourceline
        self._collect(element, "", _MAX_DEPTH)

    def first(self, *paths: str) -> str:
        """Return the first non-blank text at any of these paths; empty if there is none."""
        for path in paths:
            if texts := self._texts.get(path):
                return texts[0].strip()
        return ""

    def all(self, *paths: str) -> tuple[str, ...]:
        """Return the non-blank texts at these paths, with any white space around them."""
        found: tuple[str, ...] = ()
        for path in paths:
            if texts := self._texts.get(path):
                found += tuple(texts)
        return found

    def has(self, path: str) -> bool:
        """Whether an element exists at this path, even an empty one."""
        return path in self._texts

    def _collect(self, element: etree._Element, above: str, depth: int) -> None:
        if not depth:
            raise Unreadable("nested too deeply", line=self.line)
        for child in element:
            tag = child.tag
            # Comments, processing instructions and entities have no name.
            if not isinstance(tag, str):
                continue
            path = above + tag.rpartition("}")[2]
            if len(path) > _MAX_PATH:
                continue
            texts = self._texts.setdefault(path, [])
            text = child.text
            if text and not text.isspace():
                texts.append(" ".join(text.split()) if "\n" in text or "\t" in text else text)
            if path.endswith("Amt") and (currency := child.get("Ccy", "")).strip():
                self._texts.setdefault(f"{path}@Ccy", []).append(currency)
            if len(child):
                self._collect(child, f"{path}/", depth - 1)


def _wrong_encoding(encoding: str, line: int | None = None) -> Unreadable:
    return Unreadable(
        f"cannot be decoded as {encoding}, the encoding that it declares or implies",
        "ask the bank for a file in UTF-8, or correct the `encoding` in the file's first line",
        line=line,
    )


def _open_bytes(file: IO[bytes], *, as_release_0_12: bool) -> tuple[str, Iterator[bytes]]:
    """Return the encoding for the parser, and a file's bytes in it. Markup is searched as ASCII."""
    if as_release_0_12:
        return "UTF-8", (text.encode("utf-8", "replace") for text in read_text(file))
    head = file.read(CHUNK_BYTES)
    file.seek(0)
    chunks = iter(partial(file.read, CHUNK_BYTES), b"")
    if wide := wide_encoding(head):
        return "UTF-8", _narrowed(chunks, wide)
    return declared_encoding(head) or "UTF-8", chunks


def _narrowed(chunks: Iterator[bytes], encoding: str) -> Iterator[bytes]:
    try:
        yield from map(str.encode, codecs.iterdecode(chunks, encoding))
    except UnicodeError:
        raise _wrong_encoding(encoding.upper()) from None


def _whole_tags(chunks: Iterator[bytes]) -> Iterator[bytes]:
    """Yield a file without trailing NUL padding, in chunks that do not end inside a short tag."""
    rest = b""
    for content in chunks:
        chunk = rest + content.translate(_WITHOUT_CONTROLS)
        end = len(chunk.rstrip(b"\0"))
        tag = chunk.rfind(b"<", max(0, end - _MAX_TAG), end)
        cut = end if tag < 0 else tag
        rest = chunk[cut : end + 1]
        if cut:
            yield chunk[:cut]
    yield rest.rstrip(b"\0")


def _with_markup(chunks: Iterator[bytes]) -> Iterator[tuple[bytes, bytes]]:
    """Yield each chunk, and the chunk without CDATA and comments, where a payer's text may look like tags."""
    closing = b""
    tail = b""
    for chunk in _whole_tags(chunks):
        text = tail + chunk
        at = 0
        markup = []
        while True:
            if closing:
                if (end := text.find(closing, at)) < 0:
                    break
                at = end + len(closing)
                closing = b""
            start = _UNPARSED.search(text, at)
            markup.append(text[at : start.start() if start else None])
            if start is None:
                break
            at = start.end()
            closing = b"-->" if start[0] == b"<!--" else b"]]>"
        # The closing mark may continue in the next chunk.
        tail = text[max(at, len(text) - 2) :] if closing else b""
        yield chunk, b" ".join(markup)


class _Source:
    """
    The parser's input: a file's documents inside one added root element, since a file may have several.

    Reading stops at a DOCTYPE or ENTITY declaration, which is not well-formed inside that root anyway.
    """

    def __init__(self, file: IO[bytes], *, as_release_0_12: bool) -> None:
        self.encoding, chunks = _open_bytes(file, as_release_0_12=as_release_0_12)
        self._chunks = self._wrapped(chunks, allows_long_names=as_release_0_12)
        self.unread_bytes = 0
        self.is_at_end = False

    def read(self, _size: int = -1) -> bytes:
        return next(filter(None, self._chunks), b"")

    def _wrapped(self, chunks: Iterator[bytes], *, allows_long_names: bool) -> Iterator[bytes]:
        yield f'<?xml version="1.0" encoding="{self.encoding}"?><file>'.encode()
        for chunk, markup in _with_markup(chunks):
            if not allows_long_names and _LONG_NAME in markup.translate(_NAMES_AS_X):
                raise Unreadable("has an element whose name is longer than any in a bank message")
            self._require_one_encoding(markup)
            if any(word in markup for word in _FORBIDDEN):
                raise Unreadable("has a document type or entities, which are not allowed in bank messages")
            self.unread_bytes += len(chunk)
            if self.unread_bytes > _MAX_UNREAD_BYTES:
                raise Unreadable(f"has more than {_MAX_UNREAD_BYTES >> 20} MiB in one piece, the limit")
            # Inside the added root, an XML declaration must become an ordinary processing instruction.
            yield chunk.replace(b"<?xml", b"<?doc")
        self.is_at_end = True
        yield b"</file>"

    def _require_one_encoding(self, markup: bytes) -> None:
        """The parser itself notices only what is not UTF-8; other encodings accept any bytes."""
        encoding = self.encoding.upper()
        for declaration in () if encoding == "UTF-8" else _DECLARATION.findall(markup):
            if (declared_encoding(declaration) or "UTF-8").upper() != encoding:
                raise Unreadable("has documents in different encodings", "put each into a file of its own")


def _find_tags(path: Path, pattern: re.Pattern[bytes], *, as_release_0_12: bool) -> Iterator[bytes]:
    with path.open("rb") as file:
        _, chunks = _open_bytes(file, as_release_0_12=as_release_0_12)
        for _, markup in _with_markup(chunks):
            yield from pattern.findall(markup)


def has_mixed_messages(path: Path, *, as_release_0_12: bool = False) -> bool:
    """Whether a file holds messages of several kinds, such as a statement and a status report."""
    return len({*_find_tags(path, _MESSAGE_END, as_release_0_12=as_release_0_12)}) > 1


def count_entries(path: Path) -> int:
    """Return the number of a file's entries without parsing it."""
    return sum(1 for _ in _find_tags(path, _ENTRY_END, as_release_0_12=False))


def read_documents(path: Path, *, as_release_0_12: bool = False) -> Iterator[bytes]:
    """
    Yield each Document of a file as XML of its own.

    Raises:
        Unreadable: see `read_elements`; or a message is not alone in a Document.
    """
    outside = sum(1 for _ in _find_tags(path, _MESSAGE_END, as_release_0_12=as_release_0_12))
    for _, element in read_elements(path, ("Document",), as_release_0_12=as_release_0_12):
        document = etree.tostring(element, encoding="utf-8", with_tail=False)
        outside -= len(_MESSAGE_END.findall(document)) == 1
        yield document
    if outside:
        raise Unreadable("has messages of several kinds that are not each in a Document of its own")


def read_elements(
    path: Path, names: Sequence[str], *, as_release_0_12: bool = False
) -> Iterator[tuple[str, etree._Element]]:
    """Yield each element with one of these names once it is complete, and free the earlier ones.

    Raises:
        Unreadable: the file is not XML, is truncated, or has forbidden content.
    """
    previous: dict[str, etree._Element] = {}
    with path.open("rb") as file:
        source = _Source(file, as_release_0_12=as_release_0_12)
        events = etree.iterparse(
            source,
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
                name = element.tag.rpartition("}")[2]
                source.unread_bytes = 0
                yield name, element
                element.clear(keep_tail=False)
                # While parsing, only earlier, completed elements may be removed from the tree.
                before = previous.get(name)
                parent = element.getparent()
                if before is not None and parent is not None and before.getparent() is parent:
                    parent.remove(before)
                previous[name] = element
        except etree.XMLSyntaxError as error:
            if error.code == etree.ErrorTypes.ERR_NO_MEMORY:
                raise MemoryError from None
            if error.code in _ENCODING_ERRORS:
                raise _wrong_encoding(source.encoding, error.lineno) from None
            # The parser reports a stray ampersand only when the file ends without a semicolon.
            cause = "it ends too early" if source.is_at_end and "EntityRef" not in error.msg else error.msg
            is_utf8 = source.encoding.upper() == "UTF-8"
            remedy = "" if is_utf8 else f"check that its encoding is {source.encoding}, as it declares"
            raise Unreadable(f"is not well-formed XML: {cause}", remedy, line=error.lineno) from None
    if not len(events.root):
        raise Unreadable("is not well-formed XML: it has no element")
    for text in (events.root.text, *(document.tail for document in events.root)):
        if text and text.strip("\ufeff \t\r\n"):
            raise Unreadable("is not well-formed XML: it has text outside its documents")
