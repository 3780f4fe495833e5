"""Verify stored signed messages that carry encrypted (`sealed`) payloads, then drop their bodies."""

from uuid import UUID

import structlog
from sqlalchemy import Engine

from accounting.audit.inbox_signatures import find_faults, find_known_keys
from infra.keys.own import destroy_ended_sealing_keys
from infra.messaging.signed_messages import drop_bodies, lock_unverified, unpack
from infra.observability.metrics import SEALED_NOT_VERIFIED

log = structlog.get_logger(__name__)

_ROWS_AT_ONCE = 100
_BEFORE_ALL = UUID(int=0)


class SealedBodies:
    """Cycles through the messages with encrypted payloads in batches; not thread-safe."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._after = _BEFORE_ALL

    def drop_some(self) -> bool:
        """Verify the next batch of stored messages and erase their bodies; return whether more remain."""
        after = drop_what_is_sealed(self._engine, self._after)
        self._after = after or _BEFORE_ALL
        return after is not None


def drop_what_is_sealed(engine: Engine, after: UUID = _BEFORE_ALL) -> UUID | None:
    """
    Replace the bodies of verified messages by their hashes, and destroy keys that are no longer needed.

    A message that fails verification is kept for operators and does not block later ones. Returns the
    `proof_id` to resume after, or None at the end.
    """
    with engine.begin() as connection:
        rows = lock_unverified(connection, after=after, limit=_ROWS_AT_ONCE)
        keys = find_known_keys(connection) if rows else {}
        for row in rows:
            try:
                kept = list(unpack(bytes(row.messages)))
                faults = list(find_faults(connection, row, kept, keys))
            except ValueError as error:
                kept = []
                faults = [str(error)]
            if faults:
                SEALED_NOT_VERIFIED.inc()
                log.critical("sealed_message_not_proven", proof_id=str(row.proof_id), fault=faults[0])
                continue
            drop_bodies(connection, row.proof_id, kept)
        destroyed = destroy_ended_sealing_keys(connection)
    if destroyed:
        log.info("sealing_keys_destroyed", kids=destroyed)
    return rows[-1].proof_id if len(rows) == _ROWS_AT_ONCE else None
