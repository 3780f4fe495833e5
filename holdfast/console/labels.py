"""What the console calls stored states and names. A name that is not listed already reads well as words."""

from collections.abc import Mapping
from typing import Final

# A row's badge has the transfer's place instead, since these states do not say whether the money has left.
_TRANSFER: Final = {
    "ready": "being prepared",
    "sending": "being sent",
    "unknown": "sent, no answer yet",
    "submitted": "under way",
    "settled": "paid",
}
# By the kind of record, because one stored name means different things: a `settled` refund is refunded.
LABELS: Final[Mapping[str, Mapping[str, str]]] = {
    "order": {
        "unpaid": "awaiting funds",
        "refunding": "refund under way",
        "frozen_for_refund": "frozen for a card refund",
    },
    "hold": {"refunded": "no longer held"},
    "place": {
        "queued": "queued for the bank",
        "awaits_take": "waits to be taken",
        "stopped": "stopped, not sent",
        "cancelling": "being cancelled, not sent",
        "failing": "failed",
        "uncollected": "file not collected",
        "taken": "taken by an operator",
        "maybe_at_bank": "may be at the bank",
        "held_at_bank": "held at the bank",
        "at_bank": "at the bank",
        "other_account": "debit names another account",
    },
    "transfer": _TRANSFER,
    "payout": _TRANSFER,
    "withdrawal": _TRANSFER | {"checking": "being checked", "accepted": _TRANSFER["ready"]},
    "refund": _TRANSFER
    | {
        "waiting": "awaiting funds",
        "with_provider": "awaiting the provider",
        "settled": "refunded",
        "charged_back": "ended by a chargeback",
    },
    "request": {
        "enrolled": "set password and add destination",
        "enrolment": "add destination",
        "destination_removal": "remove destination",
        "password_change": "change password",
        "password_reset": "reset password",
        "passkey": "register passkey",
        "schedule": "set schedule",
        "repeat": "repeat of a request",
        "checking": "being checked",
    },
    "movement": {
        "released": "order released",
        "withdrawn": "withdrawal",
        "claimed": "clawback",
        "claim_reversed": "clawback reversed",
        "debt_paid": "debt repaid",
        "adopted": "withdrawal imported after a restore",
    },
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
        "refund_taken_back": "chargeback from the refund",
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
    "": {
        "ok": "matches",
        "proposed": "awaits approval",
        "given": "queued",
        "done": "executed",
        "no_account": "cash without account",
    },
}
TONES: Final[Mapping[str, str]] = {
    state: tone
    for tone, states in {
        "good": "ok paid released settled done read answered replayed resolved booked active enrolled"
        " verified",
        "bad": "rejected failed returned refused shortfall unexplained no_account unknown unknown_provider"
        " wrong_format wrong_total refund_failed charged_back overdue locked suspended revoked erased"
        " declined other_account failing maybe_at_bank",
        "warn": "pending proposed frozen open unpaid disputed refunding waiting in_review cooling_off"
        " seller_frozen in_debt closing with_provider partly_refunded unverified frozen_for_refund"
        " stopped cancelling held_at_bank",
    }.items()
    for state in states.split()
}
