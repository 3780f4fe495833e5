"""
The ids of outbound events that are derived from their cause.

A handler derives the id with which it emits an event, and `trace` derives the same ids to find those events.
The labels are stored in every id, so they never change.
"""

from collections.abc import Iterable
from enum import StrEnum
from itertools import product
from uuid import UUID

from ledger.ids import attempt_suffix, derive_id, key_id


class EventKind(StrEnum):
    """An event that occurs at most once for its cause; its id is `derive_id(kind, cause_id)`."""

    # Of a bank entry or a provider's line.
    ORDER_FUNDED = "order_funded"
    ORDER_UNFUNDED = "order_unfunded"
    ORDER_PAYMENT_DIFFERS = "order_payment_differs"
    REFUND_SETTLED = "refund_settled"
    REFUND_FAILED = "refund_failed"
    # Of a hold, or of a chargeback's part of one.
    HOLD_RELEASED = "hold_released"
    HOLD_REDUCED = "hold_reduced"
    HOLD_RESTORED = "hold_restored"
    # Of whatever changes a seller's balance or debt.
    SELLER_CREDITED = "seller_credited"
    SELLER_DEBITED = "seller_debited"
    SELLER_DEBIT_REVERSED = "seller_debit_reversed"
    SELLER_DEBT_PAID = "seller_debt_paid"
    # Of a payout.
    PAYOUT_SUBMITTED = "payout.submitted"
    PAYOUT_SETTLED = "payout.settled"
    PAYOUT_FAILED = "payout.failed"
    PAYOUT_RETURNED = "payout.returned"


class DisputeEvent(StrEnum):
    """What a dispute or a refund does to each of its holds."""

    FROZEN = "hold_frozen"
    UNFROZEN = "hold_unfrozen"
    REFUNDED = "hold_refunded"


class RefundOutcome(StrEnum):
    """How one attempt to pay a refund ends."""

    SETTLED = "refund.settled:settled"
    FAILED = "refund.failed:failed"
    RETURNED = "refund.failed:returned"
    PAID_AGAIN = "refund.failed:paid_again"


def possible_event_ids(cause_ids: Iterable[UUID]) -> list[UUID]:
    """Return the id of every kind of event for each cause, whether or not it was emitted."""
    return [derive_id(kind, cause_id) for cause_id, kind in product(cause_ids, EventKind)]


def dispute_event_id(event: DisputeEvent, key: UUID, hold_id: UUID) -> UUID:
    """Derive the id of an event about one hold of the dispute or refund with this key."""
    return derive_id(f"{event}:{hold_id}", key)


def refund_outcome_id(outcome: RefundOutcome, refund_key: UUID, attempt: int) -> UUID:
    return derive_id(f"{outcome}{attempt_suffix(attempt)}", refund_key)


def refund_corrected_id(refund_key: UUID, attempt: int, cancelled_minor: int) -> UUID:
    """Include all that corrections have returned: an attempt that was never submitted can have several."""
    return derive_id(f"refund.failed:corrected:{attempt}:{cancelled_minor}", refund_key)


def surplus_changed_id(cause_id: UUID, before_minor: int, after_minor: int) -> UUID:
    """Include the amounts: a replay may group the provider's lines differently, and report another change."""
    return derive_id(f"order_surplus_changed:{before_minor}:{after_minor}", cause_id)


def loss_unassigned_id(payment_id: UUID, number: int, amount_minor: int) -> UUID:
    """Include the amount: a replay may book an order's events in another sequence, and report other ones."""
    return derive_id(f"loss_unassigned:{number}:{amount_minor}", payment_id)


def debt_incurred_id(posting_id: UUID) -> UUID:
    return derive_id("seller_debt_incurred", posting_id)


def dispute_answer_id(type_: str, shop_id: str, subject_id: str) -> UUID:
    """Compute the id of the answer to an event about the shop's dispute or refund `subject_id`."""
    return key_id(f"answer:{type_}", shop_id, subject_id)
