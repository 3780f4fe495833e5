"""A connection to RabbitMQ that is opened on first use and again after it is lost."""

import os
import re
import ssl
import threading
import time
import weakref
from collections.abc import Callable
from functools import partial
from urllib.parse import parse_qsl, urlencode, urlsplit

import pika
from pika.adapters.utils.connection_workflow import AMQPConnectorException
from pika.exceptions import AMQPError, ChannelClosedByBroker

from holdfast_client.connection import Connection, Nacked, Returned
from holdfast_client.errors import Refused, Unavailable
from holdfast_client.outages import OutageLog, pauses
from holdfast_client.per_process import PerProcess
from holdfast_client.urls import check_login, malformed

CONNECTION_ERRORS = (AMQPError, AMQPConnectorException, OSError, Nacked, Returned)

# A broker that stops responding, blocks publishers or sends no confirm ends an attempt after about this long.
_SILENCE_SECONDS = 15
_SHORTEST_ATTEMPT_SECONDS = 2
# Pika also reports a connection that breaks during the handshake as a probable authentication error.
_LOGIN_REFUSALS = ("ACCESS_REFUSED", "NOT_ALLOWED")
# RabbitMQ's limits on connections and channels are NOT_ALLOWED too, but end when another client disconnects.
_LIMIT = re.compile(r"connection limit|reached the maximum allowed")

# Gets a connection, and the deadline of this attempt.
type _Action = Callable[[Connection, float], None]


class Broker:
    """RabbitMQ, with one connection for each process; the threads of a process take turns on it."""

    def __init__(self, url: str, *, timeout_seconds: float = _SILENCE_SECONDS) -> None:
        self._parameters = _parse_url(url)
        wanted_seconds = max(timeout_seconds, _SHORTEST_ATTEMPT_SECONDS)
        attempt_seconds = min(wanted_seconds, _SILENCE_SECONDS)
        self._place = f"the broker at {self._parameters.host}:{self._parameters.port}"
        self._connection = PerProcess(partial(_SharedConnection, self._parameters, attempt_seconds))
        self._outage = OutageLog()

    @property
    def user(self) -> str | None:
        credentials = self._parameters.credentials
        return credentials.username if isinstance(credentials, pika.PlainCredentials) else None

    def run(self, action: _Action, *, deadline: float) -> None:
        """
        Run an action that is safe to repeat, reconnecting until a deadline of `time.monotonic`.

        Raises:
            Refused: the broker rejects the login or the action.
            Unavailable: the deadline has passed.
        """
        connection = self._connection.get()
        # A firewall or a suspended machine loses idle connections unnoticed, which is no sign of an outage.
        may_be_stale = connection.is_open
        back_off = pauses()
        while True:
            try:
                connection.run(action)
            except CONNECTION_ERRORS as error:
                self.raise_if_refused(error)
                if may_be_stale and not isinstance(error, TimeoutError):
                    may_be_stale = False
                    continue
                description = self.report_outage(error)
                pause = next(back_off)
                if time.monotonic() + pause > deadline:
                    raise Unavailable(description) from error
                time.sleep(pause)
            else:
                self.report_success()
                return

    def close(self) -> None:
        self._connection.get().close()

    def connect(self) -> Connection:
        """Try once to open a connection that the caller owns."""
        return Connection(self._parameters)

    def raise_if_refused(self, error: Exception) -> None:
        if (refusal := _refusal(error)) is not None:
            raise Refused(f"{self._place} refuses the user {self.user}: {refusal}") from error

    def report_outage(self, error: Exception) -> str:
        """Log a failed attempt, unless the outage was logged just now; return its description."""
        description = f"{self._place} {self._describe_outage(error)}"
        self._outage.failed(description)
        return description

    def report_success(self) -> None:
        self._outage.succeeded(self._place)

    def _describe_outage(self, error: Exception) -> str:
        if _LIMIT.search(repr(error)):
            return (
                f"allows the user {self.user} no more connections or channels: share one Publisher in"
                " each process, or ask an operator to raise the limit"
            )
        return f"is unavailable: {error!r}"


