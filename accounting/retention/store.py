"""SQL for retention: the rows to archive, their deletion, and the records of archives."""

import hashlib
from collections.abc import Generator, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import asdict, dataclass
from datetime import datetime
from typing import Any, Final
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.retention.archive import Archive, encode_row
from accounting.retention.horizon_store import ARCHIVED_EVENT_TYPES, Kind, removed_before_sql
from infra.postgres.advisory_locks import AdvisoryLock, lock_key
from infra.postgres.arrays import text_array
from infra.postgres.tables import metadata

_FETCHED_AT_ONCE: Final = 2_000


@dataclass(frozen=True, slots=True)
class _Source:
    """
    One kind's rows, as `r`.

    `columns` are archived. `rows` is a FROM and WHERE clause for all that may be removed, and `moment` their
    age. `delete` removes rows by `keys`, each an array of text.
    """

    columns: str
    moment: str
    rows: str
    keys: tuple[str, ...]
    delete: str
    place: str = "NULL AS link_id, NULL AS place"
    fetched_at_once: int = _FETCHED_AT_ONCE


def _columns(table: str, **expressions: str) -> str:
    """SQL for a table's columns, but for the transaction id, which is specific to a server."""
    names = [column.name for column in metadata.tables[table].columns if column.name != "xact"]
    return ", ".join(f"{expressions.get(name, f'r.{name}')} AS {name}" for name in names)


# For an inbox row `r`. Without its row, a refused order could be accepted when it is repeated.
_HAS_BUSINESS_KEY: Final = """(
    r.type = 'bank.credited' OR r.type = 'order.paid' AND EXISTS (
        SELECT FROM events AS answer WHERE answer.event_id = r.answer_id AND answer.type = 'order.held'))"""

_SOURCES: Final[Mapping[Kind, _Source]] = {
    Kind.EVENTS: _Source(
        columns=_columns("events", data="CAST(r.data AS text)"),
        moment="l.sealed_at",
        # Events that have not reached their shop's queue or webhook endpoint stay.
        rows=f"""chain_links AS l
            CROSS JOIN LATERAL unnest(l.posting_ids) WITH ORDINALITY AS member(row_id, place)
            JOIN events AS r ON r.event_id = member.row_id
            WHERE l.subject = 'records' AND r.type IN {ARCHIVED_EVENT_TYPES}
              AND NOT EXISTS (
                  SELECT FROM (SELECT unnest(event_ids) AS event_id FROM outbox WHERE published_at IS NULL)
                      AS waiting
                  WHERE waiting.event_id = r.event_id)
              AND NOT EXISTS (SELECT FROM set_aside_events AS s
                              WHERE s.shop_id = r.shop_id AND r.occurred_at BETWEEN s.since AND s.until)
              AND NOT EXISTS (SELECT FROM webhook_deliveries AS d
                              WHERE (d.shop_id, d.event_id) = (r.shop_id, r.event_id)
                                AND d.ended_at IS NULL)""",
        keys=("event_id",),
        delete="""DELETE FROM events AS r USING unnest(CAST(:event_id AS text[])) AS given(id)
           WHERE r.event_id = CAST(given.id AS uuid)""",
        place="l.link_id, member.place",
    ),
    Kind.MESSAGES: _Source(
        columns=_columns("signed_messages"),
        moment="r.received_at",
        # An encrypted password must never reach a file.
        rows="signed_messages AS r WHERE NOT (r.is_sealed AND r.proven_at IS NULL)",
        keys=("proof_id",),
        delete="""DELETE FROM signed_messages AS r USING unnest(CAST(:proof_id AS text[])) AS given(id)
           WHERE r.proof_id = CAST(given.id AS uuid)""",
        # A row may hold megabytes.
        fetched_at_once=32,
    ),
    Kind.INBOX: _Source(
        columns=_columns("inbox", content_hash="encode(r.content_hash, 'hex')"),
        moment="r.received_at",
        rows=f"inbox AS r WHERE {_HAS_BUSINESS_KEY}",
        keys=("source", "event_id"),
        delete="""DELETE FROM inbox AS r
           USING unnest(CAST(:source AS text[]), CAST(:event_id AS text[])) AS given(source, id)
           WHERE (r.source, r.event_id) = (given.source, given.id)""",
    ),
    Kind.ATTEMPTS: _Source(
        columns=_columns("password_attempts"),
        moment="r.decided_at",
        # Accepted attempts stay: they are the audit's evidence for withdrawals and password changes.
        rows="password_attempts AS r WHERE r.state = 'refused'",
        keys=("attempt_id",),
        delete="""DELETE FROM password_attempts AS r USING unnest(CAST(:attempt_id AS text[])) AS given(id)
           WHERE r.attempt_id = CAST(given.id AS uuid)""",
    ),
}


