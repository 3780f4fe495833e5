"""The bank's SFTP server: uploads payment files and downloads the bank's files.

The server is authenticated only by the host key in the profile.
"""

import asyncio
import contextlib
import re
import secrets
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path, PurePosixPath
from typing import Any, cast

import asyncssh
import structlog

from banks.iso20022.formats.detection import MAX_FILE_BYTES
from banks.iso20022.profile import Sftp
from banks.iso20022.transport.folders import (
    FolderSession,
    NothingSent,
    Refused,
    free_path,
    is_being_written,
    move,
    safe_name,
    unfinished_name,
)
from banks.iso20022.transport.kept_files import sync_file
from banks.startup_errors import CannotStart
from infra.backoff import backoff_seconds
from infra.files import BadText, read_text
from infra.outages import cause_of

log = structlog.get_logger(__name__)

_CONNECT_SECONDS = 20
# For an operation or a poll. Each chunk that is downloaded starts it again.
_TRANSFER_SECONDS = 600
_KEEPALIVE_SECONDS = 15
_CHUNK_BYTES = 1 << 20
# Every server takes a write of this size in one request.
_WRITE_BYTES = 1 << 14
# Likewise for a read, unless the server announces a larger limit.
_READ_BYTES = 1 << 15
_BACKOFF_SECONDS = {"first": 10, "most": 300}
# After each refused login in a row. The first may be maintenance, but banks lock an account after a few.
_REFUSED_DELAYS_SECONDS = (300, 2 * 3600, 6 * 3600, 24 * 3600)
# Some servers report no type.
_FILE_TYPES = (asyncssh.FILEXFER_TYPE_REGULAR, asyncssh.FILEXFER_TYPE_UNKNOWN)
# A download under its temporary name; earlier releases wrote no attempt's id into it.
_DOWNLOAD = re.compile(r"\.(.+?)(?:\.[0-9a-f]{8}\.sftp)?\.part", re.DOTALL)

_State = tuple[int | None, int | None]
_Listing = dict[str, asyncssh.SFTPAttrs]

_deadline: ContextVar[asyncio.Timeout] = ContextVar("deadline")


class LoginRefused(OSError):
    """The server does not accept the key or password."""


class _Backoff:
    """Delays the next attempt after a failure, and meanwhile fails with its cause."""

    def __init__(self) -> None:
        self._failures = self._refusals = 0
        self._until = 0.0
        self._problem = ""

    def check(self) -> None:
        if time.monotonic() < self._until:
            raise OSError(self._problem)

    @contextmanager
    def attempt(self) -> Iterator[None]:
        self.check()
        try:
            yield
        except Exception as error:
            delay_seconds = self._next_delay_seconds(error)
            self._until = time.monotonic() + delay_seconds
            at = datetime.now(UTC) + timedelta(seconds=delay_seconds)
            self._problem = f"{cause_of(error)}; the next attempt is after {at:%Y-%m-%d %H:%M:%S} UTC"
            if isinstance(error, OSError):
                raise OSError(self._problem) from error
            raise
        self._failures = self._refusals = 0

    def _next_delay_seconds(self, error: Exception) -> float:
        if isinstance(error, LoginRefused):
            self._refusals = min(self._refusals + 1, len(_REFUSED_DELAYS_SECONDS))
            return _REFUSED_DELAYS_SECONDS[self._refusals - 1]
        self._failures += 1
        return backoff_seconds(self._failures - 1, **_BACKOFF_SECONDS)