class _SharedConnection:
    """One process's connection for publishing."""

    def __init__(self, parameters: pika.URLParameters, attempt_seconds: float) -> None:
        self._parameters = parameters
        self._attempt_seconds = attempt_seconds
        self._lock = threading.RLock()
        self._connection: Connection | None = None
        _shared_connections.add(self)

    @property
    def is_open(self) -> bool:
        return self._connection is not None

    def run(self, action: _Action) -> None:
        """Try an action once, connecting first if necessary; any error closes the connection."""
        if not self._lock.acquire(timeout=self._attempt_seconds):
            raise TimeoutError("other threads are still waiting for the broker")
        try:
            action(self._open(), time.monotonic() + self._attempt_seconds)
        except BaseException as error:
            self.close(is_responding=not isinstance(error, TimeoutError))
            raise
        finally:
            self._lock.release()

    def close(self, *, is_responding: bool = True) -> None:
        with self._lock:
            connection = self._connection
            self._connection = None
            if connection is not None:
                self._finalizer.detach()
                connection.close(is_responding=is_responding)

    def close_if_idle(self) -> None:
        if self._lock.acquire(blocking=False):
            try:
                self.close()
            finally:
                self._lock.release()

    def _open(self) -> Connection:
        if self._connection is None:
            connection = Connection(self._parameters)
            # Its thread would keep the connection of a discarded `Publisher` alive for ever.
            self._finalizer = weakref.finalize(self, connection.abandon)
            self._finalizer.atexit = False
            self._connection = connection
        return self._connection


_shared_connections: weakref.WeakSet[_SharedConnection] = weakref.WeakSet()


def _close_before_fork() -> None:
    """End pika's threads: a process that forks with threads gets a warning, and its child may deadlock."""
    for connection in _shared_connections.copy():
        connection.close_if_idle()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_close_before_fork, after_in_child=_shared_connections.clear)


def _parse_url(url: str) -> pika.URLParameters:
    if not url.startswith(("amqp://", "amqps://")):
        raise ValueError("the broker's URL must begin with amqp:// or amqps://")
    check_login("the broker's URL", url)
    try:
        parts = urlsplit(url)
    except ValueError:
        raise malformed("the broker's URL") from None
    if parts.username is not None and parts.password is None:
        raise ValueError("the broker's URL names a user but no password")
    query = dict(parse_qsl(parts.query, keep_blank_values=True))
    ca_file = query.pop("cacertfile", None)
    try:
        parameters = pika.URLParameters(f"{url.partition('?')[0]}?{urlencode(query)}")
    except ValueError, SyntaxError:  # pika reads `ssl_options`, which can hold a password, as Python
        raise malformed("the broker's URL") from None
    if ca_file is not None:
        if parts.scheme != "amqps" or "ssl_options" in query:
            raise ValueError("the broker's URL may have cacertfile only with amqps:// and no ssl_options")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        try:
            context.load_verify_locations(ca_file)
        except OSError as error:
            raise ValueError(f"the broker's URL: cannot load cacertfile {ca_file}: {error}") from None
        parameters.ssl_options = pika.SSLOptions(context, parameters.host)
    if parameters.heartbeat is None:
        parameters.heartbeat = _SILENCE_SECONDS
    if parameters.blocked_connection_timeout is None:
        parameters.blocked_connection_timeout = _SILENCE_SECONDS
    return parameters


def _refusal(error: Exception) -> str | None:
    if isinstance(error, ChannelClosedByBroker):
        return str(error.reply_text)
    if isinstance(error, Returned):
        return str(error)
    if any(code in repr(error) for code in _LOGIN_REFUSALS) and not _LIMIT.search(repr(error)):
        return "check the URL's user, password and virtual host"
    return None
