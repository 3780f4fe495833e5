"""
The connector's retention: erase old names, accounts and texts from its journal and folders.

Ids, amounts and content hashes stay, so a repeated bank file is still recognised and no payment is made
twice. Progress is only kept in memory: the first pass after a start or a restore examines everything.
"""

from collections import Counter
from collections.abc import Generator, Iterator
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from itertools import chain

import structlog
from sqlalchemy import Connection, Engine

from banks.iso20022.formats.messages import Unreadable
from banks.iso20022.formats.pain001 import has_payees, without_payees
from banks.iso20022.payments import retention_store as store
from banks.iso20022.payments.store import find_epoch
from banks.iso20022.profile import Profile
from banks.iso20022.statements import extract_store
from banks.iso20022.statements.overlaps import Overlaps
from banks.iso20022.statements.reading_store import find_read_times
from banks.iso20022.transport.kept_files import KeptFiles, list_in_batches
from infra.files import sync_path
from infra.postgres.engine import read_now

log = structlog.get_logger(__name__)


@dataclass
class RetentionProgress:
    """What earlier passes have found, so that the next reads only what has become old or was spared."""

    epoch: object
    has_remarks: bool = True
    # By kind of data and full page of lines: the oldest line that still has such data.
    oldest: dict[tuple[str, int], datetime | None] = field(default_factory=dict)
    # The kept files that have not changed since this time have no payees, except `spared_files`.
    examined_ns: int = 0
    spared_files: set[str] = field(default_factory=set)


class RetentionPass:
    """One pass over the journal and the folders. Not thread-safe."""

    def __init__(
        self,
        engine: Engine,
        profile: Profile,
        kept: KeptFiles,
        now: datetime,
        progress: RetentionProgress | None = None,
    ) -> None:
        self._engine = engine
        self._profile = profile
        self._kept = kept
        with engine.begin() as connection:
            # Both clocks must agree that something is old.
            self._now = min(now, read_now(connection))
            self._pages = range(0, store.find_last_line(connection), store.LINES_AT_ONCE)
            epoch = find_epoch(connection)
        self.progress: RetentionProgress = (
            progress if progress and progress.epoch == epoch else RetentionProgress(epoch)
        )
        self._erased = Counter[str]()

    def steps(self) -> Iterator[None]:
        """Do the work, and yield after each short step; no transaction is open in between."""
        yield from self._erase_from_journal()
        if (days := self._profile.folders.keep_done_days) is not None:
            yield from self._delete_done_files(self._now - timedelta(days=days))
        if (days := self._profile.payments.keep_payees_days) is not None:
            yield from self._blank_kept_files(self._now - timedelta(days=days))
        if +self._erased:
            log.info("bank_retention_applied", **self._erased)

    def _erase_from_journal(self) -> Iterator[None]:
        terms = self._profile.statements
        bank_id = self._profile.bank.id
        now = self._now
        with self._engine.begin() as connection:
            store.delete_breakdowns(connection, before=now - timedelta(days=terms.keep_payers_days))
            if self.progress.has_remarks:
                self._erased["remarks"] += store.erase_remarks(connection)
        self.progress.has_remarks = False
        for what, erase, days in (
            ("payers", store.erase_payers, terms.keep_payers_days),
            ("texts", store.erase_texts, terms.keep_texts_days),
        ):
            if days is None:
                continue
            before = now - timedelta(days=days)
            for after in self._pages:
                oldest = self.progress.oldest.get((what, after), before)
                if oldest is None or oldest > before:
                    continue
                with self._engine.begin() as connection:
                    self._erased[what] += erase(connection, bank_id, after=after, before=before, now=now)
                    oldest = store.find_oldest_unerased(connection, what, after=after)
                if after != self._pages[-1]:
                    self.progress.oldest[what, after] = oldest
                yield

    def _old_done_files(self, before: datetime) -> Iterator[str]:
        for names in list_in_batches(self._profile.folders.done):
            with self._engine.begin() as connection:
                read = find_read_times(connection, names)
            yield from sorted(name for name, at in read.items() if at < before)

    def _has_open_credit(self, name: str) -> Generator[None, None, bool]:
        with self._engine.begin() as connection:
            pages = store.find_pages(connection, name)
        for after in pages:
            yield
            with self._engine.begin() as connection:
                if store.has_open_credit(connection, self._profile.bank.id, name, after=after, now=self._now):
                    return True
        return False

    def _delete_done_files(self, before: datetime) -> Iterator[None]:
        """Delete old files, except those that name a payer who may still be refunded."""
        done = self._profile.folders.done
        for name in self._old_done_files(before):
            if (yield from self._has_open_credit(name)):
                continue
            with self._engine.begin() as connection:
                is_counted = self._store_extracts(connection, name)
            if is_counted:
                (done / name).unlink(missing_ok=True)
                sync_path(done)
                self._erased["done_files"] += 1
            else:
                log.warning("bank_file_not_deleted", file=name)
            yield

    def _store_extracts(self, connection: Connection, name: str) -> bool:
        """
        Store the extracts of a file that an earlier release read; return whether the journal has them all.

        Without them, only the file itself shows that an entry without a bank id was booked before.
        """
        for row in store.find_periods(connection, name):
            period = (row["account"], row["first_day"], row["last_day"])
            Overlaps(connection, self._profile, name).import_earlier_files(*period, new=())
            if any(
                earlier_file["file"] == name
                for earlier_file in extract_store.find_files_without_extracts(connection, *period)
            ):
                return False
        return True

    def _blank_kept_files(self, before: datetime) -> Iterator[None]:
        progress = self.progress
        spared = set[str]()
        # By the file system's clock. A file that comes back from a backup gets a new ctime.
        started_ns = self._profile.folders.kept.stat().st_ctime_ns
        for message_id in chain.from_iterable(self._kept.name_batches()):
            try:
                is_new = self._kept.path(message_id).stat().st_ctime_ns >= progress.examined_ns
                if (is_new or message_id in progress.spared_files) and not self._blank(message_id, before):
                    spared.add(message_id)
            except FileNotFoundError:
                # The payment writer reports a missing file, unless operators have declared it lost.
                pass
            except Unreadable:
                spared.add(message_id)
                log.error("payment_file_not_blanked", message_id=message_id)  # noqa: TRY400 - it may quote a name
            yield
        progress.examined_ns = started_ns
        progress.spared_files = spared

    def _blank(self, message_id: str, before: datetime) -> bool:
        """Erase the payees of an old file's finished payments; return whether none is left."""
        path = self._kept.path(message_id)
        # A spared file is mostly still too young, and any other mostly blanked already.
        if message_id not in self.progress.spared_files and not has_payees(path.read_bytes()):
            return True
        with self._engine.begin() as connection:
            if not store.is_old_payment_file(connection, message_id, before=before.date()):
                return False
            pending = store.find_pending(connection, message_id)
        content = path.read_bytes()
        blanked = without_payees(content, spared=pending)
        if blanked != content:
            self._kept.replace(message_id, blanked)
            self._erased["kept_files"] += 1
        return not pending
