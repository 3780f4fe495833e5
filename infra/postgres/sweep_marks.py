"""State of the overdue scan between rounds: how far it has read, and which queues it may not inspect."""

from datetime import datetime
from typing import Final

from sqlalchemy import Connection, text

_REFUSED: Final = "refused "


def set_mark(connection: Connection, what: str, moment: datetime) -> None:
    """Store a timestamp under a name, replacing the previous one."""
    connection.execute(
        text("""
            INSERT INTO sweep_marks (what, settled_until) VALUES (:what, :moment)
            ON CONFLICT (what) DO UPDATE SET settled_until = excluded.settled_until
        """),
        {"what": what, "moment": moment},
    )


def note_refused(connection: Connection, queue: str, *, now: datetime) -> None:
    """Record a refused queue inspection for `doctor`, which can't ask the broker as the relay's user."""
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
