"""State of periodic work between rounds, such as how far the overdue scan has read."""

from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final

from sqlalchemy import Connection, text

from infra.postgres.advisory_locks import AdvisoryLock, lock_key

_REFUSED: Final = "refused "


@dataclass(frozen=True, slots=True)
class Window:
    """A range of timestamps: `after` is exclusive and `until` inclusive."""

    after: datetime
    until: datetime


ALL_TIME: Final = Window(datetime.min.replace(tzinfo=UTC), datetime.max.replace(tzinfo=UTC))


def wait_for_scan_lock(connection: Connection) -> None:
    """Take the overdue scan's lock for this transaction."""
    key = lock_key(connection, AdvisoryLock.SWEEP)
    connection.execute(text("SELECT pg_advisory_xact_lock(:key)"), {"key": key})


def next_window(connection: Connection, what: str, moments_sql: str, *, rows: int) -> Window:
    """Return the next time range of a backlog to scan, about `rows` long; wrap around after the end.

    `moments_sql` selects the backlog's indexed timestamps as `moment`. Rows with one timestamp stay together.
    """
    start = ALL_TIME.after
    after = connection.scalar(
        text("SELECT settled_until FROM sweep_marks WHERE what = :what"), {"what": what}
    )
    after = after or start
    until = connection.scalar(
        text(f"""
            SELECT moment FROM ({moments_sql}) AS backlog WHERE moment > :after
            ORDER BY moment OFFSET :rows LIMIT 1
        """),
        {"after": after, "rows": rows},
    )
    if (until or start) != after:
        set_mark(connection, what, until or start)
    return Window(after, until or ALL_TIME.until)


def set_mark(connection: Connection, what: str, moment: datetime) -> None:
    """Store the overdue scan's checkpoint: a timestamp under a name, replacing the previous one."""
    connection.execute(
        text("""
            INSERT INTO sweep_marks (what, settled_until) VALUES (:what, :moment)
            ON CONFLICT (what) DO UPDATE SET settled_until = excluded.settled_until
        """),
        {"what": what, "moment": moment},
    )


def note_refused(connection: Connection, queue: str, *, now: datetime) -> None:
    """Record that the broker denied the relay a queue's depth, so that `holdfast doctor` can report it."""
    set_mark(connection, _REFUSED + queue, now)


def find_refused(connection: Connection, *, within_seconds: float) -> list[str]:
    """Return the queues that the broker has recently refused to let a relay inspect."""
    marks = connection.scalars(
        text("""
            SELECT what FROM sweep_marks
            WHERE settled_until > clock_timestamp() - make_interval(secs => :within) ORDER BY what
        """),
        {"within": within_seconds},
    )
    return [what.removeprefix(_REFUSED) for what in marks if what.startswith(_REFUSED)]


def note_evidence_written(connection: Connection) -> None:
    """Record that the evidence job has succeeded, for the alert on its age."""
    connection.execute(text("SELECT note_evidence_written()"))
