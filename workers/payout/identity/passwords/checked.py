"""Types that carry a password attempt from scheduling through verification to its handler."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Protocol
from uuid import UUID

from accounting.journal.unit_of_work import UnitOfWork
from infra.crypto.passkeys import Passkey, StoredPasskey
from ledger.states import Purpose
from schemas.reasons import Reason
from schemas.seller_password_changed import SealedPasswordChange
from workers.business_keys import SellerKey
from workers.payout.identity.passkeys.decisions import Term
from workers.payout.identity.passwords import store
from workers.payout.identity.passwords.decisions import may_enrol_again
from workers.payout.identity.passwords.sealed_requests import SealedContent
from workers.refusals import Refused


@dataclass(frozen=True, slots=True)
class Turn:
    """
    An attempt that is due for checking, and the hash to verify it against.

    `stored_hash` is None if the seller is unknown or a reset has invalidated the old password.
    `is_reset_open` is whether that reset may still be used; after that, no password is right.
    """

    attempt: store.PasswordAttempt
    seller_known: bool
    stored_hash: str | None
    is_reset_open: bool = False
    passkey: StoredPasskey | None = None
    term: Term = Term.OFF
    # For a repeat: the purpose of the first request with its id.
    first_purpose: Purpose | None = None

    @property
    def sets_password(self) -> bool:
        """Whether this is the first enrolment, or one after an operator's password reset."""
        return (self.is_reset_open or not self.seller_known) and self.attempt.purpose is Purpose.ENROLMENT

    def starts_afresh(self, content: SealedContent) -> bool:
        """Return whether the request sets a password without the old one: the first, or after a reset."""
        if isinstance(content, SealedPasswordChange):
            return self.is_reset_open and content.old_password is None
        return self.sets_password


@dataclass(frozen=True, slots=True)
class Checked:
    """The result of a check; `content` is None if no password was checked, and `problem` says why."""

    turn: Turn
    ok: bool
    content: SealedContent | None
    new_hash: str | None = None
    problem: str = ""
    # A slow hash of the whole content, with which repeats of the request are compared.
    fingerprint: str | None = None
    reason: Reason = Reason.INVALID_DATA
    new_passkey: Passkey | None = None


class Requests(Protocol):
    """A handler for one kind of password-protected request: refuses it unchecked or acts on the result."""

    def refuse(self, work: UnitOfWork, attempt: store.PasswordAttempt, refused: Refused) -> None:
        """Close an open attempt and reject its request."""

    def decide(
        self, work: UnitOfWork, results: Sequence[Checked], sellers: Mapping[SellerKey, store.Seller]
    ) -> set[UUID]:
        """Act on the check results; return the attempts that are decided."""


def take_turn(
    attempt: store.PasswordAttempt, seller: store.Seller | None, term: Term, *, now: datetime
) -> Turn:
    if seller is None:
        return Turn(attempt, seller_known=False, stored_hash=None, term=term)
    return Turn(
        attempt,
        seller_known=True,
        stored_hash=seller.password_hash if seller.password_reset_until is None else None,
        is_reset_open=may_enrol_again(password_reset_until=seller.password_reset_until, now=now),
        passkey=seller.passkey,
        term=term,
    )
