"""One ledger row: an amount, a debited account and a credited account."""

from collections.abc import Sequence
from enum import StrEnum
from uuid import UUID

from msgspec import Struct

from ledger.accounts import NO_SELLER, SELLER_KINDS, AccountKind
from ledger.errors import InvalidPosting
from ledger.ids import SellerId, ShopId, derive_id_bytes

# The contract's limit for one posting; sums may be far larger.
MAX_AMOUNT_MINOR = 10**15


class PostingKind(StrEnum):
    """
    The reason for a posting. `ACCOUNTS_OF` has its accounts, and `ledger.posting_causes` its cause.

    `tools.accounts_page` copies each member's docstring into the manual.
    """

    PAYMENT_RECEIVED = "payment_received"
    """The shop reports an order."""
    PAYMENT_FUNDED = "payment_funded"
    """A bank credit confirms an order."""
    PAYMENT_UNFUNDED = "payment_unfunded"
    """The bank reverses an order's credit, in full or in part."""
    SHORTAGE_BORNE = "shortage_borne"
    """The shop covers an underpayment."""
    SHORTAGE_RETURNED = "shortage_returned"
    """The underpaid credit is reversed in full."""
    SHORTAGE_REFUNDED = "shortage_refunded"
    """An underpayment is netted against a refund."""
    SHORTAGE_REPAID = "shortage_repaid"
    """The buyer pays the netted amount after all."""
    CREDIT_SUSPENDED = "credit_suspended"
    """A bank credit matches nothing."""
    CREDIT_CLAIMED = "credit_claimed"
    """A credit in suspense is matched."""
    CREDIT_TAKEN_BACK = "credit_taken_back"
    """The bank reverses an unmatched or unknown credit."""
    DEBIT_EXPLAINED = "debit_explained"
    """A reversal in suspense is matched to its order."""
    CREDIT_SENT_BACK = "credit_sent_back"
    """A credit is returned to its payer."""
    CREDIT_CAME_AGAIN = "credit_came_again"
    """That return bounces."""
    RETURN_COST_BORNE = "return_cost_borne"
    """The company covers the charges on a bounced return."""
    CASH_LEFT = "cash_left"
    """A transfer leaves for another of your bank accounts."""
    CASH_ARRIVED = "cash_arrived"
    """That transfer arrives."""
    COST_BOOKED = "cost_booked"
    """Operators book a charge, interest paid or a write-off."""
    COST_REVERSED = "cost_reversed"
    """A debit that was booked as a cost was a refund paid by hand."""
    INCOME_BOOKED = "income_booked"
    """Operators book interest or unclaimed money."""
    OWN_MONEY_IN = "own_money_in"
    """The company pays funds in."""
    OWN_MONEY_OUT = "own_money_out"
    """The company withdraws funds."""
    SETTLEMENT_RECEIVED = "settlement_received"
    """A provider's settlement is matched to its bank credit."""
    SETTLEMENT_DEBITED = "settlement_debited"
    """A settlement is negative, or its credit is reversed."""
    CARD_FUNDED = "card_funded"
    """Card payments fund an order, or a chargeback is reversed."""
    CARD_UNFUNDED = "card_unfunded"
    """A provider deducts a chargeback, or a refund that nobody requested."""
    CARD_REFUND_SETTLED = "card_refund_settled"
    """A provider's deduction settles a refund."""
    CARD_REFUND_REOPENED = "card_refund_reopened"
    """That deduction is reversed."""
    CARD_REFUND_OFFSET = "card_refund_offset"
    """A refund takes over a card chargeback."""
    CARD_REFUND_CANCELLED = "card_refund_cancelled"
    """A card refund after the release is cancelled."""
    CARD_SURPLUS_RECEIVED = "card_surplus_received"
    """A card buyer paid more than the order's amount."""
    CARD_SURPLUS_RETURNED = "card_surplus_returned"
    """The provider refunds that surplus."""
    CARD_EXCESS_BORNE = "card_excess_borne"
    """The shop covers deductions that exceed the order."""
    CARD_EXCESS_RETURNED = "card_excess_returned"
    """The provider reverses that excess."""
    CARD_REFUND_REIMBURSED = "card_refund_reimbursed"
    """The shop has repaid a card buyer itself."""
    PROVIDER_FEE = "provider_fee"
    """The shop pays a provider's fee, or a report row or settlement that operators assigned to it."""
    PROVIDER_FEE_RETURNED = "provider_fee_returned"
    """The provider returns a fee."""
    RESERVE_WITHHELD = "reserve_withheld"
    """The provider withholds a reserve."""
    RESERVE_RELEASED = "reserve_released"
    """The provider pays a reserve out."""
    LINE_SUSPENDED = "line_suspended"
    """A settlement report row matches no order."""
    LINE_CLAIMED = "line_claimed"
    """That row is matched."""
    DEPOSIT_RECEIVED = "deposit_received"
    """The shop pays in a deposit."""
    DEPOSIT_RETURNED = "deposit_returned"
    """The bank reverses a deposit."""
    HELD = "held"
    """A seller's share goes into escrow."""
    RELEASED = "released"
    """The seller gets their share at the release."""
    FEE_TAKEN = "fee_taken"
    """The shop gets its commission at the release."""
    HOLD_CANCELLED = "hold_cancelled"
    """An unpaid order is cancelled."""
    HELD_TAKEN_BACK = "held_taken_back"
    """A partial chargeback reduces a hold."""
    HELD_RESTORED = "held_restored"
    """That chargeback is repaid before the release."""
    PART_RELEASED = "part_released"
    """The seller gets their share of a chargeback that is repaid after the release."""
    PART_FEE_TAKEN = "part_fee_taken"
    """The shop gets its commission on that repayment."""
    PAYOUT_RESERVED = "payout_reserved"
    """A withdrawal is authorised."""
    PAYOUT_CANCELLED = "payout_cancelled"
    """A pending withdrawal is rejected."""
    PAYOUT_SETTLED = "payout_settled"
    """The bank pays a withdrawal."""
    PAYOUT_FAILED = "payout_failed"
    """The bank rejects a withdrawal."""
    PAYOUT_RETURNED = "payout_returned"
    """A paid withdrawal comes back."""
    PAYOUT_ADVANCED = "payout_advanced"
    """An imported withdrawal exceeds the seller's balance."""
    PAYOUT_PAID_LATE = "payout_paid_late"
    """The bank pays a withdrawal that operators had recorded as failed."""
    PAYOUT_OWED_LATE = "payout_owed_late"
    """That late payment exceeds the seller's balance."""
    DIFFERENCE_RETURNED = "difference_returned"
    """The seller is credited the missing part of a returned payout."""
    DIFFERENCE_BORNE = "difference_borne"
    """The shop covers the missing part of a return."""
    DIFFERENCE_COST = "difference_cost"
    """The company covers the missing part of a return."""
    DEBT_REPAID = "debt_repaid"
    """A failed or returned withdrawal repays a debt."""
    REPAYMENT_RECEIVED = "repayment_received"
    """A seller's bank transfer repays a debt."""
    REPAYMENT_REVERSED = "repayment_reversed"
    """The bank reverses that transfer."""
    REPAYMENT_NETTED = "repayment_netted"
    """Withdrawable money repays the restored debt."""
    REFUND_RESERVED = "refund_reserved"
    """A refund of held money is accepted."""
    REFUND_RECOVERED = "refund_recovered"
    """A refund after the release is funded by its clawback."""
    REFUND_CANCELLED = "refund_cancelled"
    """A refund's unpaid order is cancelled."""
    REFUND_CORRECTED = "refund_corrected"
    """Operators reduce a bank refund after the release."""
    REFUND_SETTLED = "refund_settled"
    """The bank pays a refund."""
    REFUND_RETURNED = "refund_returned"
    """A paid refund comes back."""
    REFUND_TAKEN_BACK = "refund_taken_back"
    """A partial chargeback reduces a refund, or operators return a refund to its hold."""
    REFUND_RESTORED = "refund_restored"
    """The charged-back part of a refund is repaid."""
    CLAIM_TAKEN = "claim_taken"
    """A clawback is taken from the seller's balance."""
    CLAIM_OWED = "claim_owed"
    """A clawback exceeds the balance, and becomes a debt."""
    CLAIM_PAID = "claim_paid"
    """Released money repays a debt."""
    FEE_RETURNED = "fee_returned"
    """The shop returns its commission on a clawback."""
    CLAIM_RETURNED = "claim_returned"
    """A clawback is reversed."""
    CLAIM_WAIVED = "claim_waived"
    """A reversed clawback's debt is cancelled."""
    FEE_RESTORED = "fee_restored"
    """The shop regains its commission on a reversed clawback."""
    SELLER_CREDITED = "seller_credited"
    """The shop credits a seller from its fees."""
    SELLER_CREDITED_RECOVERED = "seller_credited_recovered"
    """The shop credits a seller from recovered money."""
    SELLER_CREDIT_NETTED = "seller_credit_netted"
    """The shop's credit repays a debt."""
    CARRY_OVER_RECEIVED = "carry_over_received"
    """A bank transfer brings sellers' opening balances from the previous system."""
    CARRIED_OVER = "carried_over"
    """A seller gets their opening balance."""
    FEES_PAYOUT_RESERVED = "fees_payout_reserved"
    """A payout of the shop's fees is approved."""
    FEES_PAYOUT_FAILED = "fees_payout_failed"
    """The bank rejects a payout of fees."""
    FEES_PAYOUT_RETURNED = "fees_payout_returned"
    """A payout of fees comes back."""
    RECOVERED_PAYOUT_RESERVED = "recovered_payout_reserved"
    """A payout of recovered money is approved."""
    RECOVERED_PAYOUT_FAILED = "recovered_payout_failed"
    """The bank rejects a payout of recovered money."""
    RECOVERED_PAYOUT_RETURNED = "recovered_payout_returned"
    """A payout of recovered money comes back."""
    SHOP_PAYOUT_SETTLED = "shop_payout_settled"
    """The bank pays the shop."""
    FEES_PAYOUT_PAID_LATE = "fees_payout_paid_late"
    """The bank pays fees out after operators had recorded that payout as failed."""
    RECOVERED_PAYOUT_PAID_LATE = "recovered_payout_paid_late"
    """The bank pays recovered money out after operators had recorded that payout as failed."""


