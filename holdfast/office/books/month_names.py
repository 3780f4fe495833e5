"""
The keys and names in the month's report. Accountants map the keys and file the reports, so change neither.

Each posting kind needs a name, and a heading for each of the platform's accounts that it moves.
"""

from collections.abc import Mapping
from enum import StrEnum, auto
from typing import Final, NamedTuple

from holdfast.office.books.adjustments import AdjustmentKind
from ledger.accounts import AccountKind
from ledger.postings import PostingKind


class Section(StrEnum):
    """The parts of the report."""

    BALANCE = auto()  # the own balance at the start and at the end
    INCOME = auto()
    COST = auto()
    TRANSFER = auto()  # changes the own balance, but is neither income nor cost
    RECOVERED = auto()  # clawed-back money, which mostly passes on to buyers
    POSTING = auto()  # the journal, summed


class Heading(NamedTuple):
    section: Section
    key: str
    name: str


class Layout(NamedTuple):
    """The headings for the joint balance of some accounts. `changes` has the kinds that each one sums."""

    accounts: tuple[AccountKind, ...]
    opening: Heading
    changes: Mapping[Heading, tuple[str, ...]]
    closing: Heading


_OWN_CHANGES: Final[Mapping[Heading, tuple[str, ...]]] = {
    Heading(Section.INCOME, "commission", "Commission"): (
        PostingKind.FEE_TAKEN,
        PostingKind.PART_FEE_TAKEN,
        PostingKind.FEE_RETURNED,
        PostingKind.FEE_RESTORED,
    ),
    Heading(Section.INCOME, "other_income", "Interest and unclaimed money"): (PostingKind.INCOME_BOOKED,),
    Heading(Section.COST, "provider_fees", "Card providers' fees and other deductions"): (
        PostingKind.PROVIDER_FEE,
        PostingKind.PROVIDER_FEE_RETURNED,
    ),
    Heading(Section.COST, "card_excess", "Card refunds and chargebacks beyond an order's price"): (
        PostingKind.CARD_EXCESS_BORNE,
        PostingKind.CARD_EXCESS_RETURNED,
    ),
    Heading(Section.COST, "shortages", "Buyers' underpayments"): (
        PostingKind.SHORTAGE_BORNE,
        PostingKind.SHORTAGE_RETURNED,
        PostingKind.SHORTAGE_REFUNDED,
        PostingKind.SHORTAGE_REPAID,
    ),
    Heading(Section.COST, "seller_credits", "Credits to sellers"): (PostingKind.SELLER_CREDITED,),
    Heading(Section.COST, "return_charges", "Charges on returned transfers"): (
        PostingKind.DIFFERENCE_BORNE,
        PostingKind.DIFFERENCE_COST,
        PostingKind.RETURN_COST_BORNE,
    ),
    Heading(Section.COST, "bank_charges", "Bank charges and write-offs"): (
        PostingKind.COST_BOOKED,
        PostingKind.COST_REVERSED,
    ),
    Heading(Section.TRANSFER, "deposits", "Deposits"): (
        PostingKind.DEPOSIT_RECEIVED,
        PostingKind.DEPOSIT_RETURNED,
        PostingKind.OWN_MONEY_IN,
    ),
    Heading(Section.TRANSFER, "reimbursements", "Reimbursed for refunds paid outside Holdfast"): (
        PostingKind.CARD_REFUND_REIMBURSED,
    ),
    Heading(Section.TRANSFER, "payouts", "Own payouts"): (
        PostingKind.FEES_PAYOUT_RESERVED,
        PostingKind.FEES_PAYOUT_FAILED,
        PostingKind.FEES_PAYOUT_RETURNED,
        PostingKind.FEES_PAYOUT_PAID_LATE,
        PostingKind.OWN_MONEY_OUT,
    ),
}
OWN: Final = Layout(
    # A shop has only the first. The others are those of the company that runs Holdfast.
    accounts=(AccountKind.FEES, AccountKind.INCOME, AccountKind.COSTS, AccountKind.OWN_MONEY),
    opening=Heading(Section.BALANCE, "opening", "Opening balance"),
    changes=_OWN_CHANGES,
    closing=Heading(Section.BALANCE, "closing", "Closing balance"),
)

