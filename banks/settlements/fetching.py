"""
Delivers fetched reports into the connector's incoming folder, and records which and when.

The record only saves downloads and feeds an alert. If it is lost, reports are delivered again, to no effect.
"""

import fcntl
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import msgspec

from banks.iso20022.transport.kept_files import sync_file, write_durably
from banks.settlements.reports import MAX_REPORT_BYTES, recognise
from infra.files import sync_path

TIMEOUT_SECONDS: Final = 60
_RETRY_SECONDS: Final = (1, 4, 15)
# Inside the incoming folder, where the connector reads no name that begins with a dot.
_RECORDS: Final = ".fetched"


class FetchFailed(Exception):
    """A report could not be fetched; the message names the cause and never the key."""


class ProviderBusy(FetchFailed):
    """The provider is unreachable, failing or limiting requests, so a later attempt may succeed."""


class BadReport(FetchFailed):
    """One report is unusable, which says nothing about the others."""


class _Record(msgspec.Struct):
    """Times are Unix seconds."""

    began_at: float
    succeeded_at: float | None = None
    delivered: set[str] = set()
    # Stripe: the `--since` of the last success.
    since: float | None = None


@dataclass(slots=True)
class Fetch:
    """One run for one provider. Any of the `problems` makes it a failure; `notes` do not."""

    provider: str
    incoming: Path
    record: _Record
    files: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)

    def deliver(self, settlement_id: str, content: Iterable[bytes]) -> None:
        """Stream a report to disk, and then into the incoming folder; raise BadReport if it is no report."""
        unfinished = self._path("part")
        name = f"{self.provider}_{settlement_id}.csv"
        try:
            unfinished.touch(mode=0o600)
            with unfinished.open("wb") as file:
                for chunk in content:
                    file.write(chunk)
                    if file.tell() > MAX_REPORT_BYTES:
                        raise BadReport(f"its report is larger than {MAX_REPORT_BYTES >> 20} MiB")
                sync_file(file)
            if recognise(unfinished) is None:
                cause = "not a settlement report" if unfinished.stat().st_size else "empty"
                raise BadReport(f"the provider's answer is {cause}")
            unfinished.replace(self.incoming / name)
        finally:
            unfinished.unlink(missing_ok=True)
        sync_path(self.incoming)
        self.record.delivered.add(settlement_id)
        self.save()
        self.files.append(name)

    def save(self) -> None:
        write_durably(self._path("json"), msgspec.json.encode(self.record))

    def _path(self, suffix: str) -> Path:
        return self.incoming / _RECORDS / f"{self.provider}.{suffix}"


@contextmanager
def fetching(provider: str, incoming: Path) -> Iterator[Fetch]:
    """
    Run a fetch, and record its success unless it has problems. A FetchFailed inside becomes one of them.

    Raises:
        FetchFailed: another run for this provider is in progress.
        OSError: the folder cannot be written.
    """
    folder = incoming / _RECORDS
    now = time.time()
    folder.mkdir(exist_ok=True)
    with (folder / f"{provider}.lock").open("a") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise FetchFailed("another fetch is still running") from None
        fetch = Fetch(provider, incoming, _read_record(folder / f"{provider}.json") or _Record(now))
        fetch.save()
        try:
            yield fetch
        except FetchFailed as error:
            fetch.problems.append(str(error))
        if not fetch.problems:
            fetch.record.succeeded_at = now
            fetch.save()


def with_retries[T](request: Callable[[], T]) -> T:
    """Repeat a request a few times while it raises ProviderBusy."""
    for seconds in _RETRY_SECONDS:
        try:
            return request()
        except ProviderBusy:
            time.sleep(seconds)
    return request()


def find_last_successes(incoming: Path) -> dict[str, float]:
    """Return when each provider's reports were last fetched in full, or else first tried; 0 if unknown."""
    records = {path.stem: _read_record(path) for path in (incoming / _RECORDS).glob("*.json")}
    return {
        name: (record.succeeded_at or record.began_at) if record else 0 for name, record in records.items()
    }


def _read_record(path: Path) -> _Record | None:
    try:
        return msgspec.json.decode(path.read_bytes(), type=_Record)
    except OSError, msgspec.DecodeError:
        return None
