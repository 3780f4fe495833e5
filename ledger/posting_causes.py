"""
What each kind of posting is for: the row that its `cause_id` leads to, and its part in sellers' totals.

`accounting.journal.causes` follows the first to an order, refund, transfer or bank entry. The SQL functions
behind sellers' totals are rendered from both, so a change here may need `make migration`.
"""

from collections.abc import Mapping
from enum import StrEnum, auto
from typing import Final, NamedTuple

from ledger.postings import PostingKind


class CauseKind(StrEnum):
    """What a `cause_id` identifies: the row with that key, or the one from whose key it is derived."""

    ORDER = auto()  # a row of `payments`
    HOLD = auto()
    DEDUCTION = auto()  # a row of `taken_parts`: money that was taken from a hold or from an unsent refund
    CLAWBACK = auto()  # a row of `claims`
    REFUND_PART = auto()  # one hold's part of a refund, in one attempt or in one of its transfers
    CARD_MOVEMENT = auto()
    CARD_ADJUSTMENT = auto()
    SETTLEMENT_LINE = auto()  # one booking of a line or of its fee; or the settlement, if its shop pays it
    BANK_ENTRY = auto()  # a credit or debit, or its new booking after an undone match or on another account
    CREDIT_RETURN = auto()  # the transfer that sends a credit back
    PAYOUT = auto()  # a seller's withdrawal or a shop's payout
    PAYOUT_DIFFERENCE = auto()  # the booking of a payout that came back in part
    SELLER_CREDIT = auto()


class InTotals(StrEnum):
    """How sellers' totals use a posting."""

    UNUSED = auto()
    # Its hold may have ended or been corrected, so the hold's totals are worked out for that moment.
    HOLD_CHANGE = auto()
    # The figures come from its cause's row, which also has the commission that was returned or charged.
    FROM_CAUSE = auto()
    CREDIT = auto()
    CARRY_OVER = auto()


class Purpose(NamedTuple):
    causes: tuple[CauseKind, ...]
    in_totals: InTotals


