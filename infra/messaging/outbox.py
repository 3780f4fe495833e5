"""The transactional outbox: messages are written in the same transaction as the change they report.

A row is either a command for one of our queues or a set of events of one shop and type. The process that
committed it publishes it at once; the relay process publishes any that remain. Published rows stay for a
while as a record and are then deleted; events stay.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from itertools import accumulate
from typing import Any
from uuid import UUID

from msgspec import Struct
from sqlalchemy import Connection, text

from infra.postgres.arrays import array_of, json_array, text_array, uuid_array
from infra.postgres.bulk import JoinedInserts, columns_of, insert_unless_known, sorted_by
from infra.postgres.tables import IS_ANSWER
from infra.postgres.tables import events as events_table
from ledger.ids import ShopId

# Limits of one message to a shop: the contract's event count, and its 1 MiB less space for the envelopes.
MAX_EVENTS_PER_MESSAGE = 256
MAX_DATA_BYTES_PER_MESSAGE = 512 * 1024
_ENVELOPE_BYTES = 300
MAX_BACK_OFF_SECONDS = 60
# Found in the JSON text of exactly the events that are `reply_only`: a string's own quotes are escaped.
REPLY_ONLY_KEY = '"reply_only":'


class StoredEvent(Struct, frozen=True, gc=False):
    """A stored event to a shop; `data` is JSON text and never changes."""

    event_id: UUID
    shop_id: ShopId
    type: str
    occurred_at: datetime
    data: str


@dataclass(frozen=True, slots=True)
class CommandRow:
    """An outbox command. `delay_ms` counts from when the row was written, or leased by the relay."""

    queue: str
    command: str
    arguments: str
    delay_ms: int = 0
    outbox_id: int = 0
    attempts: int = 0


@dataclass(frozen=True, slots=True)
class EventsRow:
    shop_id: ShopId
    type: str
    events: tuple[StoredEvent, ...]
    outbox_id: int = 0
    attempts: int = 0


OutboxRow = CommandRow | EventsRow


def write_events(
    connection: Connection,
    events: Sequence[StoredEvent],
    *,
    optimistic: bool = False,
    joined: JoinedInserts | None = None,
) -> set[UUID]:
    """
    Store events with distinct ids; return the ids that already exist, whose rows stay unchanged.

    With `optimistic` an existing id fails the transaction, see `Steps.run`.
    """
    ordered = sorted_by(events, "event_id.int")
    left_out = insert_unless_known(
        connection,
        events_table,
        columns_of(StoredEvent, ordered),
        key=("event_id",),
        optimistic=optimistic,
        joined=joined,
        often_equal=("shop_id", "type", "occurred_at"),
    )
    return {row.event_id for row in left_out}


def find_events(connection: Connection, event_ids: Iterable[UUID]) -> list[StoredEvent]:
    """Read events by id; missing events are omitted."""
    ids = list(event_ids)
    if not ids:
        return []
    rows = connection.execute(_FIND_EVENTS, {"ids": uuid_array(ids)})
    return [
        StoredEvent(
            event_id=row.event_id,
            shop_id=row.shop_id,
            type=row.type,
            occurred_at=row.occurred_at,
            data=row.data,
        )
        for row in rows
    ]


_FIND_EVENTS = text("""
    SELECT event_id, shop_id, type, occurred_at, CAST(data AS text) AS data FROM events
    WHERE event_id = ANY(CAST(:ids AS uuid[])) ORDER BY occurred_at, event_id
