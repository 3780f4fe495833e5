"""Checks for server settings that endanger the ledger or availability and that no session can override."""

from collections.abc import Iterator
from dataclasses import dataclass

from sqlalchemy import Connection, text

from infra.database_hosts import unaimed_hosts
from infra.postgres.engine import OVERFLOW_SESSIONS
from infra.settings import Settings

# Every process with a login of its own has a pool. The console and operators' commands use a few sessions.
POOLS = 12
_SINGLE_SESSIONS = 4
# Payment, bank-events, escrow, payout, query and relay, whose pools fill under load. The other processes are
# optional or use few sessions, so a limit that is too low only for them is a warning.
_WORKER_POOLS = 6

_SERVER = text(
    """
    SELECT current_setting('fsync') = 'on' AS fsync,
        CAST(current_setting('max_connections') AS int)
            - CAST(current_setting('superuser_reserved_connections') AS int)
            - CAST(coalesce(current_setting('reserved_connections', true), '0') AS int) AS server_sessions,
        (SELECT datconnlimit FROM pg_database WHERE datname = current_database()) AS database_sessions,
        (SELECT rolconnlimit FROM pg_roles WHERE rolname = session_user) AS role_sessions
    """
)


@dataclass(frozen=True, slots=True)
class Risk:
    """One risky setting of the server or the connection, and its remedy."""

    detail: str
    remedy: str
    # Too risky for real money.
    forbidden_in_production: bool = False
    # Many installations work despite it, so it does not fail `holdfast doctor`.
    is_warning: bool = False


def find_risks(connection: Connection, settings: Settings) -> Iterator[Risk]:
    """Check the settings of the server, the database and the role, and the hosts of the URL."""
    server = connection.execute(_SERVER).one()
    if not server.fsync:
        yield Risk(
            "`fsync` is off: a power cut can lose or corrupt committed data",
            "set `fsync = on` in the server's configuration",
            forbidden_in_production=True,
        )
    one_process = settings.database_pool_size + OVERFLOW_SESSIONS
    all_processes = POOLS * one_process + _SINGLE_SESSIONS
    workers = _WORKER_POOLS * one_process + _SINGLE_SESSIONS
    of_all = (workers, all_processes, "one process of each kind")
    limits = {
        "max_connections": (server.server_sessions, *of_all),
        "the database's CONNECTION LIMIT": (server.database_sessions, *of_all),
        "the role's CONNECTION LIMIT": (server.role_sessions, one_process, one_process, "one process"),
    }
    for name, (limit, least, needed, who) in limits.items():
        # -1 is no limit.
        if 0 <= limit < needed:
            yield Risk(
                f"{name} allows {limit} sessions, but {who} may need {needed}",
                "raise it, or lower HOLDFAST_DATABASE_POOL_SIZE",
                is_warning=limit >= least,
            )
    hosts = unaimed_hosts(settings.database_url)
    if hosts:
        yield Risk(
            f"HOLDFAST_DATABASE_URL names {hosts} hosts, and the first that responds is used, even if it is"
            " read-only",
            "add target_session_attrs=read-write to it",
        )
