"""
One run of retention: audit everything, delete what earlier runs archived, and archive what has become old.

Rows are archived from the very snapshot that the audit verified. They are deleted only by a later run, whose
audit has found the archive's record in the hash chain under a signed head. Each archive is recorded in one
transaction and its rows are deleted in another, so a run may stop at any point.
"""

import hashlib
import json
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from sqlalchemy import Connection, Engine

from accounting.audit.own_signatures import NoSigningKey, find_signing_key
from accounting.audit.run import SchemaNotCurrent
from accounting.audit.store import record_audit
from accounting.audit.verification import verify
from accounting.errors import CommandFailed
from accounting.retention import store
from accounting.retention.archive import (
    Archive,
    BadArchive,
    compress,
    delete_file,
    read_content,
    read_lines,
    reveal,
    write_hidden,
)
from accounting.retention.horizon_store import Kind, find_archived_before
from infra.crypto.chain_heads import sign
from infra.crypto.encryption import Vault
from infra.crypto.own_keys import OwnKey
from infra.keys.own import find_all_public_signing_keys
from infra.postgres.engine import lift_time_outs, read_now
from ledger.ids import new_id

# The limits of one file, and thus of one deleting transaction. Rows with the same time are never split.
ROWS_A_FILE: Final = 20_000
_BYTES_A_FILE: Final = 32 << 20
_BEGINNING: Final = datetime.fromtimestamp(0, UTC)


@dataclass(slots=True)
class RetentionResult:
    """
    Row counts by kind; `waiting` rows were archived earlier.

    `problems` name the bad files whose rows still exist, and `lost` those whose rows are deleted.
    """

    archived: Counter[Kind] = field(default_factory=Counter)
    removed: Counter[Kind] = field(default_factory=Counter)
    waiting: Counter[Kind] = field(default_factory=Counter)
    problems: list[str] = field(default_factory=list)
    lost: list[str] = field(default_factory=list)
    deleted_files: int = 0


def apply_retention(
    engine: Engine,
    vault: Vault,
    folder: Path,
    cutoffs: Mapping[Kind, datetime],
    *,
    connections: int,
    rows_a_file: int = ROWS_A_FILE,
    delete_files_before: datetime | None = None,
) -> RetentionResult:
    """
    Archive and remove rows that are older than their kind's cutoff; a kind without one is left alone.

    The files of rows that earlier runs removed are deleted if their periods end by `delete_files_before`.

    Raises:
        CommandFailed: the audit fails, another run is active, or the folder cannot be written.
    """
    with engine.connect() as connection:
        snapshot = connection.execution_options(isolation_level="REPEATABLE READ")
        if not store.try_lock(snapshot):
            raise CommandFailed("another `holdfast retention run` is active; nothing is changed")
        try:
            key = find_signing_key(snapshot, vault)
        except NoSigningKey as error:
            raise CommandFailed(f"cannot sign archives: {error}") from None
        run = _Run(
            engine=engine,
            snapshot=snapshot,
            folder=folder,
            key=key,
            head_link_id=_audit(engine, snapshot, vault, connections),
            rows_a_file=rows_a_file,
        )
        try:
            run.expire_and_check_files(delete_files_before or _BEGINNING)
            run.remove(cutoffs)
            run.archive(cutoffs)
        except (OSError, BadArchive) as error:
            cause = error.strerror if isinstance(error, OSError) else error
            raise CommandFailed(f"cannot write to {folder}: {cause}; fix that and run again") from None
        return run.outcome


def _audit(engine: Engine, snapshot: Connection, vault: Vault, connections: int) -> int:
    """Run the audit in the snapshot; return the link of the newest signed head that it verified."""
    try:
        verified = verify(snapshot, vault, connections=connections)
    except SchemaNotCurrent as error:
        raise CommandFailed(str(error)) from None
    failed = [finding.check for finding in verified.findings if not finding.ok]
    with engine.begin() as connection:
        record_audit(
            connection, messages=verified.proof.messages, failed_checks=[check.name for check in failed]
        )
    if failed:
        titles = "; ".join(check.title for check in failed)
        raise CommandFailed(
            f"the audit fails, so nothing is archived or deleted. Does not hold: {titles}. Run"
            " `holdfast audit`"
        )
    if verified.heads.newest is None:
        raise CommandFailed("no head of the hash chain is signed yet: is the relay running?")
    return verified.heads.newest.link_id