""")


def group_events(events: Iterable[StoredEvent]) -> Iterator[EventsRow]:
    """Group events into messages of one shop and one type, limited in count and size."""
    by_kind: dict[tuple[ShopId, str], list[StoredEvent]] = defaultdict(list)
    for event in events:
        by_kind[event.shop_id, event.type].append(event)
    for (shop_id, type_), same_kind in by_kind.items():
        chunk: list[StoredEvent] = []
        size = 0
        for event in same_kind:
            event_size = len(event.data) + _ENVELOPE_BYTES
            if chunk and (
                len(chunk) == MAX_EVENTS_PER_MESSAGE or size + event_size > MAX_DATA_BYTES_PER_MESSAGE
            ):
                yield EventsRow(shop_id, type_, tuple(chunk))
                chunk = []
                size = 0
            chunk.append(event)
            size += event_size
        yield EventsRow(shop_id, type_, tuple(chunk))


def write_outbox(
    connection: Connection,
    rows: Sequence[OutboxRow],
    *,
    now: datetime,
    grace_seconds: float,
    joined: JoinedInserts | None = None,
) -> list[OutboxRow]:
    """
    Write rows in the caller's transaction and return them with their ids. `joined` needs at least one row.

    The relay ignores them for `grace_seconds`, while the caller publishes them itself. The grace period
    starts at this insert, not at `now`: a long transaction would otherwise use it up before it commits.
    """
    if not rows:
        return []
    command_rows = [row if isinstance(row, CommandRow) else None for row in rows]
    event_rows = [row if isinstance(row, EventsRow) else None for row in rows]
    written = (
        (joined or JoinedInserts())
        .execute(
            connection,
            _WRITE_OUTBOX,
            {
                "queues": text_array([row.queue if row else None for row in command_rows]),
                "commands": text_array([row.command if row else None for row in command_rows]),
                "arguments": json_array([row.arguments if row else None for row in command_rows]),
                "delays": array_of([row.delay_ms if row else 0 for row in command_rows]),
                "shops": text_array([row.shop_id if row else None for row in event_rows]),
                "types": text_array([row.type if row else None for row in event_rows]),
                "counts": array_of([len(row.events) if row else None for row in event_rows]),
                "lasts": array_of(list(accumulate(len(row.events) if row else 0 for row in event_rows))),
                "event_ids": uuid_array(
                    [event.event_id for row in event_rows if row for event in row.events]
                ),
                "now": now,
                "grace": grace_seconds,
            },
            returning="outbox_id",
        )
        .scalars()
    )
    return [replace(row, outbox_id=outbox_id) for row, outbox_id in zip(rows, written, strict=True)]


# An array of arrays must be rectangular, so the event ids are sent as one array and each row takes a slice.
_WRITE_OUTBOX = """
    INSERT INTO outbox (queue, command, arguments, delay_ms, shop_id, type, event_ids, created_at,
                        next_attempt_at)
    SELECT queue, command, arguments, delay_ms, shop_id, type,
           (CAST(:event_ids AS uuid[]))[last - events + 1 : last], :now,
           (SELECT clock_timestamp()) + make_interval(secs => :grace)
    FROM (
        SELECT unnest(CAST(:queues AS text[])) AS queue, unnest(CAST(:commands AS text[])) AS command,
               unnest(CAST(:arguments AS json[])) AS arguments, unnest(CAST(:delays AS bigint[])) AS delay_ms,
               unnest(CAST(:shops AS text[])) AS shop_id, unnest(CAST(:types AS text[])) AS type,
               unnest(CAST(:counts AS integer[])) AS events, unnest(CAST(:lasts AS integer[])) AS last
    ) AS given
"""


def bring_near(connection: Connection, *, longest_seconds: float, limit: int) -> int:
    """Make outbox rows due now if they are scheduled more than `longest_seconds` ahead; return how many.

    Only a clock that ran ahead schedules rows that late. The query costs nothing if there are none.
    """
    return connection.execute(
        text(f"""
            {_SHOPS_THAT_WAIT},
            far_commands AS (
                SELECT outbox_id FROM outbox
                WHERE published_at IS NULL AND shop_id IS NULL
                  AND next_attempt_at > statement_timestamp() + make_interval(secs => :longest)
                ORDER BY next_attempt_at LIMIT :limit FOR UPDATE SKIP LOCKED
            ),
            far_events AS (
                SELECT outbox_id FROM waiting CROSS JOIN LATERAL (
                    SELECT outbox_id FROM outbox
                    WHERE published_at IS NULL AND outbox.shop_id = waiting.shop_id
                      AND next_attempt_at > statement_timestamp() + make_interval(secs => :longest)
                    ORDER BY next_attempt_at LIMIT :limit FOR UPDATE SKIP LOCKED
                ) AS rows
            ),
            far AS (SELECT outbox_id FROM far_commands UNION ALL SELECT outbox_id FROM far_events)
            UPDATE outbox SET next_attempt_at = clock_timestamp() FROM far
            WHERE outbox.outbox_id = far.outbox_id
        """),
        {"longest": longest_seconds, "limit": limit},
    ).rowcount


def mark_published(connection: Connection, outbox_ids: Sequence[int]) -> None:
    """
    Record that the broker confirmed these rows.

    Commits asynchronously: if the update is lost, the rows are only re-published.
    """
    connection.execute(_MARK_PUBLISHED, {"ids": list(outbox_ids)})


# The setting is part of the statement, which therefore needs no transaction around it, and ends with it.
_MARK_PUBLISHED = text("""
    UPDATE outbox SET published_at = clock_timestamp()
    WHERE outbox_id = ANY(CAST(:ids AS bigint[])) AND published_at IS NULL
      AND (SELECT set_config('synchronous_commit', 'off', true)) = 'off'
