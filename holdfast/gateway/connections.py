"""Limits on slow readers and idle clients. uvicorn has no time limit for sending a reply."""

import asyncio
from typing import ClassVar

import h11

from holdfast.web_server import ReceiveTimeoutProtocol


class BoundedProtocol(ReceiveTimeoutProtocol):
    """HTTP/1.1 that disconnects slow clients, and at its limit makes room by closing an idle connection."""

    MAX_CONNECTIONS: ClassVar[int] = 4_000

    _sending: asyncio.TimerHandle | None = None
    _idle_since = 0.0

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        self._idle_since = self.loop.time()
        if len(self.connections) > self.MAX_CONNECTIONS:
            idle = (
                connection
                for connection in self.connections
                if isinstance(connection, BoundedProtocol) and connection.is_idle
            )
            oldest = min(idle, key=lambda connection: connection._idle_since, default=self)  # noqa: SLF001 - its own class
            self.connections.discard(oldest)
            oldest.transport.abort()

    @property
    def is_idle(self) -> bool:
        """Whether no request of this connection is being handled."""
        return self.conn.our_state in {h11.IDLE, h11.DONE}

    def on_response_complete(self) -> None:
        self._idle_since = self.loop.time()
        super().on_response_complete()

    def pause_writing(self) -> None:
        super().pause_writing()
        self._sending = self.loop.call_later(self.TRANSFER_SECONDS, self.transport.abort)

    def resume_writing(self) -> None:
        super().resume_writing()
        if self._sending is not None:
            self._sending.cancel()

    def connection_lost(self, exc: Exception | None) -> None:
        if self._sending is not None:
            self._sending.cancel()
        super().connection_lost(exc)
