"""The kinds of operator actions on statement entries in suspense."""

from typing import Final

from accounting.actions.kinds import ActionKind, SubjectKind
from holdfast.office.payouts.actions import VERDICTS

CREDIT_ASSIGNED: Final = ActionKind(
    "credit_assigned", SubjectKind.ORDER, "credit matched", amounts=("amount",), internal_ids=("credit_id",)
)
SHORTAGE_ACCEPTED: Final = ActionKind(
    "shortage_accepted",
    SubjectKind.ORDER,
    "different amount accepted",
    amounts=("amount", "short", "netted", "surplus"),
    internal_ids=("credit_id",),
)
CREDIT_COMBINED: Final = ActionKind(
    "credit_combined",
    SubjectKind.ORDER,
    "credit combined",
    amounts=("amount", "short", "netted"),
    internal_ids=("credit_id",),
)
CREDIT_SPLIT: Final = ActionKind(
    "credit_split", SubjectKind.ENTRY, "credit split", internal_ids=("credit_id",)
)
MATCH_UNDONE: Final = ActionKind("match_undone", SubjectKind.ENTRY, "match undone", amounts=("amount",))
DEBT_REPAID: Final = ActionKind(
    "debt_repaid", SubjectKind.SELLER, "debt repaid", amounts=("amount", "owed"), internal_ids=("credit_id",)
)
CREDIT_SENT_BACK: Final = ActionKind(
    "credit_sent_back", SubjectKind.ENTRY, "credit returned", amounts=("amount",), internal_ids=("credit_id",)
)
CREDIT_RETURN_ENDED: Final = ActionKind(
    "credit_return_ended",
    SubjectKind.ENTRY,
    "return of a credit resolved",
    amounts=("amount",),
    meanings=VERDICTS,
)
RETURN_MATCHED: Final = ActionKind(
    "return_matched",
    SubjectKind.ENTRY,
    "return matched",
    amounts=("amount", "short"),
    internal_ids=("credit_id",),
)

DEBIT_DECIDED: Final = ActionKind(
    "debit_decided",
    SubjectKind.ENTRY,
    "debit resolved",
    amounts=("amount", "cost"),
    internal_ids=("debit_id",),
)
REFUND_DEBIT_MATCHED: Final = ActionKind(
    "refund_debit_matched", SubjectKind.ORDER, "debit matched to the refund", amounts=("amount",)
)
ENTRY_BOOKED: Final = ActionKind(
    "line_booked", SubjectKind.ENTRY, "statement entry booked", amounts=("amount",), internal_ids=("line_id",)
)
DIFFERENCE_BOOKED: Final = ActionKind(
    "difference_booked",
    SubjectKind.ENTRY,
    "difference booked",
    amounts=("amount",),
    meanings={"borne_by": {"house": "your company"}},
    internal_ids=("payout_id",),
)