_RECOVERED_CHANGES: Final[Mapping[Heading, tuple[str, ...]]] = {
    Heading(Section.RECOVERED, "recovered_clawbacks", "Clawbacks from sellers"): (
        PostingKind.CLAIM_TAKEN,
        PostingKind.CLAIM_OWED,
        PostingKind.CLAIM_RETURNED,
        PostingKind.CLAIM_WAIVED,
    ),
    Heading(Section.RECOVERED, "recovered_commission", "Commission returned with them"): (
        PostingKind.FEE_RETURNED,
        PostingKind.FEE_RESTORED,
    ),
    Heading(Section.RECOVERED, "recovered_refunds", "Refunds after release"): (
        PostingKind.REFUND_RECOVERED,
        PostingKind.REFUND_CORRECTED,
        PostingKind.CARD_REFUND_CANCELLED,
    ),
    Heading(Section.RECOVERED, "recovered_chargebacks", "Chargebacks after release"): (
        AdjustmentKind.CHARGEBACKS,
    ),
    Heading(Section.RECOVERED, "recovered_credits", "Credits to sellers"): (
        PostingKind.SELLER_CREDITED_RECOVERED,
    ),
    Heading(Section.RECOVERED, "recovered_payouts", "Own payouts"): (
        PostingKind.RECOVERED_PAYOUT_RESERVED,
        PostingKind.RECOVERED_PAYOUT_FAILED,
        PostingKind.RECOVERED_PAYOUT_RETURNED,
        PostingKind.RECOVERED_PAYOUT_PAID_LATE,
    ),
}
RECOVERED: Final = Layout(
    accounts=(AccountKind.RECOVERED,),
    opening=Heading(Section.RECOVERED, "recovered_opening", "Opening balance"),
    changes=_RECOVERED_CHANGES,
    closing=Heading(Section.RECOVERED, "recovered_closing", "Closing balance"),
)