@dataclass(frozen=True, slots=True)
class _Run:
    """Reads from the audited `snapshot`, and writes in short transactions of `engine`."""

    engine: Engine
    snapshot: Connection
    folder: Path
    key: OwnKey
    head_link_id: int
    rows_a_file: int
    outcome: RetentionResult = field(default_factory=RetentionResult)
    contested: store.ContestedIds = field(default_factory=store.ContestedIds)

    def expire_and_check_files(self, before: datetime) -> None:
        """
        Of the files whose rows earlier runs deleted, delete the old ones, and report missing or changed ones.

        The run continues: it reads each file back before deleting its rows, and a loss may be permanent.
        """
        keys = find_all_public_signing_keys(self.snapshot)
        for archive in list(store.read_removed(self.snapshot)):
            is_deleted = archive.is_deleted(keys)
            if archive.until <= before and not is_deleted:
                with self.engine.begin() as connection:
                    now = read_now(connection)
                    signature = sign(self.key, archive.signed_deletion(now))
                    store.mark_deleted(connection, archive, now, self.key.kid, signature)
                is_deleted = True
            if is_deleted:
                # Also a file that a crash has left, or that has come back from a backup.
                self.outcome.deleted_files += delete_file(self.folder, archive)
                continue
            try:
                read_content(self.folder, archive)
            except BadArchive as error:
                self.outcome.lost.append(str(error))

    def remove(self, cutoffs: Mapping[Kind, datetime]) -> None:
        pending = store.find_pending(self.snapshot)
        chained = store.find_chained(self.snapshot, pending, head_link_id=self.head_link_id)
        for kind in Kind:
            archives = [archive for archive in pending if archive.kind is kind]
            needed = None
            if archives and kind is Kind.EVENTS:
                needed = store.NeededEvents(self.snapshot, before=archives[-1].until)
            # Strictly oldest first: the audit relies on one time before which a kind's rows are deleted.
            goes_on = self._has_files(kind, archives)
            for archive in archives:
                # The setting may have been raised or unset since.
                is_due = archive.archive_id in chained and archive.until <= cutoffs.get(kind, _BEGINNING)
                try:
                    goes_on = goes_on and is_due and self._remove_rows(archive, needed)
                except BadArchive as error:
                    self.outcome.problems.append(str(error))
                    goes_on = False
                if not goes_on:
                    self.outcome.waiting[kind] += archive.row_count

    def _has_files(self, kind: Kind, archives: Sequence[Archive]) -> bool:
        """
        Return whether no file is missing; write the missing ones again, in one pass over the rows.

        No row of the kind may then be deleted in this run, since the folder may be losing its files.
        """
        for archive in archives:
            # A damaged hidden file counts as missing.
            with suppress(BadArchive):
                reveal(self.folder, archive)
        missing = [archive for archive in archives if not (self.folder / archive.name).exists()]
        if not missing:
            return True
        since = missing[0].since
        until = missing[-1].until
        with closing(store.read_old_rows(self.snapshot, kind, since=since, until=until)) as rows:
            row = next(rows, None)
            for archive in missing:
                of_period = []
                while row is not None and row.moment < archive.until:
                    if row.moment >= archive.since:
                        of_period.append(row)
                    row = next(rows, None)
                self.outcome.problems.append(self._rewrite(archive, of_period))
        return False

    def _rewrite(self, archive: Archive, rows: Sequence[store.OldRow]) -> str:
        """Write a lost file again if its period's rows reproduce it; return what to report."""
        bits = json.loads(store.find_places(self.snapshot, archive) or "{}")
        # Events that were left out as undelivered may have been delivered since.
        content = compress(
            [
                row.line
                for row in rows
                if row.place is None or bits.get(str(row.link_id), "")[row.place - 1 : row.place] == "1"
            ]
        )
        if hashlib.sha256(content).digest() != archive.file_hash:
            return f"{archive.name} is missing"
        write_hidden(self.folder, archive, content)
        reveal(self.folder, archive)
        return f"{archive.name} was missing and has been written again"

    def _remove_rows(self, archive: Archive, needed: store.NeededEvents | None) -> bool:
        """Delete the rows that an archive's file holds; return False if they have to wait."""
        lines = read_lines(self.folder, archive)
        rows = [json.loads(line) for line in lines]
        if needed and any(map(needed.includes, rows)):
            return False
        with self.engine.begin() as connection:
            # The batch is bounded, and a time-out on a slow disk would recur in every run.
            lift_time_outs(connection)
            if archive.kind is Kind.INBOX:
                contested = self.contested.read(connection)
                rows = [row for row in rows if (row["source"], row["event_id"]) not in contested]
            if not store.mark_removed(connection, archive):
                return False
            deleted = store.delete_rows(connection, archive.kind, rows)
            if not set(lines).issuperset(deleted):
                raise BadArchive(f"{archive.name} differs from its rows in the database")
        self.outcome.removed[archive.kind] += len(deleted)
        return True

    def archive(self, cutoffs: Mapping[Kind, datetime]) -> None:
        signed_until = store.find_link_time(self.snapshot, self.head_link_id)
        reached = {kind: find_archived_before(self.snapshot, kind) for kind in Kind}
        for kind in Kind:
            until = min(cutoffs.get(kind, _BEGINNING), signed_until)
            if kind is Kind.INBOX:
                # Only the archives of messages record the hashes that replace these rows in the audit.
                until = min(until, reached[Kind.MESSAGES] or _BEGINNING)
            if until > (reached[kind] or _BEGINNING):
                reached[kind] = self._archive_period(kind, reached[kind], until)

    def _archive_period(self, kind: Kind, since: datetime | None, until: datetime) -> datetime | None:
        """Write a period's files; return where the kind's archives end now."""
        with (
            closing(store.read_old_rows(self.snapshot, kind, since=since or _BEGINNING, until=until)) as old,
            closing(store.Evidence(self.snapshot, since=since, until=until)) as evidence,
        ):
            for rows, end in _in_files(old, until, self.rows_a_file):
                evidence_hash = evidence.hash_until(end) if kind is Kind.MESSAGES else None
                self._write(kind, rows, (since or _BEGINNING, end), evidence_hash)
                since = end
        return since

    def _write(
        self,
        kind: Kind,
        rows: Sequence[store.OldRow],
        period: tuple[datetime, datetime],
        evidence_hash: bytes | None,
    ) -> None:
        content = compress([row.line for row in rows])
        places = _places(rows)
        since, until = period
        unsigned = Archive(
            archive_id=new_id(),
            kind=kind,
            since=since,
            until=until,
            row_count=len(rows),
            file_hash=hashlib.sha256(content).digest(),
            places_hash=None if places is None else hashlib.sha256(places.encode()).digest(),
            evidence_hash=evidence_hash,
            link_id=self.head_link_id,
            archived_at=read_now(self.snapshot),
            kid=self.key.kid,
        )
        archive = replace(unsigned, signature=sign(self.key, unsigned.signed_content))
        write_hidden(self.folder, archive, content)
        with self.engine.begin() as connection:
            store.insert_archive(connection, archive, places)
        reveal(self.folder, archive)
        self.outcome.archived[kind] += len(rows)


def _in_files(
    rows: Iterable[store.OldRow], until: datetime, rows_a_file: int
) -> Iterator[tuple[list[store.OldRow], datetime]]:
    """Cut rows that are ordered by time into files; yield each with the time at which its period ends."""
    file: list[store.OldRow] = []
    size = 0
    for row in rows:
        if (len(file) >= rows_a_file or size >= _BYTES_A_FILE) and row.moment > file[-1].moment:
            yield file, row.moment
            file = []
            size = 0
        file.append(row)
        size += len(row.line)
    if file:
        yield file, until


def _places(rows: Iterable[store.OldRow]) -> str | None:
    """Return JSON with a string of bits for each link, in which 1 marks an archived member."""
    by_link: dict[int, set[int]] = defaultdict(set)
    for row in rows:
        if row.link_id is not None and row.place is not None:
            by_link[row.link_id].add(row.place)
    bits = {
        link_id: "".join("1" if place in places else "0" for place in range(1, max(places) + 1))
        for link_id, places in by_link.items()
    }
    return json.dumps(bits, separators=(",", ":")) if bits else None
