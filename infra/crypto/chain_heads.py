"""
Signed heads (anchors) of the ledger's hash chain, and the files to which they are exported.

One JSON object per line. The files prove that a database still has the history that Holdfast signed, even if
the database's owner is untrusted.
"""

import base64
import binascii
import codecs
import fcntl
import json
import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import BinaryIO, Final

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
lazy from joserfc.jwk import thumbprint

from infra.crypto.own_keys import OwnKey, decode_base64url

EXPORT_FILE: Final = "chain-heads.jsonl"
# About 230 lines. A longer line is malformed.
_BYTES_AT_ONCE: Final = 64 * 1024


@dataclass(frozen=True, slots=True)
class Head:
    """The hash chain's newest link at some moment, as signed; `total_postings` counts the whole chain."""

    link_id: int
    hash: bytes
    total_postings: int


@dataclass(frozen=True, slots=True)
class SignedHead:
    """The head of the ledger's hash chain, with Holdfast's signature over it."""

    head: Head
    signed_at: datetime
    kid: str
    signature: bytes


class BadHeadFile(ValueError):
    """A line of a heads file is malformed; the message says which and why."""


def sign_head(key: OwnKey, head: Head, now: datetime) -> SignedHead:
    """Sign the head of the ledger's hash chain with one of Holdfast's signing keys."""
    return SignedHead(head, now, key.kid, sign(key, _signed_content(head, now)))


def is_signed_by(signed: SignedHead, public_jwks: Mapping[str, Mapping[str, str]]) -> bool:
    """Verify a signed chain head against the public key, among `public_jwks`, that its `kid` names."""
    return verifies(_signed_content(signed.head, signed.signed_at), signed.signature, signed.kid, public_jwks)


def sign(key: OwnKey, content: bytes) -> bytes:
    """Sign with one of Holdfast's keys; the content must start with a domain-separation prefix."""
    return Ed25519PrivateKey.from_private_bytes(decode_base64url(key.private_jwk["d"])).sign(content)


def verifies(
    content: bytes, signature: bytes, kid: str, public_jwks: Mapping[str, Mapping[str, str]]
) -> bool:
    """Verify a signature by the key `kid`; the key's thumbprint is recomputed and must equal `kid`."""
    jwk = public_jwks.get(kid)
    if jwk is None or thumbprint({"kty": "OKP", "crv": "Ed25519", "x": jwk["x"]}) != kid:
        return False
    try:
        Ed25519PublicKey.from_public_bytes(decode_base64url(jwk["x"])).verify(signature, content)
    except InvalidSignature:
        return False
    return True


def _signed_content(head: Head, now: datetime) -> bytes:
    # The prefix separates this signature's domain from that of event signatures.
    parts = ("holdfast-chain-head-1", head.link_id, head.hash.hex(), head.total_postings, now.isoformat())
    return "|".join(map(str, parts)).encode()


def write_line(signed: SignedHead) -> str:
    return json.dumps(
        {
            "link": signed.head.link_id,
            "hash": signed.head.hash.hex(),
            "total_postings": signed.head.total_postings,
            "signed_at": signed.signed_at.isoformat(),
            "kid": signed.kid,
            "signature": base64.b64encode(signed.signature).decode("ascii"),
        }
    )


def read_lines(lines: Iterable[str]) -> Iterator[SignedHead]:
    """Parse the lines of an exported file into signed chain heads; empty lines are skipped.

    Raises:
        BadHeadFile: a line is not a signed head.
    """
    return (_read(line, f"line {number}") for number, line in enumerate(lines, 1) if line.strip())


def _read(line: str | bytes, place: str) -> SignedHead:
    try:
        given = json.loads(line)
        return SignedHead(
            Head(int(given["link"]), bytes.fromhex(given["hash"]), int(given["total_postings"])),
            datetime.fromisoformat(given["signed_at"]),
            str(given["kid"]),
            base64.b64decode(given["signature"], validate=True),
        )
    except (ValueError, KeyError, TypeError, binascii.Error) as error:
        raise BadHeadFile(f"{place} is not a signed head ({type(error).__name__})") from None


def export_heads(folder: Path, find_above: Callable[[SignedHead | None], Sequence[SignedHead]]) -> int:
    """
    Append heads to the folder's file and sync it to disk; return how many.

    `find_above` receives the file's last head and returns the next ones, until there are none. Several relays
    may share a folder.

    Raises:
        BadHeadFile: the file's last line is malformed; it is left as it is.
        OSError: the folder can't be written.
    """
    with (folder / EXPORT_FILE).open("a+b") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        # A process may have died mid-line; keep only lines that end in a newline.
        end = _line_start(file, file.seek(0, os.SEEK_END))
        last = _last_head(file, end)
        count = 0
        while heads := find_above(last):
            file.truncate(end)
            end += file.write("".join(write_line(signed) + "\n" for signed in heads).encode("utf-8"))
            file.flush()
            os.fsync(file.fileno())
            last = heads[-1]
            count += len(heads)
        return count


def check_exported(folder: Path, position: int) -> int:
    """
    Parse a few lines of the folder's file from a byte position; return where to go on, 0 after the last.

    Raises:
        BadHeadFile: one of them is malformed.
    """
    with (folder / EXPORT_FILE).open("a+b") as file:
        fcntl.flock(file, fcntl.LOCK_SH)
        end = _line_start(file, file.seek(0, os.SEEK_END))
        # The file may have been replaced since the last call.
        first = position = file.seek(_line_start(file, position) if position < end else 0)
        while position < min(end, first + _BYTES_AT_ONCE):
            _next_head(file)
            position = file.tell()
        return position if position < end else 0


def _line_start(file: BinaryIO, position: int) -> int:
    """Return the position after the last newline before `position`, or 0."""
    while position:
        start = file.seek(max(0, position - _BYTES_AT_ONCE))
        if after := file.read(position - start).rfind(b"\n") + 1:
            return start + after
        position = start
    return 0


def _last_head(file: BinaryIO, end: int) -> SignedHead | None:
    while end:
        end = file.seek(_line_start(file, end - 1))
        if signed := _next_head(file):
            return signed
    return None


def _next_head(file: BinaryIO) -> SignedHead | None:
    """Read one line; return None if it is empty."""
    place = f"the line at byte {file.tell()}"
    line = file.readline(_BYTES_AT_ONCE).removeprefix(codecs.BOM_UTF8)
    return _read(line, place) if line.strip() else None
