"""The connector's HTTP backend: accepts transfers and reports their status from the journal."""

import json
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from functools import lru_cache
from typing import Any, cast

import structlog
from pydantic import ValidationError
from sqlalchemy import Connection, Engine

from banks.ibans import is_iban
from banks.interface import Answer, Submitted
from banks.iso20022.formats.pain001 import Payee, is_writable, read_payment_file
from banks.iso20022.payments import store
from banks.iso20022.payments.cancelling import recall_cancellation
from banks.iso20022.payments.schemes import Route, UnwritableTransfer, choose_route, make_payee
from banks.iso20022.payments.store import PayeeCheck
from banks.iso20022.payments.writing import compare_payee, debtor_account, route_columns
from banks.iso20022.profile import Profile
from banks.iso20022.statements import reading_store
from banks.iso20022.transport.kept_files import KeptFiles
from banks.wire import (
    PayeeQuery,
    ReturnOfCredit,
    TransferRequest,
    conflicting_duplicate,
    in_doubt,
    never_seen,
)
from infra.crypto.encryption import DecryptionFailed, Vault
from schemas.postal_address import PostalAddress
from schemas.seller_enrolled import BankAccountDestination, IbanDestination

log = structlog.get_logger(__name__)

NO_PAYER_ACCOUNT = "no_payer_account"
WRONG_CURRENCY = "AM03"
UNKNOWN_ACCOUNT = "AC02"
_AT_ONCE = 1_000
_CACHED_FILES = 8