def _stream(
    connection: Connection, statement: str, values: Mapping[str, object], *, at_once: int = _FETCHED_AT_ONCE
) -> Generator[dict[str, Any]]:
    with connection.execute(text(statement), values, execution_options={"yield_per": at_once}) as rows:
        yield from map(dict, rows.mappings())


@dataclass(frozen=True, slots=True)
class OldRow:
    """A row to archive. An event also has its link, and its place in it from 1."""

    moment: datetime
    line: bytes
    link_id: int | None
    place: int | None


def read_old_rows(
    connection: Connection, kind: Kind, *, since: datetime, until: datetime
) -> Generator[OldRow]:
    """Stream the rows of a period that may be removed, oldest first."""
    source = _SOURCES[kind]
    statement = f"""
        SELECT {source.moment} AS moment, {source.place}, {source.columns} FROM {source.rows}
          AND {source.moment} >= :since AND {source.moment} < :until
        ORDER BY moment
    """
    period = {"since": since, "until": until}
    with closing(_stream(connection, statement, period, at_once=source.fetched_at_once)) as rows:
        for row in rows:
            moment = row.pop("moment")
            link_id = row.pop("link_id")
            place = row.pop("place")
            yield OldRow(moment, encode_row(row), link_id, place)


def delete_rows(connection: Connection, kind: Kind, rows: Sequence[Mapping[str, str]]) -> list[bytes]:
    """Delete rows by key; return them as an archive holds them, without columns that were added since."""
    source = _SOURCES[kind]
    # By key: the planner would read a table of up to millions of rows once for each file.
    for method in ("seqscan", "hashjoin", "mergejoin"):
        connection.execute(text(f"SET LOCAL enable_{method} = off"))
    deleted = connection.execute(
        text(f"{source.delete} RETURNING {source.columns}"),
        {key: text_array([row[key] for row in rows]) for key in source.keys},
    )
    return [encode_row({name: row[name] for name in rows[0]}) for row in deleted.mappings()]


# What the signed messages proved, and the database keeps for ever.
_EVIDENCE: Final = f"""
    SELECT moment, sha256(convert_to(CAST(json_build_array(
               extract(epoch FROM moment), what, sender, id, encode(content_hash, 'hex')) AS text), 'UTF8'))
           AS line
    FROM (
        SELECT received_at, type, source, event_id, content_hash FROM inbox AS r WHERE NOT {_HAS_BUSINESS_KEY}
        UNION ALL
        SELECT received_at, 'order', shop_id, event_id, content_hash FROM payments
        UNION ALL
        SELECT received_at, 'credit', bank_id, statement_line, content_hash FROM bank_credits
        WHERE part_of IS NULL
    ) AS kept(moment, what, sender, id, content_hash)
    WHERE (moment >= :since OR CAST(:since AS timestamptz) IS NULL) AND moment < :until
    ORDER BY moment, line
"""


