"""
Deterministic ids: a replay produces the same ones.

An entity created by an external message (payment, credit, dispute, payout, refund) derives its id from its
business key, so the id is the same even after data is lost in a restore. Child ids derive from the parent's,
so a redelivered message addresses the same rows. Only rows created by operators and the recorder get a
time-ordered UUIDv7, generated once.
"""

import secrets
import struct
import time
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime, timedelta
from hashlib import sha256
from typing import Final, NewType
from uuid import UUID

from msgspec import convert

# The ids that shops and operators choose. All are text, and many calls pass several by position.
ShopId = NewType("ShopId", str)
SellerId = NewType("SellerId", str)
OrderId = NewType("OrderId", str)
# Stands for every shop in pauses and interruptions; no shop can be called that.
ALL_SHOPS: Final = "*"

_ID_BYTES = 16
_TIME_PREFIX_BYTES = 6
_RANDOM_BYTES = 10
_PREFIX_MASK = (1 << 8 * _TIME_PREFIX_BYTES) - 1
# RFC 9562, section 4: the version is the high four bits of octet 6, the variant the high two of octet 8.
_VERSION_OCTETS = slice(6, None, _ID_BYTES)
_VARIANT_OCTETS = slice(8, None, _ID_BYTES)
# Tables for `bytes.translate` that set these bits.
_VERSION_7 = bytes(0x70 | octet & 0x0F for octet in range(256))
_VERSION_8 = bytes(0x80 | octet & 0x0F for octet in range(256))
_VARIANT = bytes(0x80 | octet & 0x3F for octet in range(256))


def new_id() -> UUID:
    """Generate a UUIDv7 (RFC 9562, section 5.7); ids made at similar times are adjacent in an index."""
    return new_ids(1)[0]