class JournalBook:
    """Accepts transfers and reports their status from the connector's journal (its tables). Thread-safe."""

    def __init__(
        self,
        engine: Engine,
        vault: Vault,
        profile: Profile,
        kept: KeptFiles,
        recall: Callable[[Connection], int],
        *,
        is_in_doubt: Callable[[Connection], bool] = lambda _connection: False,
    ) -> None:
        self._engine = engine
        self._vault = vault
        self._profile = profile
        self._kept = kept
        self._recall = recall
        self._is_in_doubt = is_in_doubt
        # After a restore, the requests for a file's payments come one by one.
        self._paid_accounts = lru_cache(maxsize=_CACHED_FILES)(self._read_paid_accounts)
        # Serialise submissions, so that `seq` order equals commit order.
        self._taking = threading.Lock()
        # When the payout worker last asked for returns. It polls only the bank through which it pays.
        self.polled_at: datetime | None = None

    def submit(self, request: TransferRequest) -> Submitted:
        """Accept a transfer, or return the status of the existing one with this id.

        Raises:
            RequestRefused: 422; the id belongs to a transfer with different content. 503 if it can be neither
                refused nor compared while `kept` may be incomplete.
        """
        content_hash = request.content_hash()
        with self._taking, self._engine.begin() as connection:
            known = store.find_transfer(connection, request.end_to_end_id)
            if known is None:
                if not recall_cancellation(connection, self._kept, request.end_to_end_id):
                    self._take(connection, request, content_hash)
                known = store.find_transfer(connection, request.end_to_end_id)
            if known is None:
                raise AssertionError("it was just written")
            check = self._check_payee(connection, known, request)
        if check == PayeeCheck.DIFFERS or not _is_same(known, request, content_hash):
            raise conflicting_duplicate(request.end_to_end_id)
        return Submitted(_answer(known))

    def find(self, end_to_end_id: str) -> Answer:
        """
        Return a transfer's status.

        Raises:
            RequestRefused: 404 if neither the journal nor a kept file has it, but 503 while `kept` may be
                incomplete; 422 if the payment with this id went to another account than its request names.
        """
        with self._engine.begin() as connection:
            known = store.find_transfer(connection, end_to_end_id)
            # Asked first: once the doubt has ended, `kept` has every file.
            is_in_doubt = known is None and self._is_in_doubt(connection)
            # A restore may have lost a cancellation or a payment file from the journal.
            if known is None:
                if not recall_cancellation(connection, self._kept, end_to_end_id):
                    self._recall(connection)
                known = store.find_transfer(connection, end_to_end_id)
        if known is None:
            raise in_doubt(end_to_end_id) if is_in_doubt else never_seen(end_to_end_id)
        if known["payee_check"] == PayeeCheck.DIFFERS:
            raise conflicting_duplicate(end_to_end_id)
        return _answer(known)

    def match_payee(self, query: PayeeQuery) -> list[str] | None:
        """Return those of the accounts that a payment has in `kept`; None if it is not there, or erased."""
        with self._engine.begin() as connection:
            known = store.find_transfer(connection, query.end_to_end_id)
        file = known["message_id"] if known else None
        if file is None or not self._kept.has(file):
            return None
        paid = self._read_paid_accounts(file).get(query.end_to_end_id)
        if not paid:
            return None
        return [
            account
            for account in query.accounts
            if compare_payee(Payee("", account), paid) is PayeeCheck.SAME
        ]

    def transfers_after(self, seq: int, limit: int) -> list[Answer]:
        with self._engine.begin() as connection:
            return [
                {"seq": row["seq"], **_answer(row)} for row in store.transfers_after(connection, seq, limit)
            ]

    def returns_after(self, seq: int, limit: int) -> list[Answer]:
        # A page of one is the probe of `holdfast doctor`.
        if limit > 1:
            self.polled_at = datetime.now(UTC)
        with self._engine.begin() as connection:
            return [
                {
                    "seq": row["seq"],
                    "end_to_end_id": row["end_to_end_id"],
                    "reason": row["reason"],
                    "returned_amount": row["amount_minor"],
                }
                for row in store.returns_after(connection, seq, limit)
            ]

    def _check_payee(
        self, connection: Connection, known: Mapping[str, Any], request: TransferRequest
    ) -> PayeeCheck | None:
        """Compare a request with a recalled payment, and record the result; None for any other payment."""
        check = known["payee_check"] and PayeeCheck(known["payee_check"])
        # An earlier release recalled a payment without marking it.
        is_recalled = check is not None or (known["content_hash"] is None and known["message_id"] is not None)
        if not is_recalled or check is PayeeCheck.DIFFERS:
            return cast(PayeeCheck | None, check)
        payee = self._payee(connection, request)
        if isinstance(request.destination, BankAccountDestination):
            # Also if the profile cannot pay such an account.
            payee = Payee("", request.destination.account_number)
        if (
            isinstance(payee, UnwritableTransfer)
            and check is not PayeeCheck.SAME
            and self._is_in_doubt(connection)
        ):
            # The statement that names the payer may be waiting.
            raise in_doubt(request.end_to_end_id)
        # A journal that was restored may lack the payer of a refund that has long been paid.
        check = PayeeCheck.SAME
        if isinstance(payee, Payee) and (file := known["message_id"]) and self._kept.has(file):
            if request.end_to_end_id not in self._paid_accounts(file):
                # A second list of the bank has added it.
                self._paid_accounts.cache_clear()
            check = compare_payee(payee, self._paid_accounts(file)[request.end_to_end_id])
        store.set_payee_check(connection, request.end_to_end_id, check)
        return check

    def _read_paid_accounts(self, message_id: str) -> dict[str, str]:
        payments = read_payment_file(self._kept.path(message_id)).payments
        return {payment.end_to_end_id: payment.payee_account for payment in payments}

    def _take(self, connection: Connection, request: TransferRequest, content_hash: str) -> None:
        destination = request.destination
        account_number = request.from_account
        if account_number is None and isinstance(destination, ReturnOfCredit):
            account_number = destination.account
        account = self._profile.account(account_number, request.currency)
        route: Route | UnwritableTransfer
        if account is None and not (account_number and self._profile.any_account):
            route = UnwritableTransfer(UNKNOWN_ACCOUNT if account_number else WRONG_CURRENCY)
        elif account is not None and account.currency != request.currency:
            route = UnwritableTransfer(WRONG_CURRENCY)
        elif isinstance(payee := self._payee(connection, request), UnwritableTransfer):
            route = payee
        else:
            debtor = debtor_account(self._profile, account_number or "", request.currency)
            route = choose_route(payee, request.amount, debtor, self._profile.payments)
        refusal_reason = route.reason if isinstance(route, UnwritableTransfer) else None
        # A journal that was restored may lack the payer of a refund that has long been paid.
        if (
            refusal_reason
            and self._recall(connection)
            and store.find_transfer(connection, request.end_to_end_id)
        ):
            return
        if refusal_reason and self._is_in_doubt(connection):
            raise in_doubt(request.end_to_end_id)
        store.insert_rows(
            connection,
            "transfers",
            [
                {
                    "end_to_end_id": request.end_to_end_id,
                    "content_hash": content_hash,
                    "amount_minor": request.amount,
                    "currency": request.currency,
                    "account": account.id if account else account_number or "",
                    **route_columns(self._vault, request.end_to_end_id, route, self._text(destination)),
                }
            ],
            returning="end_to_end_id",
        )
        if refusal_reason:
            log.warning("transfer_not_possible", end_to_end_id=request.end_to_end_id, reason=refusal_reason)

    def _payee(self, connection: Connection, request: TransferRequest) -> Payee | UnwritableTransfer:
        match request.destination:
            case IbanDestination() | BankAccountDestination():
                return make_payee(request.destination, request.creditor_address, self._profile.payments)
            case ReturnOfCredit(statement_line=line, bank_id=bank_id):
                payer = None
                if line is not None and bank_id in (None, self._profile.bank.id):
                    payer = store.find_payer(connection, line)
                return self._payer(payer, line or "")

    def _payer(self, sealed: bytes | None, statement_line: str) -> Payee | UnwritableTransfer:
        """Decrypt the account that paid a credit, for a refund; only if the bank named a payable one."""
        if sealed is None:
            return UnwritableTransfer(NO_PAYER_ACCOUNT)
        try:
            opened = self._vault.decrypt(sealed, reading_store.payer_context(statement_line))
        except DecryptionFailed:
            log.exception("payer_not_readable", statement_line=statement_line)
            return UnwritableTransfer(NO_PAYER_ACCOUNT)
        name, account, bank_code, *address = json.loads(opened)
        # A statement may lack the payer's name, and nobody can supply it later.
        if not is_writable(name or "", self._profile.payments):
            name = "NOTPROVIDED"
        known_address = _valid_address(*address) if address else None
        if is_iban(account):
            return Payee(name, account, address=known_address)
        # Without a bank code, the number would address a different account at our own bank.
        if not self._profile.payments.plain_accounts or not bank_code:
            return UnwritableTransfer(NO_PAYER_ACCOUNT)
        return Payee(name, account, bank_code, address=known_address)

    def _text(self, destination: object) -> str:
        if isinstance(destination, ReturnOfCredit):
            return f"Refund {destination.bank_reference}".strip()
        return self._profile.payments.text


