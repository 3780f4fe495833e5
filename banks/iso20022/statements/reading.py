"""
Incoming files: each is booked atomically, in one transaction, and then archived.

A first pass validates the file, so an unbookable file is refused before anything is written. Entries already
reported by any file are not published again.

With PGP, a file is decrypted and verified once, on its way from the incoming folder to a private one. All
later steps see only plaintext, so a file is read again after a restore even if its keys are gone.
"""

import hashlib
import heapq
import math
import os
from collections import deque
from collections.abc import Callable
from datetime import datetime
from functools import partial
from pathlib import Path

import structlog
from sqlalchemy import Connection, Engine
from sqlalchemy.exc import DBAPIError

from banks.iso20022.formats.detection import MAX_FILE_BYTES, Format, archive_format, format_of
from banks.iso20022.formats.messages import Unreadable
from banks.iso20022.formats.xml_files import has_mixed_messages
from banks.iso20022.payments import store
from banks.iso20022.profile import Profile
from banks.iso20022.statements import reading_store
from banks.iso20022.statements.booking import StatementBook
from banks.iso20022.statements.decisions import Rules
from banks.iso20022.statements.earlier_formats import EarlierFormats
from banks.iso20022.statements.file_booking import book_file, parse_file
from banks.iso20022.statements.operator_decisions import OperatorDecisions
from banks.iso20022.statements.refusals import as_unreadable, is_own_failure, sqlstate_of, storable
from banks.iso20022.statements.releases import READING_ORDER, VERIFIED, read_order
from banks.iso20022.transport.archives import Unpacked, unpack
from banks.iso20022.transport.folders import (
    BankSide,
    claim,
    free_path,
    move,
    requeue,
    requeue_claimed,
    safe_name,
    settled_files,
)
from banks.iso20022.transport.kept_files import append_durably, folder_version, list_in_batches
from banks.iso20022.transport.pgp import Keyring, is_armored, plain_name, starts_with_packet
from banks.settlements import store as settlement_store
from banks.settlements.reports import (
    CSV_ADVICE,
    Report,
    as_events,
    provider_in_name,
    read_settlements,
    recognise,
)
from infra.crypto.encryption import Vault
from infra.failpoints import failpoint
from infra.files import write_whole

log = structlog.get_logger(__name__)

_READ = "read"
_REFUSED = "refused"
_NAMED_AT_MOST = 5
_PARTS_PER_INSERT = 256
# The kind of a file that was refused by those checks.
_UNVERIFIED = "unverified"


