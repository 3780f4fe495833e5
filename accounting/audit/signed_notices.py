"""Verify when each card notice was sent. That decides its case's sellers, and its hash does not cover it."""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.derived_ids import key_id
from infra.postgres.lookups import FENCE
from schemas.envelope import Envelope

# The rows that these messages added. A rejected notice has none, and a repeat shares that of another event.
_STORED: Final = f"""
    SELECT given.shop_id, given.event_id, n.sent_at, i.received_at
    FROM unnest(CAST(:shops AS text[]), CAST(:ids AS text[])) AS given(shop_id, event_id)
    CROSS JOIN LATERAL (
        SELECT * FROM inbox WHERE (source, event_id) = ('/shops/' || given.shop_id, given.event_id) {FENCE}
    ) AS i
    CROSS JOIN LATERAL (
        SELECT * FROM card_notices
        WHERE notice_key = {key_id("notice", "given.shop_id", "encode(i.content_hash, 'hex')")} {FENCE}
    ) AS n
    WHERE i.proof_id = :proof AND n.event_id = given.event_id
"""


def find_redated_notices(
    connection: Connection, notices: Iterable[tuple[Envelope, int]], proof_id: UUID
) -> Iterator[str]:
    """Yield a fault for each notice with a wrong `sent_at`; each comes with its signature's Unix time."""
    signed_at: dict[tuple[str, str], list[datetime]] = defaultdict(list)
    for event, signed_at_s in notices:
        signed_at[event.sender[1], event.id].append(datetime.fromtimestamp(signed_at_s, UTC))
    if not signed_at:
        return
    values = {"shops": [shop for shop, _ in signed_at], "ids": [id_ for _, id_ in signed_at]}
    for row in connection.execute(text(_STORED), values | {"proof": proof_id}):
        if row.sent_at not in {min(at, row.received_at) for at in signed_at[row.shop_id, row.event_id]}:
            yield f"notice {row.shop_id}/{row.event_id} was signed at another time"