def reencrypt_payers(connection: Connection, vault: Vault) -> int:
    """Re-encrypt one batch of payers' accounts under the current key; return how many."""
    old = reading_store.find_payers_under_old_keys(connection, vault.current_prefix, limit=_AT_ONCE)
    renewed = {}
    for row in old:
        context = reading_store.payer_context(row["statement_line"])
        try:
            renewed[row["statement_line"]] = vault.encrypt(vault.decrypt(row["payer"], context), context)
        except DecryptionFailed:
            # This payer's refund needs manual resolution; continue with the others.
            log.error("payer_not_readable", statement_line=row["statement_line"])  # noqa: TRY400 - no trace
    if renewed:
        reading_store.renew_payers(connection, renewed)
    return len(renewed)


def _valid_address(parts: Mapping[str, str]) -> PostalAddress | None:
    """Return a payer's address; only its town and country if another part is invalid."""
    for candidate in (parts, {name: parts.get(name) for name in ("town", "country")}):
        with suppress(ValidationError):
            return PostalAddress.model_validate(candidate)
    return None


def _is_same(known: Mapping[str, Any], request: TransferRequest, content_hash: str) -> bool:
    if known["content_hash"] is not None:
        return bool(known["content_hash"] == content_hash)
    # The transfer was recalled from the archive; `_check_payee` compares its account.
    return (known["amount_minor"], known["currency"]) == (request.amount, request.currency)


def _answer(row: Mapping[str, Any]) -> dict[str, str | int | None]:
    returned = {"returned_amount": row["returned_minor"]} if row["state"] == "returned" else {}
    return {
        "end_to_end_id": row["end_to_end_id"],
        "state": row["state"],
        "reason": row["reason"],
        "amount": row["amount_minor"],
        "currency": row["currency"],
        **returned,
    }
