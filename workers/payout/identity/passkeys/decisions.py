"""
Which requests need a passkey, and which may register one: pure rules.

Once a seller has a passkey, every request that needs the password needs the passkey too, except a withdrawal.
"""

from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

from ledger.states import Purpose
from schemas.reasons import Reason
from workers.refusals import Refused, refuse_new_passkey

NOT_SIGNED: Final = Refused(
    Reason.PASSKEY_REQUIRED, "the seller's passkey has not signed this request; send them to the seller page"
)
RESET_CANCELLED: Final = Refused(
    Reason.PASSKEY_REQUIRED,
    "the seller's reset was cancelled; operators must repeat that after a restore",
)
NOT_OFFERED: Final = refuse_new_passkey("the shop does not offer passkeys")
_NOT_REGISTERED: Final = Refused(
    Reason.PASSKEY_REQUIRED, "the shop requires a passkey for a new account; register one on the seller page"
)
_MISPLACED: Final = refuse_new_passkey(
    "only with the first password or after a reset; otherwise send seller.passkey_set"
)


class Term(Enum):
    """Whether the shop required passkeys when a request was first decided."""

    OFF = auto()
    ON = auto()
    # The request is replayed, and the term may have changed since the restore point. It then refuses nothing:
    # the lost database may have accepted the request, and paid its account.
    UNKNOWN = auto()


@dataclass(frozen=True, slots=True, kw_only=True)
class PasswordRequest:
    """
    A request with a password, other than a withdrawal.

    With `starts_afresh`, it sets the first password or uses a reset, so no earlier factor counts.
    """

    purpose: Purpose
    starts_afresh: bool
    has_new_passkey: bool
    seller_has_passkey: bool
    is_signed: bool


def find_refusal(request: PasswordRequest, term: Term) -> Refused | None:
    """Return why a request is refused whatever its password is."""
    is_guarded = request.seller_has_passkey and not request.starts_afresh
    if is_guarded and not request.is_signed:
        return NOT_SIGNED
    if request.has_new_passkey:
        if not request.starts_afresh and request.purpose is not Purpose.PASSKEY:
            return _MISPLACED
        return NOT_OFFERED if term is Term.OFF and not request.seller_has_passkey else None
    if request.purpose is Purpose.ENROLMENT and term is Term.ON and not is_guarded:
        return _NOT_REGISTERED
    return None