class FileReader:
    """Reads the bank's incoming files. Not thread-safe."""

    def __init__(
        self,
        engine: Engine,
        vault: Vault,
        profile: Profile,
        bank_side: BankSide,
        recall_payments: Callable[[Connection], object],
        *,
        keyring: Keyring | None,
    ) -> None:
        self._engine = engine
        self._profile = profile
        self._folders = profile.folders
        self._bank_side = bank_side
        self._recall_payments = recall_payments
        self._keyring = keyring
        # The folder whose files are booked as they are.
        self._inbox = self._folders.incoming if keyring is None else self._folders.done / VERIFIED
        self._book = StatementBook(profile, vault)
        self._formats = EarlierFormats(profile)
        self._decisions = OperatorDecisions(profile.folders.kept)
        # The original position of each file that waits to be read again after a restore.
        self._recalled: dict[str, int] = {}
        # The journal and `done` when they last agreed, apart from the files that this reader has added.
        self._epoch: object = None
        self._done_version: object = None
        # The newest file at that time, and those added since: a restored snapshot loses them first.
        self._latest: list[str] = []

    def start(self) -> None:
        """
        Re-read the files that the journal lost in a restore.

        Otherwise a refund whose payer is named in such a file would be refused permanently.
        """
        if self.recall():
            self._read_waiting()

    def read_new(self) -> int:
        """Read every completely written file; return how many."""
        try:
            self._bank_side.fetch(self._folders.incoming)
        finally:
            # Read the files already here even if fetching from the bank's server fails.
            count = self._read_waiting()
            self._apply_decisions()
        return count

    def _apply_decisions(self) -> None:
        """Apply operators' decisions, once the journal has every file that they may follow."""
        with self._engine.begin() as connection:
            if not self._decisions.has_work(connection):
                return
            self._recall_payments(connection)
        has_read_all = not self.recall() and not self._recalled
        with self._engine.begin() as connection:
            self._decisions.apply(connection, has_read_all=has_read_all)
        failpoint("decisions: applied")
        if has_read_all:
            self._decisions.wait_for_files()

    def _read_waiting(self) -> int:
        incoming = self._folders.incoming
        self._inbox.mkdir(exist_ok=True)
        with self._engine.begin() as connection:
            retries = reading_store.find_retries(connection)
        for name, kind in retries.items():
            path = self._folders.refused / name
            requeue(
                path, incoming if kind == _UNVERIFIED or (path.exists() and _is_pgp(path)) else self._inbox
            )
        settle_seconds = self._folders.settle_seconds
        if self._keyring is None:
            # Left over if PGP has been switched off.
            verified = self._folders.done / VERIFIED
            requeue_claimed(verified)
            for path in verified.glob("[!.]*"):
                requeue(path, incoming)
            return self._take_all(incoming, settle_seconds, self._take)
        try:
            self._take_all(incoming, settle_seconds, partial(self._verify, self._keyring))
        finally:
            count = self._take_all(self._inbox, 0, self._take)
        return count

    def _take_all(self, folder: Path, settle_seconds: int, take: Callable[[Path], list[Path]]) -> int:
        """Pass a folder's files to `take` in order, and the files that it returns; return how many."""
        requeue_claimed(folder)
        settled = settled_files(folder, settle_seconds)
        waiting = deque(sorted(settled, key=lambda path: self._recalled.get(path.name, math.inf)))
        count = 0
        failure = None
        while waiting:
            path = waiting.popleft()
            try:
                members = take(path)
                if path.name in self._recalled:
                    # Its members wait too, under the names that say by which release's rules they are read.
                    waiting.extend(members)
                else:
                    waiting.extendleft(reversed(members))
                if folder == self._inbox:
                    self._recalled.pop(path.name, None)
                count += 1
            except (OSError, DBAPIError) as error:
                if isinstance(error, DBAPIError) and (error.connection_invalidated or not sqlstate_of(error)):
                    # The database is unavailable, for every file.
                    raise
                # The next pass tries this file again; it must not block the files behind it.
                failure = failure or error
        if failure is not None:
            raise failure
        return count

    def _verify(self, keyring: Keyring, found: Path) -> list[Path]:
        """Move a file's content to the inbox or refuse it; return the members of a plain archive."""
        try:
            found.open("rb").close()
        except FileNotFoundError:
            return []
        path = claim(found)
        arrival_name = safe_name(found.name)
        sha256 = digest(path)
        plain = self._inbox / ".decrypting"
        needs_signature = self._profile.pgp is not None and bool(self._profile.pgp.signers)
        members: list[Path] = []
        try:
            if needs_signature and archive_format(path):
                # Each member is checked by itself. The archive is not kept: recovery trusts all of `done`.
                unpacked = unpack(path, arrival_name, self._folders.incoming)
                members = unpacked.files
                _require_intact(unpacked)
            elif _is_pgp(path):
                # After a crash, GnuPG may not have replaced what an earlier message left.
                plain.unlink(missing_ok=True)
                is_signed = keyring.decrypt(path, plain)
                self._admit(
                    plain, plain_name(arrival_name), path, is_trusted=is_signed or not needs_signature
                )
            else:
                self._admit(path, arrival_name, path, is_trusted=not needs_signature)
        except Exception as error:
            if is_own_failure(error):
                raise
            row = {"file": self._names(arrival_name, sha256)[1], "sha256": sha256, "kind": _UNVERIFIED}
            facts = {
                "statements": 0,
                "entries": 0,
                "state": _REFUSED,
                "sentence": storable(str(as_unreadable(error))),
            }
            self._refuse(path, {**row, **facts})
            return members
        finally:
            plain.unlink(missing_ok=True)
        with self._engine.begin() as connection:
            reading_store.delete_refusal(connection, sha256)
        path.unlink(missing_ok=True)
        return members

    def _admit(self, content: Path, name: str, arrived: Path, *, is_trusted: bool) -> None:
        """Move a file's plaintext to the inbox; providers' reports need no signature."""
        if not is_trusted and _as_report(content) is None:
            raise Unreadable(
                "has no PGP signature, which the profile requires: ask the bank to sign its files"
            )
        # Files are read in the order of their times.
        modified_ns = arrived.stat().st_mtime_ns
        if content != arrived:
            os.utime(content, ns=(modified_ns, modified_ns))
            with content.open("rb") as file:
                os.fsync(file.fileno())
        move(content, free_path(self._inbox / name))

    def _take(self, found: Path) -> list[Path]:
        """Book, unpack or refuse one incoming file; return the files extracted if it is an archive."""
        try:
            # Before the rename, so that a file without read permission stays where operators look for it.
            found.open("rb").close()
        except FileNotFoundError:
            return []
        # Banks reuse names: while one file is read, another may take its place.
        path = claim(found)
        arrival_name = safe_name(found.name)
        sha256 = _identity(path, arrival_name)
        before, name = self._names(arrival_name, sha256)
        if before is not None:
            # Already read but not archived before a crash, or sent twice by the bank.
            log.info("bank_file_repeated", file=arrival_name, same_as=before)
            self._put_away(path, self._folders.done, before)
            return []
        row: dict[str, object] = {"file": name, "sha256": sha256, "kind": None, "statements": 0, "entries": 0}
        try:
            if report := _as_report(path):
                self._read_report(report, row)
                return []
            form = format_of(path, csv_advice=CSV_ADVICE)
            with self._engine.begin() as connection:
                rules = self._book.rules_of(connection, path, name)
            is_old = rules.as_release_0_12
            is_mixed = form is Format.XML and has_mixed_messages(path, as_release_0_12=is_old)
            if is_mixed or form in (Format.ZIP, Format.GZIP):
                return self._unpack(path, arrival_name, {**row, "kind": form}, as_release_0_12=is_old)
            self._read(path, name, sha256, rules)
        except Exception as error:
            if is_own_failure(error):
                raise
            self._refuse(path, {**row, "state": _REFUSED, "sentence": storable(str(as_unreadable(error)))})
        return []

    def recall(self) -> int:
        """
        Requeue every file in `done` that the journal lost in a restore; return how many.

        The re-published lines keep their ids, so consumers recognise them as duplicates.
        """
        forgotten = self._find_forgotten()
        # A batch gets a line of its own only if it is read before its camt.054. In another order, Holdfast
        # could keep that line and also receive its parts, without the offset.
        positions = read_order(self._folders) if forgotten else {}
        self._inbox.mkdir(exist_ok=True)
        forgotten.sort(key=lambda path: path.stat().st_mtime)
        recalled = [path.name for path in forgotten if requeue(path, self._inbox)]
        self._recalled |= {name: positions.get(name, -1) for name in recalled}
        if recalled:
            log.warning("bank_files_recalled", files=len(recalled))
        return len(recalled)

    def _find_forgotten(self) -> list[Path]:
        """Return the files in `done` that the journal lacks; list the folder only if there may be any."""
        done = self._folders.done
        forgotten = list[Path]()
        with self._engine.begin() as connection:
            versions = store.find_epoch(connection), folder_version(done)
            has_latest = reading_store.find_read_times(connection, self._latest).keys() == {*self._latest}
            if has_latest and versions == (self._epoch, self._done_version):
                del self._latest[:-1]
                return []
            newest: list[tuple[datetime, str]] = []
            for names in list_in_batches(done):
                read = reading_store.find_read_times(connection, names)
                forgotten += [done / name for name in names if name not in read]
                newest = heapq.nlargest(1, [*newest, *((at, name) for name, at in read.items())])
        self._epoch, self._done_version = (None, None) if forgotten else versions
        self._latest = [name for _, name in newest]
        return forgotten

    def _unpack(
        self, path: Path, arrival_name: str, row: dict[str, object], *, as_release_0_12: bool
    ) -> list[Path]:
        """Unpack an archive into the inbox; return its intact members."""
        unpacked = unpack(path, arrival_name, self._inbox, as_release_0_12=as_release_0_12)
        count = len(unpacked.files)
        if reason := _describe_damage(unpacked):
            self._refuse(path, {**row, "state": _REFUSED, "sentence": reason})
            return unpacked.files
        with self._engine.begin() as connection:
            reading_store.write_file(
                connection, {**row, "state": _READ, "sentence": f"contained {count} files"}
            )
        self._put_away(path, self._folders.done, str(row["file"]))
        return unpacked.files

    def _names(self, arrival_name: str, sha256: str) -> tuple[str | None, str]:
        """Return the name of an earlier file with the same content, if any, and a unique name for this."""
        with self._engine.begin() as connection:
            before = reading_store.find_read(connection, sha256)
            is_taken = reading_store.is_taken(connection, arrival_name, sha256)
        # After a restore, the folders may hold files that the journal does not know.
        places = (self._folders.done / arrival_name, self._folders.refused / arrival_name)
        is_taken = is_taken or any(
            place.exists() and _identity(place, arrival_name) != sha256 for place in places
        )
        return (
            before,
            f"{Path(arrival_name).stem}.{sha256[:8]}{Path(arrival_name).suffix}"
            if is_taken
            else arrival_name,
        )

    def _read(self, path: Path, name: str, sha256: str, rules: Rules) -> None:
        parsed = parse_file(path, self._formats.profile_of(path, name), name=name, sha256=sha256, rules=rules)
        self.catch_up()
        with self._engine.begin() as connection:
            outcome = book_file(connection, self._book, parsed)
            failpoint("statements: read")
        failpoint("statements: booked")
        log.info(
            "bank_file_read", file=name, kind=parsed.kind, entries=outcome.entries, sentence=outcome.sentence
        )
        self._put_away(path, self._folders.done, name)

    def catch_up(self) -> None:
        """Give the journal the payments and operators' decisions by which the next file is to be read."""
        with self._engine.begin() as connection:
            # Otherwise a restored journal would not recognise our own payments.
            self._recall_payments(connection)
        with self._engine.begin() as connection:
            self._decisions.apply(connection)

    def _read_report(self, report: Report, row: dict[str, object]) -> None:
        """Store a provider's report as events, which the feed publishes."""
        name = str(row["file"])
        kind = report.layout.format.value
        with self._engine.begin() as connection:
            rules = self._book.rules_of(connection, report.path, name)
        settlements = read_settlements(report, name, as_release_0_13=rules.as_release_0_13)
        parts = [part for settlement in settlements for part in as_events(settlement)]
        entries = sum(len(settlement.lines) for settlement in settlements)
        providers = ", ".join(sorted({settlement.provider for settlement in settlements})[:_NAMED_AT_MOST])
        summary = f"settlement report of {providers}" if settlements else "settlement report without lines"
        with self._engine.begin() as connection:
            new = sum(
                settlement_store.insert_parts(connection, name, parts[at : at + _PARTS_PER_INSERT])
                for at in range(0, len(parts), _PARTS_PER_INSERT)
            )
            if new < len(parts):
                summary += f"; {'some' if new else 'all'} of its settlements were read before"
            facts = {"statements": len(settlements), "entries": entries, "sentence": summary}
            reading_store.write_file(connection, {**row, "state": _READ, "kind": kind, **facts})
            failpoint("statements: read")
        failpoint("statements: booked")
        log.info("bank_file_read", file=name, kind=kind, entries=entries, sentence=summary)
        self._put_away(report.path, self._folders.done, name)

    def _refuse(self, path: Path, row: dict[str, object]) -> None:
        with self._engine.begin() as connection:
            reading_store.write_file(connection, row)
        log.error("bank_file_refused", file=row["file"], sentence=row["sentence"])
        reason = self._folders.refused / f"{row['file']}.reason.txt"
        write_whole(reason, f"{row['sentence']}\n")
        self._put_away(path, self._folders.refused, str(row["file"]))

    def _put_away(self, path: Path, folder: Path, name: str) -> None:
        if folder == self._folders.done and not (folder / name).exists():
            self._latest.append(name)
            append_durably(self._folders.kept / READING_ORDER, os.fsencode(name))
        was_unchanged = folder_version(folder) == self._done_version
        move(path, folder / name)
        if was_unchanged:
            self._done_version = folder_version(folder)
        failpoint("statements: archived")


