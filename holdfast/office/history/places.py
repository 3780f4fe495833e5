"""Says where a transfer's money is, in words that follow its subject: "The refund of 20.00 EUR …"."""

from collections.abc import Mapping
from typing import Final

from holdfast.office.history.reasons import explain
from holdfast.office.payouts.whereabouts import Place, Whereabouts
from workers.payout.gate.decisions import GateReason

PLACES: Final[Mapping[Place, str]] = {
    Place.QUEUED: "has not been sent yet, and is about to go to the bank",
    Place.AWAITS_TAKE: "has not been sent yet, and waits for an operator to take it to the bank",
    Place.STOPPED: "has not been sent, and is stopped because {stop}",
    Place.CANCELLING: "has not been sent, and is being cancelled because {stop}",
    Place.FAILING: "has failed ({code}), which is booked at the next status check, within an hour",
    Place.LEFT_OUT: "was not paid, because the signer left it out of payment file {file}",
    Place.UNCOLLECTED: "is in payment file {file}, which the bank's client has not collected",
    Place.TAKEN: "is in payment file {file}, which {taken_by} took; no statement shows yet that it was paid",
    Place.MAYBE_AT_BANK: "may have reached the bank, which has not confirmed it",
    Place.HELD_AT_BANK: "is held at the bank ({code})",
    Place.AT_BANK: "is at the bank, which has not reported a final status",
    Place.NOT_DEBITED: (
        "is in payment file {file}, of which the bank has debited only other payments: check in the online"
        " banking whether the signer left it out"
    ),
    Place.OTHER_ACCOUNT: "was debited, but the debit names another account than payment file {file}",
}
STOPS: Final[Mapping[GateReason | None, str]] = {
    None: "another payment of its file is stopped",
    GateReason.DATA_LOSS: "the database may have lost data",
    GateReason.NOT_VERIFIED: "the seller is not verified",
    GateReason.NAME_CHECK: "its account is being compared with the seller's newly verified name",
    GateReason.CHARGEBACK_CHECK: "a chargeback of its order is being booked",
    GateReason.BALANCE_CHECK: "the shop's platform balance is being checked after a loss",
    GateReason.UNDER_REVIEW: "it needs review, after a password reset or change, or a rejection",
    GateReason.CORRECTION_PROPOSED: "a correction of the refund is proposed",
    GateReason.FROZEN: "the seller is frozen",
    GateReason.PAUSED: "payouts are paused",
    GateReason.CANCELLED: "operators rejected it",
    GateReason.CORRECTED: "operators corrected the refund",
    GateReason.NAME_MISMATCH: "its account is not in the seller's verified name",
    GateReason.DESTINATION_REMOVED: "its account was removed",
    GateReason.DEBT: "the seller has a debt",
    GateReason.CHARGED_BACK: "the payment that it returns was reversed",
}
# What a stop means for a transfer that it has not caught.
_LATE_STOPS: Final[Mapping[Place, str]] = {
    Place.TAKEN: "Do not sign that file, because {stop}; if it is signed, ask the bank to recall the payment",
    Place.MAYBE_AT_BANK: "It is not sent again, because {stop}",
    **dict.fromkeys(
        (Place.UNCOLLECTED, Place.HELD_AT_BANK, Place.AT_BANK, Place.NOT_DEBITED),
        "It had left before the stop ({stop})",
    ),
}


def explain_place(whereabouts: Whereabouts) -> str:
    """Return where a transfer is, and what a stop means for it; without the final full stop."""
    place = whereabouts.place
    sentences = [PLACES[place]]
    if place is Place.CANCELLING and whereabouts.file:
        sentences.append("That ends once two operators discard payment file {file}")
    if whereabouts.stop is not None and place in _LATE_STOPS:
        sentences.append(_LATE_STOPS[place])
    return ". ".join(sentences).format(
        stop=STOPS[whereabouts.stop],
        file=whereabouts.file,
        taken_by=whereabouts.taken_by,
        code=explain(whereabouts.code) or "no reason was given",
    )
