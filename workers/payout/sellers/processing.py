"""
Apply an enrolment, a password change, a passkey, a destination removal or a schedule after its check.

A first enrolment sets the password; every other request must present it.
"""

from collections.abc import Callable, Mapping, Sequence
from uuid import UUID

from accounting.journal.unit_of_work import UnitOfWork
from infra.crypto.destinations import destination_context, mask_destination
from infra.crypto.encryption import Vault
from infra.crypto.passkeys import encrypt_passkey
from infra.crypto.witnesses import witness_password
from ledger.ids import SellerId, ShopId
from ledger.states import Purpose, ScheduleEnd
from schemas.outgoing import SellerAccepted, SellerChange, SellerRejected
from schemas.reasons import Reason
from schemas.seller_destination_removed import SealedDestinationRemoval
from schemas.seller_enrolled import SealedEnrolment
from schemas.seller_passkey_set import SealedPasskey
from schemas.seller_schedules import SealedSchedule
from workers.business_keys import SellerKey
from workers.payout.identity.destinations import store
from workers.payout.identity.destinations.validation import check_new_destination
from workers.payout.identity.passwords import store as password_store
from workers.payout.identity.passwords.checked import Checked
from workers.payout.identity.passwords.decisions import Proceed
from workers.payout.identity.passwords.reset_request_store import end_requests
from workers.payout.schedules.ending import end_schedules
from workers.payout.schedules.requests import set_schedule
from workers.refusals import UNKNOWN_DESTINATION, UNKNOWN_SELLER, Refused


class SellerRequests:
    """Acts on sellers' requests, other than withdrawals, after their password check."""

    def __init__(
        self,
        vault: Vault,
        *,
        on_password_change: Callable[[UnitOfWork, SellerKey], object],
        remove_destination: Callable[[UnitOfWork, store.DestinationKey], object],
    ) -> None:
        """The two callbacks run in the request's transaction, to act on the seller's open withdrawals."""
        self._vault = vault
        self._on_password_change = on_password_change
        self._remove_destination = remove_destination

    def refuse(self, work: UnitOfWork, attempt: password_store.PasswordAttempt, refused: Refused) -> None:
        """Close an open attempt and reject its request."""
        _refuse(work, attempt, refused)

    def decide(
        self,
        work: UnitOfWork,
        results: Sequence[Checked],
        sellers: Mapping[SellerKey, password_store.Seller],
    ) -> set[UUID]:
        """Act on the check results; return the attempts that are decided."""
        return {
            result.turn.attempt.attempt_id
            for result in results
            if self._decide(work, result, known=result.turn.attempt.seller_key in sellers)
        }

    def _decide(self, work: UnitOfWork, result: Checked, *, known: bool) -> bool:
        """Apply or reject one request; return False if the seller enrolled meanwhile."""
        attempt = result.turn.attempt
        if result.content is None:
            _refuse(work, attempt, Refused(result.reason, result.problem))
            return True
        if not result.ok:
            wrong = Refused(Reason.WRONG_PASSWORD, "the withdrawal password is wrong")
            _refuse(work, attempt, wrong if known else UNKNOWN_SELLER)
            return True
        if isinstance(result.content, SealedDestinationRemoval):
            self._decide_removal(work, attempt, result.content.destination_id)
            return True
        if isinstance(result.content, SealedSchedule):
            if (refused := set_schedule(work, attempt, result.content)) is None:
                _accept(work, attempt, "schedule_set", schedule_id=result.content.schedule_id)
            else:
                _refuse(work, attempt, refused)
            return True
        if isinstance(result.content, SealedPasskey):
            self._finish(work, result, "passkey_set")
            return True
        return self._decide_enrolment_or_change(work, result)

    def _decide_enrolment_or_change(self, work: UnitOfWork, result: Checked) -> bool:
        attempt = result.turn.attempt
        if isinstance(result.content, SealedEnrolment) and (
            invalid := _refuse_new(work, attempt, result.content)
        ):
            # Before the seller is stored, so that a refused first enrolment sets no password.
            _refuse(work, attempt, invalid, accepted_password=not result.turn.sets_password)
            return True
        new_hash = result.new_hash or ""
        witness = witness_password(self._vault, attempt.shop_id, attempt.seller_id, new_hash)
        if not result.turn.seller_known and not password_store.insert_seller(
            work.connection,
            attempt.shop_id,
            attempt.seller_id,
            password_hash=new_hash,
            password_witness=witness,
            now=work.now,
        ):
            return False
        sets_anew = result.turn.sets_password and result.turn.seller_known
        if isinstance(result.content, SealedEnrolment):
            problem = _add_destination(work, result.content, self._vault)
            if isinstance(problem, Refused):
                _refuse(work, attempt, problem, accepted_password=not sets_anew)
                return True
        if result.new_hash is not None and (sets_anew or attempt.purpose is Purpose.PASSWORD_CHANGE):
            password_store.change_password(
                work.connection,
                attempt.shop_id,
                attempt.seller_id,
                password_hash=new_hash,
                password_witness=witness,
                uses_reset=result.turn.is_reset_open,
                now=work.now,
            )
            end_requests(work.connection, *attempt.seller_key, now=work.now)
            self._on_password_change(work, attempt.seller_key)
            end_schedules(work, attempt.seller_key, ScheduleEnd.PASSWORD_CHANGED)
        if attempt.purpose is Purpose.PASSWORD_CHANGE:
            self._finish(work, result, "password_changed")
        else:
            self._finish(work, result, "enrolled" if result.turn.sets_password else "destination_added")
        return True

    def _finish(self, work: UnitOfWork, result: Checked, change: SellerChange) -> None:
        """Store a request's new passkey and what its repeats are compared with, and accept it."""
        attempt = result.turn.attempt
        if result.new_passkey is not None:
            stored = encrypt_passkey(self._vault, *attempt.seller_key, result.new_passkey, now=work.now)
            password_store.write_passkey(work.connection, attempt.seller_key, stored)
        if result.fingerprint is not None:
            password_store.write_fingerprint(work.connection, attempt.attempt_id, result.fingerprint)
        _accept(work, attempt, change, has_new_passkey=result.new_passkey is not None)

    def _decide_removal(
        self, work: UnitOfWork, attempt: password_store.PasswordAttempt, destination_id: str
    ) -> None:
        key = (*attempt.seller_key, destination_id)
        known = store.find_destinations(work.connection, [key]).get(key)
        if known is None:
            _refuse(work, attempt, UNKNOWN_DESTINATION)
            return
        if not known.is_removed:
            self._remove_destination(work, key)
        _accept(work, attempt, "destination_removed")


