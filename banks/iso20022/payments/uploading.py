"""Uploads archived payment files, so that the bank gets each at most once.

Each stage is recorded in the folder `kept`, which no restore touches, before the step that it announces. An
upload starts again only if the bank provably has nothing. Otherwise its outcome is unknown until the bank
answers the file or two operators resolve it.
"""

from collections.abc import Callable
from datetime import date, datetime
from typing import assert_never

import structlog
from msgspec.structs import replace
from sqlalchemy import Connection, Engine

from banks.iso20022.formats.pain001 import read_payment_file, with_execution_day
from banks.iso20022.payments import gate_store, request_store, upload_store
from banks.iso20022.payments.diverted_payments import pause_for_diverted_payments
from banks.iso20022.payments.fitting_debits import find_debit_since_resend
from banks.iso20022.payments.out_folder import File, WaitingFiles
from banks.iso20022.payments.request_store import FileRequest
from banks.iso20022.payments.retention_store import find_pending
from banks.iso20022.payments.schemes import choose_execution_day
from banks.iso20022.payments.store import find_epoch
from banks.iso20022.payments.unsent_debits import pause_for_unsent_debits, record_ended_unsent
from banks.iso20022.profile import Profile
from banks.iso20022.transport.folders import FolderSession, NothingSent, Refused, unfinished_name
from banks.iso20022.transport.kept_copy import KeptCopy, forget_copy
from banks.iso20022.transport.kept_files import KeptFiles
from banks.iso20022.transport.pgp import Keyring
from banks.iso20022.transport.upload_stages import DISCARD, Resolution, Upload, UploadStage
from infra.crypto.replies import seal_reply
from infra.failpoints import failpoint

log = structlog.get_logger(__name__)

_VANISHED = "its temporary file has vanished, so the bank may have collected or discarded it"
_CHANGED = "its temporary file does not have the size that was uploaded"
_COLLECTED = "it was not cancelled or resent, because it left the folder `out` first; ask the bank again"