class Evidence:
    """
    Hashes the orders, credits and permanent inbox rows of consecutive periods, in one pass.

    An archive of signed messages records its period's hash. The audit compares that instead of the messages,
    so it still finds a row that was changed, deleted or backdated into the period.
    """

    def __init__(self, connection: Connection, *, since: datetime | None, until: datetime) -> None:
        self._rows = _stream(connection, _EVIDENCE, {"since": since, "until": until})
        self._next: dict[str, Any] | None = None

    def hash_until(self, until: datetime) -> bytes:
        """Return the hash of the rows from the previous call's time to before `until`."""
        digest = hashlib.sha256()
        row = self._next or next(self._rows, None)
        while row is not None and row["moment"] < until:
            digest.update(row["line"])
            row = next(self._rows, None)
        self._next = row
        return digest.digest()

    def close(self) -> None:
        """Close the cursor."""
        self._rows.close()


class ContestedIds:
    """
    The event ids that a shop has reused with other content. Their inbox rows are never deleted.

    The refused event has no row of its own, so a repeat of it would otherwise be accepted.
    """

    def __init__(self) -> None:
        self._keys: set[tuple[str, str]] = set()
        self._read_below: str | None = None

    def read(self, connection: Connection) -> set[tuple[str, str]]:
        """Return all of them as `(source, event_id)`; only the first call scans all events."""
        xmin = text("SELECT CAST(pg_snapshot_xmin(pg_current_snapshot()) AS text)")
        below = connection.execute(xmin).scalar_one()
        is_new = "" if self._read_below is None else "AND xact >= CAST(CAST(:below AS text) AS xid8)"
        refusals = text(f"""
            SELECT '/shops/' || shop_id AS source, data ->> 'event_id' AS event_id FROM events
            WHERE CASE WHEN right(type, 9) = '.rejected' THEN data ->> 'reason' = 'conflicting_duplicate' END
              {is_new}
        """)
        found = connection.execute(refusals, {"below": self._read_below})
        self._keys.update((row.source, row.event_id) for row in found)
        self._read_below = below
        return self._keys


_ARCHIVES: Final = """
    SELECT archive_id, kind, since, until, row_count, file_hash,
           sha256(convert_to(places, 'UTF8')) AS places_hash, evidence_hash, link_id, archived_at, kid,
           signature, deleted_at, deletion_kid, deletion_signature
    FROM archives WHERE {} ORDER BY until
"""


def _read_archives(connection: Connection, chosen: str) -> Iterator[Archive]:
    # A row of an unknown kind has no effect on any check.
    known = f"kind IN {tuple(kind.value for kind in Kind)}"
    with closing(_stream(connection, _ARCHIVES.format(f"{known} AND {chosen}"), {})) as rows:
        yield from (Archive(**dict[str, Any](row, kind=Kind(row["kind"]))) for row in rows)


def read_archives(connection: Connection) -> Iterator[Archive]:
    """Stream the archives, oldest period first."""
    return _read_archives(connection, "true")


def find_pending(connection: Connection) -> list[Archive]:
    """Return the archives whose rows are not deleted yet, oldest period first."""
    return list(_read_archives(connection, "removed_at IS NULL"))


def read_removed(connection: Connection) -> Iterator[Archive]:
    """Stream the archives whose rows are deleted, so that their files are the only copies."""
    return _read_archives(connection, "removed_at IS NOT NULL")


def find_chained(connection: Connection, archives: Sequence[Archive], *, head_link_id: int) -> set[UUID]:
    """Return the ids of those archives that are in the hash chain up to a link."""
    return set(
        connection.execute(
            text("""
                SELECT archive_id FROM archives
                JOIN (SELECT unnest(posting_ids) AS archive_id FROM chain_links
                      WHERE subject = 'records' AND link_id > :after AND link_id <= :head) AS member
                    USING (archive_id)
                WHERE removed_at IS NULL
            """),
            {
                "after": min((archive.link_id for archive in archives), default=head_link_id),
                "head": head_link_id,
            },
        ).scalars()
    )


