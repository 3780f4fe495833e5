"""Decides whether the folder `kept` has every payment file that the bank may have.

A process cannot know at its start whether the folder is an older backup. It trusts the folder once a relay
has found no data loss, or once each loss has one of these proofs:

- This process trusted the folder before the loss, and is still running.
- Two operators have confirmed the bank's list of received files, and the folder has been completed from it.

Nothing in the folder is a proof, because a snapshot or a replica of it would have that too.
Only the list covers a period from before operators gave up a file that the folder lacks.

Until then, payments are in doubt: none is sent or answered as never seen. Statements wait too, because the
debit of an unknown payment would be published as something else, and published entries never change.
"""

import threading
from collections.abc import Callable, Sequence
from datetime import UTC, datetime

import structlog
from msgspec.structs import replace
from sqlalchemy import Connection, Engine

from banks.iso20022.formats.own_ids import supplement_id
from banks.iso20022.formats.pain001 import Payee, Payment, PaymentFile, read_payment_file, write_payment_file
from banks.iso20022.payments import completeness_store as store
from banks.iso20022.payments.bank_list import ListedFile, ListedPayment
from banks.iso20022.payments.completeness_store import Proof, UnprovenLoss
from banks.iso20022.payments.writing import debtor_account
from banks.iso20022.profile import Profile
from banks.iso20022.transport.kept_files import KeptFiles
from banks.iso20022.transport.upload_stages import Upload, UploadStage
from infra.files import write_whole

log = structlog.get_logger(__name__)

# The record of a file that was made from the bank's list. Every uploaded file has a size.
_LISTED = Upload(UploadStage.SUBMITTED, may_resend=False)


