"""Outgoing payments: batched into files, each written once.

A file is archived ("kept") in a folder that no restore touches before its first byte leaves, and keeps its id
from then on. `uploading.py` takes it from there.

Only the process that decided on a file writes its bytes. Its successor abandons files that were not kept and
puts their payments in a new file. So neither a copied folder nor a process presumed dead pays anything twice.
"""

import json
import math
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import datetime, timedelta
from typing import Any

import structlog
from sqlalchemy import Connection, Engine

from banks.calendars import last_due
from banks.iso20022.formats.own_ids import new_file_id
from banks.iso20022.formats.pain001 import (
    Payee,
    Payment,
    PaymentFile,
    read_payment_file,
    write_payment_file,
)
from banks.iso20022.payments import gate_store, store, upload_store
from banks.iso20022.payments.answering import RequestAnswerer
from banks.iso20022.payments.cancelling import cancel_payments
from banks.iso20022.payments.schemes import Route, UnwritableTransfer, choose_execution_day, choose_route
from banks.iso20022.payments.store import PayeeCheck
from banks.iso20022.payments.uploading import Uploader
from banks.iso20022.profile import Account, Profile
from banks.iso20022.transport.folders import BankSide
from banks.iso20022.transport.kept_files import KeptFiles
from banks.iso20022.transport.pgp import Keyring
from banks.iso20022.transport.upload_stages import Upload, UploadStage
from banks.startup_errors import CannotStart
from infra.crypto.encryption import Vault
from infra.failpoints import failpoint
from infra.startup import LockTaken
from ledger.references import comparable
from schemas.postal_address import PostalAddress

log = structlog.get_logger(__name__)

_NAMED_AT_MOST = 3
_ROUTED_AT_ONCE = 1_000
_CANCEL_EVERY_SECONDS = 30


class FilesMissing(CannotStart):
    """Sent payment files are missing from the archive. Writing stops, or payments could be repeated."""

    def __init__(self, message_ids: Sequence[str]) -> None:
        shown_ids = ", ".join(message_ids[:_NAMED_AT_MOST])
        more = f" and {len(message_ids) - _NAMED_AT_MOST} more" if len(message_ids) > _NAMED_AT_MOST else ""
        super().__init__(
            f"the folder of kept files lacks {shown_ids}{more}: restore the folder, or have two "
            "operators declare the files lost (`holdfast bank files lost`)"
        )
        self.message_ids = message_ids