class _Session:
    """A login to the server, for synchronous callers."""

    def __init__(self, runner: asyncio.Runner, sftp: asyncssh.SFTPClient, out: str) -> None:
        self._runner = runner
        self._sftp = sftp
        self._out = PurePosixPath(out)

    def run[Result](self, work: Callable[[asyncssh.SFTPClient], Awaitable[Result]]) -> Result:
        async def in_time() -> Result:
            async with asyncio.timeout(_TRANSFER_SECONDS) as deadline:
                _deadline.set(deadline)
                return await work(self._sftp)

        with _as_os_error():
            return self._runner.run(in_time())

    def check_folder(self) -> None:
        """Raise if the folder for uploads is missing; otherwise every file would seem to have vanished."""
        with contextlib.suppress(Refused):
            if self.run(lambda sftp: _stat(sftp, str(self._out))) is None:
                raise OSError(f"SFTP: the server has no folder {self._out}; check sftp.out")

    def upload(self, name: str, content: bytes) -> None:
        try:
            file = self.run(lambda sftp: sftp.open(str(self._out / name), "wb"))
        except OSError as error:
            raise NothingSent(str(error)) from error

        async def write(at: int, _sftp: asyncssh.SFTPClient) -> None:
            await file.write(content[at : at + _WRITE_BYTES], at)

        async def close(_sftp: asyncssh.SFTPClient) -> None:
            # Few bank servers support fsync; a file that a server loses shows up as unanswered.
            with contextlib.suppress(asyncssh.SFTPOpUnsupported, asyncssh.SFTPPermissionDenied):
                await file.fsync()
            await file.close()

        # One write at a time, so that a file of the full size has no hole.
        for at in range(0, len(content), _WRITE_BYTES):
            self.run(partial(write, at))
        self.run(close)

    def size(self, name: str) -> int | None:
        attributes = self.run(lambda sftp: _stat(sftp, str(self._out / name)))
        if attributes is not None and attributes.size is None:
            raise Refused("SFTP: no size")
        return None if attributes is None else attributes.size

    def rename(self, name: str, new_name: str) -> None:
        self.run(lambda sftp: sftp.rename(str(self._out / name), str(self._out / new_name)))