class Completeness:
    """Watches the folder, and ends the doubt. One thread at a time may call `check`."""

    def __init__(
        self,
        engine: Engine,
        profile: Profile,
        kept: KeptFiles,
        *,
        recall_payments: Callable[..., object],
        recall_statements: Callable[[], object],
    ) -> None:
        self._engine = engine
        self._profile = profile
        self._kept = kept
        self._recall_payments = recall_payments
        self._recall_statements = recall_statements
        self._path = kept.local / "stamp"
        self._stamping = threading.Lock()
        self._stamp = self._read_stamp()
        self._has_recorded_gaps = False
        self._is_trusted = False
        self._is_doubt_logged = False

    def is_in_doubt(self, connection: Connection) -> bool:
        return not self._is_trusted or bool(store.find_unproven_losses(connection))

    def allows_uploads(self) -> bool:
        return self._is_trusted

    def stamp(self) -> None:
        """Renew the stamp, by which this process notices that the folder was replaced; needs no database."""
        with self._stamping:
            if (found := self._read_stamp()) != self._stamp:
                self._stamp = found
                self._is_trusted = False
            if self._is_trusted:
                self._write_stamp()

    def check(self) -> bool:
        """Record the proofs that there are; return whether no payment is in doubt."""
        self.stamp()
        with self._engine.begin() as connection:
            # In this order: a relay records a loss together with its check.
            is_unchecked = store.is_unchecked(connection)
            losses = store.find_unproven_losses(connection)
            lists = store.find_lists(connection)
            self._record_gaps(connection)
        if is_unchecked and not self._is_trusted:
            return False
        if self._is_trusted and not (losses or lists):
            return True
        unlisted = [loss for loss in losses if not loss.is_listed]
        is_proven = all(map(self._ran_through, unlisted))
        if lists or not is_proven:
            self._is_trusted = False
        if not is_proven:
            if not self._is_doubt_logged:
                log.critical("payments_in_doubt", remedy="see `holdfast recover report`")
            self._is_doubt_logged = True
            return False
        if (losses or lists) and not self._recall([file for files in lists.values() for file in files]):
            return False
        self._recall_statements()
        with self._engine.begin() as connection:
            store.finish_lists(connection, lists)
            for loss in unlisted:
                store.record_proof(connection, loss.forgotten_id, loss.until, Proof.STAMP)
        if losses:
            proofs = [Proof.BANK_LIST if loss.is_listed else Proof.STAMP for loss in losses]
            log.warning("kept_is_complete", proofs=proofs)
        self._trust()
        return True

    def _record_gaps(self, connection: Connection) -> None:
        """Record in the folder that it lacks files, once: they can be given up only before a start."""
        if not self._has_recorded_gaps:
            given_up = store.find_given_up_files(connection)
            if times := [at for name, at in given_up.items() if not self._kept.has(name)]:
                self._kept.record_given_up_at(max(times))
            self._has_recorded_gaps = True

    def _ran_through(self, loss: UnprovenLoss) -> bool:
        """Return whether this process has trusted a complete folder since before the loss."""
        # Such a loss looked like none when this process began to trust the folder.
        if loss.is_declared or loss.since is None:
            return False
        given_up_at = self._kept.find_given_up_at()
        if given_up_at is not None and loss.since <= given_up_at:
            return False
        return self._is_trusted

    def _recall(self, listed: Sequence[ListedFile]) -> bool:
        """Bring `kept` and the journal up to date; return False while the uploader has yet to follow."""
        kept = self._kept
        with self._engine.begin() as connection:
            known = store.find_archived(connection, [file.message_id for file in listed])
            new = [file for file in listed if file.message_id not in known and not kept.has(file.message_id)]
            supplements = [ListedFile(supplement_id(file.message_id)) for file in listed]
            store.free_listed_payments(connection, [*listed, *supplements])
        for file in new:
            kept.keep(file.message_id, self._reconstruct(file), _LISTED)
        with self._engine.begin() as connection:
            # An older folder lacked them, so they were taken for files that never left.
            store.delete_files(connection, [*filter(kept.has, store.find_abandoned_files(connection))])
            self._recall_payments(connection, always=True)
            filed = store.find_files_of_payments(connection, listed)
        extended: set[str] = set()
        for file in listed:
            lacking = [payment for payment in file.payments if payment.end_to_end_id not in filed]
            if lacking:
                extended.add(self._extend(replace(file, payments=lacking)))
        with self._engine.begin() as connection:
            self._recall_payments(connection, extended=extended)
        with self._engine.begin() as connection:
            return not store.mark_received(connection, [file.message_id for file in listed])

    def _extend(self, file: ListedFile) -> str:
        """Store payments that an earlier list omitted, or that name the wrong file; return their file."""
        kept = self._kept
        name = file.message_id
        upload = kept.find_upload(name)
        if not kept.has(name) or upload is None or replace(upload, step=_LISTED.step) != _LISTED:
            # What was really uploaded never changes.
            name = supplement_id(name)
        if not kept.has(name):
            kept.keep(name, self._reconstruct(replace(file, message_id=name)), _LISTED)
            return name
        stored = read_payment_file(kept.path(name))
        payments = {payment.end_to_end_id: payment for payment in file.payments}
        for paid in stored.payments:
            payments[paid.end_to_end_id] = ListedPayment(
                paid.end_to_end_id, paid.amount_minor, paid.payee_account
            )
        whole = ListedFile(name, stored.currency, stored.account, [*payments.values()])
        kept.rewrite(name, self._reconstruct(whole))
        return name

    def _reconstruct(self, file: ListedFile) -> bytes:
        """Return a payment file with all that a journal recalls from one. It is never uploaded."""
        now = datetime.now(UTC)
        payments = [
            Payment(payment.end_to_end_id, payment.amount_minor, Payee("", payment.account))
            for payment in file.payments
        ]
        account = debtor_account(self._profile, file.from_account, file.currency)
        account = account.model_copy(update={"currency": file.currency})
        described = PaymentFile(file.message_id, now, now.date(), account, instant=False, payments=payments)
        return write_payment_file(described, self._profile.payments)

    def _trust(self) -> None:
        with self._stamping:
            self._write_stamp()
            self._is_trusted = True
            self._is_doubt_logged = False

    def _write_stamp(self) -> None:
        stamp = datetime.now(UTC).isoformat()
        write_whole(self._path, stamp)
        self._stamp = stamp

    def _read_stamp(self) -> str | None:
        try:
            return self._path.read_text(encoding="ascii", errors="replace")
        except FileNotFoundError:
            return None
