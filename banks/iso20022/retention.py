"""
The connector's retention: erase old names, accounts and texts from its journal and folders.

Ids, amounts and content hashes stay, so a repeated bank file is still recognised and no payment is made
twice. Nothing records what was erased: each pass finds its work anew, also after a restore.
"""

from collections import Counter
from collections.abc import Iterator
from datetime import datetime, timedelta
from pathlib import Path

import structlog
from sqlalchemy import Connection, Engine

from banks.iso20022 import retention_store as store
from banks.iso20022.formats.messages import Unreadable
from banks.iso20022.formats.pain001 import has_payees, without_payees
from banks.iso20022.profile import Profile
from banks.iso20022.statements import extract_store
from banks.iso20022.statements.overlaps import Overlaps
from banks.iso20022.transport.kept_files import KeptFiles, sync_folder
from infra.postgres.engine import read_now

log = structlog.get_logger(__name__)


class RetentionPass:
    """One pass over the journal and the folders. Not thread-safe."""

    def __init__(self, engine: Engine, profile: Profile, kept: KeptFiles, now: datetime) -> None:
        self._engine = engine
        self._profile = profile
        self._kept = kept
        with engine.begin() as connection:
            # Both clocks must agree that something is old.
            self._now = min(now, read_now(connection))
            self._pages = range(0, store.find_last_line(connection), store.LINES_AT_ONCE)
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
        terms, bank_id, now = self._profile.statements, self._profile.bank.id, self._now
        with self._engine.begin() as connection:
            store.delete_breakdowns(connection, before=now - timedelta(days=terms.keep_payers_days))
            self._erased["remarks"] += store.erase_remarks(connection)
        for what, erase, days in (
            ("payers", store.erase_payers, terms.keep_payers_days),
            ("texts", store.erase_texts, terms.keep_texts_days),
        ):
            if days is None:
                continue
            before = now - timedelta(days=days)
            for after in self._pages:
                with self._engine.begin() as connection:
                    self._erased[what] += erase(connection, bank_id, after=after, before=before, now=now)
                yield

    def _delete_done_files(self, before: datetime) -> Iterator[None]:
        """Delete old files, except those that name a payer who may still be refunded."""
        done, bank_id = self._profile.folders.done, self._profile.bank.id
        with self._engine.begin() as connection:
            old = sorted(
                store.find_old_files(connection, before=before) & {one.name for one in done.iterdir()}
            )
        spared: set[str] = set()
        for after in self._pages if old else ():
            with self._engine.begin() as connection:
                spared |= store.find_files_with_open_credits(
                    connection, bank_id, old, after=after, now=self._now
                )
            yield
        for name in old:
            if name in spared:
                continue
            with self._engine.begin() as connection:
                is_counted = self._store_extracts(connection, name)
            if is_counted:
                (done / name).unlink(missing_ok=True)
                sync_folder(done)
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
                one["file"] == name for one in extract_store.find_files_without_extracts(connection, *period)
            ):
                return False
        return True

    def _blank_kept_files(self, before: datetime) -> Iterator[None]:
        with self._engine.begin() as connection:
            old = store.find_old_payment_files(connection, before=before.date())
        for message_id in old:
            try:
                self._erased["kept_files"] += self._blank(message_id, self._kept.path(message_id))
            except FileNotFoundError:
                # The payment writer reports a missing file, unless operators have declared it lost.
                pass
            except Unreadable:
                log.error("payment_file_not_blanked", message_id=message_id)  # noqa: TRY400 - it may quote a name
            yield

    def _blank(self, message_id: str, path: Path) -> bool:
        content = path.read_bytes()
        if not has_payees(content):
            return False
        with self._engine.begin() as connection:
            pending = store.find_pending(connection, message_id)
        blanked = without_payees(content, spared=pending)
        if blanked != content:
            self._kept.replace(message_id, blanked)
        return blanked != content
