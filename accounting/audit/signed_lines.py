"""Verify that each line of a provider's settlement is stored as its bank connector signed it."""

from collections.abc import Iterable, Iterator
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, text

from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import lookup_sql
from ledger.ids import derive_id, key_id
from schemas.envelope import Envelope
from schemas.inbound import validate_data
from schemas.provider_settled import LineKind, ProviderSettled, SettlementLine

_IDS: Final = "CAST(:ids AS uuid[])"
_LINES: Final = lookup_sql(
    "settlement_lines",
    "line_key, kind, gross_minor, fee_minor, order_reference, is_for_shop",
    {"line_key": _IDS},
)
_ACCEPTED: Final = """
    SELECT EXISTS (SELECT FROM inbox WHERE (source, event_id, content_hash) = (:source, :id, :hash))
"""
_RESOLVED: Final = """
    SELECT EXISTS (SELECT FROM operator_actions
                   WHERE (action, subject) = ('settlement_line_resolved', :subject))
"""


def find_changed_lines(connection: Connection, events: Iterable[tuple[Envelope, bytes]]) -> Iterator[str]:
    """Yield a fault for each signed line that is missing or was changed; events come with their hashes."""
    parts = [
        event
        for event, content_hash in events
        # An event whose id was taken by other content was refused, and stored no lines.
        if event.type == ProviderSettled.TYPE
        and connection.scalar(text(_ACCEPTED), {"source": event.source, "id": event.id, "hash": content_hash})
    ]
    signed = dict(_signed_lines(parts))
    if not signed:
        return
    stored = {row.line_key: row for row in connection.execute(text(_LINES), {"ids": uuid_array(signed)})}
    for key, (name, line) in signed.items():
        row = stored.get(key)
        gross_minor, fee_minor = (0, -line.net) if line.kind is LineKind.FEE else (line.gross, line.fee)
        if row is None:
            yield f"settlement line {name} is missing"
            continue
        # Operators may name the line's order, and the kind of a line that was reported as `other`.
        is_changed = (row.gross_minor, row.fee_minor) != (gross_minor, fee_minor) or (
            row.kind != line.kind and line.kind is not LineKind.OTHER
        )
        is_decided = row.is_for_shop or (row.order_reference, row.kind) != (line.reference, line.kind)
        if is_changed or (is_decided and not connection.scalar(text(_RESOLVED), {"subject": name})):
            yield f"settlement line {name} differs from its signed event"


def _signed_lines(events: Iterable[Envelope]) -> Iterator[tuple[UUID, tuple[str, SettlementLine]]]:
    """Yield the key, display name and content of each settlement line in these signed events."""
    for event in events:
        part = validate_data(event.type, event.data)
        if isinstance(part, ProviderSettled):
            totals = (part.currency, str(part.net), str(part.line_count), part.digest)
            settlement_key = key_id(
                "settlement", event.sender[1], part.provider, part.format, part.settlement_id, *totals
            )
            for line in part.lines:
                name = f"{part.provider}/{part.settlement_id}/{line.line_id}"
                yield derive_id(f"line:{line.line_id}", settlement_key), (name, line)
