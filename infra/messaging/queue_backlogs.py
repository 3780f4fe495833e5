"""The events that wait in inbound queues, as a relay has last counted them."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime

from sqlalchemy import Connection, text


@dataclass(frozen=True, slots=True)
class QueueBacklog:
    """A queue's ready events; `oldest_at` is None if there are none."""

    events: int
    oldest_at: datetime | None


def store_backlogs(connection: Connection, backlogs: Mapping[str, QueueBacklog], *, seconds: float) -> None:
    """Replace these queues' counts. They expire after `seconds`, in case no relay corrects them."""
    queues = sorted(backlogs)
    connection.execute(
        text("""
            INSERT INTO queue_backlogs (queue, events, oldest_at, expires_at)
            SELECT *, clock_timestamp() + make_interval(secs => :seconds)
            FROM unnest(CAST(:queues AS text[]), CAST(:events AS bigint[]), CAST(:oldest AS timestamptz[]))
            ON CONFLICT (queue) DO UPDATE
            SET (events, oldest_at, expires_at) = (excluded.events, excluded.oldest_at, excluded.expires_at)
        """),
        {
            "queues": queues,
            "events": [backlogs[queue].events for queue in queues],
            "oldest": [backlogs[queue].oldest_at for queue in queues],
            "seconds": seconds,
        },
    )
