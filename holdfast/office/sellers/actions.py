"""The kinds of operator actions on sellers."""

from typing import Final

from accounting.actions.kinds import ActionKind, SubjectKind

CLAWBACK_ADDED: Final = ActionKind(
    "claim_added",
    SubjectKind.SELLER,
    "clawback added",
    amounts=("amount", "share"),
    internal_ids=("claim_id",),
)
CLAWBACK_REVERSED: Final = ActionKind(
    "claim_undone", SubjectKind.SELLER, "clawback reversed", amounts=("amount",), internal_ids=("claim_id",)
)
SELLER_CREDITED: Final = ActionKind(
    "seller_credited", SubjectKind.SELLER, "seller credited", amounts=("amount",)
)

SELLER_FROZEN: Final = ActionKind(
    "seller_frozen", SubjectKind.SELLER, "seller frozen", internal_ids=("freeze_id",)
)
SELLER_UNFROZEN: Final = ActionKind(
    "seller_unfrozen", SubjectKind.SELLER, "seller unfrozen", internal_ids=("freeze_id",)
)
SELLER_VERIFIED: Final = ActionKind("seller_verified", SubjectKind.SELLER, "seller verified")
SELLER_UNVERIFIED: Final = ActionKind("seller_unverified", SubjectKind.SELLER, "seller unverified")
DESTINATION_REMOVED: Final = ActionKind("destination_removed", SubjectKind.SELLER, "destination removed")

SELLER_UNLOCKED: Final = ActionKind("seller_unlocked", SubjectKind.SELLER, "seller unlocked")
PASSWORD_RESET_PROPOSED: Final = ActionKind(
    "password_reset_proposed", SubjectKind.SELLER, "password reset proposed"
)
PASSWORD_RESET_OPENED: Final = ActionKind(
    "password_reset_opened", SubjectKind.SELLER, "password reset opened"
)
PASSWORD_RESET_DECLINED: Final = ActionKind(
    "password_reset_declined", SubjectKind.SELLER, "password reset declined"
)
PASSWORD_RESET_CANCELLED: Final = ActionKind(
    "password_reset_cancelled", SubjectKind.SELLER, "password reset cancelled"
)

NAMES_COMPARED: Final = ActionKind("names_compared", SubjectKind.SELLER, "names compared")
SELLER_EXPORT_APPROVED: Final = ActionKind(
    "seller_export_approved", SubjectKind.SELLER, "seller export approved"
)
SELLER_EXPORTED: Final = ActionKind("seller_exported", SubjectKind.SELLER, "seller exported")
SELLER_ERASED: Final = ActionKind("seller_erased", SubjectKind.SELLER, "seller erased")
