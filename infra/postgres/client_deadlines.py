"""
Client-side deadlines for every wait for the server.

The server enforces `statement_timeout` and its kernel answers keepalives, so neither ends a wait for a server
whose processes are frozen. If no answer arrives within the statement time-out plus a margin, the client
closes the socket and reports an outage.

A COMMIT may legitimately take longer while it waits for an unreachable synchronous standby, and so may a
statement without a time-out, as in an audit or migration. For these the client probes the server with a new
connection after the same delay. While the server is alive, a COMMIT waits until its own deadline and such a
statement until it ends.
"""

import math
import re
import threading
import time
import weakref
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Self

import psycopg
from psycopg import errors
from psycopg.abc import PQGen
from psycopg.conninfo import make_conninfo
from psycopg.pq import TransactionStatus

from infra.observability.log_lines import write_exit_message
from infra.postgres.connection_parameters import parameters_of

# How long the server gets to report its own statement time-out.
MARGIN_SECONDS = 10.0
# How long an idle session, or a liveness probe, gets to answer.
PING_SECONDS = 5.0
_ALIVE_SECONDS = 5
# Psycopg looks for interrupts that often while it waits.
_INTERVAL_SECONDS = 0.1

# `BoundedConnection` uses and overrides private parts of psycopg. pyproject.toml has the same bounds.
OLDEST_VERSION = "3.3.6"
FIRST_UNTRIED_VERSION = "3.4"

_open: weakref.WeakSet[BoundedConnection] = weakref.WeakSet()
_open_lock = threading.Lock()


def require_supported_psycopg() -> None:
    """Exit with code 2 on a psycopg in which the deadlines may not work."""
    oldest, installed, untried = (
        tuple(map(int, re.findall(r"\d+", version)[:3]))
        for version in (OLDEST_VERSION, psycopg.__version__, FIRST_UNTRIED_VERSION)
    )
    if not oldest <= installed < untried:
        write_exit_message(
            f"holdfast: psycopg {psycopg.__version__} is not supported: run"
            f' pip install "psycopg[binary]>={OLDEST_VERSION},<{FIRST_UNTRIED_VERSION}"'
        )
        raise SystemExit(2)


class ServerSilent(psycopg.OperationalError):
    """The server did not answer in time; the connection is closed."""


class BoundedConnection(psycopg.Connection[Any]):
    """A psycopg connection on which every wait for the server has a client-side deadline."""

    answer_seconds = PING_SECONDS
    commit_seconds = PING_SECONDS
    patient = False
    """Whether statements may run without a deadline, as long as the server is alive."""
    keeps_prepared = False
    """Whether prepared statements outlive the rollback of a transaction that has not failed."""
    _caller_begins = False
    _waits_since: float | None = None
    _waits_at_most = 0.0

    @classmethod
    def open(cls, conninfo: str, options: dict[str, Any], *, commit_seconds: float) -> Self:
        """Connect as `psycopg.connect` does."""
        connection = cls.connect(conninfo, **options)
        connection.commit_seconds = commit_seconds
        with _open_lock:
            _open.add(connection)
        return connection

    def wait[Result](
        self, gen: PQGen[Result], interval: float = _INTERVAL_SECONDS, timeout: float | None = None
    ) -> Result:
        """
        Wait for the server's answer, at most until the deadline.

        Raises:
            ServerSilent: the server did not answer in time.
        """
        if self.patient and timeout is None:
            return self._wait_while_it_lives(gen, at_most=math.inf)
        seconds = timeout or self.answer_seconds
        self._waits_at_most = seconds
        self._waits_since = time.monotonic()
        try:
            return super().wait(gen, interval, seconds)
        except errors._WaitTimeout:  # noqa: SLF001 - psycopg's only name for it
            raise self._given_up(seconds) from None
        finally:
            self._waits_since = None

    @contextmanager
    def beginning(self) -> Iterator[str]:
        """Yield the BEGIN that psycopg would send, for the caller to send within the ping's deadline."""
        usual_seconds = self.answer_seconds
        self._caller_begins = True
        self.answer_seconds = PING_SECONDS
        try:
            yield self._get_tx_start_command().decode()
        finally:
            self._caller_begins = False
            self.answer_seconds = usual_seconds

    def _start_query(self) -> PQGen[None]:
        if not self._caller_begins:
            yield from super()._start_query()

    def commit(self) -> None:
        """
        Commit, waiting while the server is alive, up to the COMMIT deadline.

        Raises:
            ServerSilent: no answer; the transaction may or may not be committed.
        """
        with self.lock:
            self._wait_while_it_lives(self._commit_gen(), at_most=self.commit_seconds)

    def rollback(self) -> None:
        """Roll back. After an error the prepared statements are always dropped, as one may be its cause."""
        if self.keeps_prepared and self.pgconn.transaction_status == TransactionStatus.INTRANS:
            with self.lock:
                self.wait(self._exec_command(b"ROLLBACK"))
        else:
            super().rollback()

    def _wait_while_it_lives[Result](self, gen: PQGen[Result], *, at_most: float) -> Result:
        began = time.monotonic()
        self._waits_at_most = at_most + _ALIVE_SECONDS
        self._waits_since = began
        try:
            while True:
                try:
                    # After a time-out the generator resumes where it stopped.
                    return super().wait(gen, _INTERVAL_SECONDS, min(self.answer_seconds, at_most))
                except errors._WaitTimeout:  # noqa: SLF001 - see above
                    waited = time.monotonic() - began
                    if waited >= at_most or not self._server_lives():
                        raise self._given_up(waited) from None
        finally:
            self._waits_since = None

    def _server_lives(self) -> bool:
        """Return whether this session's server responds to a new connection, even with a refusal."""
        info = self.info
        try:
            # Any other error comes from the server, or from the kernel and then hits this session too.
            psycopg.connect(
                make_conninfo(**parameters_of(self)),
                host=info.host,
                hostaddr=info.hostaddr,
                port=info.port,
                password=info.password,
                connect_timeout=_ALIVE_SECONDS,
                target_session_attrs="any",
            ).close()
        except errors.ConnectionTimeout:
            return False
        except psycopg.OperationalError:
            pass
        return True

    def _given_up(self, seconds: float) -> ServerSilent:
        self.pgconn.finish()
        return ServerSilent(f"the server has not answered for {seconds:.0f} s; the connection is closed")

    @property
    def overdue_seconds(self) -> float:
        """Seconds by which a wait has exceeded its deadline; normally 0."""
        since = self._waits_since
        return 0.0 if since is None else max(0.0, time.monotonic() - since - self._waits_at_most)


def most_overdue_seconds() -> float:
    """Return the largest `overdue_seconds` of this process's connections; normally 0."""
    with _open_lock:
        connections = list(_open)
    return max((connection.overdue_seconds for connection in connections), default=0.0)
