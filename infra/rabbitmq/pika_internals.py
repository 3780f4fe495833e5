"""
All uses of pika's undocumented internals, and the pika versions that they work with.

To allow another version, run the tests of `infra/rabbitmq` on it, then change the bounds here and in
pyproject.toml.
"""

import hashlib
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final

import pika
import pika.frame
import pika.spec
from pika.adapters.blocking_connection import BlockingChannel
from pika.adapters.utils.connection_workflow import AMQPConnectorException, AMQPConnectorStackTimeout
from pika.adapters.utils.io_services_utils import _AsyncSSLTransport
from pika.channel import Channel, ContentFrameAssembler

from schemas.envelope import MAX_BODY_BYTES, OVERSIZED_HEAD_BYTES, truncated_body

OLDEST_VERSION: Final = "1.5.2"
FIRST_UNTRIED_VERSION: Final = "1.6"

# Raised while connecting; neither is an AMQPError.
ConnectorError: Final = AMQPConnectorException
ConnectorTimeout: Final = AMQPConnectorStackTimeout

_RECEIVE_BYTES = 64 * 1024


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


def server_properties(connection: pika.BlockingConnection) -> Mapping[str, Any]:
    """Return the broker's server properties, including `product` and `version`."""
    # The blocking adapter does not show it; its implementation does.
    return connection._impl.server_properties or {}  # noqa: SLF001


def abort(connection: pika.SelectConnection, reason: Exception) -> None:
    """End a connection without waiting for the broker; its close callbacks get `reason`."""
    if not connection.is_closed:
        connection._terminate_stream(reason)  # noqa: SLF001


@contextmanager
def time_limit(connection: pika.BlockingConnection, seconds: float) -> Iterator[None]:
    """
    Abort the connection if the block takes longer, so that the call in progress raises `TimeoutError`.

    A node that is cut off from its cluster keeps answering heartbeats, but never confirms or replies.
    """
    # The blocking adapter runs its own timers only between calls.
    inner = connection._impl  # noqa: SLF001
    late = TimeoutError(f"the broker did not answer within {seconds:.0f} s")
    timer = inner.ioloop.call_later(seconds, lambda: abort(inner, late))
    try:
        yield
    finally:
        if not inner.is_closed:
            inner.ioloop.remove_timeout(timer)


def take_all_deliveries(channel: Channel, take: Callable[[Channel, Any, Any, bytes], None]) -> None:
    """Pass every delivery to `take`; pika rejects or drops those in flight when a consumer is cancelled."""
    channel._on_deliver = lambda method, header, body: take(channel, method.method, header.properties, body)  # type: ignore[method-assign, assignment]  # noqa: SLF001


def truncate_oversized_bodies(channel: Channel | BlockingChannel) -> None:
    """Make a channel deliver only the head, size and hash of a body above `MAX_BODY_BYTES`."""
    inner = channel._impl if isinstance(channel, BlockingChannel) else channel  # noqa: SLF001 - no setting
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
    """A pika connection that reads in large pieces, and that can be aborted."""

    _has_read_again = False

    def read_much_at_once(self) -> None:
        """
        Raise pika's read size of 4 KiB, which holds only about six orders.

        Each socket read releases the GIL, and a busy thread then holds it until the next forced switch.
        """
        self._transport._MAX_RECV_BYTES = _RECEIVE_BYTES  # type: ignore[union-attr]  # noqa: SLF001 - no setting
        if isinstance(self._transport, _AsyncSSLTransport):
            # Over TLS each read schedules another, and each readiness event starts one more such chain. Every
            # loop iteration would then read more than the last, until the socket is empty. Allow one chain.
            self._read_again = self._transport._on_socket_readable  # noqa: SLF001 - the same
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
