"""
What each of Stripe's reporting categories and Adyen's journal types is booked as.

docs/reference/bank-files.md lists all but those of the kind `other`. A name that is not listed is one too.
"""

from typing import Final

from schemas.provider_settled import LineKind

STRIPE_CATEGORIES: Final = {
    LineKind.PAYMENT: ("charge",),
    LineKind.CAPTURE_REVERSAL: ("partial_capture_reversal",),
    LineKind.REFUND: ("refund",),
    LineKind.REFUND_REVERSAL: ("refund_failure",),
    # A charge failure is a direct debit that failed after it was credited.
    LineKind.CHARGEBACK: ("dispute", "charge_failure"),
    LineKind.CHARGEBACK_REVERSAL: ("dispute_reversal",),
    LineKind.FEE: (
        "fee", "network_cost", "tax", "contribution", "climate_order_purchase", "climate_order_refund",
        "financing_paydown", "financing_paydown_reversal",
    ),
    LineKind.RESERVE: (
        "risk_reserved_funds", "connect_reserved_funds",
        "payout_minimum_balance_hold", "payout_minimum_balance_release",
        "payment_network_reserve_hold", "payment_network_reserve_release",
    ),
    LineKind.OTHER: (
        "payout", "payout_reversal", "other_adjustment", "unreconciled_customer_funds",
        "currency_conversion", "topup", "topup_reversal", "financing_payout", "financing_payout_reversal",
        "advance", "advance_funding", "anticipation_repayment", "fee_credit_funding", "revenue_share",
        "reward", "tax_fund", "tax_withholding",
        "stripe_balance_payment_debit", "stripe_balance_payment_debit_reversal",
        "transfer", "transfer_reversal", "connect_collection_transfer",
        "platform_earning", "platform_earning_refund",
        "issuing_authorization_hold", "issuing_authorization_release", "issuing_transaction",
        "issuing_disbursement", "issuing_dispute", "issuing_dispute_fraud_liability_debit",
        "issuing_dispute_provisional_credit", "issuing_dispute_provisional_credit_reversal",
    ),
}  # fmt: skip

ADYEN_TYPES: Final = {
    LineKind.PAYMENT: ("Settled",),
    LineKind.CAPTURE_REVERSAL: ("CaptureFailed", "SettledReversed"),
    LineKind.REFUND: ("Refunded",),
    LineKind.REFUND_REVERSAL: ("RefundedReversed", "RefundFailed", "RefundNotCleared"),
    LineKind.CHARGEBACK: ("Chargeback", "SecondChargeback"),
    LineKind.CHARGEBACK_REVERSAL: ("ChargebackReversed",),
    LineKind.FEE: (
        "Fee", "MiscCosts", "PaymentCost", "SettleCost", "InvoiceDeduction", "AuthorisationSchemeFee",
    ),
    # A balance transfer carries a balance from one batch to the next.
    LineKind.RESERVE: ("DepositCorrection", "ReserveAdjustment", "Balancetransfer"),
    LineKind.OTHER: (
        "BankInstructionReturned", "InternalCompanyPayout", "ManualCorrected", "MatchedStatement",
        "EpaPaid", "PaidOut", "PaidOutReversed", "SettledInstallment", "SettledBulk", "RefundedBulk",
        "SettledExternally", "SettledExternallyWithInfo", "RefundedExternally",
        "RefundedExternallyWithInfo", "ChargebackExternally", "ChargebackExternallyWithInfo",
    ),
}  # fmt: skip
