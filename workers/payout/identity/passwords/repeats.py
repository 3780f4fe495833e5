"""
Compare an enrolment, password change or passkey with the earlier one that has its event id.

The inbox ignores `sealed`, so a corrected account or another new password would get the first one's success.
The same ciphertext needs no comparison. Another is compared with a slow hash of the first one's content.

A comparison neither counts towards a seller's lockout nor ends it. Instead, the hash is deleted after
`MAX_MISMATCHES`, so it allows only that many guesses, each at the request's whole content.
"""

import hashlib
import json
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final
from uuid import UUID

from pydantic import SecretStr

from accounting.journal.unit_of_work import UnitOfWork
from infra.crypto.passwords import Passwords, StoredHashUnusable
from infra.messaging.ingress import InboundEvent
from infra.messaging.outbox import find_events
from infra.rabbitmq.topology import PAYOUT_PASSWORD
from ledger.ids import SellerId, derive_id, key_id
from ledger.states import AttemptState, Purpose
from schemas.outgoing import SellerRejected
from schemas.reasons import Reason
from schemas.seller_enrolled import SellerEnrolled
from schemas.seller_passkey_set import SellerPasskeySet
from schemas.seller_password_changed import SellerPasswordChanged
from schemas.unicode_text import nfc
from workers.business_keys import SellerKey
from workers.messages import CheckPassword
from workers.payout.identity.passwords import store
from workers.payout.identity.passwords.checked import Checked, Turn
from workers.payout.identity.passwords.sealed_requests import SealedContent
from workers.refusals import Refused

MAX_MISMATCHES: Final = 5
COMPARED: Final = (SellerEnrolled, SellerPasswordChanged, SellerPasskeySet)


def sealed_id(event: InboundEvent) -> UUID | None:
    """Return an id for the event's ciphertext, or None if repeats of its type are not compared."""
    if not isinstance(event.data, COMPARED):
        return None
    return key_id("sealed", event.envelope.source, event.envelope.id, event.data.sealed)


def first_attempt_id(answer_id: UUID) -> UUID:
    """Return the id of the attempt that a seller's request makes. A repeat's attempt has its `sealed_id`."""
    return derive_id("password_attempt", answer_id)


def rejection_id(repeat_id: UUID) -> UUID:
    return derive_id("repeat_rejected", repeat_id)


def is_resealed(first: store.Sealed | None, repeat_id: UUID) -> bool:
    """
    Return whether a repeat must be compared. A first request without an attempt was rejected.

    Attempts that early releases stored have no `sealed_id`, and their repeats get the first answer.
    """
    return first is not None and first.sealed_id not in {None, repeat_id}


def receive(work: UnitOfWork, event: InboundEvent, answer_id: UUID) -> bool:
    """Queue a duplicate's comparison or repeat its rejection; return False if it gets the first answer."""
    request = event.data
    repeat_id = sealed_id(event)
    first_id = first_attempt_id(answer_id)
    if repeat_id is None or not isinstance(request, COMPARED):
        return False
    stored = store.find_sealed(work.connection, [first_id, repeat_id])
    if not is_resealed(stored.get(first_id), repeat_id):
        return False
    if repeat_id in stored:
        work.emit_again([rejection_id(repeat_id)])
        return stored[repeat_id].state is not AttemptState.ACCEPTED
    queue_comparison(work, event, answer_id, repeat_id, request.sealed, is_replayed=event.is_replayed)
    return True


def queue_comparison(
    work: UnitOfWork,
    event: InboundEvent,
    answer_id: UUID,
    repeat_id: UUID,
    sealed: str,
    *,
    is_replayed: bool = False,
) -> None:
    """Book a repeat that has the ciphertext `sealed`."""
    request = event.data
    if not isinstance(request, COMPARED):
        raise TypeError(f"repeats of {event.envelope.type} are not compared")
    attempt = store.NewAttempt(
        attempt_id=repeat_id,
        shop_id=event.shop_id,
        seller_id=SellerId(request.seller_id),
        purpose=Purpose.REPEAT,
        event_id=event.envelope.id,
        answer_id=answer_id,
        payout_id=None,
        destination_id=request.destination_id if isinstance(request, SellerEnrolled) else None,
        sealed=sealed,
        state=AttemptState.WAITING.value,
        requested_at=work.now,
        is_replayed=is_replayed,
    )
    store.insert_attempts(work.connection, [attempt], skip_existing=True)
    work.command(PAYOUT_PASSWORD, CheckPassword(attempt_ids=(repeat_id,)))


