"""A business rule's refusal of a request: a reason code and a detail text without secrets."""

from dataclasses import dataclass
from typing import Final

from schemas.reasons import Reason

# A replay recognizes two kinds of refusal by these words, also in the answers that earlier releases have
# stored. If you reword one, keep recognizing the old words.
_UNTIL_FINALIZED: Final = "until Holdfast's upgrade is finalized"
_NEW_PASSKEY_FIELD: Final = "sealed.new_passkey"


@dataclass(frozen=True, slots=True)
class Refused:
    reason: Reason
    detail: str


UNKNOWN_SELLER = Refused(Reason.UNKNOWN_SELLER, "no such seller has enrolled")
SELLER_ERASED = Refused(Reason.SELLER_ERASED, "the seller was erased; coming back needs a password reset")
UNKNOWN_DESTINATION = Refused(Reason.UNKNOWN_DESTINATION, "the seller has no such destination")
REMOVED_DESTINATION = Refused(Reason.UNKNOWN_DESTINATION, "the destination was removed")


def refuse_until_finalized(field: str) -> Refused:
    """Refuse an event for a field whose version gate is closed."""
    return Refused(Reason.INVALID_DATA, f"{field}: not accepted {_UNTIL_FINALIZED}")


def is_gate_refusal(detail: str) -> bool:
    """Return whether a stored rejection is that of a closed version gate."""
    return detail.endswith(_UNTIL_FINALIZED)


def refuse_new_passkey(problem: str) -> Refused:
    """Refuse a request for the passkey that it registers, before its password is checked."""
    return Refused(Reason.INVALID_DATA, f"{_NEW_PASSKEY_FIELD}: {problem}")


def is_new_passkey_refusal(detail: str) -> bool:
    """Return whether a stored rejection's detail is from `refuse_new_passkey`, or that field was invalid."""
    return detail.startswith(_NEW_PASSKEY_FIELD)