""")


def lease_commands(
    connection: Connection, *, limit: int, lease_seconds: float, max_bytes: int
) -> list[OutboxRow]:
    """
    Lease the oldest unpublished commands for `lease_seconds`; commit, then publish them.

    Each row carries its remaining delay, so a row that waited for hours still arrives on schedule. If a relay
    crashes, nothing is lost: its rows become due again when the lease expires.
    """
    return _lease(
        connection,
        f"""
            WITH due AS (
                SELECT outbox_id, next_attempt_at, next_attempt_at AS turn, {_BYTES} AS bytes
                FROM outbox
                WHERE published_at IS NULL AND shop_id IS NULL AND next_attempt_at <= statement_timestamp()
                ORDER BY next_attempt_at, outbox_id LIMIT :limit
                FOR UPDATE SKIP LOCKED
            )
        """,
        {"limit": limit, "lease": lease_seconds, "max_bytes": max_bytes},
    )


def lease_events(
    connection: Connection, *, limit: int, limit_per_shop: int, lease_seconds: float, max_bytes: int
) -> list[OutboxRow]:
    """
    Lease unpublished events, like `lease_commands`: round-robin by shop, oldest first within a shop.

    A shop with a full queue is probed with one row at intervals, regardless of its backlog.
    """
    probed = connection.execute(
        text("""
            UPDATE full_queues SET probe_at = clock_timestamp() + make_interval(secs => :lease)
            WHERE shop_id IN (SELECT shop_id FROM full_queues WHERE probe_at <= statement_timestamp()
                              ORDER BY shop_id FOR UPDATE SKIP LOCKED)
            RETURNING shop_id
        """),
        {"lease": lease_seconds},
    ).scalars()
    return _lease(
        connection,
        f"""
            {_SHOPS_THAT_WAIT},
            shops_now AS (
                SELECT w.shop_id, p.shop_id IS NOT NULL AS probed FROM waiting AS w
                LEFT JOIN full_queues AS f ON f.shop_id = w.shop_id
                LEFT JOIN unnest(CAST(:probed AS text[])) AS p(shop_id) ON p.shop_id = w.shop_id
                WHERE w.shop_id IS NOT NULL AND (f.shop_id IS NULL OR p.shop_id IS NOT NULL)
            ),
            due AS (
                SELECT rows.*, row_number() OVER (PARTITION BY s.shop_id ORDER BY next_attempt_at, outbox_id)
                    AS turn
                FROM shops_now AS s
                CROSS JOIN LATERAL (
                    SELECT outbox_id, next_attempt_at, {_BYTES} AS bytes
                    FROM outbox
                    WHERE published_at IS NULL AND outbox.shop_id = s.shop_id
                      AND (s.probed OR next_attempt_at <= statement_timestamp())
                    ORDER BY next_attempt_at, outbox_id
                    LIMIT CASE WHEN s.probed THEN 1 ELSE CAST(:limit_per_shop AS integer) END
                    FOR UPDATE SKIP LOCKED
                ) AS rows
                ORDER BY turn, next_attempt_at, outbox_id LIMIT :limit
            )
        """,
        {
            "limit": limit,
            "limit_per_shop": limit_per_shop,
            "lease": lease_seconds,
            "max_bytes": max_bytes,
            "probed": text_array(list(probed)),
        },
    )


_BYTES = "coalesce(length(CAST(arguments AS text)), 600 * cardinality(event_ids))"
# A loose index scan: one index probe per shop, however many rows the shop has.
_SHOPS_THAT_WAIT = """
    WITH RECURSIVE waiting AS (
        SELECT min(shop_id) AS shop_id FROM outbox WHERE published_at IS NULL AND shop_id IS NOT NULL
        UNION ALL
        SELECT (SELECT min(o.shop_id) FROM outbox AS o
                WHERE o.published_at IS NULL AND o.shop_id > waiting.shop_id)
        FROM waiting WHERE waiting.shop_id IS NOT NULL
    )