def _accept(
    work: UnitOfWork,
    attempt: password_store.PasswordAttempt,
    change: SellerChange,
    *,
    schedule_id: str | None = None,
    has_new_passkey: bool = False,
) -> None:
    password_store.mark_decided(work.connection, [attempt.attempt_id], accepted=True, now=work.now)
    work.emit(
        attempt.answer_id,
        attempt.shop_id,
        SellerAccepted(
            seller_id=attempt.seller_id,
            event_id=attempt.event_id,
            change=change,
            destination_id=attempt.destination_id,
            schedule_id=schedule_id,
            has_new_passkey=has_new_passkey or None,
        ),
    )


def _refuse_new(
    work: UnitOfWork, attempt: password_store.PasswordAttempt, content: SealedEnrolment
) -> Refused | None:
    problem = check_new_destination(
        work.connection,
        (*attempt.seller_key, content.destination_id),
        content.destination,
        requested_at=attempt.first_signed_at or work.now,
    )
    return None if problem is None else Refused(Reason.INVALID_DATA, f"sealed.destination.{problem}")


def _add_destination(work: UnitOfWork, content: SealedEnrolment, vault: Vault) -> Refused | Proceed:
    key = (ShopId(content.shop_id), SellerId(content.seller_id), content.destination_id)
    context = destination_context(*key)
    details = content.destination.model_dump_json().encode()
    known = store.find_destinations(work.connection, [key]).get(key)
    if known is not None:
        if known.is_removed:
            detail = f"destination_id {content.destination_id} was removed; use a new id"
            return Refused(Reason.CONFLICTING_DUPLICATE, detail)
        if vault.decrypt(known.details_encrypted, context) == details:
            return Proceed()
        detail = f"destination_id {content.destination_id} already exists with different details"
        return Refused(Reason.CONFLICTING_DUPLICATE, detail)
    store.insert_destination(
        work.connection,
        key,
        details_encrypted=vault.encrypt(details, context),
        masked=mask_destination(content.destination.model_dump()),
        now=work.now,
    )
    return Proceed()


def _refuse(
    work: UnitOfWork,
    attempt: password_store.PasswordAttempt,
    refused: Refused,
    *,
    accepted_password: bool = False,
) -> None:
    password_store.mark_decided(
        work.connection, [attempt.attempt_id], accepted=accepted_password, now=work.now
    )
    work.emit(
        attempt.answer_id,
        attempt.shop_id,
        SellerRejected(
            seller_id=attempt.seller_id,
            event_id=attempt.event_id,
            reason=refused.reason,
            detail=refused.detail,
        ),
    )
