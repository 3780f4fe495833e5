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


PURPOSE_OF: Final[Mapping[PostingKind, Purpose]] = {
    PostingKind.PAYMENT_RECEIVED: Purpose((CauseKind.ORDER,), InTotals.UNUSED),
    PostingKind.PAYMENT_FUNDED: Purpose((CauseKind.BANK_ENTRY,), InTotals.UNUSED),
    PostingKind.PAYMENT_UNFUNDED: Purpose((CauseKind.BANK_ENTRY,), InTotals.UNUSED),
    PostingKind.SHORTAGE_BORNE: Purpose((CauseKind.BANK_ENTRY,), InTotals.UNUSED),
    PostingKind.SHORTAGE_RETURNED: Purpose((CauseKind.BANK_ENTRY,), InTotals.UNUSED),
    PostingKind.SHORTAGE_REFUNDED: Purpose((CauseKind.REFUND_PART,), InTotals.HOLD_CHANGE),
    PostingKind.SHORTAGE_REPAID: Purpose((CauseKind.REFUND_PART,), InTotals.HOLD_CHANGE),
    PostingKind.CREDIT_SUSPENDED: Purpose((CauseKind.BANK_ENTRY,), InTotals.UNUSED),
    PostingKind.CREDIT_CLAIMED: Purpose((CauseKind.BANK_ENTRY,), InTotals.UNUSED),
    PostingKind.CREDIT_TAKEN_BACK: Purpose((CauseKind.BANK_ENTRY,), InTotals.UNUSED),
    PostingKind.DEBIT_EXPLAINED: Purpose((CauseKind.BANK_ENTRY,), InTotals.UNUSED),
    PostingKind.CREDIT_SENT_BACK: Purpose((CauseKind.CREDIT_RETURN,), InTotals.UNUSED),
    PostingKind.CREDIT_CAME_AGAIN: Purpose((CauseKind.CREDIT_RETURN,), InTotals.UNUSED),
    PostingKind.RETURN_COST_BORNE: Purpose((CauseKind.CREDIT_RETURN,), InTotals.UNUSED),
    PostingKind.CASH_LEFT: Purpose((CauseKind.BANK_ENTRY,), InTotals.UNUSED),
    PostingKind.CASH_ARRIVED: Purpose((CauseKind.BANK_ENTRY,), InTotals.UNUSED),
    PostingKind.COST_BOOKED: Purpose((CauseKind.BANK_ENTRY,), InTotals.UNUSED),
    PostingKind.COST_REVERSED: Purpose((CauseKind.BANK_ENTRY,), InTotals.UNUSED),
    PostingKind.INCOME_BOOKED: Purpose((CauseKind.BANK_ENTRY,), InTotals.UNUSED),
    PostingKind.OWN_MONEY_IN: Purpose((CauseKind.BANK_ENTRY,), InTotals.UNUSED),
    PostingKind.OWN_MONEY_OUT: Purpose((CauseKind.BANK_ENTRY,), InTotals.UNUSED),
    PostingKind.SETTLEMENT_RECEIVED: Purpose((CauseKind.BANK_ENTRY,), InTotals.UNUSED),
    PostingKind.SETTLEMENT_DEBITED: Purpose((CauseKind.BANK_ENTRY,), InTotals.UNUSED),
    PostingKind.CARD_FUNDED: Purpose((CauseKind.CARD_MOVEMENT,), InTotals.UNUSED),
    PostingKind.CARD_UNFUNDED: Purpose((CauseKind.CARD_MOVEMENT,), InTotals.UNUSED),
    PostingKind.CARD_REFUND_SETTLED: Purpose(
        (CauseKind.CARD_ADJUSTMENT, CauseKind.REFUND_PART), InTotals.HOLD_CHANGE
    ),
    PostingKind.CARD_REFUND_REOPENED: Purpose((CauseKind.CARD_ADJUSTMENT,), InTotals.HOLD_CHANGE),
    PostingKind.CARD_REFUND_OFFSET: Purpose((CauseKind.CARD_ADJUSTMENT,), InTotals.UNUSED),
    PostingKind.CARD_REFUND_CANCELLED: Purpose((CauseKind.CARD_ADJUSTMENT,), InTotals.UNUSED),
    PostingKind.CARD_SURPLUS_RECEIVED: Purpose((CauseKind.CARD_ADJUSTMENT,), InTotals.UNUSED),
    PostingKind.CARD_SURPLUS_RETURNED: Purpose((CauseKind.CARD_ADJUSTMENT,), InTotals.UNUSED),
    PostingKind.CARD_EXCESS_BORNE: Purpose((CauseKind.CARD_ADJUSTMENT,), InTotals.UNUSED),
    PostingKind.CARD_EXCESS_RETURNED: Purpose((CauseKind.CARD_ADJUSTMENT,), InTotals.UNUSED),
    PostingKind.CARD_REFUND_REIMBURSED: Purpose((CauseKind.REFUND_PART,), InTotals.HOLD_CHANGE),
    PostingKind.PROVIDER_FEE: Purpose((CauseKind.SETTLEMENT_LINE,), InTotals.UNUSED),
    PostingKind.PROVIDER_FEE_RETURNED: Purpose((CauseKind.SETTLEMENT_LINE,), InTotals.UNUSED),
    PostingKind.RESERVE_WITHHELD: Purpose((CauseKind.SETTLEMENT_LINE,), InTotals.UNUSED),
    PostingKind.RESERVE_RELEASED: Purpose((CauseKind.SETTLEMENT_LINE,), InTotals.UNUSED),
    PostingKind.LINE_SUSPENDED: Purpose((CauseKind.SETTLEMENT_LINE,), InTotals.UNUSED),
    PostingKind.LINE_CLAIMED: Purpose((CauseKind.SETTLEMENT_LINE,), InTotals.UNUSED),
    PostingKind.DEPOSIT_RECEIVED: Purpose((CauseKind.BANK_ENTRY,), InTotals.UNUSED),
    PostingKind.DEPOSIT_RETURNED: Purpose((CauseKind.BANK_ENTRY,), InTotals.UNUSED),
    PostingKind.HELD: Purpose((CauseKind.HOLD,), InTotals.UNUSED),
    PostingKind.RELEASED: Purpose((CauseKind.HOLD,), InTotals.HOLD_CHANGE),
    PostingKind.FEE_TAKEN: Purpose((CauseKind.HOLD,), InTotals.HOLD_CHANGE),
    PostingKind.HOLD_CANCELLED: Purpose((CauseKind.HOLD,), InTotals.UNUSED),
    PostingKind.HELD_TAKEN_BACK: Purpose((CauseKind.DEDUCTION,), InTotals.HOLD_CHANGE),
    PostingKind.HELD_RESTORED: Purpose((CauseKind.DEDUCTION,), InTotals.HOLD_CHANGE),
    PostingKind.PART_RELEASED: Purpose((CauseKind.DEDUCTION,), InTotals.FROM_CAUSE),
    PostingKind.PART_FEE_TAKEN: Purpose((CauseKind.DEDUCTION,), InTotals.FROM_CAUSE),
    PostingKind.PAYOUT_RESERVED: Purpose((CauseKind.PAYOUT,), InTotals.UNUSED),
    PostingKind.PAYOUT_CANCELLED: Purpose((CauseKind.PAYOUT,), InTotals.UNUSED),
    PostingKind.PAYOUT_SETTLED: Purpose((CauseKind.PAYOUT,), InTotals.UNUSED),
    PostingKind.PAYOUT_FAILED: Purpose((CauseKind.PAYOUT,), InTotals.UNUSED),
    PostingKind.PAYOUT_RETURNED: Purpose((CauseKind.PAYOUT,), InTotals.UNUSED),
    PostingKind.PAYOUT_ADVANCED: Purpose((CauseKind.PAYOUT,), InTotals.UNUSED),
    PostingKind.PAYOUT_PAID_LATE: Purpose((CauseKind.PAYOUT,), InTotals.UNUSED),
    PostingKind.PAYOUT_OWED_LATE: Purpose((CauseKind.PAYOUT,), InTotals.UNUSED),
    PostingKind.DIFFERENCE_RETURNED: Purpose((CauseKind.PAYOUT_DIFFERENCE,), InTotals.UNUSED),
    PostingKind.DIFFERENCE_BORNE: Purpose((CauseKind.PAYOUT_DIFFERENCE,), InTotals.UNUSED),
    PostingKind.DIFFERENCE_COST: Purpose((CauseKind.PAYOUT_DIFFERENCE,), InTotals.UNUSED),
    PostingKind.DEBT_REPAID: Purpose((CauseKind.PAYOUT,), InTotals.UNUSED),
    PostingKind.REPAYMENT_RECEIVED: Purpose((CauseKind.BANK_ENTRY,), InTotals.UNUSED),
    PostingKind.REPAYMENT_REVERSED: Purpose((CauseKind.BANK_ENTRY,), InTotals.UNUSED),
    PostingKind.REPAYMENT_NETTED: Purpose((CauseKind.BANK_ENTRY,), InTotals.UNUSED),
    PostingKind.REFUND_RESERVED: Purpose((CauseKind.REFUND_PART,), InTotals.HOLD_CHANGE),
    PostingKind.REFUND_RECOVERED: Purpose((CauseKind.REFUND_PART,), InTotals.UNUSED),
    PostingKind.REFUND_CANCELLED: Purpose((CauseKind.REFUND_PART,), InTotals.UNUSED),
    PostingKind.REFUND_CORRECTED: Purpose((CauseKind.CLAWBACK,), InTotals.UNUSED),
    PostingKind.REFUND_SETTLED: Purpose((CauseKind.REFUND_PART,), InTotals.HOLD_CHANGE),
    PostingKind.REFUND_RETURNED: Purpose((CauseKind.REFUND_PART,), InTotals.UNUSED),
    PostingKind.REFUND_TAKEN_BACK: Purpose((CauseKind.DEDUCTION,), InTotals.HOLD_CHANGE),
    PostingKind.REFUND_RESTORED: Purpose((CauseKind.DEDUCTION,), InTotals.UNUSED),
    PostingKind.CLAIM_TAKEN: Purpose((CauseKind.CLAWBACK,), InTotals.FROM_CAUSE),
    PostingKind.CLAIM_OWED: Purpose((CauseKind.CLAWBACK,), InTotals.FROM_CAUSE),
    PostingKind.CLAIM_PAID: Purpose(
        (CauseKind.HOLD, CauseKind.DEDUCTION, CauseKind.PAYOUT_DIFFERENCE), InTotals.UNUSED
    ),
    PostingKind.FEE_RETURNED: Purpose((CauseKind.CLAWBACK,), InTotals.FROM_CAUSE),
    PostingKind.CLAIM_RETURNED: Purpose((CauseKind.CLAWBACK,), InTotals.FROM_CAUSE),
    PostingKind.CLAIM_WAIVED: Purpose((CauseKind.CLAWBACK,), InTotals.FROM_CAUSE),
    PostingKind.FEE_RESTORED: Purpose((CauseKind.CLAWBACK,), InTotals.FROM_CAUSE),
    PostingKind.SELLER_CREDITED: Purpose((CauseKind.SELLER_CREDIT,), InTotals.CREDIT),
    PostingKind.SELLER_CREDITED_RECOVERED: Purpose((CauseKind.SELLER_CREDIT,), InTotals.CREDIT),
    PostingKind.SELLER_CREDIT_NETTED: Purpose((CauseKind.SELLER_CREDIT,), InTotals.UNUSED),
    PostingKind.CARRY_OVER_RECEIVED: Purpose((CauseKind.BANK_ENTRY,), InTotals.UNUSED),
    PostingKind.CARRIED_OVER: Purpose((CauseKind.SELLER_CREDIT,), InTotals.CARRY_OVER),
    PostingKind.FEES_PAYOUT_RESERVED: Purpose((CauseKind.PAYOUT,), InTotals.UNUSED),
    PostingKind.FEES_PAYOUT_FAILED: Purpose((CauseKind.PAYOUT,), InTotals.UNUSED),
    PostingKind.FEES_PAYOUT_RETURNED: Purpose((CauseKind.PAYOUT,), InTotals.UNUSED),
    PostingKind.RECOVERED_PAYOUT_RESERVED: Purpose((CauseKind.PAYOUT,), InTotals.UNUSED),
    PostingKind.RECOVERED_PAYOUT_FAILED: Purpose((CauseKind.PAYOUT,), InTotals.UNUSED),
    PostingKind.RECOVERED_PAYOUT_RETURNED: Purpose((CauseKind.PAYOUT,), InTotals.UNUSED),
    PostingKind.SHOP_PAYOUT_SETTLED: Purpose((CauseKind.PAYOUT,), InTotals.UNUSED),
    PostingKind.FEES_PAYOUT_PAID_LATE: Purpose((CauseKind.PAYOUT,), InTotals.UNUSED),
    PostingKind.RECOVERED_PAYOUT_PAID_LATE: Purpose((CauseKind.PAYOUT,), InTotals.UNUSED),
}


def find_kinds(in_totals: InTotals, *causes: CauseKind) -> list[PostingKind]:
    """Return the kinds with this part in sellers' totals; with `causes`, those that can have one of them."""
    return [
        kind
        for kind, purpose in PURPOSE_OF.items()
        if purpose.in_totals is in_totals and (not causes or set(causes) & set(purpose.causes))
    ]