# The account debited and the account credited by each kind.
ACCOUNTS_OF: dict[PostingKind, tuple[AccountKind, AccountKind]] = {
    PostingKind.PAYMENT_RECEIVED: (AccountKind.INCOMING, AccountKind.RECEIVED),
    PostingKind.PAYMENT_FUNDED: (AccountKind.BANK_CASH, AccountKind.INCOMING),
    PostingKind.PAYMENT_UNFUNDED: (AccountKind.INCOMING, AccountKind.BANK_CASH),
    PostingKind.SHORTAGE_BORNE: (AccountKind.FEES, AccountKind.INCOMING),
    PostingKind.SHORTAGE_RETURNED: (AccountKind.INCOMING, AccountKind.FEES),
    PostingKind.SHORTAGE_REFUNDED: (AccountKind.REFUNDABLE, AccountKind.FEES),
    PostingKind.SHORTAGE_REPAID: (AccountKind.FEES, AccountKind.REFUNDABLE),
    PostingKind.CREDIT_SUSPENDED: (AccountKind.BANK_CASH, AccountKind.SUSPENSE),
    PostingKind.CREDIT_CLAIMED: (AccountKind.SUSPENSE, AccountKind.BANK_CASH),
    PostingKind.CREDIT_TAKEN_BACK: (AccountKind.SUSPENSE, AccountKind.BANK_CASH),
    PostingKind.DEBIT_EXPLAINED: (AccountKind.BANK_CASH, AccountKind.SUSPENSE),
    PostingKind.CREDIT_SENT_BACK: (AccountKind.SUSPENSE, AccountKind.BANK_CASH),
    PostingKind.CREDIT_CAME_AGAIN: (AccountKind.BANK_CASH, AccountKind.SUSPENSE),
    PostingKind.RETURN_COST_BORNE: (AccountKind.COSTS, AccountKind.SUSPENSE),
    PostingKind.CASH_LEFT: (AccountKind.CASH_TRANSIT, AccountKind.BANK_CASH),
    PostingKind.CASH_ARRIVED: (AccountKind.BANK_CASH, AccountKind.CASH_TRANSIT),
    PostingKind.COST_BOOKED: (AccountKind.COSTS, AccountKind.SUSPENSE),
    PostingKind.COST_REVERSED: (AccountKind.SUSPENSE, AccountKind.COSTS),
    PostingKind.INCOME_BOOKED: (AccountKind.SUSPENSE, AccountKind.INCOME),
    PostingKind.OWN_MONEY_IN: (AccountKind.SUSPENSE, AccountKind.OWN_MONEY),
    PostingKind.OWN_MONEY_OUT: (AccountKind.OWN_MONEY, AccountKind.SUSPENSE),
    PostingKind.SETTLEMENT_RECEIVED: (AccountKind.BANK_CASH, AccountKind.CLEARING),
    PostingKind.SETTLEMENT_DEBITED: (AccountKind.CLEARING, AccountKind.BANK_CASH),
    PostingKind.CARD_FUNDED: (AccountKind.CLEARING, AccountKind.INCOMING),
    PostingKind.CARD_UNFUNDED: (AccountKind.INCOMING, AccountKind.CLEARING),
    PostingKind.CARD_REFUND_SETTLED: (AccountKind.REFUNDABLE, AccountKind.CLEARING),
    PostingKind.CARD_REFUND_REOPENED: (AccountKind.CLEARING, AccountKind.REFUNDABLE),
    PostingKind.CARD_REFUND_OFFSET: (AccountKind.REFUNDABLE, AccountKind.INCOMING),
    PostingKind.CARD_REFUND_CANCELLED: (AccountKind.REFUNDABLE, AccountKind.RECOVERED),
    PostingKind.CARD_SURPLUS_RECEIVED: (AccountKind.CLEARING, AccountKind.RECEIVED),
    PostingKind.CARD_SURPLUS_RETURNED: (AccountKind.RECEIVED, AccountKind.CLEARING),
    PostingKind.CARD_EXCESS_BORNE: (AccountKind.FEES, AccountKind.CLEARING),
    PostingKind.CARD_EXCESS_RETURNED: (AccountKind.CLEARING, AccountKind.FEES),
    PostingKind.CARD_REFUND_REIMBURSED: (AccountKind.REFUNDABLE, AccountKind.FEES),
    PostingKind.PROVIDER_FEE: (AccountKind.FEES, AccountKind.CLEARING),
    PostingKind.PROVIDER_FEE_RETURNED: (AccountKind.CLEARING, AccountKind.FEES),
    PostingKind.RESERVE_WITHHELD: (AccountKind.PROVIDER_RESERVE, AccountKind.CLEARING),
    PostingKind.RESERVE_RELEASED: (AccountKind.CLEARING, AccountKind.PROVIDER_RESERVE),
    PostingKind.LINE_SUSPENDED: (AccountKind.CLEARING, AccountKind.SUSPENSE),
    PostingKind.LINE_CLAIMED: (AccountKind.SUSPENSE, AccountKind.CLEARING),
    PostingKind.DEPOSIT_RECEIVED: (AccountKind.BANK_CASH, AccountKind.FEES),
    PostingKind.DEPOSIT_RETURNED: (AccountKind.FEES, AccountKind.BANK_CASH),
    PostingKind.HELD: (AccountKind.RECEIVED, AccountKind.HELD),
    PostingKind.RELEASED: (AccountKind.HELD, AccountKind.AVAILABLE),
    PostingKind.FEE_TAKEN: (AccountKind.HELD, AccountKind.FEES),
    PostingKind.HOLD_CANCELLED: (AccountKind.HELD, AccountKind.INCOMING),
    PostingKind.HELD_TAKEN_BACK: (AccountKind.HELD, AccountKind.RECEIVED),
    PostingKind.HELD_RESTORED: (AccountKind.RECEIVED, AccountKind.HELD),
    PostingKind.PART_RELEASED: (AccountKind.RECEIVED, AccountKind.AVAILABLE),
    PostingKind.PART_FEE_TAKEN: (AccountKind.RECEIVED, AccountKind.FEES),
    PostingKind.PAYOUT_RESERVED: (AccountKind.AVAILABLE, AccountKind.IN_PAYOUT),
    PostingKind.PAYOUT_CANCELLED: (AccountKind.IN_PAYOUT, AccountKind.AVAILABLE),
    PostingKind.PAYOUT_SETTLED: (AccountKind.IN_PAYOUT, AccountKind.BANK_CASH),
    PostingKind.PAYOUT_FAILED: (AccountKind.IN_PAYOUT, AccountKind.AVAILABLE),
    PostingKind.PAYOUT_RETURNED: (AccountKind.BANK_CASH, AccountKind.AVAILABLE),
    PostingKind.PAYOUT_ADVANCED: (AccountKind.RECEIVABLE, AccountKind.AVAILABLE),
    PostingKind.PAYOUT_PAID_LATE: (AccountKind.AVAILABLE, AccountKind.BANK_CASH),
    PostingKind.PAYOUT_OWED_LATE: (AccountKind.RECEIVABLE, AccountKind.AVAILABLE),
    PostingKind.DIFFERENCE_RETURNED: (AccountKind.BANK_CASH, AccountKind.AVAILABLE),
    PostingKind.DIFFERENCE_BORNE: (AccountKind.FEES, AccountKind.BANK_CASH),
    PostingKind.DIFFERENCE_COST: (AccountKind.COSTS, AccountKind.BANK_CASH),
    PostingKind.DEBT_REPAID: (AccountKind.AVAILABLE, AccountKind.RECEIVABLE),
    PostingKind.REPAYMENT_RECEIVED: (AccountKind.BANK_CASH, AccountKind.RECEIVABLE),
    PostingKind.REPAYMENT_REVERSED: (AccountKind.RECEIVABLE, AccountKind.BANK_CASH),
    PostingKind.REPAYMENT_NETTED: (AccountKind.AVAILABLE, AccountKind.RECEIVABLE),
    PostingKind.REFUND_RESERVED: (AccountKind.HELD, AccountKind.REFUNDABLE),
    PostingKind.REFUND_RECOVERED: (AccountKind.RECOVERED, AccountKind.REFUNDABLE),
    PostingKind.REFUND_CANCELLED: (AccountKind.REFUNDABLE, AccountKind.INCOMING),
    PostingKind.REFUND_CORRECTED: (AccountKind.REFUNDABLE, AccountKind.RECOVERED),
    PostingKind.REFUND_SETTLED: (AccountKind.REFUNDABLE, AccountKind.BANK_CASH),
    PostingKind.REFUND_RETURNED: (AccountKind.BANK_CASH, AccountKind.REFUNDABLE),
    PostingKind.REFUND_TAKEN_BACK: (AccountKind.REFUNDABLE, AccountKind.RECEIVED),
    PostingKind.REFUND_RESTORED: (AccountKind.RECEIVED, AccountKind.REFUNDABLE),
    PostingKind.CLAIM_TAKEN: (AccountKind.AVAILABLE, AccountKind.RECOVERED),
    PostingKind.CLAIM_OWED: (AccountKind.RECEIVABLE, AccountKind.RECOVERED),
    PostingKind.CLAIM_PAID: (AccountKind.AVAILABLE, AccountKind.RECEIVABLE),
    PostingKind.FEE_RETURNED: (AccountKind.FEES, AccountKind.RECOVERED),
    PostingKind.CLAIM_RETURNED: (AccountKind.RECOVERED, AccountKind.AVAILABLE),
    PostingKind.CLAIM_WAIVED: (AccountKind.RECOVERED, AccountKind.RECEIVABLE),
    PostingKind.FEE_RESTORED: (AccountKind.RECOVERED, AccountKind.FEES),
    PostingKind.SELLER_CREDITED: (AccountKind.FEES, AccountKind.AVAILABLE),
    PostingKind.SELLER_CREDITED_RECOVERED: (AccountKind.RECOVERED, AccountKind.AVAILABLE),
    PostingKind.SELLER_CREDIT_NETTED: (AccountKind.AVAILABLE, AccountKind.RECEIVABLE),
    PostingKind.CARRY_OVER_RECEIVED: (AccountKind.BANK_CASH, AccountKind.RECEIVED),
    PostingKind.CARRIED_OVER: (AccountKind.RECEIVED, AccountKind.AVAILABLE),
    PostingKind.FEES_PAYOUT_RESERVED: (AccountKind.FEES, AccountKind.SHOP_IN_PAYOUT),
    PostingKind.FEES_PAYOUT_FAILED: (AccountKind.SHOP_IN_PAYOUT, AccountKind.FEES),
    PostingKind.FEES_PAYOUT_RETURNED: (AccountKind.BANK_CASH, AccountKind.FEES),
    PostingKind.RECOVERED_PAYOUT_RESERVED: (AccountKind.RECOVERED, AccountKind.SHOP_IN_PAYOUT),
    PostingKind.RECOVERED_PAYOUT_FAILED: (AccountKind.SHOP_IN_PAYOUT, AccountKind.RECOVERED),
    PostingKind.RECOVERED_PAYOUT_RETURNED: (AccountKind.BANK_CASH, AccountKind.RECOVERED),
    PostingKind.SHOP_PAYOUT_SETTLED: (AccountKind.SHOP_IN_PAYOUT, AccountKind.BANK_CASH),
    PostingKind.FEES_PAYOUT_PAID_LATE: (AccountKind.FEES, AccountKind.BANK_CASH),
    PostingKind.RECOVERED_PAYOUT_PAID_LATE: (AccountKind.RECOVERED, AccountKind.BANK_CASH),
}


