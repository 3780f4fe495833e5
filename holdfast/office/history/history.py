"""
The records related to an order or a withdrawal, beyond its own rows.

Ids are derived, so nearly every lookup is by primary key. Only rejections of later messages about an order,
outbox rows and dead letters are searched by content.
"""

from collections.abc import Collection, Iterable, Sequence
from datetime import datetime, timedelta
from typing import Any
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.actions.kinds import SubjectKind
from accounting.retention.horizon_store import Kind, find_archived_before
from holdfast.approvals.action_kinds import find_action_names
from holdfast.office.history.timeline import History, Row
from holdfast.office.payouts.whereabouts import find_whereabouts
from infra.postgres.arrays import uuid_array
from ledger.ids import ShopId, derive_id
from ledger.postings import PostingKind
from workers.query.records.status import OrderStatus, WithdrawalStatus

# How long after the last recorded change to search for published messages.
_PUBLISHED_WITHIN = timedelta(days=1)
# The id under which a command for a row of each table is deferred.
_DEFERRED_BY = {
    "holds": "hold_id",
    "refunds": "refund_key",
    "withdrawals": "payout_id",
    "password_attempts": "attempt_id",
}


def read_rows(connection: Connection, statement: str, values: Row) -> list[Row]:
    """Run a query and return its rows, each as a dictionary by column."""
    return [dict(row) for row in connection.execute(text(statement), values).mappings()]


def values_of(rows: Iterable[Row], column: str) -> list[Any]:
    """Return a column's values that are not null."""
    return [row[column] for row in rows if row[column] is not None]


def collect_history(
    connection: Connection,
    shop_id: ShopId,
    subject: SubjectKind,
    subject_id: str,
    *,
    status: OrderStatus | WithdrawalStatus | None,
    states: dict[str, list[Row]],
    causes: Sequence[UUID],
    postings: Sequence[UUID] = (),
    events: list[Row],
    row_ids: Sequence[UUID],
    outbox: bool,
) -> History:
    """
    Build a `History`: add related messages, postings, outbox rows, dead letters and operator actions.

    Entries are those of `causes`, and `postings` by their ids. `row_ids` are the ids that commands carry.
    Outbox rows are searched only if `outbox` is set, because that reads a day of them.
    """
    asked = {row["event_id"] for rows in states.values() for row in rows if "event_id" in row}
    asked |= {row["data"]["event_id"] for row in events if "event_id" in row["data"]}
    moments = [row["occurred_at"] for row in events] + [
        value
        for rows in states.values()
        for row in rows
        for value in row.values()
        if isinstance(value, datetime)
    ]
    event_ids = values_of(events, "event_id")
    transfers = [*states.get("transfers", ()), *states.get("refunds", ())]
    return History(
        status=status,
        deferred=_describe_wait(
            connection, [row[key] for name, key in _DEFERRED_BY.items() for row in states.get(name, ())]
        ),
        states=states,
        messages=_find_messages(connection, f"/shops/{shop_id}", asked),
        entries=_find_entries(
            connection,
            [*postings, *(derive_id(kind, cause) for cause in causes for kind in PostingKind)],
        ),
        events=events,
        published=_find_published(connection, event_ids, row_ids, moments) if outbox else [],
        dead_letters=_find_dead_letters(connection, row_ids),
        whereabouts=find_whereabouts(connection, values_of(transfers, "end_to_end_id")),
        actions=_find_actions(connection, shop_id, subject, subject_id, states),
        archived_before=_find_archived_before(connection, states),
    )


def _find_archived_before(connection: Connection, states: dict[str, list[Row]]) -> datetime | None:
    """Return where the archived period ends, if the order or withdrawal arrived within it."""
    arrivals = values_of(states.get("payments", ()), "received_at")
    arrivals += values_of(states.get("withdrawals", ()), "requested_at")
    archived = max(filter(None, (find_archived_before(connection, kind) for kind in Kind)), default=None)
    return archived if archived and any(moment < archived for moment in arrivals) else None


def find_events(
    connection: Connection,
    shop_id: ShopId,
    event_ids: Sequence[UUID],
    since: datetime | None,
    *,
    type_: str,
    value: str,
) -> list[Row]:
    """Read events by id, plus the rejections of `type_` for the same order or withdrawal, which are few."""
    return read_rows(
        connection,
        """
        SELECT event_id, type, occurred_at, data::jsonb AS data FROM events
        WHERE event_id = ANY(CAST(:ids AS uuid[]))
        UNION
        SELECT event_id, type, occurred_at, data::jsonb FROM events
        WHERE shop_id = :shop AND occurred_at >= coalesce(CAST(:since AS timestamptz), '-infinity')
          -- As the index `events_refusals_idx` says it, so that it is used.
          AND type IN ('order.rejected', 'withdrawal.rejected') AND type = :type
          AND coalesce(data ->> 'order_id', data ->> 'withdrawal_id') = CAST(:value AS text)
        ORDER BY occurred_at, event_id
        """,
        {
            "ids": list(event_ids),
            "shop": shop_id,
            "since": since,
            "type": type_,
            "value": value,
        },
    )


