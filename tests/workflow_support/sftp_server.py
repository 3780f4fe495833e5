"""A bank's SFTP server on the loopback interface, which can behave like each kind that banks run."""

import asyncio
import os
import threading
from collections.abc import Callable
from pathlib import Path

import asyncssh

from banks.iso20022.profile import Sftp


class Server:
    """An SFTP server in a thread, with the bank's two folders."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        # What it lets nobody do.
        self.forbidden: set[str] = set()
        # Called with the path of each file that a client has opened.
        self.on_open: Callable[[Path], object] = lambda _: None
        # Called with the path of each file that a client has written and closed, or abandoned.
        self.on_close: Callable[[Path], object] = lambda _: None
        # Writes from this offset on fail.
        self.full_at: int | None = None
        # The offset and size of each read request, and the most bytes with which it answers one.
        self.reads: list[tuple[int, int]] = []
        self.read_at_most: int | None = None
        # Whether it streams a file: a read fails at its end, or anywhere but after the previous one.
        self.is_streaming = False
        self.logins = 0
        # What happens to the next connections: "drop" or "refuse".
        self.mishaps: list[str] = []
        for name in ("out", "in"):
            (folder / name).mkdir(parents=True)
        self.key = asyncssh.generate_private_key("ssh-ed25519")
        self.client_key = asyncssh.generate_private_key("ssh-ed25519")
        self.client_key.write_private_key(folder / "client.key")
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()
        self._listener = asyncio.run_coroutine_threadsafe(self._listen(), self._loop).result(20)
        self.port = self._listener.get_port()

    async def _listen(self) -> asyncssh.SSHAcceptor:
        return await asyncssh.listen(
            "127.0.0.1",
            0,
            server_factory=self._count_login,
            server_host_keys=[self.key],
            authorized_client_keys=asyncssh.import_authorized_keys(
                self.client_key.export_public_key("openssh").decode()
            ),
            sftp_factory=self._serve,
        )

    def _count_login(self) -> asyncssh.SSHServer:
        self.logins += 1
        server = asyncssh.SSHServer()
        match self.mishaps and self.mishaps.pop(0):
            case "drop":
                server.connection_made = lambda connection: self._loop.call_soon(connection.abort)
            case "refuse":
                server.public_key_auth_supported = lambda: True
                server.connection_made = lambda connection: setattr(
                    server, "begin_auth", lambda _user: connection.set_authorized_keys(None) or True
                )
        return server

    def _serve(self, channel: asyncssh.SSHServerChannel[bytes]) -> asyncssh.SFTPServer:
        served = asyncssh.SFTPServer(channel, chroot=str(self.folder).encode())

        def refuse(*_: object) -> None:
            raise asyncssh.SFTPPermissionDenied("not for you")

        written = {}

        def open_file(path: bytes, flags: int, attributes: asyncssh.SFTPAttrs) -> object:
            file = asyncssh.SFTPServer.open(served, path, flags, attributes)
            local = Path(os.fsdecode(served.map_path(path)))
            if flags & asyncssh.FXF_WRITE:
                written[file] = local
            self.on_open(local)
            return file

        def write(file, offset, data):
            if self.full_at is not None and offset >= self.full_at:
                raise asyncssh.SFTPFailure("disk full")
            return asyncssh.SFTPServer.write(served, file, offset, data)

        def close(file):
            file.close()
            if file in written:
                self.on_close(written.pop(file))

        served.open = open_file
        served.write = write
        served.close = close
        served.read = self._read
        for name in self.forbidden:
            setattr(served, name, refuse)
        return served

    def _read(self, file, offset, size):
        self.reads.append((offset, size))
        if self.is_streaming and (offset != file.tell() or offset >= os.fstat(file.fileno()).st_size):
            raise asyncssh.SFTPFailure("invalid offset")
        file.seek(offset)
        return file.read(min(size, self.read_at_most or size))

    def terms(self, host_key: asyncssh.SSHKey) -> Sftp:
        written = host_key.export_public_key("openssh").decode()
        return Sftp.model_validate(
            {
                "host": "127.0.0.1",
                "port": self.port,
                "user": "house",
                "host_key": " ".join(written.split()[:2]),
                "key_file": self.folder / "client.key",
                "every_seconds": 1,
            }
        )

    def close(self) -> None:
        self._loop.call_soon_threadsafe(self._listener.close)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(10)