"""


def _lease(connection: Connection, due: str, values: dict[str, Any]) -> list[OutboxRow]:
    leased = connection.execute(
        text(f"""
            {due},
            bounded AS (
                SELECT outbox_id, sum(bytes) OVER (ORDER BY turn, next_attempt_at, outbox_id) - bytes
                    AS before
                FROM due
            )
            UPDATE outbox SET next_attempt_at = clock_timestamp() + make_interval(secs => :lease),
                              attempts = attempts + 1
            FROM bounded
            WHERE outbox.outbox_id = bounded.outbox_id AND bounded.before < :max_bytes
            RETURNING outbox.outbox_id, queue, command, CAST(arguments AS text) AS arguments,
                      -- Rounded up so that it is never early, and capped in case the clock is set back.
                      least(delay_ms, greatest(0, delay_ms - CAST(floor(
                          extract(epoch FROM clock_timestamp() - created_at) * 1000) AS bigint))) AS delay_ms,
                      shop_id, type, event_ids, attempts
        """),
        values,
    ).all()
    event_ids = [event_id for row in leased for event_id in row.event_ids or ()]
    events = {event.event_id: event for event in find_events(connection, event_ids)}
    rows = [_from_row(row, events) for row in sorted(leased, key=lambda row: row.outbox_id)]
    # Answers that the shop did not fetch within a week have expired and are not published.
    stale = {row.outbox_id for row in rows if isinstance(row, EventsRow) and not row.events}
    if not stale:
        return rows
    mark_published(connection, sorted(stale))
    return [row for row in rows if row.outbox_id not in stale]


def postpone(connection: Connection, outbox_ids: Sequence[int], *, base_seconds: float) -> None:
    """Postpone rows that the broker refused, with exponential backoff of at most a minute."""
    connection.execute(
        text("""
            UPDATE outbox
            SET next_attempt_at = clock_timestamp()
                + make_interval(secs => least(:most, :base * power(2, least(attempts, 10))))
            WHERE outbox_id = ANY(CAST(:ids AS bigint[])) AND published_at IS NULL
        """),
        {"ids": list(outbox_ids), "base": base_seconds, "most": MAX_BACK_OFF_SECONDS},
    )


def delete_published(connection: Connection, *, retention_seconds: int, limit: int) -> int:
    """Delete rows that were published longer ago than the retention; returns how many."""
    return connection.execute(
        text("""
            DELETE FROM outbox WHERE outbox_id IN (
                SELECT outbox_id FROM outbox
                WHERE published_at < statement_timestamp() - make_interval(secs => :retention) LIMIT :limit
            )
        """),
        {"retention": retention_seconds, "limit": limit},
    ).rowcount


def delete_old_answers(connection: Connection, *, older_than_days: int, limit: int) -> int:
    """Delete answers to shops' queries after `older_than_days`; return how many. Other events stay."""
    return connection.execute(
        text(f"""
            DELETE FROM events WHERE event_id IN (
                SELECT event_id FROM events
                WHERE {IS_ANSWER} AND occurred_at < statement_timestamp() - make_interval(days => :days)
                LIMIT :limit
            )
        """),
        {"days": older_than_days, "limit": limit},
    ).rowcount


def _from_row(row: Any, events: dict[UUID, StoredEvent]) -> OutboxRow:  # noqa: ANN401 - a result row
    if row.queue is not None:
        return CommandRow(
            queue=row.queue,
            command=row.command,
            arguments=row.arguments,
            delay_ms=row.delay_ms,
            outbox_id=row.outbox_id,
            attempts=row.attempts,
        )
    return EventsRow(
        shop_id=row.shop_id,
        type=row.type,
        events=tuple(events[id_] for id_ in row.event_ids if id_ in events),
        outbox_id=row.outbox_id,
        attempts=row.attempts,
    )