_K = PostingKind
_C = CauseKind
_T = InTotals
PURPOSE_OF: Final[Mapping[PostingKind, Purpose]] = {
    _K.PAYMENT_RECEIVED: Purpose((_C.ORDER,), _T.UNUSED),
    _K.PAYMENT_FUNDED: Purpose((_C.BANK_ENTRY,), _T.UNUSED),
    _K.PAYMENT_UNFUNDED: Purpose((_C.BANK_ENTRY,), _T.UNUSED),
    _K.SHORTAGE_BORNE: Purpose((_C.BANK_ENTRY,), _T.UNUSED),
    _K.SHORTAGE_RETURNED: Purpose((_C.BANK_ENTRY,), _T.UNUSED),
    _K.SHORTAGE_REFUNDED: Purpose((_C.REFUND_PART,), _T.HOLD_CHANGE),
    _K.SHORTAGE_REPAID: Purpose((_C.REFUND_PART,), _T.HOLD_CHANGE),
    _K.CREDIT_SUSPENDED: Purpose((_C.BANK_ENTRY,), _T.UNUSED),
    _K.CREDIT_CLAIMED: Purpose((_C.BANK_ENTRY,), _T.UNUSED),
    _K.CREDIT_TAKEN_BACK: Purpose((_C.BANK_ENTRY,), _T.UNUSED),
    _K.DEBIT_EXPLAINED: Purpose((_C.BANK_ENTRY,), _T.UNUSED),
    _K.CREDIT_SENT_BACK: Purpose((_C.CREDIT_RETURN,), _T.UNUSED),
    _K.CREDIT_CAME_AGAIN: Purpose((_C.CREDIT_RETURN,), _T.UNUSED),
    _K.RETURN_COST_BORNE: Purpose((_C.CREDIT_RETURN,), _T.UNUSED),
    _K.CASH_LEFT: Purpose((_C.BANK_ENTRY,), _T.UNUSED),
    _K.CASH_ARRIVED: Purpose((_C.BANK_ENTRY,), _T.UNUSED),
    _K.COST_BOOKED: Purpose((_C.BANK_ENTRY,), _T.UNUSED),
    _K.INCOME_BOOKED: Purpose((_C.BANK_ENTRY,), _T.UNUSED),
    _K.OWN_MONEY_IN: Purpose((_C.BANK_ENTRY,), _T.UNUSED),
    _K.OWN_MONEY_OUT: Purpose((_C.BANK_ENTRY,), _T.UNUSED),
    _K.SETTLEMENT_RECEIVED: Purpose((_C.BANK_ENTRY,), _T.UNUSED),
    _K.SETTLEMENT_DEBITED: Purpose((_C.BANK_ENTRY,), _T.UNUSED),
    _K.CARD_FUNDED: Purpose((_C.CARD_MOVEMENT,), _T.UNUSED),
    _K.CARD_UNFUNDED: Purpose((_C.CARD_MOVEMENT,), _T.UNUSED),
    _K.CARD_REFUND_SETTLED: Purpose((_C.CARD_ADJUSTMENT, _C.REFUND_PART), _T.HOLD_CHANGE),
    _K.CARD_REFUND_REOPENED: Purpose((_C.CARD_ADJUSTMENT,), _T.HOLD_CHANGE),
    _K.CARD_REFUND_OFFSET: Purpose((_C.CARD_ADJUSTMENT,), _T.UNUSED),
    _K.CARD_REFUND_CANCELLED: Purpose((_C.CARD_ADJUSTMENT,), _T.UNUSED),
    _K.CARD_SURPLUS_RECEIVED: Purpose((_C.CARD_ADJUSTMENT,), _T.UNUSED),
    _K.CARD_SURPLUS_RETURNED: Purpose((_C.CARD_ADJUSTMENT,), _T.UNUSED),
    _K.CARD_EXCESS_BORNE: Purpose((_C.CARD_ADJUSTMENT,), _T.UNUSED),
    _K.CARD_EXCESS_RETURNED: Purpose((_C.CARD_ADJUSTMENT,), _T.UNUSED),
    _K.CARD_REFUND_REIMBURSED: Purpose((_C.REFUND_PART,), _T.HOLD_CHANGE),
    _K.PROVIDER_FEE: Purpose((_C.SETTLEMENT_LINE,), _T.UNUSED),
    _K.PROVIDER_FEE_RETURNED: Purpose((_C.SETTLEMENT_LINE,), _T.UNUSED),
    _K.RESERVE_WITHHELD: Purpose((_C.SETTLEMENT_LINE,), _T.UNUSED),
    _K.RESERVE_RELEASED: Purpose((_C.SETTLEMENT_LINE,), _T.UNUSED),
    _K.LINE_SUSPENDED: Purpose((_C.SETTLEMENT_LINE,), _T.UNUSED),
    _K.LINE_CLAIMED: Purpose((_C.SETTLEMENT_LINE,), _T.UNUSED),
    _K.DEPOSIT_RECEIVED: Purpose((_C.BANK_ENTRY,), _T.UNUSED),
    _K.DEPOSIT_RETURNED: Purpose((_C.BANK_ENTRY,), _T.UNUSED),
    _K.HELD: Purpose((_C.HOLD,), _T.UNUSED),
    _K.RELEASED: Purpose((_C.HOLD,), _T.HOLD_CHANGE),
    _K.FEE_TAKEN: Purpose((_C.HOLD,), _T.HOLD_CHANGE),
    _K.HOLD_CANCELLED: Purpose((_C.HOLD,), _T.UNUSED),
    _K.HELD_TAKEN_BACK: Purpose((_C.DEDUCTION,), _T.HOLD_CHANGE),
    _K.HELD_RESTORED: Purpose((_C.DEDUCTION,), _T.HOLD_CHANGE),
    _K.PART_RELEASED: Purpose((_C.DEDUCTION,), _T.FROM_CAUSE),
    _K.PART_FEE_TAKEN: Purpose((_C.DEDUCTION,), _T.FROM_CAUSE),
    _K.PAYOUT_RESERVED: Purpose((_C.PAYOUT,), _T.UNUSED),
    _K.PAYOUT_CANCELLED: Purpose((_C.PAYOUT,), _T.UNUSED),
    _K.PAYOUT_SETTLED: Purpose((_C.PAYOUT,), _T.UNUSED),
    _K.PAYOUT_FAILED: Purpose((_C.PAYOUT,), _T.UNUSED),
    _K.PAYOUT_RETURNED: Purpose((_C.PAYOUT,), _T.UNUSED),
    _K.PAYOUT_ADVANCED: Purpose((_C.PAYOUT,), _T.UNUSED),
    _K.PAYOUT_PAID_LATE: Purpose((_C.PAYOUT,), _T.UNUSED),
    _K.PAYOUT_OWED_LATE: Purpose((_C.PAYOUT,), _T.UNUSED),
    _K.DIFFERENCE_RETURNED: Purpose((_C.PAYOUT_DIFFERENCE,), _T.UNUSED),
    _K.DIFFERENCE_BORNE: Purpose((_C.PAYOUT_DIFFERENCE,), _T.UNUSED),
    _K.DIFFERENCE_COST: Purpose((_C.PAYOUT_DIFFERENCE,), _T.UNUSED),
    _K.DEBT_REPAID: Purpose((_C.PAYOUT,), _T.UNUSED),
    _K.REPAYMENT_RECEIVED: Purpose((_C.BANK_ENTRY,), _T.UNUSED),
    _K.REPAYMENT_REVERSED: Purpose((_C.BANK_ENTRY,), _T.UNUSED),
    _K.REPAYMENT_NETTED: Purpose((_C.BANK_ENTRY,), _T.UNUSED),
    _K.REFUND_RESERVED: Purpose((_C.REFUND_PART,), _T.HOLD_CHANGE),
    _K.REFUND_RECOVERED: Purpose((_C.REFUND_PART,), _T.UNUSED),
    _K.REFUND_CANCELLED: Purpose((_C.REFUND_PART,), _T.UNUSED),
    _K.REFUND_SETTLED: Purpose((_C.REFUND_PART,), _T.HOLD_CHANGE),
    _K.REFUND_RETURNED: Purpose((_C.REFUND_PART,), _T.UNUSED),
    _K.REFUND_TAKEN_BACK: Purpose((_C.DEDUCTION,), _T.HOLD_CHANGE),
    _K.REFUND_RESTORED: Purpose((_C.DEDUCTION,), _T.UNUSED),
    _K.CLAIM_TAKEN: Purpose((_C.CLAWBACK,), _T.FROM_CAUSE),
    _K.CLAIM_OWED: Purpose((_C.CLAWBACK,), _T.FROM_CAUSE),
    _K.CLAIM_PAID: Purpose((_C.HOLD, _C.DEDUCTION, _C.PAYOUT_DIFFERENCE), _T.UNUSED),
    _K.FEE_RETURNED: Purpose((_C.CLAWBACK,), _T.FROM_CAUSE),
    _K.CLAIM_RETURNED: Purpose((_C.CLAWBACK,), _T.FROM_CAUSE),
    _K.CLAIM_WAIVED: Purpose((_C.CLAWBACK,), _T.FROM_CAUSE),
    _K.FEE_RESTORED: Purpose((_C.CLAWBACK,), _T.FROM_CAUSE),
    _K.SELLER_CREDITED: Purpose((_C.SELLER_CREDIT,), _T.CREDIT),
    _K.SELLER_CREDITED_RECOVERED: Purpose((_C.SELLER_CREDIT,), _T.CREDIT),
    _K.SELLER_CREDIT_NETTED: Purpose((_C.SELLER_CREDIT,), _T.UNUSED),
    _K.CARRY_OVER_RECEIVED: Purpose((_C.BANK_ENTRY,), _T.UNUSED),
    _K.CARRIED_OVER: Purpose((_C.SELLER_CREDIT,), _T.CARRY_OVER),
    _K.FEES_PAYOUT_RESERVED: Purpose((_C.PAYOUT,), _T.UNUSED),
    _K.FEES_PAYOUT_FAILED: Purpose((_C.PAYOUT,), _T.UNUSED),
    _K.FEES_PAYOUT_RETURNED: Purpose((_C.PAYOUT,), _T.UNUSED),
    _K.RECOVERED_PAYOUT_RESERVED: Purpose((_C.PAYOUT,), _T.UNUSED),
    _K.RECOVERED_PAYOUT_FAILED: Purpose((_C.PAYOUT,), _T.UNUSED),
    _K.RECOVERED_PAYOUT_RETURNED: Purpose((_C.PAYOUT,), _T.UNUSED),
    _K.SHOP_PAYOUT_SETTLED: Purpose((_C.PAYOUT,), _T.UNUSED),
    _K.FEES_PAYOUT_PAID_LATE: Purpose((_C.PAYOUT,), _T.UNUSED),
    _K.RECOVERED_PAYOUT_PAID_LATE: Purpose((_C.PAYOUT,), _T.UNUSED),
}


def find_kinds(in_totals: InTotals, *causes: CauseKind) -> list[PostingKind]:
    """Return the kinds with this part in sellers' totals; with `causes`, those that can have one of them."""
    return [
        kind
        for kind, purpose in PURPOSE_OF.items()
        if purpose.in_totals is in_totals and (not causes or set(causes) & set(purpose.causes))
    ]
