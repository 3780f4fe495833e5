"""
Incoming files: each is booked atomically, in one transaction, and then archived.

A first pass validates the file, so an unbookable file is refused before anything is written. Entries already
reported by any file are not published again.
"""

import hashlib
from collections.abc import Callable, Sequence
from pathlib import Path

import structlog
from sqlalchemy import Connection, Engine
from sqlalchemy.exc import DataError, IntegrityError, SQLAlchemyError

from banks.errors import CannotStart
from banks.iso20022 import answers, reading_store
from banks.iso20022.archives import is_archive, unpack
from banks.iso20022.camt import kind_of
from banks.iso20022.folders import BankSide, claim, give_back, let_wait, move, settled_files
from banks.iso20022.messages import ACCOUNT_MESSAGES, MessageKind, Unreadable
from banks.iso20022.profile import Profile
from banks.iso20022.statements import StatementBook, Survey, survey
from infra.failpoints import failpoint
from infra.files import write_whole
from infra.security.encryption import Vault

log = structlog.get_logger(__name__)

_READ, _REFUSED = "read", "refused"


class FileReader:
    """Reads what the bank has left; for one thread."""

    def __init__(
        self,
        engine: Engine,
        vault: Vault,
        profile: Profile,
        bank_side: BankSide,
        recall_payments: Callable[[Connection], object],
    ) -> None:
        self._engine = engine
        self._profile = profile
        self._folders = profile.folders
        self._bank_side = bank_side
        self._recall_payments = recall_payments
        self._book = StatementBook(profile, vault)

    def start(self) -> None:
        """
        Re-read the files that the journal lost in a restore.

        Otherwise a refund whose payer is named in such a file would be refused permanently.
        """
        if self.recall():
            self._read_waiting()

    def read_new(self) -> int:
        """Read every file that is there whole; return how many."""
        try:
            self._bank_side.fetch(self._folders.incoming)
        finally:
            # Read the files already here even if fetching from the bank's server fails.
            count = self._read_waiting()
        return count

    def _read_waiting(self) -> int:
        incoming, settle_seconds = self._folders.incoming, self._folders.settle_seconds
        with self._engine.begin() as connection:
            retries = reading_store.find_retries(connection)
        give_back(incoming)
        for name in retries:
            let_wait(self._folders.refused / name, incoming)
        for path in settled_files(incoming, settle_seconds):
            if is_archive(path):
                self._unpack(claim(path), path.name)
        count = 0
        for path in settled_files(incoming, settle_seconds):
            # Banks use names again: while one file is read, another may take its place.
            self._read(claim(path), path.name)
            count += 1
        return count

    def recall(self) -> int:
        """
        Requeue every file in `done` that the journal lost in a restore; return how many.

        The re-published lines keep their ids, so consumers recognise them as duplicates.
        """
        with self._engine.begin() as connection:
            known = reading_store.find_names(connection)
        forgotten = [
            path for path in self._folders.done.iterdir() if path.is_file() and path.name not in known
        ]
        forgotten.sort(key=lambda path: path.stat().st_mtime)
        recalled = sum([let_wait(path, self._folders.incoming) for path in forgotten])
        if recalled:
            log.warning("bank_files_recalled", files=recalled)
        return recalled

    def _unpack(self, path: Path, named: str) -> None:
        """Unpack an archive into the incoming folder."""
        sha256 = digest(path)
        before, name = self._names(named, sha256)
        if before is not None:
            self._put_away(path, self._folders.done, before)
            return
        row = {"file": name, "sha256": sha256, "kind": "zip", "statements": 0, "entries": 0}
        try:
            count = unpack(path, named, self._folders.incoming)
        except Unreadable as error:
            self._refuse(path, {**row, "state": _REFUSED, "sentence": str(error)})
            return
        with self._engine.begin() as connection:
            row |= {"state": _READ, "sentence": f"held {count} files"}
            reading_store.write_file(connection, row)
        self._put_away(path, self._folders.done, name)

    def _names(self, named: str, sha256: str) -> tuple[str | None, str]:
        """Return the name of the file with this content that was read before, and the name for a new one."""
        with self._engine.begin() as connection:
            before = reading_store.find_read(connection, sha256)
            is_taken = reading_store.is_taken(connection, named, sha256)
        # After a restore, the folders may hold files that the journal does not know.
        places = (self._folders.done / named, self._folders.refused / named)
        is_taken = is_taken or any(place.exists() and digest(place) != sha256 for place in places)
        return before, f"{Path(named).stem}.{sha256[:8]}{Path(named).suffix}" if is_taken else named

    def _read(self, path: Path, named: str) -> None:
        sha256 = digest(path)
        before, name = self._names(named, sha256)
        if before is not None:
            # Read before a crash could put it away, or sent twice by the bank.
            log.info("bank_file_repeated", file=named, same_as=before)
            self._put_away(path, self._folders.done, before)
            return
        row = {"file": name, "sha256": sha256, "kind": None, "statements": 0, "entries": 0}
        try:
            kind, _ = kind_of(path)
            # Survey outside the transaction: a large file takes longer than a transaction may stay idle.
            surveys = survey(path, self._profile) if kind in ACCOUNT_MESSAGES else []
            with self._engine.begin() as connection:
                # Otherwise a restored journal would not recognise our own payments.
                self._recall_payments(connection)
            with self._engine.begin() as connection:
                facts = self._apply(connection, path, name, kind, surveys)
                reading_store.write_file(connection, {**row, "state": _READ, "kind": kind, **facts})
                failpoint("statements: read")
        except Exception as error:
            if _is_ours(error):
                raise
            self._refuse(path, {**row, "state": _REFUSED, "sentence": _sentence(error)})
            return
        failpoint("statements: booked")
        log.info("bank_file_read", file=name, kind=kind, entries=facts["entries"], sentence=facts["sentence"])
        self._put_away(path, self._folders.done, name)

    def _apply(
        self, connection: Connection, path: Path, name: str, kind: MessageKind, surveys: Sequence[Survey]
    ) -> dict[str, object]:
        match kind:
            case MessageKind.STATUS:
                return _apply_status(connection, path)
            case MessageKind.RETURN:
                returns = answers.read_returns(path)
                reading_store.announce_returns(connection, {one.end_to_end_id: one.reason for one in returns})
                return {
                    "statements": 0,
                    "entries": len(returns),
                    "sentence": f"announces {len(returns)} returns",
                }
            case MessageKind.STATEMENT | MessageKind.REPORT | MessageKind.NOTIFICATION:
                return self._book.book(connection, path, name, kind, surveys)

    def _refuse(self, path: Path, row: dict[str, object]) -> None:
        with self._engine.begin() as connection:
            reading_store.write_file(connection, row)
        log.error("bank_file_refused", file=row["file"], sentence=row["sentence"])
        reason = self._folders.refused / f"{row['file']}.reason.txt"
        write_whole(reason, f"{row['sentence']}\n")
        self._put_away(path, self._folders.refused, str(row["file"]))

    @staticmethod
    def _put_away(path: Path, folder: Path, name: str) -> None:
        move(path, folder / name)
        failpoint("statements: put away")


