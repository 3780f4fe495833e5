"""
Verify the inbox: every event is in a message that its sender signed with a key valid at the time.

Messages are read newest first, a few rows at a time, so memory use is bounded. A shared-secret signature is
weaker evidence: any holder of the secret could have made it.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, Final
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.audit.agent_events import find_unlinked
from accounting.audit.signed_lines import find_changed_lines
from accounting.audit.signed_notices import find_redated_notices
from accounting.retention.horizon_store import Kind, find_archived_before
from infra.crypto.signatures import Scheme, SignatureRefused, VerifyingKey, verify
from infra.keys.senders import SIGNED_AFTER_EXPIRY
from infra.messaging.inbox import inbox_source
from infra.messaging.signed_messages import KeptMessage, unpack
from infra.postgres.arrays import text_array
from infra.postgres.lookups import lookup_sql
from infra.rabbitmq.topology import ESCROW_DISPUTE, PAYOUT_SELLER, PAYOUT_WITHDRAWAL
from schemas.bank_debited import BankDebited
from schemas.envelope import (
    BATCH_CONTENT_TYPE,
    ID_HEADER,
    SIGNATURE_HEADER,
    SINGLE_CONTENT_TYPE,
    TIMESTAMP_HEADER,
    Envelope,
    MalformedMessage,
    parse_message,
)
from schemas.event_data import AGENT_SCOPE
from schemas.inbound import INBOUND, InvalidData, hash_of_raw, types_in, validate_data
from schemas.notices import NoticeReported
from schemas.one_pass import FastOrder, read_orders_paid
from schemas.reasons import QuarantineReason

_ROWS_AT_ONCE: Final = 16
# Keys are cached for a second, and a message's time is the sender's.
_OVERLAP: Final = timedelta(minutes=1)
_A_CENTURY_SECONDS: Final = 100 * 365 * 86_400
_BOOKED_IN_PARTS: Final = {*types_in(ESCROW_DISPUTE, PAYOUT_SELLER, PAYOUT_WITHDRAWAL), BankDebited.TYPE}
_INBOX_ROWS: Final = lookup_sql(
    "inbox",
    "source, event_id, type, content_hash, proof_id",
    {"source": "CAST(:sources AS text[])", "event_id": "CAST(:ids AS text[])"},
)

# An event, and the hash of its content.
_Hashed = tuple[Envelope, bytes]
# The source and the event id of an inbox row.
_InboxKey = tuple[str, str]


@dataclass(frozen=True, slots=True)
class KnownKey:
    """A sender's registered key and its validity period; `material` is None for a shared secret."""

    sender: tuple[str, str]
    scheme: Scheme
    scopes: frozenset[str]
    material: bytes | None
    since: datetime
    expires_at: datetime | None
    revoked_at: datetime | None


@dataclass(frozen=True, slots=True)
class Proof:
    """The result of verifying the inbox; `by_secret` counts messages signed with a shared secret."""

    messages: int
    by_secret: int
    broken: tuple[str, ...]


def prove_inbox(connection: Connection) -> Proof:
    """Verify all messages in the caller's snapshot."""
    keys = find_known_keys(connection)
    messages = by_secret = 0
    broken: list[str] = []
    below: UUID | None = None
    while True:
        rows = connection.execute(
            text(f"""
                SELECT proof_id, received_at, messages FROM signed_messages
                {"" if below is None else "WHERE proof_id < :below"}
                ORDER BY proof_id DESC LIMIT :limit
            """),
            {"below": below, "limit": _ROWS_AT_ONCE},
        ).all()
        if not rows:
            return Proof(messages, by_secret, tuple(broken))
        below = rows[-1].proof_id
        for row in rows:
            try:
                kept = list(unpack(bytes(row.messages)))
            except ValueError:
                broken.append(f"signed messages {row.proof_id} can't be read")
                continue
            messages += len(kept)
            by_secret += sum(_is_by_secret(kept_message, keys) for kept_message in kept)
            broken += find_faults(connection, row, kept, keys)


def find_known_keys(connection: Connection) -> dict[str, KnownKey]:
    """Return all past and present sender keys, by id."""
    return {
        str(row.key_id): KnownKey(
            sender=(row.sender_kind, row.sender_id),
            scheme=Scheme(row.scheme),
            scopes=frozenset(row.scopes),
            material=None if row.public_key is None else bytes(row.public_key),
            since=row.not_before,
            expires_at=row.not_after,
            revoked_at=row.revoked_at,
        )
        for row in connection.execute(
            text("""
                SELECT key_id, sender_kind, sender_id, scheme, scopes, public_key, not_before, not_after,
                       revoked_at
                FROM sender_keys
            """)
        )
    }


def find_faults(
    connection: Connection,
    row: Any,  # noqa: ANN401 - a result row of signed_messages
    kept: Sequence[KeptMessage],
    keys: Mapping[str, KnownKey],
) -> Iterator[str]:
    """Yield the faults of messages and their events; skip those whose body was verified and then erased."""
    events: list[_Hashed] = []
    bodies: list[bytes] = []
    of_agents: list[Envelope] = []
    notices: list[tuple[Envelope, int]] = []
    for kept_message in kept:
        if kept_message.was_dropped:
            continue
        try:
            its_events = _read(kept_message.message.body)
            fault = _check_signature(
                kept_message, its_events[0][0], keys.get(kept_message.message.key_id), row.received_at
            )
        except MalformedMessage as error:
            fault = error.detail
        if fault is not None:
            yield f"message {kept_message.message.webhook_id}: {fault}"
        else:
            events += its_events
            bodies.append(kept_message.message.body)
            notices += [
                (event, kept_message.message.timestamp)
                for event, _ in its_events
                if event.type == NoticeReported.TYPE
            ]
            if AGENT_SCOPE in keys[kept_message.message.key_id].scopes:
                of_agents += [event for event, _ in its_events]
    if not events:
        return
    yield from find_changed_lines(connection, events)
    yield from find_redated_notices(connection, notices, row.proof_id)
    yield from find_unlinked(connection, of_agents, row.proof_id)
    known = {
        (found.source, found.event_id): (found.type, bytes(found.content_hash), found.proof_id)
        for found in connection.execute(
            text(_INBOX_ROWS),
            {
                "sources": text_array([inbox_source(event.source, event.type) for event, _ in events]),
                "ids": text_array([event.id for event, _ in events]),
            },
        )
    }
    yield from _find_changed(connection, events, known, row.proof_id, bodies)


