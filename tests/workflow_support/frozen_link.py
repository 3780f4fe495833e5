"""A TCP proxy that simulates a hung server: connections are accepted, but nothing answers."""

import contextlib
import socket
import threading
from urllib.parse import urlsplit

_CHUNK_BYTES = 65_536


class FrozenLink:
    """Passes bytes on until it is frozen; what clients send meanwhile arrives when it thaws."""

    def __init__(self, url: str, *, is_up: bool = True) -> None:
        parts = urlsplit(url)
        self._target = (parts.hostname or "", parts.port or 0)
        self._listener = socket.socket()
        self._listener.bind(("127.0.0.1", 0))
        # How many of the next connections it closes at once.
        self.drops = 0
        self._flows = threading.Event()
        self._flows.set()
        self._sockets: list[socket.socket] = []
        user = parts.netloc.rpartition("@")[0]
        port = self._listener.getsockname()[1]
        self.url = parts._replace(netloc=f"{user}@127.0.0.1:{port}").geturl()
        if is_up:
            self.come_up()

    def come_up(self) -> None:
        """Stop refusing connections."""
        self._listener.listen()
        threading.Thread(target=self._accept, daemon=True).start()

    def freeze(self) -> None:
        self._flows.clear()

    def thaw(self) -> None:
        self._flows.set()

    def close(self) -> None:
        """End every connection, and refuse new ones."""
        self.thaw()
        for end in (self._listener, *self._sockets):
            # `close` alone leaves a socket open for as long as another thread waits in `recv` or `accept`.
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
            end.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                near, _ = self._listener.accept()
                if self.drops:
                    self.drops -= 1
                    near.close()
                    continue
                self._sockets.append(near)
                threading.Thread(target=self._connect, args=(near,), daemon=True).start()

    def _connect(self, near: socket.socket) -> None:
        self._flows.wait()
        far = socket.create_connection(self._target)
        self._sockets.append(far)
        for source, sink in ((near, far), (far, near)):
            threading.Thread(target=self._carry, args=(source, sink), daemon=True).start()

    def _carry(self, source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(_CHUNK_BYTES):
                self._flows.wait()
                sink.sendall(data)
        for end in (source, sink):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
