"""
The bank's SFTP server: payment files are put there, and what the bank has left is brought here.

The server is authenticated only by the host key in the profile. A file is uploaded under a temporary name
that the bank ignores; only the atomic rename hands it over.
"""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path, PurePosixPath
from typing import Any, TypeVar

import asyncssh
import structlog

from banks.errors import CannotStart
from banks.iso20022.folders import free_path, is_being_written, unfinished_name
from banks.iso20022.kept_files import sync_folder
from banks.iso20022.profile import Sftp

log = structlog.get_logger(__name__)

_CONNECT_SECONDS = 20
_TRANSFER_SECONDS = 600
_KEEPALIVE_SECONDS = 15

Result = TypeVar("Result")
_State = tuple[int | None, int | None]


class SftpSide:
    """Opens one connection per operation, since there are only a few an hour."""

    def __init__(self, terms: Sftp) -> None:
        """
        Read the keys.

        Raises:
            CannotStart: a key or password can't be read.
        """
        self._terms = terms
        self._options = _options(terms)
        self._next_fetch = 0.0
        self._failure: OSError | None = None
        # Size and mtime of each remote file: at the last poll, and when it was downloaded.
        self._seen: dict[str, _State] = {}
        self._brought: dict[str, _State] = {}

    @property
    def place(self) -> str:
        terms = self._terms
        return f"sftp://{terms.user}@{terms.host}:{terms.port}/{terms.out}"

    def prepare(self, prepared: str, content: bytes) -> None:
        async def send(sftp: asyncssh.SFTPClient) -> None:
            async with sftp.open(self._out(unfinished_name(prepared)), "wb") as file:
                await file.write(content)
                # Few bank servers support fsync; a file that a server loses shows up as unanswered.
                with contextlib.suppress(asyncssh.SFTPOpUnsupported):
                    await file.fsync()

        self._do(send)

    def release(self, prepared: str, name: str) -> None:
        """Rename the file; if that fails, it counts as released only if it is gone and its folder exists."""

        async def rename(sftp: asyncssh.SFTPClient) -> None:
            unfinished = self._out(unfinished_name(prepared))
            try:
                await sftp.rename(unfinished, self._out(name))
            except asyncssh.SFTPError:
                if await _is_there(sftp, unfinished) or not await _is_there(sftp, self._terms.out):
                    raise

        self._do(rename)

    def fetch(self, incoming: Path) -> None:
        """
        Download each file completely, then delete it on the server; poll at the profile's interval.

        A file changed since the last poll is still being written. An error is re-raised until a poll works.
        """
        if time.monotonic() < self._next_fetch:
            if self._failure is not None:
                raise self._failure
            return
        self._next_fetch = time.monotonic() + self._terms.every_seconds
        try:
            self._do(lambda sftp: self._bring(sftp, incoming))
        except OSError as error:
            self._failure = error
            raise
        self._failure = None

    async def _bring(self, sftp: asyncssh.SFTPClient, incoming: Path) -> None:
        before, self._seen = self._seen, {}
        failure: asyncssh.SFTPError | None = None
        for name in sorted(await sftp.listdir(self._terms.incoming)):
            there = str(PurePosixPath(self._terms.incoming) / name)
            if is_being_written(name) or "/" in name or not await sftp.isfile(there):
                continue
            self._seen[name] = state = await _state(sftp, there)
            if before.get(name) != state or self._brought.get(name) == state:
                continue
            try:
                await self._bring_one(sftp, there, incoming / name, state)
            except asyncssh.SFTPError as error:
                # One failed download does not block the others.
                log.warning("bank_file_not_fetched", file=name, error=type(error).__name__)
                failure = error
        self._brought = {name: state for name, state in self._brought.items() if name in self._seen}
        if failure is not None:
            raise failure

    async def _bring_one(self, sftp: asyncssh.SFTPClient, there: str, path: Path, state: _State) -> None:
        here = path.with_name(unfinished_name(path.name))
        await sftp.get(there, here)
        if await _state(sftp, there) != state or here.stat().st_size != state[0]:
            here.unlink()
            return
        here.replace(free_path(path))
        sync_folder(path.parent)
        self._brought[path.name] = state
        # Some banks forbid deletion and remove their files themselves.
        with contextlib.suppress(asyncssh.SFTPPermissionDenied):
            await sftp.remove(there)

    def _out(self, name: str) -> str:
        return str(PurePosixPath(self._terms.out) / name)

    def _do(self, work: Callable[[asyncssh.SFTPClient], Awaitable[Result]]) -> Result:
        async def connected() -> Result:
            async with (
                asyncio.timeout(_TRANSFER_SECONDS),
                asyncssh.connect(self._terms.host, self._terms.port, **self._options) as connection,
                connection.start_sftp_client() as sftp,
            ):
                return await work(sftp)

        with _as_os_error():
            return asyncio.run(connected())


def _options(terms: Sftp) -> dict[str, Any]:
    try:
        host_key = asyncssh.import_public_key(terms.host_key)
        keys = None if terms.key_file is None else [asyncssh.read_private_key(terms.key_file)]
        password = None
        if terms.password_file is not None:
            password = terms.password_file.read_text(encoding="utf-8").strip()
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
    except asyncssh.Error as error:
        raise OSError(f"SFTP: {type(error).__name__}: {error}") from error


async def _state(sftp: asyncssh.SFTPClient, path: str) -> _State:
    attributes = await sftp.stat(path)
    return attributes.size, attributes.mtime


async def _is_there(sftp: asyncssh.SFTPClient, path: str) -> bool:
    """Tell whether a path exists; unlike `exists`, raise if the server gives no definite answer."""
    try:
        await sftp.stat(path)
    except (asyncssh.SFTPNoSuchFile, asyncssh.SFTPNoSuchPath):
        return False
    return True