def new_ids(count: int) -> list[UUID]:
    """Make a batch of UUIDv7s with one clock reading and one read of system randomness."""
    prefix = (time.time_ns() // 1_000_000).to_bytes(_TIME_PREFIX_BYTES, "big")
    noise = secrets.token_bytes(_RANDOM_BYTES * count)
    raw_ids = [prefix + noise[start : start + _RANDOM_BYTES] for start in range(0, len(noise), _RANDOM_BYTES)]
    return _as_ids(_stamped(raw_ids, _VERSION_7))


def derive_id(kind: str, parent: UUID) -> UUID:
    """
    Derive a deterministic child id from a parent id and a label (`kind`).

    A UUIDv8 (RFC 9562, section 5.8): the parent's 48-bit time prefix, so that the rows of one payment
    lie close together in every index, and 74 bits of SHA-256 over kind and parent.
    """
    return derive_ids((kind,), (parent,))[0]


def derive_ids(kinds: Iterable[str], parents: Iterable[UUID]) -> list[UUID]:
    """Derive an id of one kind from each parent id, as `derive_id` does for one."""
    return _as_ids(derive_id_bytes(kinds, parents))


def derive_id_bytes(kinds: Iterable[str], parents: Iterable[UUID]) -> Sequence[bytes]:
    """Derive ids like `derive_ids`, but as raw bytes: building a UUID object costs as much as the hash."""
    raw_parents = [parent.int.to_bytes(_ID_BYTES) for parent in parents]
    raw_ids = [
        parent[:_TIME_PREFIX_BYTES] + sha256(kind.encode() + b"|" + parent).digest()[:_RANDOM_BYTES]
        for kind, parent in zip(kinds, raw_parents, strict=True)
    ]
    return _stamped(raw_ids, _VERSION_8)


def key_id(kind: str, *parts: str) -> UUID:
    """
    Compute an id from a business key such as `("order", shop_id, order_id)`.

    The parts are joined by a character that no id may contain, so no two keys collide by concatenation.
    """
    return key_ids(kind, (parts,))[0]


def key_ids(kind: str, keys: Iterable[tuple[str, ...]]) -> list[UUID]:
    """Derive an id from each business key, as `key_id` does for one."""
    return _as_ids(_stamped([digest[:_ID_BYTES] for digest in _hash_keys(kind, keys)], _VERSION_8))


def dated_key_ids(kind: str, keys: Iterable[tuple[str, ...]], moments: Iterable[datetime]) -> list[UUID]:
    """
    Derive a batch of ids, each from a business key and its immutable timestamp.

    The timestamp precedes the hash, as in a UUIDv7, so rows of the same time are close in every index. It is
    part of the content: the same key with another timestamp counts as different content.
    """
    raw_ids = [
        (int(moment.timestamp() * 1000) & _PREFIX_MASK).to_bytes(_TIME_PREFIX_BYTES) + digest[:_RANDOM_BYTES]
        for moment, digest in zip(moments, _hash_keys(kind, keys), strict=True)
    ]
    return _as_ids(_stamped(raw_ids, _VERSION_8))


def order_answer_ids(orders: Iterable[tuple[str, str]]) -> list[UUID]:
    """Compute the id of each order's single reply, held or rejected, from `(shop_id, order_id)`."""
    return key_ids("order_answer", orders)


def order_answer_id(shop_id: ShopId, order_id: OrderId) -> UUID:
    """Compute the id of an order's single reply, `order.held` or `order.rejected`."""
    return order_answer_ids([(shop_id, order_id)])[0]


def loss_answer_id(type_: str, shop_id: str, order_id: str, loss_id: str) -> UUID:
    """Return the id of the `loss.accepted` that answers a loss event of this type."""
    return key_id(f"answer:{type_}", shop_id, order_id, loss_id)


def order_closed_id(shop_id: ShopId, order_id: OrderId) -> UUID:
    """Compute the id of the single `order.closed` of a cancelled order."""
    return key_id("order_closed", shop_id, order_id)


def hold_scheduled_id(hold_id: UUID) -> UUID:
    """Compute the id of the single `hold.scheduled` of a delivered hold."""
    return derive_id("hold_scheduled", hold_id)


def period_started_id(hold_id: UUID, started_at: datetime) -> UUID:
    """
    Compute the id of the `hold.scheduled` that reports a period from this funding or renewal.

    A credit that is booked again after a restore starts a later period, whose event must not be a duplicate.
    """
    return derive_id(f"hold_scheduled:{_microseconds(started_at)}", hold_id)


def delivery_overdue_id(hold_id: UUID, deadline: datetime) -> UUID:
    """Compute the id of a `delivery.overdue`; a postponed hold can miss several deadlines."""
    return derive_id(f"delivery_overdue:{_microseconds(deadline)}", hold_id)


def postponement_ended_id(shop_id: str, order_id: str, ended_at: datetime) -> UUID:
    """Compute the id of a `postponement.ended`; an order can be postponed again, and have several."""
    return key_id("postponement_ended", shop_id, order_id, str(_microseconds(ended_at)))


def _microseconds(moment: datetime) -> int:
    return (moment - datetime.fromtimestamp(0, UTC)) // timedelta(microseconds=1)


def each_once(ids: Iterable[UUID]) -> list[UUID]:
    """Return the distinct ids in lock order."""
    # Use the integer: hashing or comparing a UUID costs a Python-level call each time.
    by_number = {id_.int: id_ for id_ in ids}
    return [by_number[number] for number in sorted(by_number)]


def refund_part_id(refund_key: UUID, hold_id: UUID, attempt: int = 0) -> UUID:
    """
    Derive the cause id for the postings of the part of a refund that comes from one hold.

    The reservation uses the first attempt's id. A retry, after the bank refused or returned the refund,
    settles under its own cause id, so that its postings are distinct.
    """
    return derive_id(f"refund_part:{hold_id}{attempt_suffix(attempt)}", refund_key)


def refund_clawback_id(refund_key: UUID, hold_id: UUID, cancelled_minor: int = 0) -> UUID:
    """Derive the id of the clawback for a refund after the release; cancelling some of it books a new one."""
    return derive_id(f"refund_claim{attempt_suffix(cancelled_minor)}", refund_part_id(refund_key, hold_id))


def refund_attempt_id(refund_key: UUID, attempt: int) -> str:
    """Derive a refund attempt's end-to-end id for the bank: 32 characters, where ISO 20022 allows 35."""
    return (derive_id(f"refund_attempt{attempt_suffix(attempt)}", refund_key) if attempt else refund_key).hex


def match_undone_id(credit_id: UUID, number: int) -> UUID:
    """Derive a new cause id for a credit's postings after it is unmatched; `number` counts from 0."""
    return derive_id(f"match_undone:{number}", credit_id)


def difference_id(payout_id: UUID) -> UUID:
    """Compute the cause id for the postings of a payout that was only partly returned."""
    return derive_id("difference", payout_id)


def attempt_suffix(attempt: int) -> str:
    """Return the suffix that distinguishes a retry's ids from the first attempt's."""
    return f":{attempt}" if attempt else ""


def _hash_keys(kind: str, keys: Iterable[tuple[str, ...]]) -> list[bytes]:
    first = (kind,)
    return [sha256("\x1f".join(first + parts).encode()).digest() for parts in keys]


def _stamped(raw_ids: Sequence[bytes], version: bytes) -> Sequence[bytes]:
    """Set the UUID version and variant bits in 16-byte ids, without a Python-level loop for speed."""
    octets = bytearray().join(raw_ids)
    octets[_VERSION_OCTETS] = octets[_VERSION_OCTETS].translate(version)
    octets[_VARIANT_OCTETS] = octets[_VARIANT_OCTETS].translate(_VARIANT)
    return struct.Struct(f"{_ID_BYTES}s" * len(raw_ids)).unpack(octets)


def _as_ids(raw_ids: Sequence[bytes]) -> list[UUID]:
    return convert(raw_ids, list[UUID])