# The kinds that bring an order's money to a seller's available balance.
RELEASES = (PostingKind.RELEASED, PostingKind.PART_RELEASED)

_NEEDS_SELLER = {
    kind: debit in SELLER_KINDS or credit in SELLER_KINDS for kind, (debit, credit) in ACCOUNTS_OF.items()
}


class Posting(Struct, frozen=True, gc=False):
    """
    A ledger row that moves one amount between two accounts of one shop and currency, for at most one seller.

    `posting_id` is derived from kind and cause, so the same effect can be written only once.

    Raises:
        InvalidPosting: the amount is not an integer from 1 to 10^15 minor units, or a seller's account
            without a seller.
    """

    kind: PostingKind
    cause_id: UUID
    shop_id: ShopId
    seller_id: SellerId
    currency: str
    amount_minor: int
    # For cash postings: the registered operating account, as `bank/number`.
    account: str | None = None

    def __post_init__(self) -> None:
        amount_minor = self.amount_minor
        # bool is an int; a flag must never become one cent.
        if type(amount_minor) is not int:
            raise InvalidPosting(f"amount must be an int, is {type(amount_minor).__name__}")
        if not 1 <= amount_minor <= MAX_AMOUNT_MINOR:
            raise InvalidPosting(f"amount must be 1 to {MAX_AMOUNT_MINOR}, is {amount_minor}")
        needs_seller = _NEEDS_SELLER[self.kind]
        if needs_seller != (self.seller_id != NO_SELLER):
            raise InvalidPosting(f"{self.kind} {'needs a' if needs_seller else 'has no'} seller")
        if self.account is not None and not moves_cash(self.kind):
            raise InvalidPosting(f"{self.kind} moves no cash")

    @property
    def posting_id(self) -> UUID:
        """The id derived from kind and cause. It is hashed on every access, so keep the result."""
        return UUID(bytes=posting_ids([self])[0])

    @property
    def debit(self) -> AccountKind:
        return ACCOUNTS_OF[self.kind][0]

    @property
    def credit(self) -> AccountKind:
        return ACCOUNTS_OF[self.kind][1]


def moves_cash(kind: PostingKind) -> bool:
    """Return whether postings of this kind debit or credit cash at the bank."""
    return AccountKind.BANK_CASH in ACCOUNTS_OF[kind]


def posting_ids(postings: Sequence[Posting]) -> Sequence[bytes]:
    """Compute the ids of a batch of postings, 16 bytes each, from their kinds and causes."""
    return derive_id_bytes([posting.kind for posting in postings], [posting.cause_id for posting in postings])
