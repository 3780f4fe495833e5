"""The recorded results of audits."""

from collections.abc import Iterable

from sqlalchemy import Connection, text


def record_audit(connection: Connection, *, messages: int, failed_checks: Iterable[str]) -> None:
    """Record a finished audit under this login, for the console and the alerts."""
    checks = sorted(failed_checks)
    connection.execute(text("SELECT note_audit_failures(CAST(:checks AS text[]))"), {"checks": checks})
    connection.execute(
        text("SELECT note_full_audit(:messages, :ok)"), {"messages": messages, "ok": not checks}
    )


def find_last_audit(connection: Connection) -> str | None:
    """Return the time of the last recorded audit in UTC, such as `2026-12-18 19:00`."""
    found: str | None = connection.scalar(
        text("""
            SELECT to_char(max(acted_at) AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI') FROM operator_actions
            WHERE action = 'audited_in_full'
        """)
    )
    return found