class SftpSide:
    """Logs in once for each poll and each round of uploads. Each of the two may have its own thread."""

    def __init__(self, terms: Sftp) -> None:
        """
        Read the keys.

        Raises:
            CannotStart: a key or password can't be read.
        """
        self._terms = terms
        self._options = _options(terms)
        self._logging_in = threading.Lock()
        self._logins = _Backoff()
        self._uploads = _Backoff()
        self.last_login_at: datetime | None = None
        self._next_fetch = 0.0
        self._failure: OSError | None = None
        # Size and mtime of each remote file: at the last poll, and when it was downloaded.
        self._seen: dict[str, _State] = {}
        self._brought: dict[str, _State] = {}

    @contextmanager
    def login(self) -> Iterator[FolderSession]:
        self._uploads.check()
        with self._connected() as session, self._uploads.attempt():
            session.check_folder()
            yield session

    def fetch(self, incoming: Path) -> None:
        """
        Download each file completely, then delete it on the server; poll at the profile's interval.

        A file changed since the last poll is still being written. An error is re-raised until a poll works.
        Many servers delete a file once it is downloaded, so no download is discarded unless a longer one has
        the same bytes.
        """
        if time.monotonic() < self._next_fetch:
            if self._failure is not None:
                raise self._failure
            return
        self._next_fetch = time.monotonic() + self._terms.every_seconds
        try:
            with self._connected() as session:
                session.run(lambda sftp: self._bring(sftp, incoming))
        except OSError as error:
            self._failure = error
            raise
        self._failure = None

    async def _bring(self, sftp: asyncssh.SFTPClient, incoming: Path) -> None:
        before = self._seen
        self._seen = {}
        failure: asyncssh.SFTPError | OSError | None = None
        listing = await self._list(sftp)
        names = sorted(listing)
        listed = {safe_name(name) for name in names}
        for name, download in _unfinished_downloads(incoming):
            if name not in listed:
                # The only copy. If it is incomplete, the reader refuses it, which alerts.
                move(download, free_path(incoming / name))
        for name in names:
            state = listing[name].size, listing[name].mtime
            if None not in state and self._brought.get(name) == state:
                # A bank that forbids deletion lists its old files; they cost no request.
                self._seen[name] = state
                continue
            try:
                if is_being_written(name) or "/" in name:
                    continue
                if (found := await self._state(sftp, name, listing)) is None:
                    continue
                self._seen[name] = state = found
                if before.get(name) == state and self._brought.get(name) != state:
                    await self._bring_one(sftp, name, incoming, state)
            except (asyncssh.SFTPError, OSError) as error:
                # One failed download does not block the others.
                log.warning("bank_file_not_fetched", file=safe_name(name), error=type(error).__name__)
                failure = failure or error
        self._brought = {name: state for name, state in self._brought.items() if name in self._seen}
        if failure is not None:
            raise failure

    async def _list(self, sftp: asyncssh.SFTPClient) -> _Listing:
        return {
            str(remote_file.filename): remote_file.attrs
            for remote_file in await sftp.readdir(self._terms.incoming)
        }

    async def _state(
        self, sftp: asyncssh.SFTPClient, name: str, listing: _Listing | None = None
    ) -> _State | None:
        """Return a file's size and time, from a listing if `stat` fails; None if there is no such file."""
        attributes: asyncssh.SFTPAttrs | None
        try:
            attributes = await sftp.stat(str(PurePosixPath(self._terms.incoming) / name))
        except asyncssh.SFTPError as error:
            attributes = (listing or await self._list(sftp)).get(name)
            is_link = attributes is not None and attributes.type == asyncssh.FILEXFER_TYPE_SYMLINK
            if is_link and not isinstance(error, asyncssh.SFTPNoSuchFile | asyncssh.SFTPNoSuchPath):
                # A listing does not show whether a link's target is complete.
                raise
        if attributes is None or attributes.type not in _FILE_TYPES:
            return None
        return attributes.size, attributes.mtime

    async def _bring_one(self, sftp: asyncssh.SFTPClient, name: str, incoming: Path, state: _State) -> None:
        there = str(PurePosixPath(self._terms.incoming) / name)
        local = safe_name(name)
        download = incoming / unfinished_name(f"{local}.{secrets.token_hex(4)}.sftp")
        try:
            size = await _download(sftp, there, download, state[0])
        finally:
            attempts = _without_prefixes(
                [path for final_name, path in _unfinished_downloads(incoming) if final_name == local]
            )
        state_after = await self._state(sftp, name)
        if state[0] not in (None, size) and state_after is not None:
            # The bank is still writing it.
            return
        for attempt in attempts:
            move(attempt, free_path(incoming / local))
        if state_after == state:
            self._brought[name] = state
            # Some banks forbid deletion and remove their files themselves.
            with contextlib.suppress(asyncssh.SFTPPermissionDenied, asyncssh.SFTPNoSuchFile):
                await sftp.remove(there)

    @contextmanager
    def _connected(self) -> Iterator[_Session]:
        opened = contextlib.AsyncExitStack()

        async def connect() -> asyncssh.SFTPClient:
            terms = self._terms
            async with asyncio.timeout(2 * _CONNECT_SECONDS):
                connecting = asyncssh.connect(terms.host, terms.port, **self._options)
                connection = await opened.enter_async_context(connecting)
                return await connection.start_sftp_client(path_errors="surrogateescape")

        with asyncio.Runner() as runner:
            try:
                with self._logging_in, self._logins.attempt(), _as_os_error():
                    sftp = runner.run(connect())
                self.last_login_at = datetime.now(UTC)
                yield _Session(runner, sftp, self._terms.out)
            finally:
                with contextlib.suppress(OSError, asyncssh.Error):
                    runner.run(asyncio.wait_for(opened.aclose(), _CONNECT_SECONDS))


def _read_private_key(path: Path, passphrase: str | None) -> asyncssh.SSHKey:
    # asyncssh reads binary keys too, but no text that has a byte order mark.
    try:
        content = read_text(path).encode()
    except BadText:
        content = path.read_bytes()
    try:
        return asyncssh.import_private_key(content, passphrase)
    except (asyncssh.KeyImportError, asyncssh.KeyEncryptionError) as error:
        raise CannotStart(
            f"sftp: a key can't be read: {error}; check sftp.key_file and sftp.passphrase_file"
        ) from None


def _read_secret(path: Path) -> str:
    try:
        return read_text(path).rstrip("\r\n")
    except BadText as error:
        raise CannotStart(f"sftp: {path}: {error}") from None


def _options(terms: Sftp) -> dict[str, Any]:
    try:
        host_key = asyncssh.import_public_key(terms.host_key)
        passphrase = _read_secret(terms.passphrase_file) if terms.passphrase_file else None
        keys = [_read_private_key(terms.key_file, passphrase)] if terms.key_file else None
        password = _read_secret(terms.password_file).strip() if terms.password_file else None
    except (OSError, asyncssh.KeyImportError) as error:
        raise CannotStart(f"sftp: a key can't be read: {error}") from None
    return {
        "username": terms.user,
        # Ignore the user's SSH files, other keys and the SSH agent.
        "known_hosts": ([host_key], [], []),
        "client_keys": keys,
        "agent_path": None,
        "config": None,
        "password": password,
        "login_timeout": _CONNECT_SECONDS,
        "connect_timeout": _CONNECT_SECONDS,
        "keepalive_interval": _KEEPALIVE_SECONDS,
    }


