"""
Which processes are connected to an installation, and the schema revision of their code.

Every session holds a shared advisory lock that names its installation and revision; any login can read locks.
A session without one is of a release before 0.8. Such a process does not stop by itself when it is excluded,
so finalizing must not overlook it.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from typing import Final

from sqlalchemy import Connection, text

from infra.postgres.advisory_locks import REVISION_LOCKS
from infra.postgres.namespace import lock_number, plain_lock_number, schema_of
from infra.postgres.revisions import find_installations, head_revision

_PREFIX: Final = "holdfast-"
_PIDS_AT_MOST: Final = 3

# `client_addr` is null for another login's session, unless this login may read all statistics.
_SESSIONS: Final = text("""
    WITH held AS (
        SELECT pid, array_agg(CAST(classid AS bigint) << 32 | CAST(objid AS bigint)) AS keys
        FROM pg_locks WHERE locktype = 'advisory' AND objsubid = 1 AND mode = 'ShareLock' GROUP BY pid
    )
    SELECT pid, application_name, usename, host(client_addr) AS address, coalesce(keys, '{}') AS keys,
           ARRAY(
               SELECT CAST(nspname AS text)
               FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
               WHERE relname = 'alembic_version' AND nspname = ANY(CAST(:schemas AS name[])) AND EXISTS (
                   SELECT FROM pg_roles AS granted
                   WHERE pg_has_role(usesysid, granted.oid, 'MEMBER')
                     AND has_table_privilege(granted.oid, pg_class.oid, 'SELECT'))
           ) AS readable
    FROM pg_stat_activity LEFT JOIN held USING (pid)
    WHERE datname = current_database() AND backend_type IS DISTINCT FROM 'parallel worker'
      AND application_name = ANY(CAST(:names AS text[]))
    ORDER BY application_name, pid
""")


@dataclass(frozen=True, slots=True)
class ProcessSession:
    """One database session of a long-running process."""

    pid: int
    process: str
    login: str
    address: str | None
    revision: str | None
    """The newest schema revision that its code knows; None before release 0.8."""
    is_ambiguous: bool
    """Whether it may be another installation's: it names none, and its login can read several."""

    def is_older_than(self, revision: str) -> bool:
        """Whether its code does not know this schema revision."""
        return self.revision is None or self.revision < revision


def revision_lock(schema: str) -> int:
    """Return the key of the lock that this code's sessions hold in an installation."""
    return lock_number(REVISION_LOCKS[int(head_revision())], schema)


def find_process_sessions(connection: Connection, processes: Collection[str]) -> list[ProcessSession]:
    """
    Return the sessions that these processes of the connection's installation have now.

    A session that is just opening or closing has no lock, and so looks old for a moment.
    """
    schema = schema_of(connection)
    parameters = {
        "schemas": list(find_installations(connection)),
        "names": [_PREFIX + name for name in processes],
    }
    # A transaction would otherwise keep its first view of the sessions.
    connection.execute(text("SELECT pg_stat_clear_snapshot()"))
    sessions = []
    for row in connection.execute(_SESSIONS, parameters):
        numbers = {key: plain_lock_number(key) for key in row.keys}
        revision_locks = {key: number for key, number in numbers.items() if number in REVISION_LOCKS}
        our_locks = [number for key, number in revision_locks.items() if key == lock_number(number, schema)]
        if our_locks or (not revision_locks and schema in row.readable):
            # A pooler that does not reset its sessions leaves the locks of earlier clients.
            revision = f"{REVISION_LOCKS.index(min(our_locks)):04d}" if our_locks else None
            process = row.application_name.removeprefix(_PREFIX)
            is_ambiguous = not our_locks and len(row.readable) > 1
            sessions.append(
                ProcessSession(
                    pid=row.pid,
                    process=process,
                    login=row.usename,
                    address=row.address,
                    revision=revision,
                    is_ambiguous=is_ambiguous,
                )
            )
    return sessions


def describe_sessions(sessions: Iterable[ProcessSession]) -> str:
    """Name each process once, as in `escrow (revision 0126, login hf_escrow, database pid 41, 57)`."""
    pids: defaultdict[tuple[str, str], list[str]] = defaultdict(list)
    for session in sessions:
        release = f"revision {session.revision}" if session.revision else "before 0.8"
        address = f" from {session.address}" if session.address else ""
        doubt = ", possibly of another installation in this database" if session.is_ambiguous else ""
        pids[session.process, f"{release}{doubt}, login {session.login}{address}"].append(str(session.pid))
    descriptions = []
    for (process, details), process_pids in pids.items():
        shown_pids = ", ".join(process_pids[:_PIDS_AT_MOST])
        more = " and more" if len(process_pids) > _PIDS_AT_MOST else ""
        descriptions.append(f"{process} ({details}, database pid {shown_pids}{more})")
    return ", ".join(descriptions)
