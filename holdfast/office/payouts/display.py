"""How the console shows withdrawals, payouts and their transfers."""

from typing import Final

from sqlalchemy import Connection

from accounting.actions.command import Facts
from accounting.actions.form import Values
from holdfast.console.display import Display, Subject
from holdfast.console.formats import link_to, money
from holdfast.office.payouts.facts import NOT_CHECKED_IN_LISTS, describe_account
from ledger.ids import ShopId
from workers.payout.withdrawals.reviews.decisions import summarize
from workers.query.records.status import find_withdrawal_statuses

# A row's badge has the transfer's place instead, since these states do not say whether the money has left.
TRANSFER_LABELS: Final = {
    "ready": "being prepared",
    "sending": "being sent",
    "unknown": "sent, no answer yet",
    "submitted": "under way",
    "settled": "paid",
}


def _describe_withdrawal(connection: Connection, values: Values) -> Facts:
    statuses = find_withdrawal_statuses(connection, [(ShopId(values.get("shop", "")), values["withdrawal"])])
    return [
        ("Amount", f"{money(status.amount_minor, status.currency)} to {status.seller_id}")
        for status in statuses.values()
    ]


DISPLAY: Final = Display(
    labels={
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
            "not_debited": "not debited with its file",
            "left_out": "left out by the signer",
            "other_account": "debit names another account",
        },
        "transfer": TRANSFER_LABELS,
        "payout": TRANSFER_LABELS,
        "withdrawal": TRANSFER_LABELS | {"checking": "being checked", "accepted": TRANSFER_LABELS["ready"]},
    },
    filters=[describe_account, summarize],
    constants={"NOT_CHECKED_IN_LISTS": NOT_CHECKED_IN_LISTS},
    subjects=[
        Subject(
            rank=60,
            named_by=("withdrawal",),
            fixed=("withdrawal",),
            facts=_describe_withdrawal,
            page=lambda values: link_to("withdrawal", values.get("shop"), values["withdrawal"]),
        )
    ],
)
