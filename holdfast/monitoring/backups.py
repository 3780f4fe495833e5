"""
What PostgreSQL shows of its WAL archiving and its backups to a login without `pg_monitor`.

The server's own configuration says which backups are expected, so the expectation does not follow a dump to
a server that is backed up in another way. A backup job records its success in `sweep_marks`.
docs/operate/monitoring.md describes both.

The WAL backlog is computed from the last segment that the archiver names. It is unknown after a crash, a
promotion or a base backup, until the next segment is archived or fails. A command that hangs just then shows
only as an overdue backup.
"""

from dataclasses import dataclass
from typing import Final

from sqlalchemy import Connection, text

_IS_ARCHIVING: Final = "(current_setting('archive_mode') <> 'off' AND NOT pg_is_in_recovery())"
# The counters outlive a recovery from the failure, so only the last attempt counts.
_LAST_ATTEMPT_FAILED: Final = """
    coalesce(last_failed_time > greatest(last_archived_time, pg_postmaster_start_time()), false)
"""
# Without a command the server keeps all WAL, and counts no failure.
_LACKS_COMMAND: Final = """
    (SELECT coalesce(bool_and(setting = ''), false) FROM pg_settings
     WHERE name IN ('archive_command', 'archive_library'))
"""

ARCHIVING_FAILS_SQL: Final = f"""
    SELECT CAST({_IS_ARCHIVING} AND ({_LAST_ATTEMPT_FAILED} OR {_LACKS_COMMAND}) AS int) FROM pg_stat_archiver
"""
ARCHIVE_AGE_SQL: Final = f"""
    SELECT greatest(0, extract(epoch FROM
        clock_timestamp() - greatest(last_archived_time, pg_postmaster_start_time())))
    FROM pg_stat_archiver WHERE {_IS_ARCHIVING}
"""
# Listing `pg_wal` needs `pg_monitor`. But segments are archived in order, and a name ends with its position:
# 8 hex digits of 4 GiB units, and 8 of segments. No row while the archiver has named no segment. An archived
# `.backup` file is no guide, because it is named after the segment in which the backup began.
UNARCHIVED_BYTES_SQL: Final = f"""
    SELECT greatest(0, (
        div(pg_current_wal_lsn() - '0/0', bytes)
        - CAST(CAST('x' || substr(file, 9, 8) AS bit(32)) AS bigint) * (4294967296 / bytes)
        - CAST(CAST('x' || substr(file, 17, 8) AS bit(32)) AS bigint)
        - CAST(NOT has_failed AS int)) * bytes)
    FROM pg_stat_archiver,
        LATERAL (SELECT {_LAST_ATTEMPT_FAILED} AS has_failed) AS attempt,
        substring(CASE WHEN has_failed THEN left(last_failed_wal, 24) ELSE last_archived_wal END,
                  '^[0-9A-F]{{24}}$') AS file,
        (SELECT CAST(setting AS bigint) AS bytes FROM pg_settings WHERE name = 'wal_segment_size') AS segment
    WHERE {_IS_ARCHIVING} AND file IS NOT NULL
"""

# `max_age_seconds` is 0 for a backup that is not expected, and null if its setting is not a number.
_BACKUPS: Final = """
    SELECT kind, setting,
        CASE WHEN given = '' THEN 0 WHEN given ~ '^[0-9]{1,6}([.][0-9]{1,6})?$'
             THEN CAST(given AS float8) * 3600 END AS max_age_seconds,
        (SELECT CAST(greatest(0, extract(epoch FROM clock_timestamp() - settled_until)) AS float8)
         FROM sweep_marks WHERE what = 'backup ' || kind AND isfinite(settled_until)) AS age_seconds
    FROM unnest(ARRAY['database', 'files']) AS kind,
        concat('holdfast.', kind, '_backup_hours') AS setting,
        coalesce(current_setting(setting, true), '') AS given
"""
_EXPECTED_BACKUPS: Final = f"SELECT * FROM ({_BACKUPS}) AS backups WHERE max_age_seconds IS DISTINCT FROM 0"
BACKUP_AGE_SQL: Final = f"SELECT kind, age_seconds FROM ({_EXPECTED_BACKUPS}) AS b WHERE age_seconds >= 0"
# A mistyped setting must not switch the alert off.
BACKUP_MAX_AGE_SQL: Final = f"SELECT kind, coalesce(max_age_seconds, 0) FROM ({_EXPECTED_BACKUPS}) AS b"


@dataclass(frozen=True, slots=True)
class ExpectedBackup:
    """A kind of backup that the server's configuration expects."""

    kind: str
    setting: str
    max_age_seconds: float | None
    """None if the setting is not a number."""
    age_seconds: float | None
    """None if no such backup was ever recorded."""


def find_expected_backups(connection: Connection) -> list[ExpectedBackup]:
    return [ExpectedBackup(**row._asdict()) for row in connection.execute(text(_EXPECTED_BACKUPS))]


def read_uptime_seconds(connection: Connection) -> float:
    query = "SELECT extract(epoch FROM clock_timestamp() - pg_postmaster_start_time())"
    return float(connection.execute(text(query)).scalar_one())


def is_standby(connection: Connection) -> bool:
    return bool(connection.scalar(text("SELECT pg_is_in_recovery()")))