# By the journal's `kind`, in the order of the report: that of the money's way.
KIND_NAMES: Final[Mapping[str, str]] = {
    AdjustmentKind.CHARGEBACKS.reversal: "Previous month's chargeback offset reversed",
    AdjustmentKind.BANK_DAY.reversal: "Previous month's bank-day adjustment reversed",
    PostingKind.PAYMENT_RECEIVED: "Orders reported",
    PostingKind.HELD: "Orders held for sellers",
    PostingKind.HOLD_CANCELLED: "Unpaid orders cancelled",
    PostingKind.PAYMENT_FUNDED: "Buyers' transfers received",
    PostingKind.PAYMENT_UNFUNDED: "Buyers' transfers reversed",
    PostingKind.SHORTAGE_BORNE: "Underpayments covered by the shop",
    PostingKind.SHORTAGE_RETURNED: "Covered underpayments reversed",
    PostingKind.SHORTAGE_REFUNDED: "Underpayments deducted from refunds",
    PostingKind.SHORTAGE_REPAID: "Deducted underpayments paid after all",
    PostingKind.SETTLEMENT_RECEIVED: "Card settlements received",
    PostingKind.SETTLEMENT_DEBITED: "Card settlements debited",
    PostingKind.CARD_FUNDED: "Card payments and reversed chargebacks",
    PostingKind.CARD_UNFUNDED: "Chargebacks and card refunds without a request",
    PostingKind.CARD_SURPLUS_RECEIVED: "Card overpayments received",
    PostingKind.CARD_SURPLUS_RETURNED: "Card overpayments refunded",
    PostingKind.CARD_EXCESS_BORNE: "Card deductions beyond an order's price",
    PostingKind.CARD_EXCESS_RETURNED: "Card deductions beyond an order's price reversed",
    PostingKind.PROVIDER_FEE: "Card providers' fees and other deductions",
    PostingKind.PROVIDER_FEE_RETURNED: "Card providers' fees returned",
    PostingKind.RESERVE_WITHHELD: "Reserves withheld by card providers",
    PostingKind.RESERVE_RELEASED: "Reserves released by card providers",
    PostingKind.LINE_SUSPENDED: "Unmatched settlement lines",
    PostingKind.LINE_CLAIMED: "Unmatched settlement lines resolved",
    PostingKind.RELEASED: "Released to sellers",
    PostingKind.FEE_TAKEN: "Commission on releases",
    PostingKind.HELD_TAKEN_BACK: "Chargebacks deducted from holds",
    PostingKind.HELD_RESTORED: "Chargebacks restored to holds",
    PostingKind.PART_RELEASED: "Restored chargebacks released to sellers",
    PostingKind.PART_FEE_TAKEN: "Commission on restored chargebacks",
    PostingKind.REFUND_RESERVED: "Refunds accepted before release",
    PostingKind.REFUND_RECOVERED: "Refunds accepted after release",
    PostingKind.REFUND_SETTLED: "Refunds paid by the bank",
    PostingKind.REFUND_RETURNED: "Refunds returned by the bank",
    PostingKind.REFUND_CORRECTED: "Refunds after release corrected",
    PostingKind.REFUND_CANCELLED: "Refunds of unpaid orders cancelled",
    PostingKind.REFUND_TAKEN_BACK: "Refunds reduced by chargebacks, or cancelled",
    PostingKind.REFUND_RESTORED: "Reduced refunds restored",
    PostingKind.CARD_REFUND_SETTLED: "Refunds paid by card providers",
    PostingKind.CARD_REFUND_REOPENED: "Refunds reversed by card providers",
    PostingKind.CARD_REFUND_OFFSET: "Card refunds offset against chargebacks",
    PostingKind.CARD_REFUND_CANCELLED: "Card refunds after release cancelled",
    PostingKind.CARD_REFUND_REIMBURSED: "Card refunds reimbursed to the shop",
    PostingKind.CLAIM_TAKEN: "Clawbacks from sellers' balances",
    PostingKind.CLAIM_OWED: "Clawbacks owed by sellers",
    PostingKind.FEE_RETURNED: "Commission returned with clawbacks",
    PostingKind.CLAIM_RETURNED: "Reversed clawbacks repaid to sellers",
    PostingKind.CLAIM_WAIVED: "Debts cancelled by reversed clawbacks",
    PostingKind.FEE_RESTORED: "Commission restored with reversed clawbacks",
    PostingKind.CLAIM_PAID: "Debts repaid from releases",
    PostingKind.DEBT_REPAID: "Debts repaid from failed or returned payouts",
    PostingKind.REPAYMENT_RECEIVED: "Debts repaid by sellers' transfers",
    PostingKind.REPAYMENT_REVERSED: "Sellers' repayments reversed",
    PostingKind.REPAYMENT_NETTED: "Reversed repayments taken from sellers' balances",
    PostingKind.SELLER_CREDITED: "Credits to sellers from fees",
    PostingKind.SELLER_CREDITED_RECOVERED: "Credits to sellers from recovered money",
    PostingKind.SELLER_CREDIT_NETTED: "Debts repaid from credits",
    PostingKind.CARRY_OVER_RECEIVED: "Sellers' balances received from the previous system",
    PostingKind.CARRIED_OVER: "Balances carried over to sellers",
    PostingKind.PAYOUT_RESERVED: "Sellers' payouts requested",
    PostingKind.PAYOUT_CANCELLED: "Sellers' payouts cancelled",
    PostingKind.PAYOUT_SETTLED: "Sellers' payouts paid",
    PostingKind.PAYOUT_FAILED: "Sellers' payouts failed",
    PostingKind.PAYOUT_RETURNED: "Sellers' payouts returned",
    PostingKind.PAYOUT_ADVANCED: "Debts from imported payouts",
    PostingKind.PAYOUT_PAID_LATE: "Sellers' payouts paid after being declared failed",
    PostingKind.PAYOUT_OWED_LATE: "Debts from payouts paid after being declared failed",
    PostingKind.DIFFERENCE_RETURNED: "Missing parts of returned payouts credited to sellers",
    PostingKind.DIFFERENCE_BORNE: "Missing parts of returned payouts covered by the shop",
    PostingKind.DIFFERENCE_COST: "Missing parts of returned payouts covered by the company",
    PostingKind.DEPOSIT_RECEIVED: "Shop's deposits",
    PostingKind.DEPOSIT_RETURNED: "Shop's deposits reversed",
    PostingKind.FEES_PAYOUT_RESERVED: "Payouts of fees approved",
    PostingKind.FEES_PAYOUT_FAILED: "Payouts of fees failed",
    PostingKind.FEES_PAYOUT_RETURNED: "Payouts of fees returned",
    PostingKind.FEES_PAYOUT_PAID_LATE: "Payouts of fees paid after being declared failed",
    PostingKind.RECOVERED_PAYOUT_RESERVED: "Payouts of recovered money approved",
    PostingKind.RECOVERED_PAYOUT_FAILED: "Payouts of recovered money failed",
    PostingKind.RECOVERED_PAYOUT_RETURNED: "Payouts of recovered money returned",
    PostingKind.RECOVERED_PAYOUT_PAID_LATE: "Payouts of recovered money paid after being declared failed",
    PostingKind.SHOP_PAYOUT_SETTLED: "Shop's payouts paid",
    PostingKind.CREDIT_SUSPENDED: "Bank credits into suspense",
    PostingKind.CREDIT_CLAIMED: "Bank credits out of suspense",
    PostingKind.CREDIT_TAKEN_BACK: "Bank debits into suspense",
    PostingKind.DEBIT_EXPLAINED: "Bank debits out of suspense",
    PostingKind.CREDIT_SENT_BACK: "Unmatched credits returned to payers",
    PostingKind.CREDIT_CAME_AGAIN: "Returns to payers bounced",
    PostingKind.RETURN_COST_BORNE: "Charges on bounced returns",
    PostingKind.CASH_LEFT: "Transfers between operating accounts sent",
    PostingKind.CASH_ARRIVED: "Transfers between operating accounts received",
    PostingKind.COST_BOOKED: "Bank charges and write-offs",
    PostingKind.COST_REVERSED: "Charges and write-offs that were refunds",
    PostingKind.INCOME_BOOKED: "Interest and unclaimed money",
    PostingKind.OWN_MONEY_IN: "Company's funds paid in",
    PostingKind.OWN_MONEY_OUT: "Company's funds withdrawn",
    AdjustmentKind.CHARGEBACKS: "Chargebacks offset against what sellers have borne",
    AdjustmentKind.BANK_DAY: "Cash moved to the bank's day",
}