def _find_changed(
    connection: Connection,
    events: Sequence[_Hashed],
    known: Mapping[_InboxKey, tuple[str, bytes, UUID | None]],
    proof_id: UUID,
    bodies: Sequence[bytes],
) -> Iterator[str]:
    """Report the events of one row of messages that differ from the inbox or are missing from it."""
    proven: set[_InboxKey] = set()
    doubted: dict[_InboxKey, Envelope] = {}
    for event, signed_hash in events:
        key = inbox_source(event.source, event.type), event.id
        type_, content_hash, taken_by = known.get(key, ("", b"", proof_id))
        if (type_, content_hash) == (event.type, signed_hash):
            proven.add(key)
        # An event recorded from another message is a duplicate here, whatever its content.
        elif taken_by == proof_id:
            doubted[key] = event
    # An event that an earlier release refused, for its currency say, may be valid today. It has the raw hash.
    for body in bodies if doubted else ():
        for event in parse_message(body, _content_type(body)):
            key = inbox_source(event.source, event.type), event.id
            if key in known and known[key][:2] == (event.type, hash_of_raw(event.type, event.data)):
                proven.add(key)
    # An id may appear twice with different content: the first was accepted and the second refused.
    unproven = doubted.keys() - proven
    verified_rows = sum(known[key][2] == proof_id for key in proven)
    missing = {doubted[key].type for key in unproven - known.keys()}
    if missing and _may_be_missing(connection, missing, proof_id, verified_rows):
        unproven &= known.keys()
    for key, event in doubted.items():
        if key in unproven:
            yield f"event {event.source} {event.id} differs from its signed message"


def _may_be_missing(connection: Connection, types: set[str], proof_id: UUID, verified_rows: int) -> bool:
    """
    Return whether signed events of these types may lack an inbox row.

    A batch of disputes, refunds, debits or sellers' requests can be booked in several transactions, and
    retention deletes the ids that a duplicate would refer to. Either way the `verified_rows` must be all
    that these messages added.
    """
    is_booked_in_parts = types <= _BOOKED_IN_PARTS
    if not is_booked_in_parts and find_archived_before(connection, Kind.INBOX) is None:
        return False
    added = text("SELECT events FROM signed_messages WHERE proof_id = :proof")
    return bool(connection.execute(added, {"proof": proof_id}).scalar_one() == verified_rows)


def _content_type(body: bytes) -> str:
    return BATCH_CONTENT_TYPE if body.lstrip()[:1] == b"[" else SINGLE_CONTENT_TYPE


def _read(body: bytes) -> list[_Hashed]:
    content_type = _content_type(body)
    usual = read_orders_paid(body, content_type)
    if usual is not None:
        return list(zip(usual.envelopes, map(FastOrder.content_hash, usual.orders), strict=True))
    return [(event, _content_hash(event)) for event in parse_message(body, content_type)]


def _content_hash(event: Envelope) -> bytes:
    if event.type not in INBOUND:
        raise MalformedMessage(QuarantineReason.UNKNOWN_TYPE, f"unknown type {event.type}")
    data = validate_data(event.type, event.data)
    return hash_of_raw(event.type, event.data) if isinstance(data, InvalidData) else data.content_hash()


def _was_valid(key: KnownKey, received_at: datetime, *, signed_at_s: int) -> bool:
    """Return whether a key could verify a message then. One signed before its expiry may have been queued."""
    if received_at < key.since - _OVERLAP or (key.revoked_at and received_at > key.revoked_at + _OVERLAP):
        return False
    return (
        key.expires_at is None
        or received_at <= key.expires_at + _OVERLAP
        or signed_at_s <= (key.expires_at + SIGNED_AFTER_EXPIRY).timestamp()
    )


def _check_signature(
    kept: KeptMessage, first: Envelope, key: KnownKey | None, received_at: datetime
) -> str | None:
    signed = kept.message
    if key is None:
        return "its key was never registered"
    if key.sender != first.sender:
        sender_kind, sender_id = key.sender
        return f"its key belongs to {sender_kind} {sender_id}"
    if not _was_valid(key, received_at, signed_at_s=signed.timestamp):
        return "its key was not valid at that time"
    if key.material is None:
        return None
    try:
        verify(
            body=signed.body,
            headers={
                ID_HEADER: signed.webhook_id,
                TIMESTAMP_HEADER: str(signed.timestamp),
                SIGNATURE_HEADER: signed.signature,
            },
            keys=[VerifyingKey(signed.key_id, key.scheme, key.scopes, key.material)],
            now=datetime.fromtimestamp(signed.timestamp, UTC),
            max_age_s=_A_CENTURY_SECONDS,
            max_ahead_s=_A_CENTURY_SECONDS,
            scopes=INBOUND[first.type].signing_scopes(),
        )
    except SignatureRefused as error:
        return error.detail
    return None


def _is_by_secret(kept: KeptMessage, keys: Mapping[str, KnownKey]) -> bool:
    key = keys.get(kept.message.key_id)
    return key is not None and key.material is None
