"""
The evidence for each event: the original signed message, stored once for all its events.

Messages that a worker received together share one row. Each is stored as a JSON line, with the verifying key
and the three headers, followed by the body. The senders' public keys are thus enough to verify the inbox. A
body with an encrypted payload is replaced by its SHA-256 after verification, so that backups do not store
passwords.
"""

import hashlib
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Final, NamedTuple
from uuid import UUID

from msgspec import Struct
from msgspec.json import Decoder, Encoder
from sqlalchemy import Connection, text

from schemas.inbound import INBOUND

SEALED_TYPES: Final = frozenset(name for name, model in INBOUND.items() if "sealed" in model.model_fields)


class SignedMessage(Struct, frozen=True, gc=False):
    """An authenticated message; `key_id` is the key that verified it."""

    webhook_id: str
    timestamp: int
    signature: str
    key_id: str
    body: bytes


class _Line(Struct, frozen=True, gc=False, omit_defaults=True):
    """The JSON header stored before each message's body; `sha256` is set if the body was dropped."""

    key: str
    id: str
    time: int
    signature: str
    bytes: int
    sha256: str = ""


_encode = Encoder().encode
_decode = Decoder(_Line).decode


def write_signed_messages(
    connection: Connection,
    proof_id: UUID,
    messages: Iterable[SignedMessage],
    *,
    events: int,
    is_sealed: bool,
    now: datetime,
) -> None:
    """Store signed messages as evidence, in the transaction that wrote `proof_id` on `events` inbox rows."""
    connection.execute(
        text("""
            INSERT INTO signed_messages (proof_id, received_at, events, is_sealed, messages)
            VALUES (:proof, :now, :events, :sealed, :messages)
        """),
        {
            "proof": proof_id,
            "now": now,
            "events": events,
            "sealed": is_sealed,
            "messages": pack(messages),
        },
    )


def pack(messages: Iterable[SignedMessage]) -> bytes:
    parts: list[bytes] = []
    for message in messages:
        line = _Line(
            key=message.key_id,
            id=message.webhook_id,
            time=message.timestamp,
            signature=message.signature,
            bytes=len(message.body),
        )
        parts += (_encode(line), b"\n", message.body, b"\n")
    return b"".join(parts)


@dataclass(frozen=True, slots=True)
class KeptMessage:
    """A stored message; if its body was dropped, the body is empty and its hash is in `sha256`."""

    message: SignedMessage
    sha256: str

    @property
    def was_dropped(self) -> bool:
        return bool(self.sha256)


def unpack(raw: bytes) -> Iterator[KeptMessage]:
    """Parse the stored signed messages that `pack` serialised.

    Raises:
        ValueError: the data was altered; msgspec's errors are ValueErrors too.
    """
    position = 0
    while position < len(raw):
        end = raw.index(b"\n", position)
        line = _decode(raw[position:end])
        body = raw[end + 1 : end + 1 + line.bytes]
        position = end + 1 + line.bytes + 1
        if len(body) != line.bytes or raw[position - 1 : position] != b"\n":
            raise ValueError("a stored message is truncated")
        message = SignedMessage(
            webhook_id=line.id, timestamp=line.time, signature=line.signature, key_id=line.key, body=body
        )
        yield KeptMessage(message, line.sha256)


def without_bodies(kept: Sequence[KeptMessage]) -> bytes:
    """Repack messages with each body replaced by its hash."""
    parts: list[bytes] = []
    for stored in kept:
        digest = stored.sha256 or hashlib.sha256(stored.message.body).hexdigest()
        signed = stored.message
        line = _Line(
            key=signed.key_id,
            id=signed.webhook_id,
            time=signed.timestamp,
            signature=signed.signature,
            bytes=0,
            sha256=digest,
        )
        parts += (_encode(line), b"\n\n")
    return b"".join(parts)


def has_sealed(types: Collection[str]) -> bool:
    return not SEALED_TYPES.isdisjoint(types)


class UnverifiedMessages(NamedTuple):
    proof_id: UUID
    received_at: datetime
    messages: bytes


def lock_unverified(connection: Connection, *, after: UUID, limit: int) -> list[UnverifiedMessages]:
    """Lock the next rows, by `proof_id`, whose encrypted payloads are still stored; skip locked ones."""
    rows = connection.execute(
        text("""
            SELECT proof_id, received_at, messages FROM signed_messages
            WHERE is_sealed AND proven_at IS NULL AND proof_id > :after
            ORDER BY proof_id LIMIT :limit FOR UPDATE SKIP LOCKED
        """),
        {"limit": limit, "after": after},
    )
    return [UnverifiedMessages(**row._asdict()) for row in rows]


def drop_bodies(connection: Connection, proof_id: UUID, verified: Sequence[KeptMessage]) -> None:
    """Replace the bodies of a row's verified messages by their hashes."""
    connection.execute(
        text("""
            UPDATE signed_messages SET messages = :messages, proven_at = clock_timestamp()
            WHERE proof_id = :proof
        """),
        {"proof": proof_id, "messages": without_bodies(verified)},
    )
