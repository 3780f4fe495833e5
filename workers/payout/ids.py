"""Deterministic ids for a withdrawal's payout and events, so that a retry produces the same ids."""

from uuid import UUID

from ledger.ids import ShopId, derive_id, key_id
from schemas.reasons import Reason

_PENDING_REASONS = (Reason.OVER_LIMIT, Reason.UNDER_REVIEW, Reason.COOLING_OFF)


def withdrawal_answer_id(shop_id: ShopId, withdrawal_id: str) -> UUID:
    """Return the id of the one event that finally answers a withdrawal: accepted or rejected."""
    return key_id("withdrawal_answer", shop_id, withdrawal_id)


def other_event_ids(answer_id: UUID) -> list[UUID]:
    """Return the ids of the events that may have been published besides the final answer."""
    pending = [pending_event_id(answer_id, reason) for reason in _PENDING_REASONS]
    return [*pending, adoption_event_id(answer_id)]


def adoption_event_id(answer_id: UUID) -> UUID:
    """Return the event id for a withdrawal that was rejected here but paid by the bank."""
    return derive_id("withdrawal_adopted", answer_id)


def pending_event_id(answer_id: UUID, reason: Reason) -> UUID:
    return derive_id(f"withdrawal_pending:{reason}", answer_id)


def payout_id_of(shop_id: ShopId, withdrawal_id: str) -> UUID:
    """
    Derive the payout id from the withdrawal's business key.

    If a withdrawal is lost in a restore and its event is re-published, the bank receives the same id and does
    not pay twice.
    """
    return key_id("payout", shop_id, withdrawal_id)


def imported_withdrawal_id(payout_id: UUID) -> str:
    """
    Name a withdrawal that operators import by its transfer's id, because nobody knows its own.

    Its payout id is the lost one, so `payout_id_of` does not apply to this name.
    """
    return f"imported-{payout_id.hex}"


def end_to_end_id_of(payout_id: UUID) -> str:
    """Return the transfer's id at the bank: 32 characters, where ISO 20022 allows 35."""
    return payout_id.hex