def _describe_damage(unpacked: Unpacked) -> str | None:
    if not unpacked.damaged:
        return None
    count = len(unpacked.files)
    damaged = "; ".join(unpacked.damaged[:_NAMED_AT_MOST])
    return f"{damaged}; {count} of {count + len(unpacked.damaged)} members were unpacked"


def _require_intact(unpacked: Unpacked) -> None:
    if reason := _describe_damage(unpacked):
        raise Unreadable(reason)


def _is_pgp(path: Path) -> bool:
    return is_armored(path) or (starts_with_packet(path) and _peek_report(path) is None)


def _as_report(path: Path) -> Report | None:
    """Return the file as a provider's settlement report; None if it is a bank format or unrecognised."""
    try:
        format_of(path)
    except Unreadable:
        return recognise(path)
    return None


def _peek_report(path: Path) -> Report | None:
    """Like `_as_report`, for use before a file can be refused: reading it reports any defect later."""
    try:
        return _as_report(path)
    except Exception as error:
        if is_own_failure(error):
            raise
        return None


def _identity(path: Path, name: str) -> str:
    """Return the hash that detects duplicate files.

    A provider report's hash includes the provider from its file name, so a misnamed report can be resent.
    """
    report = _peek_report(path)
    provider = provider_in_name(report, name) if report else ""
    return hashlib.sha256(f"{provider} {digest(path)}".encode()).hexdigest() if provider else digest(path)


def digest(path: Path) -> str:
    """Return the SHA-256 of a file, or of its size and first bytes if it exceeds the size limit."""
    with path.open("rb") as file:
        size = os.fstat(file.fileno()).st_size
        if size > MAX_FILE_BYTES:
            return hashlib.sha256(b"%d " % size + file.read(1 << 20)).hexdigest()
        return hashlib.file_digest(file, "sha256").hexdigest()
