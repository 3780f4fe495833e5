"""What the console calls postings and accounts."""

from typing import Final

from holdfast.console.display import Display

DISPLAY: Final = Display(
    labels={
        "posting": {
            "payment_received": "order announced",
            "payment_funded": "order funded",
            "payment_unfunded": "funding reversed",
            "shortage_borne": "underpayment covered by the shop",
            "shortage_returned": "underpayment cover reversed",
            "shortage_refunded": "underpayment deducted from the refund",
            "shortage_repaid": "underpayment deduction reversed",
            "credit_suspended": "credit put in suspense",
            "credit_claimed": "credit matched",
            "credit_taken_back": "credit reversed",
            "debit_explained": "debit resolved",
            "credit_sent_back": "credit returned to the payer",
            "credit_came_again": "returned credit came back",
            "return_cost_borne": "cost of a return",
            "card_funded": "paid by the provider",
            "card_unfunded": "taken back by the provider",
            "card_refund_offset": "deduction counted towards a refund",
            "card_excess_borne": "deduction covered by the shop",
            "card_excess_returned": "deduction returned to the shop",
            "line_suspended": "provider line put in suspense",
            "line_claimed": "provider line matched",
            "fee_taken": "shop's fee",
            "part_fee_taken": "shop's fee",
            "held_taken_back": "deduction from the hold",
            "refund_taken_back": "deduction from the refund",
            "difference_borne": "bank charge covered by the shop",
            "difference_cost": "bank charge booked as a cost",
            "claim_taken": "clawback from the balance",
            "claim_owed": "clawback booked as debt",
            "claim_paid": "debt repaid",
            "claim_returned": "clawback reversed",
            "claim_waived": "debt waived",
            "seller_credited_recovered": "seller credited from recovered money",
            "seller_credit_netted": "debt repaid by a credit",
        },
        "account": {
            "incoming": "awaited from buyers",
            "received": "orders",
            "bank_cash": "cash at the bank",
            "refundable": "owed to the buyer",
            "receivable": "seller's debt",
            "recovered": "clawed back",
            "shop_in_payout": "in payout to the shop",
            "own_money": "operator's funds",
        },
    },
)
