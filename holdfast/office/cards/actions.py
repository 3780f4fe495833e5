"""The kinds of operator actions on card providers, their settlements and card orders."""

from typing import Final

from accounting.actions.kinds import ActionKind, SubjectKind

PROVIDER_ADDED: Final = ActionKind(
    "provider_added", SubjectKind.PROVIDER, "provider added", shop_detail=("after", "shop_id")
)
SETTLEMENT_MATCHED: Final = ActionKind(
    "settlement_matched", SubjectKind.SETTLEMENT, "settlement matched", amounts=("amount",)
)
SETTLEMENT_LINE_RESOLVED: Final = ActionKind(
    "settlement_line_resolved", SubjectKind.SETTLEMENT, "settlement line resolved", amounts=("amount",)
)
DEPOSIT_BOOKED: Final = ActionKind(
    "deposit_booked",
    SubjectKind.ENTRY,
    "deposit booked",
    amounts=("amount",),
    internal_ids=("line_id",),
    shop_detail=("shop",),
)

CARD_ORDER_CORRECTED: Final = ActionKind(
    "card_order_corrected", SubjectKind.ORDER, "card order corrected", amounts=("amount",)
)
LOSS_ASSIGNED: Final = ActionKind("loss_assigned", SubjectKind.ORDER, "loss assigned", amounts=("parts",))
LOSS_WITHDRAWN: Final = ActionKind("loss_withdrawn", SubjectKind.ORDER, "loss withdrawn")
LOSS_DISMISSED: Final = ActionKind("loss_dismissed", SubjectKind.ORDER, "loss dismissed", amounts=("amount",))
