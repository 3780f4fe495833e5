"""What audits record: their results, and the progress of an unfinished one."""

from collections.abc import Iterable
from dataclasses import dataclass

from sqlalchemy import Connection, text


@dataclass(frozen=True, slots=True)
class SignedProgress:
    """An unfinished audit's progress as JSON, and Holdfast's signature over it."""

    content: str
    kid: str
    signature: bytes


def may_record(connection: Connection) -> bool:
    """Return whether this login can record an audit on this server, in another transaction."""
    query = text("""
        SELECT NOT pg_is_in_recovery()
           AND current_setting('default_transaction_read_only') = 'off'
           AND has_function_privilege('note_progress(text, text, bytea)', 'EXECUTE')
    """)
    return bool(connection.scalar(query))


def find_signed_progress(connection: Connection) -> SignedProgress | None:
    """Return an interrupted audit's progress. The caller verifies the signature."""
    row = connection.execute(
        text(
            "SELECT content, kid, signature FROM proven_marks WHERE is_progress ORDER BY mark_id DESC LIMIT 1"
        )
    ).one_or_none()
    return None if row is None else SignedProgress(row.content, row.kid, bytes(row.signature))


def write_progress(connection: Connection, progress: SignedProgress) -> None:
    """Replace the stored progress."""
    connection.execute(
        text("SELECT note_progress(:content, :kid, :signature)"),
        {"content": progress.content, "kid": progress.kid, "signature": progress.signature},
    )


def record_audit(connection: Connection, *, messages: int, failed_checks: Iterable[str]) -> None:
    """Record a finished audit under this login, for the console and the alerts, and clear its progress."""
    checks = sorted(failed_checks)
    connection.execute(text("SELECT note_progress(NULL, NULL, NULL)"))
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
