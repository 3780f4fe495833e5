"""
Identifiers that a replay makes again.

What a message from outside leads to (payment, credit, dispute, payout, refund) has an id that is computed
from its business key: not even a database that has forgotten it makes another one. Everything below it has
an id that is computed from the parent, so handling a message twice names the same rows twice. Only what
operators and the recorder make gets a time-ordered UUIDv7 once.
"""

import secrets
import struct
import time
from collections.abc import Iterable, Sequence
from datetime import datetime
from hashlib import sha256
from uuid import UUID

from msgspec import convert

_ID_BYTES, _TIME_PREFIX_BYTES, _RANDOM_BYTES = 16, 6, 10
_PREFIX_MASK = (1 << 8 * _TIME_PREFIX_BYTES) - 1
# RFC 9562, section 4: the version is the high four bits of octet 6, the variant the high two of octet 8.
_VERSION_OCTETS, _VARIANT_OCTETS = slice(6, None, _ID_BYTES), slice(8, None, _ID_BYTES)
# Tables for `bytes.translate` that set these bits.
_VERSION_7, _VERSION_8 = (bytes(version << 4 | octet & 0x0F for octet in range(256)) for version in (7, 8))
_VARIANT = bytes(0x80 | octet & 0x3F for octet in range(256))


def new_id() -> UUID:
    """Make a UUIDv7 (RFC 9562, section 5.7): neighbours in time are neighbours in an index."""
    return new_ids(1)[0]


def new_ids(count: int) -> list[UUID]:
    """Make as many of them as a batch needs, with one reading of the clock and of the system's randomness."""
    prefix = (time.time_ns() // 1_000_000).to_bytes(_TIME_PREFIX_BYTES, "big")
    noise = secrets.token_bytes(_RANDOM_BYTES * count)
    raw_ids = [prefix + noise[start : start + _RANDOM_BYTES] for start in range(0, len(noise), _RANDOM_BYTES)]
    return _as_ids(_stamped(raw_ids, _VERSION_7))


def derive_id(kind: str, parent: UUID) -> UUID:
    """
    Compute the id of `kind` that belongs to `parent`.

    A UUIDv8 (RFC 9562, section 5.8): the parent's 48-bit time prefix, so that the rows of one payment
    lie close together in every index, and 74 bits of SHA-256 over kind and parent.
    """
    return derive_ids((kind,), (parent,))[0]


def derive_ids(kinds: Iterable[str], parents: Iterable[UUID]) -> list[UUID]:
    """Compute `derive_id` of as many as a batch needs."""
    return _as_ids(derive_id_bytes(kinds, parents))


def derive_id_bytes(kinds: Iterable[str], parents: Iterable[UUID]) -> Sequence[bytes]:
    """Compute the same as 16 bytes each, for ids that are only stored: a UUID costs as much as its hash."""
    return _stamped(
        [
            raw[:_TIME_PREFIX_BYTES] + sha256(kind.encode() + b"|" + raw).digest()[:_RANDOM_BYTES]
            for kind, parent in zip(kinds, parents, strict=True)
            for raw in (parent.int.to_bytes(_ID_BYTES),)
        ],
        _VERSION_8,
    )


def key_id(kind: str, *parts: str) -> UUID:
    """
    Compute an id from a business key such as `("order", shop_id, order_id)`.

    The parts are joined by a character that no id may contain, so no two keys collide by concatenation.
    """
    return key_ids(kind, (parts,))[0]


def key_ids(kind: str, keys: Iterable[tuple[str, ...]]) -> list[UUID]:
    """Compute `key_id` of as many business keys as a batch needs."""
    return _as_ids(_stamped([digest[:_ID_BYTES] for digest in _hash_keys(kind, keys)], _VERSION_8))


def dated_key_ids(kind: str, keys: Iterable[tuple[str, ...]], moments: Iterable[datetime]) -> list[UUID]:
    """
    Compute ids from business keys and a moment that each of them has for ever, as many as a batch needs.

    The moment stands before the hash as in a UUIDv7, so that rows of one time lie close together in every
    index. It is part of what the key stands for: said again with another, it is other content.
    """
    raw_ids = [
        (int(moment.timestamp() * 1000) & _PREFIX_MASK).to_bytes(_TIME_PREFIX_BYTES) + digest[:_RANDOM_BYTES]
        for moment, digest in zip(moments, _hash_keys(kind, keys), strict=True)
    ]
    return _as_ids(_stamped(raw_ids, _VERSION_8))


def order_answer_ids(orders: Iterable[tuple[str, str]]) -> list[UUID]:
    """Compute the id of the one event that answers each order, held or rejected; of `(shop_id, order_id)`."""
    return key_ids("order_answer", orders)


def order_answer_id(shop_id: str, order_id: str) -> UUID:
    """Compute `order_answer_ids` of one order."""
    return order_answer_ids([(shop_id, order_id)])[0]


def each_once(ids: Iterable[UUID]) -> list[UUID]:
    """Return ids in the order in which rows are locked, each once."""
    # By number: what UUID itself does to hash and to compare is a call in Python each time.
    by_number = {id_.int: id_ for id_ in ids}
    return [by_number[number] for number in sorted(by_number)]


def refund_part_id(refund_key: UUID, hold_id: UUID, attempt: int = 0) -> UUID:
    """
    Compute the cause of a refund's postings: one part, of one hold.

    It is reserved under the first attempt's. A further attempt, after the bank refused it or it came
    back, settles under a cause of its own, so that its postings are new ones.
    """
    return derive_id(f"refund_part:{hold_id}{attempt_suffix(attempt)}", refund_key)


def refund_attempt_id(refund_key: UUID, attempt: int) -> str:
    """Compute what the bank calls an attempt at a refund; 32 characters, ISO 20022 allows 35."""
    return (derive_id(f"refund_attempt{attempt_suffix(attempt)}", refund_key) if attempt else refund_key).hex


def match_undone_id(credit_id: UUID, number: int) -> UUID:
    """Compute what a credit's postings go by since people freed it, counted from 0."""
    return derive_id(f"match_undone:{number}", credit_id)


def difference_id(payout_id: UUID) -> UUID:
    """Compute the cause of what is booked of a payout that came back with less."""
    return derive_id("difference", payout_id)


def attempt_suffix(attempt: int) -> str:
    """Return what tells a further attempt's ids from the first one's."""
    return f":{attempt}" if attempt else ""


def _hash_keys(kind: str, keys: Iterable[tuple[str, ...]]) -> list[bytes]:
    first = (kind,)
    return [sha256("\x1f".join(first + parts).encode()).digest() for parts in keys]


def _stamped(raw_ids: Sequence[bytes], version: bytes) -> Sequence[bytes]:
    """Set version and variant in ids of 16 random or hashed bytes each; every loop runs in C."""
    octets = bytearray().join(raw_ids)
    octets[_VERSION_OCTETS] = octets[_VERSION_OCTETS].translate(version)
    octets[_VARIANT_OCTETS] = octets[_VARIANT_OCTETS].translate(_VARIANT)
    return struct.Struct(f"{_ID_BYTES}s" * len(raw_ids)).unpack(octets)


def _as_ids(raw_ids: Sequence[bytes]) -> list[UUID]:
    return convert(raw_ids, list[UUID])