def _find_messages(connection: Connection, source: str, event_ids: Iterable[str]) -> list[Row]:
    return read_rows(
        connection,
        """
        SELECT source, event_id, type, received_at, answer_id FROM inbox
        WHERE source IN (:source, :source || '#sellers') AND event_id = ANY(CAST(:ids AS text[]))
        ORDER BY received_at
        """,
        {"source": source, "ids": sorted(event_ids)},
    )


def _find_entries(connection: Connection, posting_ids: Sequence[UUID]) -> list[Row]:
    return read_rows(
        connection,
        """
        SELECT posting_id, kind, cause_id, shop_id, seller_id, debit, credit, amount_minor, currency,
               booked_at
        FROM postings WHERE posting_id = ANY(CAST(:ids AS uuid[])) ORDER BY booked_at, posting_id
        """,
        {"ids": list(posting_ids)},
    )


def _find_published(
    connection: Connection, event_ids: Sequence[UUID], row_ids: Sequence[UUID], moments: Sequence[datetime]
) -> list[Row]:
    """Find the outbox rows for these events and row ids; old rows may already be deleted."""
    if not moments:
        return []
    return read_rows(
        connection,
        """
        SELECT outbox_id, queue, command, type, delay_ms, attempts, created_at, published_at FROM outbox
        WHERE (published_at IS NULL OR published_at BETWEEN :first AND :last)
          AND (event_ids && CAST(:events AS uuid[])
               OR (command IS NOT NULL AND arguments::text LIKE ANY(CAST(:patterns AS text[]))))
        ORDER BY outbox_id
        """,
        {
            "events": list(event_ids),
            "patterns": [f"%{id_}%" for id_ in row_ids],
            "first": min(moments),
            "last": max(moments) + _PUBLISHED_WITHIN,
        },
    )


def _find_dead_letters(connection: Connection, row_ids: Sequence[UUID]) -> list[Row]:
    """Find failed commands; quarantined messages are skipped because they refer to no Holdfast rows."""
    return read_rows(
        connection,
        """
        SELECT record_id, kind, queue, reason, state, times_seen, first_seen_at, last_seen_at
        FROM recorded_messages
        WHERE kind <> 'quarantine' AND encode(body, 'escape') LIKE ANY(CAST(:patterns AS text[]))
        ORDER BY first_seen_at
        """,
        {"patterns": [f"%{id_}%" for id_ in row_ids]},
    )


def _find_actions(
    connection: Connection, shop_id: str, subject: SubjectKind, subject_id: str, states: dict[str, list[Row]]
) -> list[Row]:
    """Find operators' actions. A shop may give a seller, an order and a withdrawal the same id."""
    # A refund or a resolution is logged under its own id.
    decided_ids = [row["refund_id"] for row in states.get("refunds", ())]
    decided_ids += [row["dispute_id"] for row in states.get("disputes", ())]
    return read_rows(
        connection,
        """
        SELECT acted_at, operator, action, reason, details FROM operator_actions
        WHERE subject = :subject AND action = ANY(CAST(:own AS text[]))
           OR subject = ANY(CAST(:decided AS text[])) AND action = ANY(CAST(:decisions AS text[]))
              AND details ->> 'order' = :id
        ORDER BY action_id
        """,
        {
            "subject": f"{shop_id}/{subject_id}",
            "decided": [f"{shop_id}/{id_}" for id_ in decided_ids],
            "id": subject_id,
            "own": find_action_names(subject),
            "decisions": find_action_names(SubjectKind.REFUND),
        },
    )


def _describe_wait(connection: Connection, ids: Collection[UUID]) -> str | None:
    """Return why a command for any of these rows is deferred, as text for an operator."""
    deferred = connection.execute(
        text("""
            SELECT since, subject, ARRAY(
                SELECT queue FROM unnest(awaits) AS awaited(queue) LEFT JOIN queue_progress USING (queue)
                WHERE coalesce(processed_until < since, true)) AS queues
            FROM deferred_commands
            WHERE ids && CAST(:ids AS uuid[]) ORDER BY since LIMIT 1
        """),
        {"ids": uuid_array(ids)},
    ).one_or_none()
    if deferred is None:
        return None
    if deferred.queues:
        return f"earlier messages in {' and '.join(deferred.queues)} are not processed yet"
    events = connection.execute(
        text("""
            SELECT type, event_id, has_failed FROM pending_events
            WHERE subjects @> ARRAY[CAST(:subject AS text)] ORDER BY first_seen_at
        """),
        {"subject": deferred.subject},
    )
    return (
        "; ".join(
            f"{event.type} {event.event_id} "
            + (
                "failed and is being retried, or is in `holdfast quarantine list`"
                if event.has_failed
                else "is deferred"
            )
            for event in events
        )
        or None
    )