class PaymentWriter:
    """Writes payment files and submits them to the bank. Not thread-safe."""

    def __init__(
        self,
        engine: Engine,
        vault: Vault,
        profile: Profile,
        kept: KeptFiles,
        bank_side: BankSide,
        *,
        keyring: Keyring | None,
        may_upload: Callable[[], bool] = lambda: True,
    ) -> None:
        """`may_upload` is false once the process is stopping, and raises if it has lost its lock."""
        self._may_upload = may_upload
        self._engine = engine
        self._vault = vault
        self._profile = profile
        self._kept = kept
        self._bank_side = bank_side
        self._uploader = Uploader(
            engine=engine, profile=profile, kept=kept, keyring=keyring, may_upload=may_upload
        )
        self._answerer = RequestAnswerer(engine, kept, self._uploader, may_upload)
        # Payment files that this process has created in the journal but not archived yet.
        self._decided: set[str] = set()
        self._cancel_at = 0.0
        # The versions of the archive and the journal when they last agreed.
        self._agreed: object = None

    def recall(self, connection: Connection, *, always: bool = False, extended: Collection[str] = ()) -> int:
        """Import the archived payment files that the journal lost in a restore; return how many. Thread-safe.

        The comparison reads every file's name, so it runs only if either side has changed, or if `always`.
        The `extended` files have gained payments, and are imported again.

        Raises:
            FilesMissing: the folder lacks what the journal has.
        """
        # Read first, so that a change during the comparison causes another.
        versions = self._kept.version(), store.find_epoch(connection), store.find_newest_file(connection)
        if versions == self._agreed and not (always or extended):
            return 0
        self._agreed = None
        forgotten = self._compare(connection).union(extended)
        if not forgotten:
            # Not after an import, which the caller may still roll back.
            self._agreed = versions
            return 0
        # A forgotten file may have the payments of a discarded one.
        for message_id in filter(self._is_discarded, store.find_unfinished_files(connection)):
            gate_store.free_payments(connection, message_id)
        for message_id in sorted(forgotten):
            self._import_file(connection, message_id)
        return len(forgotten)

    def _compare(self, connection: Connection) -> set[str]:
        """Return the archived files that the journal lacks; raise FilesMissing if the archive lacks any."""
        kept = self._kept
        unseen = store.count_required_files(connection, kept.id)
        forgotten: set[str] = set()
        for names in kept.name_batches():
            seen, unknown = store.compare_files(connection, kept.id, names)
            unseen -= seen
            forgotten.update(unknown)
        # The counts also differ if a file was archived meanwhile.
        required = store.find_required_files(connection, kept.id) if unseen else ()
        if missing := sorted(name for name, folder in required if folder != kept.id or not kept.has(name)):
            raise FilesMissing(missing)
        return forgotten

    def _is_discarded(self, message_id: str) -> bool:
        upload = self._kept.find_upload(message_id)
        return upload is not None and upload.stage is UploadStage.DISCARDED

    def _import_file(self, connection: Connection, message_id: str) -> None:
        file = read_payment_file(self._kept.path(message_id))
        terms = {"account": file.account, "currency": file.currency, "instant": file.instant}
        payments = () if self._is_discarded(message_id) else file.payments
        # The requests that came first. One of them may have taken the id of a lost request.
        requests = store.lock_payees(connection, [payment.end_to_end_id for payment in payments])
        requested = {row["end_to_end_id"]: open_payee(self._vault, row)[0] for row in requests}
        store.import_file(
            connection,
            {
                "message_id": message_id,
                "stage": "kept",
                "folder": self._kept.id,
                "execution_day": file.execution_day,
                "service_level": file.service_level,
                **terms,
            },
            [
                {
                    "end_to_end_id": payment.end_to_end_id,
                    "amount_minor": payment.amount_minor,
                    "message_id": message_id,
                    "state": "pending",
                    "payee_check": compare_payee(requested[payment.end_to_end_id], payment.payee_account)
                    if payment.end_to_end_id in requested
                    else PayeeCheck.DUE,
                    **terms,
                }
                for payment in payments
            ],
        )
        log.warning("payment_file_recalled", message_id=message_id, payments=len(file.payments))

    def start(self) -> None:
        """Recover lost journal rows from the kept files.

        Raises:
            FilesMissing: see `recall`.
        """
        self._catch_up()
        self._uploader.reconcile()

    def _catch_up(self) -> None:
        """Record in the journal every file that the archive has."""
        with self._recalling() as connection:
            decided = store.find_decided(connection, self._kept.id)
        for file in decided:
            if self._kept.has(file["message_id"]):
                self._mark_kept(file["message_id"])

    @contextmanager
    def _recalling(self, *, always: bool = False) -> Iterator[Connection]:
        """Open a transaction, after importing any archived payment files that the journal lacks.

        Every pass abandons the files that another process decided on but did not keep: that process's COMMIT
        may have been waiting for a standby while this process started.
        """
        try:
            with self._engine.begin() as connection:
                self.recall(connection, always=always)
                decided = [file["message_id"] for file in store.find_decided(connection, self._kept.id)]
                store.abandon_files(connection, [file for file in decided if not self._can_leave(file)])
                yield connection
        except FilesMissing as error:
            with self._engine.begin() as connection:
                store.mark_missing(connection, error.message_ids)
            raise

    def _can_leave(self, message_id: str) -> bool:
        return message_id in self._decided or self._kept.has(message_id)

    def write_due(self, now: datetime) -> int:
        """Write and upload the files that are due, or that operators take; return how many were submitted.

        Raises:
            FilesMissing: see `recall`.
        """
        if self._profile.bank.by_hand:
            # What a failed take has not archived is abandoned, and gets a new execution day at the next.
            self._decided.clear()
        self._catch_up()
        uploads = self._uploader.reconcile()
        self._cancel_now_and_then(now)
        if self._profile.bank.by_hand:
            return self._answerer.answer_all(now, lambda: self._commit_files(now))
        with self._engine.begin() as connection:
            has_work = bool(self._find_due(connection, now) or self._decided or uploads)
            if upload_store.has_open_data_loss(connection):
                return 0
        if not (self._uploader.update_copy() and has_work and self._may_upload()):
            return 0
        # Log in first: while the bank is unreachable, payments stay out of files and can still be stopped.
        with self._bank_side.login() as session:
            # A login and each upload take time.
            if self._may_upload():
                self._commit_files(now)
            uploads = self._uploader.reconcile()
            return sum(self._uploader.send(session, *waiting) for waiting in uploads if self._may_upload())

    def _cancel_now_and_then(self, now: datetime) -> None:
        """Cancel what the gate refuses; not in each pass, because thousands may wait for a file for hours."""
        with self._engine.begin() as connection:
            is_any_due = self._is_any_due(connection, now)
        if is_any_due or time.monotonic() >= self._cancel_at:
            with self._recalling() as connection:
                cancel_payments(connection, self._kept)
            self._cancel_at = time.monotonic() + _CANCEL_EVERY_SECONDS

    def _is_any_due(self, connection: Connection, now: datetime) -> bool:
        """Return whether a file would be due if the gate let every payment pass."""
        if self._profile.bank.by_hand:
            return False
        return any(self._is_due(waiting, now) for waiting in store.find_waiting(connection, ask_gate=False))

    def _find_due(self, connection: Connection, now: datetime) -> list[Mapping[str, Any]]:
        """Return a group of waiting payments for each file that is due; a take gets them all."""
        # In batches, so that the transaction is never idle for long.
        while unrouted := store.lock_unrouted(connection, limit=_ROUTED_AT_ONCE):
            self._route(connection, unrouted)
        if self._profile.bank.by_hand:
            files: list[Mapping[str, Any]] = []
            for waiting in store.find_waiting(connection):
                files += [waiting] * math.ceil(waiting["payments"] / self._profile.payments.at_most)
            return files
        if not self._is_any_due(connection, now):
            return []
        return [waiting for waiting in store.find_waiting(connection) if self._is_due(waiting, now)]

    def _commit_files(self, now: datetime) -> None:
        """Put the payments that are due into files, and archive those."""
        # Recall and decide in one transaction, so that both see the same database.
        with self._recalling(always=True) as connection:
            if upload_store.has_open_data_loss(connection):
                return
            # In this transaction too: a restore may have revived a cancelled payment.
            cancel_payments(connection, self._kept)
            for waiting in self._find_due(connection, now):
                self._decide(connection, waiting, now)
        with self._engine.begin() as connection:
            decided = store.find_decided(connection, self._kept.id)
        self._decided &= {file["message_id"] for file in decided}
        for file in decided:
            if (message_id := file["message_id"]) not in self._decided:
                continue
            failpoint("payments: decided")
            self._kept.keep(message_id, write_payment_file(self._describe(file), self._profile.payments))
            failpoint("payments: kept")
            self._mark_kept(message_id)
            failpoint("payments: noted")

    def _route(self, connection: Connection, unrouted: Sequence[Mapping[str, Any]]) -> None:
        """Choose the service level of waiting transfers that an earlier release accepted."""
        routed = []
        for row in unrouted:
            end_to_end_id = row["end_to_end_id"]
            payee, text = open_payee(self._vault, row)
            account = debtor_account(self._profile, row["account"], row["currency"])
            route = choose_route(payee, row["amount_minor"], account, self._profile.payments)
            routed.append(
                {"end_to_end_id": end_to_end_id, **route_columns(self._vault, end_to_end_id, route, text)}
            )
            if isinstance(route, UnwritableTransfer):
                log.warning("transfer_not_possible", end_to_end_id=end_to_end_id, reason=route.reason)
        store.set_routes(connection, routed)

    def _is_due(self, waiting: Mapping[str, Any], now: datetime) -> bool:
        terms = self._profile.payments
        if waiting["payments"] >= terms.at_most or waiting["instant"]:
            return True
        if terms.every_seconds is not None:
            return bool(now - waiting["since"] >= timedelta(seconds=terms.every_seconds))
        due = last_due(now, terms.write_at, self._profile.days)
        return due is not None and waiting["since"] <= due

    def _decide(self, connection: Connection, waiting: Mapping[str, Any], now: datetime) -> None:
        message_id = new_file_id()
        file = {
            "message_id": message_id,
            "account": waiting["account"],
            "currency": waiting["currency"],
            "instant": waiting["instant"],
            "service_level": waiting["service_level"],
            "execution_day": choose_execution_day(
                self._profile, now, waiting["service_level"], is_instant=waiting["instant"]
            ),
            "stage": "decided",
            "folder": self._kept.id,
            "created_at": now.isoformat(),
        }
        payments = store.decide_file(connection, file, at_most=self._profile.payments.at_most)
        # No transfers remain if an earlier decision has just become visible; this file is then abandoned too.
        if payments:
            self._decided.add(message_id)
            log.info("payment_file_decided", message_id=message_id, payments=payments)

    def _mark_kept(self, message_id: str) -> None:
        upload = self._kept.find_upload(message_id)
        with self._engine.begin() as connection:
            is_ours = store.mark_kept(connection, message_id)
            if is_ours and upload == Upload(UploadStage.NOT_STARTED):
                upload_store.catch_up(connection, message_id, Upload(UploadStage.NOT_STARTED))
        self._decided.discard(message_id)
        if not is_ours and upload == Upload(UploadStage.NOT_STARTED):
            self._kept.path(message_id).unlink()
            raise LockTaken(f"another connector has taken over and will send the payments of {message_id}")

    def _describe(self, file: Mapping[str, Any]) -> PaymentFile:
        with self._engine.begin() as connection:
            payments = store.find_payments(connection, file["message_id"])
        return PaymentFile(
            message_id=file["message_id"],
            created_at=file["created_at"],
            execution_day=file["execution_day"],
            account=debtor_account(self._profile, file["account"], file["currency"]),
            service_level=file["service_level"],
            instant=file["instant"],
            payments=[self._describe_payment(row) for row in payments],
        )

    def _describe_payment(self, row: Mapping[str, Any]) -> Payment:
        payee, text = open_payee(self._vault, row)
        return Payment(
            end_to_end_id=row["end_to_end_id"], amount_minor=row["amount_minor"], payee=payee, text=text
        )


