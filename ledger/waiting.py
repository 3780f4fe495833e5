"""
Pure rules that give the reason why money is waiting, as one of the public API's `why` codes.

`holdfast trace` and the answers to shops' queries use the same rules; `workers.query.records.status` reads
the facts.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum

from ledger.states import OPEN_STATES, HoldState, TransferState, WithdrawalState

_OPEN = frozenset({HoldState.HELD, HoldState.FROZEN})


class OrderState(StrEnum):
    """An order's overall state."""

    RECEIVED = "received"
    HELD = "held"
    PARTLY_RELEASED = "partly_released"
    RELEASED = "released"
    REFUNDED = "refunded"
    REJECTED = "rejected"
    CANCELLED = "cancelled"


class Why(StrEnum):
    """What an order or hold is waiting for. If several reasons apply, the first listed is reported."""

    NO_CREDIT = "no_credit"
    OTHER_AMOUNT = "other_amount"
    PROVIDER_FEE = "provider_fee"
    PROVIDER_DEDUCTION = "provider_deduction"
    CHARGED_BACK = "charged_back"
    BANK_DEBIT = "bank_debit"
    DISPUTED = "disputed"
    DELIVERY = "delivery"
    EXPOSURE = "exposure"
    SELLER_FROZEN = "seller_frozen"
    PEOPLE = "people"
    # Last: time is reported only if nothing else is missing.
    PERIOD = "period"


@dataclass(frozen=True, slots=True)
class Backing:
    """Whether an order is sufficiently funded for a release."""

    is_backed: bool
    is_charged_back: bool = False
    # An unresolved bank debit may concern the order.
    awaits_debit: bool = False
    # A credit or a provider's line with the order's reference is in review: its amount differs, or it was not
    # matched.
    has_other_amount: bool = False
    has_unmatched: bool = False
    # Its provider has paid, but the shop's platform balance does not cover what the provider kept.
    awaits_cover: bool = False
    # What is not covered is a reserve or a deduction without an order, and not a fee.
    is_cover_for_deduction: bool = False


@dataclass(frozen=True, slots=True)
class HoldFacts:
    """The facts about one hold that, with its order's funding, determine why its money is waiting."""

    state: HoldState
    is_due: bool
    # Due for so long that automatic processing should have released the hold.
    is_overdue: bool = False
    # Its release needs a delivery, and none is reported.
    awaits_delivery: bool = False
    # The shop has reached its exposure limit.
    awaits_room: bool = False
    # The seller is frozen: released money stays in the balance and is not paid out.
    seller_frozen: bool = False
    # A refund is waiting for the order's funding, or has failed and needs manual review.
    refund_waits: bool = False
    refund_needs_people: bool = False


def why_unbacked(backing: Backing) -> Why | None:
    """Return why an order is not funded; None if it is, or if the shop needs no bank credit."""
    if backing.is_backed:
        return None
    if backing.awaits_cover:
        return Why.PROVIDER_DEDUCTION if backing.is_cover_for_deduction else Why.PROVIDER_FEE
    if backing.is_charged_back:
        return Why.CHARGED_BACK
    if backing.awaits_debit:
        return Why.BANK_DEBIT
    if backing.has_other_amount:
        return Why.OTHER_AMOUNT
    return Why.PEOPLE if backing.has_unmatched else Why.NO_CREDIT


def why_hold_waits(backing: Backing, hold: HoldFacts) -> Why | None:
    """Return the reason why a hold's money is waiting, or None."""
    if hold.state is HoldState.CANCELLED:
        return None
    is_open = hold.state in _OPEN
    return first_of(
        [
            why_unbacked(backing) if is_open or hold.refund_waits else None,
            Why.DISPUTED if hold.state is HoldState.FROZEN else None,
            Why.DELIVERY if hold.awaits_delivery and is_open else None,
            Why.EXPOSURE if hold.awaits_room and is_open else None,
            Why.SELLER_FROZEN if hold.seller_frozen and hold.state is not HoldState.REFUNDED else None,
            Why.PEOPLE if hold.refund_needs_people or (is_open and hold.is_overdue) else None,
            Why.PERIOD if is_open and not hold.is_due else None,
        ]
    )


def first_of(reasons: Iterable[Why | None]) -> Why | None:
    """Return the highest-priority reason, or None."""
    given = set(reasons)
    return next((why for why in Why if why in given), None)


def judge_order(holds: Iterable[HoldState], *, is_rejected: bool) -> OrderState:
    """Derive an order's state from its holds."""
    states = set(holds)
    if is_rejected:
        return OrderState.REJECTED
    if not states:
        return OrderState.RECEIVED
    if HoldState.CANCELLED in states:
        return OrderState.CANCELLED
    if states == {HoldState.REFUNDED}:
        return OrderState.REFUNDED
    if HoldState.RELEASED not in states:
        return OrderState.HELD
    return (
        OrderState.RELEASED
        if states <= {HoldState.RELEASED, HoldState.REFUNDED}
        else OrderState.PARTLY_RELEASED
    )


@dataclass(frozen=True, slots=True)
class WithdrawalFacts:
    """A withdrawal, its transfer if any, and what holds that transfer while it is unsent."""

    state: WithdrawalState
    # Why it was rejected, or why it waits.
    reason: str | None
    transfer: TransferState | None
    is_stopped: bool
    is_unverified: bool = False
    is_in_review: bool = False


def judge_withdrawal(facts: WithdrawalFacts) -> str:
    """Return a withdrawal's state to report: the transfer's once it has gone to the bank, else its own."""
    if facts.transfer in {None, TransferState.READY, TransferState.SENDING}:
        return facts.state.value
    return str(facts.transfer)


def why_withdrawal_waits(facts: WithdrawalFacts) -> str | None:
    """Return the reason why a withdrawal is waiting or was rejected, or None."""
    if facts.state is not WithdrawalState.ACCEPTED:
        return facts.reason
    if facts.is_unverified:
        return "not_verified"
    if facts.is_in_review:
        return "payout_review"
    if facts.is_stopped:
        return "paused"
    return "bank" if facts.transfer in OPEN_STATES else None
