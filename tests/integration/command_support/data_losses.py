"""A data loss as the relay records it."""

from datetime import UTC, datetime, timedelta
from uuid import UUID

from workers.recovery.data_loss_store import record_loss
from workers.recovery.high_water_store import HighWaterMark, Identity, find_server, write_mark


def record_a_loss(connection, actions=()):
    """Record that the database lacks a checkpoint which lists these actions; return the loss's id."""
    server = find_server(connection)
    write_mark(connection, server, Identity())
    lacking = HighWaterMark(
        mark_id=UUID(int=datetime.now(UTC).microsecond + 1),
        at=server.now + timedelta(seconds=1),
        server_started_at=server.started_at - timedelta(hours=1),
        database_oid=server.database_oid,
        system_identifier="another",
        timeline=1,
        lsn="0/1",
        outbox_id=1_000_000,
        event_id=None,
        link_id=0,
        link_hash=None,
        actions=actions,
    )
    return record_loss(connection, server, Identity(), [lacking]).forgotten_id