def compare_payee(requested: Payee, paid_account: str) -> PayeeCheck:
    """Compare a request's account with the one in a payment file, unless retention has erased that."""
    is_same = not paid_account or comparable(paid_account) == comparable(requested.account)
    return PayeeCheck.SAME if is_same else PayeeCheck.DIFFERS


def debtor_account(profile: Profile, number: str, currency: str) -> Account:
    """Return the profile's account, or a stand-in for one that it does not list."""
    known = profile.account(number, currency)
    # Not validated: the profile's checks must not stop a transfer that was already accepted.
    return known or Account.model_construct(
        id=number, currency=currency, holder=profile.payments.initiating_party
    )


def route_columns(
    vault: Vault, end_to_end_id: str, route: Route | UnwritableTransfer, text: str
) -> dict[str, Any]:
    """Return a transfer's column values for a chosen route, with the payee encrypted, or for a refusal."""
    if isinstance(route, UnwritableTransfer):
        unset = dict.fromkeys(("service_level", "payee", "payee_location"))
        return {"state": "rejected", "reason": route.reason, "instant": False, **unset}
    payee = route.payee
    address = payee.address.model_dump() if payee.address else None
    # Without an account type there are two values, as in the transfers that early releases stored.
    location = json.dumps([payee.country, address, *filter(None, [payee.account_type])])
    return {
        "state": "pending",
        "reason": None,
        "instant": route.instant,
        "service_level": route.service_level,
        "payee": seal_payee(vault, end_to_end_id, payee, text),
        "payee_location": vault.encrypt(location.encode(), f"connector location {end_to_end_id}"),
    }


def seal_payee(vault: Vault, end_to_end_id: str, payee: Payee, text: str) -> bytes:
    """Encrypt a payee and remittance text. The address is stored apart, in `payee_location`."""
    content = json.dumps([payee.name, payee.account, payee.bank_code, text])
    return vault.encrypt(content.encode(), f"connector transfer {end_to_end_id}")


def open_payee(vault: Vault, row: Mapping[str, Any]) -> tuple[Payee, str]:
    """Decrypt a transfer's payee and its remittance text."""
    end_to_end_id = row["end_to_end_id"]
    name, account, bank_code, text = json.loads(
        vault.decrypt(row["payee"], f"connector transfer {end_to_end_id}")
    )
    country = ""
    address = None
    account_types = []
    if row["payee_location"] is not None:
        country, address, *account_types = json.loads(
            vault.decrypt(row["payee_location"], f"connector location {end_to_end_id}")
        )
    payee = Payee(
        name=name,
        account=account,
        bank_code=bank_code,
        country=country,
        address=PostalAddress(**address) if address else None,
        account_type=account_types[0] if account_types else "",
    )
    return payee, text
