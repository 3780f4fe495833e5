"""
Movements on a seller's statement: changes to the net balance (withdrawable minus owed).

They restate postings in the seller's terms, such as "order released" and "debt repaid".
"""

from collections.abc import Iterable
from enum import StrEnum
from typing import Final

from ledger.accounts import AccountKind
from ledger.postings import ACCOUNTS_OF, PostingKind


class MovementKind(StrEnum):
    RELEASED = "released"
    WITHDRAWN = "withdrawn"
    WITHDRAWAL_FAILED = "withdrawal_failed"
    WITHDRAWAL_RETURNED = "withdrawal_returned"
    WITHDRAWAL_CANCELLED = "withdrawal_cancelled"
    CLAIMED = "claimed"
    CLAIM_REVERSED = "claim_reversed"
    DEBT_PAID = "debt_paid"
    ADOPTED = "adopted"
    CREDITED = "credited"
    CARRIED_OVER = "carried_over"
    # These leave the balance unchanged: a sale ended in escrow, or its figures were corrected.
    REFUNDED = "refunded"
    CHARGED_BACK = "charged_back"
    CORRECTED = "corrected"


# These accounts sum to a seller's net balance: withdrawable minus owed.
OWN_ACCOUNTS: Final = frozenset({AccountKind.AVAILABLE, AccountKind.RECEIVABLE})

_MOVEMENTS: Final = {
    PostingKind.RELEASED: MovementKind.RELEASED,
    # Money that the bank reversed and credited again after the release.
    PostingKind.PART_RELEASED: MovementKind.RELEASED,
    PostingKind.PAYOUT_RESERVED: MovementKind.WITHDRAWN,
    PostingKind.PAYOUT_PAID_LATE: MovementKind.WITHDRAWN,
    PostingKind.PAYOUT_CANCELLED: MovementKind.WITHDRAWAL_CANCELLED,
    PostingKind.PAYOUT_FAILED: MovementKind.WITHDRAWAL_FAILED,
    PostingKind.PAYOUT_RETURNED: MovementKind.WITHDRAWAL_RETURNED,
    PostingKind.DIFFERENCE_RETURNED: MovementKind.WITHDRAWAL_RETURNED,
    PostingKind.CLAIM_TAKEN: MovementKind.CLAIMED,
    PostingKind.CLAIM_OWED: MovementKind.CLAIMED,
    PostingKind.CLAIM_RETURNED: MovementKind.CLAIM_REVERSED,
    PostingKind.CLAIM_WAIVED: MovementKind.CLAIM_REVERSED,
    PostingKind.REPAYMENT_RECEIVED: MovementKind.DEBT_PAID,
    PostingKind.REPAYMENT_REVERSED: MovementKind.CLAIMED,
    PostingKind.SELLER_CREDITED: MovementKind.CREDITED,
    PostingKind.SELLER_CREDITED_RECOVERED: MovementKind.CREDITED,
    PostingKind.CARRIED_OVER: MovementKind.CARRIED_OVER,
}
# Repaid from money that arrived with the same cause and time.
_PAY_DEBTS: Final = frozenset(
    {
        PostingKind.CLAIM_PAID,
        PostingKind.DEBT_REPAID,
        PostingKind.REPAYMENT_NETTED,
        PostingKind.SELLER_CREDIT_NETTED,
    }
)


def effect_of(kind: PostingKind, amount_minor: int) -> int:
    """Return a posting's effect on the seller's net balance."""
    debit, credit = ACCOUNTS_OF[kind]
    return amount_minor * ((credit in OWN_ACCOUNTS) - (debit in OWN_ACCOUNTS))


def find_movements(
    postings: Iterable[tuple[PostingKind, int]], *, is_adopted: bool = False
) -> list[tuple[MovementKind, int]]:
    """
    Convert postings with the same cause and time into the seller's movements, in signed minor units.

    A debt repayment is a separate movement and is subtracted from the movement that funded it, so the total
    equals the postings' effect. `is_adopted` marks a payout booked by a reconciliation import.
    """
    found: dict[MovementKind, int] = {}
    debt_paid = 0
    for kind, amount_minor in postings:
        if kind in _PAY_DEBTS:
            debt_paid += amount_minor
            continue
        effect = effect_of(kind, amount_minor)
        if not effect:
            # An advance, which immediately becomes a debt.
            continue
        movement = _MOVEMENTS[kind]
        if is_adopted and kind is PostingKind.PAYOUT_RESERVED:
            movement = MovementKind.ADOPTED
        found[movement] = found.get(movement, 0) + effect
    if debt_paid:
        brought_by = next((movement for movement, effect in found.items() if effect > 0), None)
        if brought_by is not None:
            found[brought_by] -= debt_paid
        found[MovementKind.DEBT_PAID] = debt_paid if brought_by is not None else 0
    return [(movement, effect) for movement, effect in found.items() if effect]