class NeededEvents:
    """The events from before a time that the outbox, a webhook endpoint or a data-loss checkpoint needs."""

    def __init__(self, connection: Connection, *, before: datetime) -> None:
        needed = text(f"""
            SELECT CAST(event_id AS text) FROM events WHERE occurred_at < :before AND event_id IN (
                SELECT unnest(event_ids) FROM outbox WHERE type IN {ARCHIVED_EVENT_TYPES}
                UNION ALL SELECT event_id FROM high_water_marks
                UNION ALL SELECT event_id FROM webhook_deliveries WHERE ended_at IS NULL)
        """)
        self._ids = set(connection.scalars(needed, {"before": before}))
        # Later events may still be in their shop's queue, from which `webhooks` takes only ids.
        queued = text("""
            SELECT shop_id, CASE WHEN drained_at IS NULL THEN 'epoch' ELSE checked_until END AS after
            FROM webhook_endpoints JOIN webhook_states USING (shop_id) WHERE url IS NOT NULL
        """)
        self._queued_after = {row.shop_id: row.after for row in connection.execute(queued)}

    def includes(self, event: Mapping[str, str]) -> bool:
        """Return whether an event, as an archive holds it, is needed."""
        after = self._queued_after.get(event["shop_id"])
        return event["event_id"] in self._ids or (
            after is not None and datetime.fromisoformat(event["occurred_at"]) > after
        )


def find_places(connection: Connection, archive: Archive) -> str | None:
    """Return an archive's `places`."""
    statement = text("SELECT places FROM archives WHERE archive_id = :id")
    places: str | None = connection.execute(statement, {"id": archive.archive_id}).scalar_one()
    return places


def find_link_time(connection: Connection, link_id: int) -> datetime:
    """Return when a link of the hash chain was written."""
    statement = text("SELECT sealed_at FROM chain_links WHERE link_id = :link")
    sealed_at: datetime = connection.execute(statement, {"link": link_id}).scalar_one()
    return sealed_at


def insert_archive(connection: Connection, archive: Archive, places: str | None) -> None:
    """Record an archive; a second one of the same kind and `since` violates a constraint."""
    connection.execute(
        text("""
            INSERT INTO archives (archive_id, kind, since, until, row_count, file_hash, places, evidence_hash,
                                  link_id, archived_at, kid, signature)
            VALUES (:archive_id, :kind, :since, :until, :row_count, :file_hash, :places, :evidence_hash,
                    :link_id, :archived_at, :kid, :signature)
        """),
        asdict(archive) | {"kind": archive.kind.value, "places": places},
    )


def mark_removed(connection: Connection, archive: Archive) -> bool:
    """
    Record that this transaction deletes an archive's rows; return False if it must not.

    It must not if they are deleted already, or if they are inbox rows whose messages are still stored.
    """
    return bool(
        connection.execute(
            text(f"""
                UPDATE archives SET removed_at = statement_timestamp()
                WHERE archive_id = :id AND removed_at IS NULL
                  AND (kind <> '{Kind.INBOX}' OR until <= {removed_before_sql(Kind.MESSAGES)})
            """),
            {"id": archive.archive_id},
        ).rowcount
    )


def mark_deleted(connection: Connection, archive: Archive, at: datetime, kid: str, signature: bytes) -> None:
    """Record that an archive's file is deleted; commit this before deleting it."""
    connection.execute(
        text("""
            UPDATE archives SET deleted_at = :at, deletion_kid = :kid, deletion_signature = :signature
            WHERE archive_id = :id
        """),
        {"id": archive.archive_id, "at": at, "kid": kid, "signature": signature},
    )


def may_archive(connection: Connection) -> bool:
    """Return whether this login may record archives; only the database owner may."""
    return bool(connection.execute(text("SELECT has_table_privilege('archives', 'INSERT')")).scalar_one())


def try_lock(connection: Connection) -> bool:
    """Try to become the only run of retention, until the transaction ends."""
    statement = text("SELECT pg_try_advisory_xact_lock(:key)")
    key = lock_key(connection, AdvisoryLock.RETENTION)
    return bool(connection.execute(statement, {"key": key}).scalar_one())