class Uploader:
    """Takes archived payment files through the stages of their upload. Not thread-safe."""

    def __init__(
        self,
        engine: Engine,
        profile: Profile,
        kept: KeptFiles,
        keyring: Keyring | None,
        may_upload: Callable[[], bool],
    ) -> None:
        self._may_upload = may_upload
        self._keyring = keyring
        self._engine = engine
        self._profile = profile
        self._kept = kept
        command = profile.folders.copy_command
        self._copy = None if command is None else KeptCopy(kept, command)
        if command is None:
            forget_copy(kept)
        # Files that the bank has, and whose record could not be written yet.
        self._delivered: set[str] = set()
        self._out = WaitingFiles(engine, profile.folders.out, self._name)
        self._epoch: object = None

    def reconcile(self) -> list[tuple[File, Upload]]:
        """Apply the archive's records, the bank's answers and operators' decisions; needs no login.

        Returns the files that wait to be sent, oldest first.
        """
        with self._engine.begin() as connection:
            epoch = find_epoch(connection)
            if epoch != self._epoch:
                self._recall_resolutions(connection)
            files = upload_store.find_open_uploads(connection, self._kept.id)
        self._epoch = epoch
        uploads = [(file, self._reconcile(file)) for file in files]
        self._out.update(epoch)
        pause_for_unsent_debits(self._engine)
        pause_for_diverted_payments(self._engine)
        return [(file, upload) for file, upload in uploads if self._needs_the_bank(file, upload)]

    def _recall_resolutions(self, connection: Connection) -> None:
        """A restore can bring a file back as submitted after it was cancelled or resent."""
        for file in upload_store.find_unpaid_uploads(connection):
            upload = self._kept.find_upload(file["message_id"])
            if upload is not None and upload.step > file["upload_step"]:
                upload_store.catch_up(connection, file["message_id"], upload)
                self._apply(connection, file["message_id"], upload)

    def update_copy(self) -> bool:
        """Bring the copy of `kept` up to date, if there is one; return whether it is.

        Never call it during a data loss: the folder may be an older one, whose records must not be copied.

        Raises:
            OSError: the command has failed.
        """
        if self._copy is None:
            self._kept.changed.clear()
            return True
        return self._copy.update(self._may_upload)

    def _needs_the_bank(self, file: File, upload: Upload) -> bool:
        if upload.stage is not UploadStage.NOT_STARTED:
            return upload.stage in (UploadStage.STARTED, UploadStage.UPLOADED)
        with self._engine.begin() as connection:
            return not gate_store.is_stopped(connection, file["message_id"])

    def _reconcile(self, file: File) -> Upload:
        message_id = file["message_id"]
        upload = self._kept.find_upload(message_id) or self._unrecorded(file)
        if upload.step < file["upload_step"]:
            problem = "the folder of kept files has an older record of its upload than the database"
            upload = replace(upload, stage=UploadStage.UNKNOWN, step=file["upload_step"] + 1, problem=problem)
            self._kept.record_upload(message_id, upload)
        resolution = file["resolution"]
        if (upload.step, upload.stage) != (file["upload_step"], file["upload_stage"]):
            # A decision that a restore has brought back was about an earlier step.
            resolution = None
            with self._engine.begin() as connection:
                upload_store.catch_up(connection, message_id, upload)
                self._apply(connection, message_id, upload)
        if upload.stage in (UploadStage.CANCELLED, UploadStage.DISCARDED):
            return upload
        if file["is_answered"] and upload == Upload(UploadStage.NOT_STARTED):
            with self._engine.begin() as connection:
                record_ended_unsent(connection, message_id)
        if file["is_answered"] or message_id in self._delivered:
            return self._submitted(message_id, upload)
        if interruption := self._why_not_continued(upload):
            return self._unknown(message_id, upload, interruption)
        if resolution == DISCARD:
            is_unsent = upload.stage is UploadStage.NOT_STARTED
            return self._advance(message_id, upload, UploadStage.DISCARDED) if is_unsent else upload
        return upload if resolution is None else self._resolve(file, upload, Resolution(resolution))

    def _why_not_continued(self, upload: Upload) -> str | None:
        """Return the problem of an interrupted attempt whose outcome no login can find out."""
        if upload.stage not in (UploadStage.STARTED, UploadStage.UPLOADED):
            return None
        if upload.taken_by is not None:
            return f"{upload.taken_by} may have taken it, before a crash or a restore"
        return (
            "its upload was interrupted before banking by hand began" if self._profile.bank.by_hand else None
        )

    def _unrecorded(self, file: File) -> Upload:
        """Return the stage of a file without a record; earlier releases archived a file after its upload."""
        return Upload(
            UploadStage.SUBMITTED if file["stage"] == "handed_over" else UploadStage.UPLOADED,
            size_bytes=self._kept.path(file["message_id"]).stat().st_size,
            may_resend=False,
        )

    def _resolve(self, file: File, upload: Upload, resolution: Resolution) -> Upload:
        message_id = file["message_id"]
        if resolution is not Resolution.RECEIVED and not self._withdraw(file):
            return upload
        log.warning("payment_file_resolved", message_id=message_id, resolution=resolution)
        match resolution:
            case Resolution.RECEIVED:
                return self._submitted(message_id, upload)
            case Resolution.CANCEL:
                return self._advance(message_id, upload, UploadStage.CANCELLED)
            case Resolution.RESEND if upload.may_resend:
                resent = replace(upload, renews_day=file["renews_day"])
                return self._advance(message_id, resent, UploadStage.NOT_STARTED)
            case Resolution.RESEND:
                return self._unknown(message_id, upload, "it has no record of its upload and is not resent")
            case _:
                assert_never(resolution)

    def _withdraw(self, file: File) -> bool:
        """Take a file out of `out`; return whether the operators' decision about it still holds."""
        if not self._out.is_accessible:
            return False
        if self._out.withdraw(file):
            failpoint("resolution: withdrawn")
            return True
        if not file["is_resolved_in_out"]:
            return True
        with self._engine.begin() as connection:
            upload_store.drop_resolution(connection, file["message_id"], _COLLECTED)
        log.error("payment_file_not_resolved", message_id=file["message_id"], problem=_COLLECTED)
        return False

    def send(self, session: FolderSession, file: File, upload: Upload) -> bool:
        """Run the remaining stages of a file that `reconcile` returned; return whether it is submitted.

        Raises:
            OSError: the attempt was interrupted; the next one finds out how far it got.
        """
        if upload.stage is not UploadStage.NOT_STARTED:
            upload = self._inspect(session, file, upload)
        if upload.stage is UploadStage.NOT_STARTED:
            upload = self._upload(session, file, upload)
        if upload.stage is UploadStage.UPLOADED:
            upload = self._rename(session, file, upload)
        if upload.stage is UploadStage.SUBMITTED:
            self._out.look_for(file)
        return upload.stage is UploadStage.SUBMITTED

    def give(self, take: FileRequest, file: File, upload: Upload, now: datetime) -> bool:
        """Give a file that `reconcile` returned to the operator who takes it; return whether they get it."""
        message_id = file["message_id"]
        day = upload.execution_day
        if upload.renews_day:
            day = choose_execution_day(self._profile, now, file["service_level"], is_instant=file["instant"])
        content = self._read(message_id, day)
        name = self._name({**file, "execution_day": day or file["execution_day"]})
        sealed = seal_reply(take.reply_key, {"name": name, "content": content.decode()})
        # As after a direct upload, nothing shows how far an interrupted attempt got.
        upload = self._start(message_id, replace(upload, is_direct=True, size_bytes=len(content)), day, take)
        if upload.stage is not UploadStage.STARTED:
            return False
        failpoint("takes: started")
        with self._engine.begin() as connection:
            request_store.insert_answer(connection, take, message_id, sealed, upload_step=upload.step + 1)
        failpoint("takes: answered")
        self._submitted(message_id, upload)
        return True

    def _read(self, message_id: str, execution_day: date | None) -> bytes:
        """Return the bytes that leave: the archived ones, with the day that a resend has given them."""
        content = self._kept.path(message_id).read_bytes()
        return content if execution_day is None else with_execution_day(content, execution_day)

    def _inspect(self, session: FolderSession, file: File, upload: Upload) -> Upload:
        """Find out what an interrupted attempt has left at the bank."""
        message_id = file["message_id"]
        if upload.is_direct:
            return self._unknown(message_id, upload, "its upload under the final name was interrupted")
        try:
            size = session.size(_temporary_name(message_id))
            is_renamed = size is None and session.size(self._name(file)) == upload.size_bytes
        except Refused as error:
            return self._unknown(message_id, upload, f"the server does not show what it has ({error})")
        if is_renamed:
            return self._submitted(message_id, upload)
        if size == upload.size_bytes:
            return self._advance(message_id, upload, UploadStage.UPLOADED)
        if size is not None and upload.stage is UploadStage.STARTED and size < upload.size_bytes:
            # Incomplete, and the bank has not collected it.
            return self._advance(message_id, upload, UploadStage.NOT_STARTED)
        return self._unknown(message_id, upload, _VANISHED if size is None else _CHANGED)

    def _upload(self, session: FolderSession, file: File, upload: Upload) -> Upload:
        message_id = file["message_id"]
        content = self._read(message_id, upload.execution_day)
        if self._keyring is not None:
            content = self._keyring.encrypt(content, self._name(file))
        is_direct = self._profile.sftp is not None and self._profile.sftp.submit == "direct"
        upload = replace(upload, is_direct=is_direct, size_bytes=len(content))
        upload = self._start(message_id, upload, upload.execution_day)
        if upload.stage is not UploadStage.STARTED:
            return upload
        failpoint("payments: started")
        try:
            session.upload(self._name(file) if is_direct else _temporary_name(message_id), content)
        except NothingSent:
            self._advance(message_id, upload, UploadStage.NOT_STARTED)
            raise
        failpoint("payments: prepared")
        if is_direct:
            return self._submitted(message_id, upload)
        return self._advance(message_id, upload, UploadStage.UPLOADED)

    def _start(
        self, message_id: str, upload: Upload, execution_day: date | None, take: FileRequest | None = None
    ) -> Upload:
        """Pass the point of no return, unless the file may not leave now. Every attempt begins here."""
        taken_by = None if take is None else take.operator
        attempt = replace(upload, taken_by=taken_by, execution_day=execution_day, renews_day=False)
        if self._copy is not None:
            if not self.update_copy():
                return upload
            self._copy.announce(message_id, replace(attempt, stage=UploadStage.STARTED, step=upload.step + 1))
        payments = {
            payment.end_to_end_id for payment in read_payment_file(self._kept.path(message_id)).payments
        }
        with self._engine.begin() as connection:
            # A stop either has committed and is seen here, or waits and finds the upload started.
            gate_store.block_stops(connection)
            if upload_store.has_open_data_loss(connection) or gate_store.is_stopped(connection, message_id):
                return upload
            if not self._may_upload() or (take and not request_store.is_open(connection, take)):
                return upload
            problem = _why_not_sent(connection, message_id, payments)
            if problem is None:
                if take and not request_store.log_take(connection, take, message_id):
                    return upload
                return self._record(connection, message_id, attempt, UploadStage.STARTED)
        return self._unknown(message_id, upload, problem)

    def _rename(self, session: FolderSession, file: File, upload: Upload) -> Upload:
        message_id = file["message_id"]
        failpoint("payments: uploaded")
        try:
            session.rename(_temporary_name(message_id), self._name(file))
        except Refused as error:
            problem = f"it was uploaded, but could not be renamed ({error}); the bank may have collected it"
            return self._unknown(message_id, upload, problem)
        failpoint("payments: released")
        return self._submitted(message_id, upload)

    def _submitted(self, message_id: str, upload: Upload) -> Upload:
        """Record that the bank has a file: in the archive first, since the database may be unavailable."""
        self._delivered.add(message_id)
        upload = replace(upload, stage=UploadStage.SUBMITTED, step=upload.step + 1, problem=None)
        self._kept.record_upload(message_id, upload)
        self._delivered.discard(message_id)
        self._out.release(message_id)
        failpoint("payments: submitted")
        with self._engine.begin() as connection:
            upload_store.catch_up(connection, message_id, upload)
            self._apply(connection, message_id, upload)
        log.info("payment_file_handed_over", message_id=message_id)
        return upload

    def _unknown(self, message_id: str, upload: Upload, problem: str) -> Upload:
        upload = self._advance(message_id, upload, UploadStage.UNKNOWN, problem)
        log.error("payment_file_outcome_unknown", message_id=message_id, problem=problem)
        return upload

    def _advance(
        self, message_id: str, upload: Upload, stage: UploadStage, problem: str | None = None
    ) -> Upload:
        with self._engine.begin() as connection:
            return self._record(connection, message_id, upload, stage, problem)

    def _record(
        self,
        connection: Connection,
        message_id: str,
        upload: Upload,
        stage: UploadStage,
        problem: str | None = None,
    ) -> Upload:
        """Record the next stage in the journal, and in the archive before the journal commits.

        Raises:
            OSError: the archive can't be written, or a restore or another connector has changed the journal.
        """
        upload = replace(upload, stage=stage, step=upload.step + 1, problem=problem)
        if not upload_store.advance(connection, message_id, upload):
            problem = "a restore or another connector changed its record during the upload"
            self._kept.record_upload(message_id, replace(upload, stage=UploadStage.UNKNOWN, problem=problem))
            raise OSError(f"payment file {message_id}: {problem}")
        self._kept.record_upload(message_id, upload)
        self._apply(connection, message_id, upload)
        return upload

    def _apply(self, connection: Connection, message_id: str, upload: Upload) -> None:
        """Bring a file's payments into line with a stage that the archive has recorded."""
        if upload.stage in (UploadStage.NOT_STARTED, UploadStage.CANCELLED):
            self._out.release(message_id)
        if upload.stage is UploadStage.CANCELLED:
            upload_store.reject_payments(connection, message_id)
        if upload.stage is UploadStage.DISCARDED:
            gate_store.free_payments(connection, message_id)
        if upload.stage in (UploadStage.SUBMITTED, UploadStage.CANCELLED):
            upload_store.erase_payees(connection, message_id)

    def _name(self, file: File) -> str:
        return self._profile.folders.name.format(
            message_id=file["message_id"],
            account="".join(filter(str.isalnum, file["account"])),
            day=f"{file['execution_day']:%Y%m%d}",
            service_level=file["service_level"] or self._profile.payments.service_level or "",
        )


def _why_not_sent(connection: Connection, message_id: str, payments: set[str]) -> str | None:
    """Return why a file with these payments could pay twice if it left now."""
    if payments != find_pending(connection, message_id):
        return "some of its payments have ended or are in another file"
    if debit := find_debit_since_resend(connection, message_id):
        return (
            f"it was not sent again, because the debit {debit.statement_line} on {debit.day} fits it, and may"
            " have paid it"
        )
    return None


def _temporary_name(message_id: str) -> str:
    # Independent of the final name, because the profile's name pattern may change before the rename.
    return unfinished_name(f"{message_id}.xml")