@contextmanager
def _as_os_error() -> Iterator[None]:
    """Convert SSH errors to `OSError`: like a full disk, they may be transient."""
    try:
        yield
    except asyncssh.PermissionDenied as error:
        raise LoginRefused(
            "SFTP: the server refused the login (if the key or password is wrong, fix it and restart)"
        ) from error
    except (asyncssh.SFTPConnectionLost, asyncssh.SFTPNoConnection) as error:
        raise OSError(f"SFTP: {type(error).__name__}: {error}") from error
    except asyncssh.SFTPError as error:
        # Operators see this text, and the server chooses part of it.
        raise Refused(f"SFTP: {type(error).__name__}: {safe_name(str(error))}") from error
    except asyncssh.Error as error:
        raise OSError(f"SFTP: {type(error).__name__}: {error}") from error


async def _download(sftp: asyncssh.SFTPClient, there: str, here: Path, listed_size: int | None) -> int:
    """Copy a remote file to disk durably and return its size."""
    too_large = OSError(
        f"SFTP: {safe_name(PurePosixPath(there).name)} is past the limit of {MAX_FILE_BYTES >> 30} GiB"
    )
    if (listed_size or 0) > MAX_FILE_BYTES:
        raise too_large
    server_read_bytes = max(sftp.limits.max_read_len, _READ_BYTES)
    block_bytes = min(server_read_bytes, _CHUNK_BYTES)
    # Without a block size, asyncssh sends one request for each read.
    async with sftp.open(there, "rb", block_size=0) as source:
        with here.open("wb") as target:
            async for block in _read_in_order(source, block_bytes, listed_size or 0):
                target.write(block)
                if target.tell() > MAX_FILE_BYTES:
                    raise too_large
                if target.tell() % _CHUNK_BYTES < len(block):
                    _deadline.get().reschedule(asyncio.get_running_loop().time() + _TRANSFER_SECONDS)
            sync_file(target)
            return target.tell()


async def _read_in_order(
    source: asyncssh.SFTPClientFile, block_bytes: int, listed_size: int
) -> AsyncIterator[bytes]:
    """
    Yield a file's bytes, with one request at a time: some servers stream a file, and cannot seek in it.

    One request at the listed size finds a file that is longer. Some servers answer it with an error instead
    of the end of the file. A listed size of 0 proves nothing, because servers also list that for "unknown".
    """
    offset = 0
    while True:
        wanted = min(block_bytes, listed_size - offset) if offset < listed_size else block_bytes
        try:
            block = cast("bytes", await source.read(wanted, offset))
        except asyncssh.SFTPError:
            if 0 < offset == listed_size:
                return
            raise
        if not block:
            return
        offset += len(block)
        yield block


def _unfinished_downloads(incoming: Path) -> list[tuple[str, Path]]:
    """Return the downloads that still have a temporary name, each with its final name."""
    found = ((_DOWNLOAD.fullmatch(path.name), path) for path in incoming.iterdir())
    return [(safe_name(match[1]), path) for match, path in found if match]


def _without_prefixes(downloads: list[Path]) -> list[Path]:
    """Delete partial downloads, whose bytes are a prefix of the longest download; return the rest."""
    downloads = sorted(downloads, key=lambda path: path.stat().st_size, reverse=True)
    for path in downloads[1:]:
        with path.open("rb") as shorter, downloads[0].open("rb") as longest:
            chunks = iter(partial(shorter.read, _CHUNK_BYTES), b"")
            if all(longest.read(len(chunk)) == chunk for chunk in chunks):
                path.unlink()
    return [path for path in downloads if path.exists()]


async def _stat(sftp: asyncssh.SFTPClient, path: str) -> asyncssh.SFTPAttrs | None:
    """Return None if a path does not exist; raise if the server gives no definite answer."""
    try:
        return await sftp.stat(path)
    except asyncssh.SFTPNoSuchFile, asyncssh.SFTPNoSuchPath:
        return None
