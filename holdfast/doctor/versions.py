"""Check that the connected processes run the same release as this command."""

import time

from sqlalchemy import Connection

from holdfast.doctor.diagnosis import Diagnosis
from holdfast.launcher.catalogue import PROCESSES
from infra.postgres.connected import describe_sessions, find_process_sessions
from infra.postgres.revisions import find_oldest_code, head_revision

_NAME = "versions"
# Far longer than a new session takes to name its revision.
_SETTLE_SECONDS = 0.5


def check_versions(connection: Connection) -> Diagnosis:
    """Warn of mixed releases, which are normal during an upgrade; after finalizing they are an error."""
    head = head_revision()
    sessions = find_process_sessions(connection, PROCESSES)
    if any(session.revision is None for session in sessions):
        time.sleep(_SETTLE_SECONDS)
        sessions = [
            session for session in find_process_sessions(connection, PROCESSES) if session in sessions
        ]
    others = [session for session in sessions if session.revision != head]
    if not others:
        return Diagnosis(_NAME, True, "no process of another release is connected")
    current = ", ".join(dict.fromkeys(session.process for session in sessions if session.revision == head))
    detail = (
        f"other releases are connected: {describe_sessions(others)};"
        f" of this release (revision {head}): {current or 'none'}"
    )
    oldest_code = find_oldest_code(connection) or ""
    excluded = [
        session.process
        for session in others
        if session.is_older_than(oldest_code) and not session.is_ambiguous
    ]
    if excluded:
        remedy = (
            f"stop the old {', '.join(dict.fromkeys(excluded))} at once: the upgrade is finalized, and older"
            " code can move the wrong money"
        )
        return Diagnosis(_NAME, False, detail, remedy)
    return Diagnosis(_NAME, True, detail, "finish the upgrade, so that all processes run the newest release")