def digest(path: Path) -> str:
    """Return the SHA-256 of a file's bytes."""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def _is_ours(error: Exception) -> bool:
    """Tell whether the failure is ours rather than the file's; a bad file must not block later ones."""
    of_content = isinstance(error, DataError | IntegrityError)
    return isinstance(error, OSError | SQLAlchemyError | CannotStart) and not of_content


def _sentence(error: Exception) -> str:
    """Return the reason for refusing a file; omit database messages, which quote the file's content."""
    return str(error) if isinstance(error, Unreadable) else f"can't be booked ({type(error).__name__})"


def _apply_status(connection: Connection, path: Path) -> dict[str, object]:
    report = answers.read_status_report(path)
    payments = reading_store.find_ids_of_file(connection, report.message_id)
    if not payments:
        sentence = f"answers {report.message_id or 'no file'}, which is none of ours"
        return {"statements": 0, "entries": 0, "sentence": sentence}
    refused = answers.refused_payments(report, payments)
    rejected = reading_store.reject(connection, refused) if refused else 0
    answer, sentence = answers.summary(report, len(payments), len(refused))
    reading_store.note_answer(connection, report.message_id, answer, sentence)
    if answer != "accepted":
        log.error("bank_refuses_payments", message_id=report.message_id, answer=answer, payments=rejected)
    return {"statements": 0, "entries": len(report.payments), "sentence": f"{report.message_id}: {sentence}"}
