"""
The order in which the hosts of a database URL are tried.

The driver tries the hosts in URL order for every new session. A frozen host accepts the connection and never
answers, so each new session would wait for `connect_timeout` before it reaches the promoted standby.
"""

import time
from collections.abc import Callable
from typing import Any, Final

import psycopg

from infra.database_hosts import Host, hosts_of

# After this time the URL's order applies again: it may list the nearest replica first.
PREFERRED_SECONDS: Final = 60.0


class HostOrder:
    """Tries first, for a while, the host that answered after earlier hosts timed out. Thread-safe."""

    def __init__(self) -> None:
        self._preferred: tuple[Host | None, float] = (None, 0.0)

    def connect[Session: psycopg.Connection[Any]](
        self, options: dict[str, Any], open_session: Callable[[dict[str, Any]], Session]
    ) -> Session:
        """Open a session, trying the preferred host first; `target_session_attrs` still picks among all."""
        hosts = hosts_of(options)
        if len(hosts) == 1:
            return open_session(options)
        began = time.monotonic()
        preferred, until = self._preferred
        first = hosts.index(preferred) if preferred is not None and began < until else 0
        session = open_session(_beginning_at(options, first))
        now = time.monotonic()
        if now - began >= options["connect_timeout"]:
            answered = next((host for host in hosts if _serves(host, session.info)), None)
            self._preferred = (answered, now + PREFERRED_SECONDS)
        return session


def _beginning_at(options: dict[str, Any], first: int) -> dict[str, Any]:
    """Rotate libpq's host, address and port lists to start at index `first`; a single port is kept."""
    lists = {name: options[name].split(",") for name in ("host", "hostaddr", "port") if name in options}
    return options | {name: ",".join(values[first:] + values[:first]) for name, values in lists.items()}


def _serves(host: Host, info: psycopg.ConnectionInfo) -> bool:
    return (
        int(host.port) == info.port and host.name in {"", info.host} and host.address in {"", info.hostaddr}
    )
