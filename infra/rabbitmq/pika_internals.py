"""
All uses of pika's undocumented internals, and the pika versions that they work with.

To allow another version, run the tests of `infra/rabbitmq` on it, then change the bounds here and in
pyproject.toml.
"""

import hashlib
import re
from collections.abc import Callable, Mapping
from typing import Any, Final, override

import pika
import pika.exceptions
import pika.frame
import pika.spec
from pika.adapters import thread_safe_connection
from pika.adapters.utils.connection_workflow import (
    AMQPConnectionWorkflowFailed,
    AMQPConnectorException,
    AMQPConnectorPhaseErrorBase,
    AMQPConnectorStackTimeout,
)
from pika.adapters.utils.io_services_utils import _AsyncSSLTransport
from pika.channel import Channel, ContentFrameAssembler

from schemas.envelope import MAX_BODY_BYTES, OVERSIZED_HEAD_BYTES, truncated_body

OLDEST_VERSION: Final = "1.5.2"
FIRST_UNTRIED_VERSION: Final = "1.6"

# Raised while connecting; neither is an AMQPError.
ConnectorError: Final = AMQPConnectorException
ConnectorTimeout: Final = AMQPConnectorStackTimeout

_THREAD_END_SECONDS = 5.0


def version_problem() -> str | None:
    """Return why the installed pika cannot be used, and what to do; None if it can."""
    if _numbers(OLDEST_VERSION) <= _numbers(pika.__version__) < _numbers(FIRST_UNTRIED_VERSION):
        return None
    return (
        f"pika {pika.__version__} is installed, and Holdfast relies on private parts of other versions:"
        f" install pika>={OLDEST_VERSION},<{FIRST_UNTRIED_VERSION}, as the lock files do"
    )


def _numbers(version: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d+", version)[:3]))


def decode_properties_as(kind: type[pika.spec.BasicProperties]) -> None:
    """Make every connection of this process decode message properties with this class."""
    # pika looks the class up by number for every content header that it reads.
    pika.spec.props[pika.spec.BasicProperties.INDEX] = kind


def abort(connection: pika.SelectConnection, reason: Exception) -> None:
    """End a connection without waiting for the broker; its close callbacks get `reason`."""
    if not connection.is_closed:
        connection._terminate_stream(reason)  # noqa: SLF001


class ReleasingConnection(pika.Connection):
    """
    A pika connection that closes promptly, and then releases everything.

    pika's own `close` sleeps 50 ms for each channel. If the broker does not answer, it leaves the socket
    open, so that the broker keeps the unacknowledged messages. It never closes its event loop's sockets.
    """

    def __init__(self, parameters: pika.URLParameters) -> None:
        try:
            # The parameters limit the time to connect, and the prefetch limits the work queue.
            super().__init__(parameters, timeout=None, work_queue_maxsize=0)
        except AMQPConnectionWorkflowFailed as error:
            # A failed name lookup or TLS handshake. The wrapper's own message is empty.
            cause = error.exceptions[-1]
            raise (cause.exception if isinstance(cause, AMQPConnectorPhaseErrorBase) else cause) from None
        self.server_properties: Mapping[str, Any] = self._connection.server_properties or {}

    def disconnect(self, seconds: float) -> None:
        """Close, or abort if the broker has not agreed within these seconds; wait for the I/O thread."""

        def begin() -> None:
            self._connection.ioloop.call_later(seconds, self._abort)
            if self.is_open:
                self.close()

        self._connection.ioloop.add_callback_threadsafe(begin)
        self._ioloop_thread.join(seconds + _THREAD_END_SECONDS)

    def _abort(self) -> None:
        abort(self._connection, pika.exceptions.AMQPConnectionError("the broker did not answer"))

    @override
    def _clean_up_after_ioloop(self, contain: bool) -> None:
        self._abort()
        # The socket is closed in what this calls.
        self._connection.ioloop.process_timeouts()
        self._connection.ioloop.close()
        super()._clean_up_after_ioloop(contain)


def add_on_close_callback(
    channel: thread_safe_connection.Channel, report: Callable[[BaseException], None]
) -> None:
    """Call `report` with the reason when a channel closes; pika tells only a waiting request."""
    inner = channel._channel  # noqa: SLF001
    channel._wrapper.add_callback_threadsafe(  # noqa: SLF001
        lambda: inner.add_on_close_callback(lambda _, reason: report(reason))
    )


def take_all_deliveries(channel: Channel, take: Callable[[Channel, Any, Any, bytes], None]) -> None:
    """Pass every delivery to `take`; pika rejects or drops those in flight when a consumer is cancelled."""
    channel._on_deliver = lambda method, header, body: take(channel, method.method, header.properties, body)  # type: ignore[method-assign, assignment]  # noqa: SLF001


def truncate_oversized_bodies(channel: Channel | thread_safe_connection.Channel) -> None:
    """Make a channel deliver only the head, size and hash of a body above `MAX_BODY_BYTES`."""
    inner = channel if isinstance(channel, Channel) else channel._channel  # noqa: SLF001 - no setting
    inner._content_assembler = _TruncatingAssembler()  # noqa: SLF001


class _TruncatingAssembler(ContentFrameAssembler):
    """Hashes an oversized body frame by frame, so that it is never in memory as a whole."""

    def _handle_body_frame(
        self, body_frame: pika.frame.Body
    ) -> tuple[pika.frame.Method[Any], pika.frame.Header, bytes] | None:
        header = self._header_frame
        if header is None or header.body_size <= MAX_BODY_BYTES:
            return super()._handle_body_frame(body_frame)
        fragment = body_frame.fragment
        if not self._seen_so_far:
            self._head = b""
            self._digest = hashlib.sha256()
        self._head += fragment[: OVERSIZED_HEAD_BYTES - len(self._head)]
        self._digest.update(fragment)
        self._seen_so_far += len(fragment)
        if self._seen_so_far < header.body_size:
            return None
        kept = truncated_body(self._head, size=self._seen_so_far, sha256=self._digest.hexdigest())
        self._body_fragments = [kept]
        return self._finish()


class ReadingConnection(pika.SelectConnection):
    """A pika connection that bounds its reads over TLS, and that can be aborted."""

    _has_read_again = False

    def limit_tls_reads(self) -> None:
        """
        Allow one chain of reads.

        Over TLS each read schedules another, and each readiness event starts one more such chain. Every loop
        iteration would then read more than the last, until the socket is empty.
        """
        if isinstance(self._transport, _AsyncSSLTransport):
            self._read_again = self._transport._on_socket_readable  # noqa: SLF001 - no setting
            self._transport._on_socket_readable = self._read_again_once_a_turn  # type: ignore[method-assign]  # noqa: SLF001

    def begin_turn(self) -> None:
        """Mark the start of an I/O loop iteration."""
        self._has_read_again = False

    def _read_again_once_a_turn(self) -> None:
        if not self._has_read_again:
            self._has_read_again = True
            self._read_again()

    def cut(self) -> None:
        """
        Abort the connection if the broker has not confirmed the close.

        Otherwise the socket stays open until garbage collection, and the broker keeps waiting for acks.
        """
        if self._transport is not None and not self.is_closed:
            self._transport.abort()
            # The socket is closed in what this calls.
            self.ioloop.process_timeouts()