def awaits_first(work: UnitOfWork, attempt: store.PasswordAttempt) -> bool:
    """Return whether the attempt repeats a request that is not decided yet."""
    if attempt.purpose is not Purpose.REPEAT:
        return False
    found = store.find_sealed(work.connection, [first_attempt_id(attempt.answer_id)])
    return any(first.is_open for first in found.values())


def take_turn(work: UnitOfWork, repeat: store.PasswordAttempt) -> Turn:
    """Return a turn without its seller, so that its result leaves the seller's lockout alone."""
    first_id = first_attempt_id(repeat.answer_id)
    stored_hash = store.find_fingerprint(work.connection, first_id)
    # Retention removes only refused attempts, whose repeats are refused whatever their content is.
    purpose = store.find_purpose(work.connection, first_id) or Purpose.ENROLMENT
    return Turn(repeat, seller_known=False, stored_hash=stored_hash, first_purpose=purpose)


def fingerprint(content: SealedContent, passwords: Passwords) -> str:
    """Hash a request's content as slowly as a password, and with the same pepper."""
    return passwords.hash(_digest(content))


def compare(turn: Turn, content: SealedContent, passwords: Passwords) -> Checked:
    """Compare a repeat with the first request; this is slow. Without a usable hash, it does not match."""
    if turn.stored_hash is None:
        return Checked(turn, ok=False, content=content)
    try:
        return Checked(turn, ok=passwords.verify(turn.stored_hash, _digest(content)).ok, content=content)
    except StoredHashUnusable:
        return Checked(replace(turn, stored_hash=None), ok=False, content=content)


def _digest(content: SealedContent) -> str:
    """Shorten content to a password's length. The result is a fast hash, and must never be stored."""

    def reveal(secret: SecretStr) -> str:
        return nfc(secret.get_secret_value())

    canonical = json.dumps(content.model_dump(exclude_none=True), sort_keys=True, default=reveal)
    return hashlib.sha256(canonical.encode()).hexdigest()


class Repeats:
    """Answers repeats after their comparison."""

    def refuse(self, work: UnitOfWork, attempt: store.PasswordAttempt, refused: Refused) -> None:
        """Close an open attempt and reject the repeat; the first request's answer stands."""
        store.mark_decided(work.connection, [attempt.attempt_id], accepted=False, now=work.now)
        rejected = SellerRejected(
            seller_id=attempt.seller_id,
            event_id=attempt.event_id,
            reason=refused.reason,
            detail=refused.detail,
            reply_only=True,
        )
        work.emit(rejection_id(attempt.attempt_id), attempt.shop_id, rejected)

    def decide(
        self,
        work: UnitOfWork,
        results: Sequence[Checked],
        sellers: Mapping[SellerKey, store.Seller],  # noqa: ARG002 - their locks are all that is needed
    ) -> set[UUID]:
        """Publish the first answer again, or reject each repeat; return their attempts."""
        for result in results:
            repeat = result.turn.attempt
            if refused := _find_refusal(work, result):
                self.refuse(work, repeat, refused)
            else:
                store.mark_decided(work.connection, [repeat.attempt_id], accepted=True, now=work.now)
                work.emit_again([repeat.answer_id])
        return {result.turn.attempt.attempt_id for result in results}


def _find_refusal(work: UnitOfWork, result: Checked) -> Refused | None:
    """Return why a repeat does not get the first answer, and count a mismatch. Its seller is locked."""
    repeat = result.turn.attempt
    if any(first.type == SellerRejected.TYPE for first in find_events(work.connection, [repeat.answer_id])):
        return None
    if result.content is None:
        return Refused(Reason.INVALID_DATA, result.problem)
    first_id = first_attempt_id(repeat.answer_id)
    received = f"id {repeat.event_id} was already received"
    # Read again under the lock: concurrent guesses must not outlast the limit.
    if result.turn.stored_hash is None or store.find_fingerprint(work.connection, first_id) is None:
        return Refused(
            Reason.CONFLICTING_DUPLICATE, f"{received}, and can no longer be compared; use a new id"
        )
    if result.ok:
        return None
    store.count_mismatch(work.connection, first_id, limit=MAX_MISMATCHES)
    return Refused(Reason.CONFLICTING_DUPLICATE, f"{received} with different sealed content; use a new id")
