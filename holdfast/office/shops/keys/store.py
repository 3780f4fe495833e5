"""SQL for ending a sender's key. `infra.keys.senders` stores and reads the keys."""

from datetime import datetime
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.actions.store import call
from infra.keys.senders import SenderKind


def end_sender_key(
    connection: Connection,
    kind: SenderKind,
    sender_id: str,
    key_id: UUID,
    *,
    until: datetime | None,
    by: str,
    why: str,
) -> bool:
    """Revoke a key or set its future expiry; False if the sender has no such key that can end then."""
    return bool(
        call(
            connection,
            text("SELECT end_sender_key(:kind, :sender, :key, :until, :by, :why)"),
            {"kind": kind, "sender": sender_id, "key": key_id, "until": until, "by": by, "why": why},
        )
    )
