"""A business rule's refusal of a request: a reason code and a detail text without secrets."""

from dataclasses import dataclass

from schemas.reasons import Reason


@dataclass(frozen=True, slots=True)
class Refused:
    reason: Reason
    detail: str


UNKNOWN_SELLER = Refused(Reason.UNKNOWN_SELLER, "no such seller has enrolled")
SELLER_ERASED = Refused(Reason.SELLER_ERASED, "the seller was erased; coming back needs a password reset")
UNKNOWN_DESTINATION = Refused(Reason.UNKNOWN_DESTINATION, "the seller has no such destination")
REMOVED_DESTINATION = Refused(Reason.UNKNOWN_DESTINATION, "the destination was removed")
