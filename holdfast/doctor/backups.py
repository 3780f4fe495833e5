"""Check that WAL is archived, and that the backups which the server's configuration expects are made."""

from collections.abc import Iterator
from typing import Final

from sqlalchemy import Connection

from holdfast.doctor.diagnosis import Diagnosis
from holdfast.monitoring.backups import (
    ExpectedBackup,
    find_expected_backups,
    is_standby,
    read_uptime_seconds,
)
from holdfast.monitoring.health import find_gauge
from infra.settings import Settings

_MIB: Final = 1 << 20
# These three are the thresholds of the alerts in backups.yaml.
_STALLED_SECONDS: Final = 600.0
_BACKLOG_BYTES: Final = 2048 * _MIB
# After a set-up or a restore, the jobs have this long to run.
_GRACE_SECONDS: Final = 3600.0
# After a quiet period, one segment may be on its way. Segments have 16 MiB by default.
_IN_TRANSIT_BYTES: Final = 16 * _MIB

_FIX_ARCHIVING: Final = (
    "fix `archive_command`, whose error is in PostgreSQL's log; the server then catches up by itself. Never"
    " delete files from pg_wal"
)
_UNITS: Final = {"database": "holdfast-backup", "files": "holdfast-backup-files"}


def check_backups(connection: Connection, _settings: Settings) -> Iterator[Diagnosis]:
    """Report faults as errors only where a backup is expected; others may back up in a way that we miss."""
    if is_standby(connection):
        yield Diagnosis("backups", True, "not checked on a standby")
        return
    expected = find_expected_backups(connection)
    yield _archiving(connection, is_expected=any(backup.kind == "database" for backup in expected))
    has_just_started = read_uptime_seconds(connection) < _GRACE_SECONDS
    for backup in expected:
        yield diagnose_backup(backup, has_just_started=has_just_started)
    if not expected:
        yield Diagnosis("backups", True, "not monitored: the server's configuration expects none")


def _archiving(connection: Connection, *, is_expected: bool) -> Diagnosis:
    age_seconds = find_gauge(connection, "holdfast_wal_archive_age_seconds")
    if age_seconds is None:
        remedy = "set `archive_mode = on` and restart PostgreSQL: a restore needs the WAL since the backup"
        return Diagnosis("archiving", True, "`archive_mode` is off", remedy if is_expected else "")
    return diagnose_archiving(
        fails=bool(find_gauge(connection, "holdfast_wal_archiving_fails")),
        age_seconds=age_seconds,
        waiting_bytes=find_gauge(connection, "holdfast_wal_unarchived_bytes") or 0,
        is_expected=is_expected,
    )


def diagnose_archiving(
    *, fails: bool, age_seconds: float, waiting_bytes: float, is_expected: bool
) -> Diagnosis:
    """Evaluate a server that archives; `age_seconds` is the time since its last success or its start."""
    problems = []
    remedy = _FIX_ARCHIVING
    if fails:
        problems.append("WAL archiving fails")
    elif waiting_bytes > _IN_TRANSIT_BYTES and age_seconds > _STALLED_SECONDS:
        problems.append(f"no WAL has been archived for {age_seconds / 60:.0f} minutes")
        remedy = "check whether `archive_command` hangs, as on a lost mount. Never delete files from pg_wal"
    elif waiting_bytes > _BACKLOG_BYTES:
        problems.append("WAL archiving is behind")
        remedy = "watch the disk's free space, and speed up `archive_command` if the backlog does not shrink"
    if not problems:
        return Diagnosis("archiving", True, "no failure or backlog")
    if waiting_bytes:
        fills = " and is filling the disk" if waiting_bytes > _BACKLOG_BYTES else ""
        problems.append(f"{waiting_bytes / _MIB:,.0f} MiB of WAL is in no backup{fills}")
    return Diagnosis("archiving", not is_expected, ": ".join(problems), remedy)


def diagnose_backup(backup: ExpectedBackup, *, has_just_started: bool) -> Diagnosis:
    """Evaluate one expected backup. Soon after the server's start, a missing one is only a warning."""
    if backup.max_age_seconds is None:
        remedy = "in PostgreSQL's configuration, set it to a number such as 26, or to 0, and reload"
        return Diagnosis("backups", False, f"`{backup.setting}` is not a number of hours", remedy)
    if backup.age_seconds is None:
        detail = f"{backup.kind}: none was ever recorded"
    else:
        detail = f"{backup.kind}: {backup.age_seconds / 3600:.1f} hours old"
        if backup.age_seconds <= backup.max_age_seconds:
            return Diagnosis("backups", True, detail)
        detail += f", and the limit is {backup.max_age_seconds / 3600:g}"
    remedy = (
        f"start the job (`systemctl start {_UNITS[backup.kind]}`), and check its log and timer. If you now"
        f" back up in another way, remove `{backup.setting}` from PostgreSQL's configuration and reload"
    )
    return Diagnosis("backups", has_just_started, detail, remedy)
