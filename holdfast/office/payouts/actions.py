"""The kinds of operator actions on withdrawals, other payouts and their limits."""

from typing import Final

from accounting.actions.kinds import ActionKind, Details, SubjectKind
from accounting.amounts import money
from holdfast.rendering import without_transfer_id

# The outcome of a transfer that operators have resolved.
VERDICTS: Final = {"verdict": {"made": "the bank paid it", "not_made": "the bank did not pay it"}}


def _list_leaving(_subject: str, details: Details) -> Details:
    """Give each transfer that a resumption lets go a line of its own."""
    if "leaving" not in details:
        return details
    transfers = map(without_transfer_id, details["leaving"].split("; "))
    return {**details, "leaving": {str(number): line for number, line in enumerate(transfers, 1)}}


def _list_payouts(_subject: str, details: Details) -> Details:
    if "payouts" not in details:
        return details
    return {**details, "payouts": ", ".join(map(_format_payout, details["payouts"].values()))}


def _format_payout(recorded: str) -> str:
    """Format a payout's recorded amount: `130.00 EUR`, or `13000 EUR` if an earlier release wrote it."""
    number, currency = recorded.split()
    return money(int(number), currency) if number.isdigit() else recorded


PAYOUTS_PAUSED: Final = ActionKind("payouts_paused", SubjectKind.SHOP, "payouts paused")
PAYOUTS_RESUMED: Final = ActionKind(
    "payouts_resumed", SubjectKind.SHOP, "payouts resumed", describe=_list_leaving
)
WITHDRAWAL_LIMITS_CHANGED: Final = ActionKind(
    "withdrawal_limits_changed",
    SubjectKind.WITHDRAWAL_LIMITS,
    "withdrawal limits changed",
    amounts=("per_withdrawal", "per_day", "minimum", "holdback"),
    rates={"holdback_bps": "holdback_share"},
)

WITHDRAWAL_REVIEWED: Final = ActionKind(
    "withdrawal_reviewed",
    SubjectKind.WITHDRAWAL,
    "withdrawal reviewed",
    amounts=("amount",),
    internal_ids=("payout_id",),
)
WITHDRAWAL_APPROVED: Final = ActionKind(
    "withdrawal_approved",
    SubjectKind.WITHDRAWAL,
    "withdrawal approved",
    amounts=("amount",),
    internal_ids=("payout_id",),
)
WITHDRAWAL_REJECTED: Final = ActionKind(
    "withdrawal_rejected",
    SubjectKind.WITHDRAWAL,
    "withdrawal rejected",
    amounts=("amount",),
    internal_ids=("payout_id",),
)
WITHDRAWAL_ENDED: Final = ActionKind(
    "withdrawal_ended", SubjectKind.WITHDRAWAL, "withdrawal resolved", amounts=("amount",), meanings=VERDICTS
)
WITHDRAWAL_BATCH_APPROVED: Final = ActionKind(
    "withdrawal_batch_approved",
    SubjectKind.SHOP,
    "withdrawal batch approved",
    amounts=("amount",),
    unlisted=("batch",),
)

SHOP_DESTINATION_ADDED: Final = ActionKind(
    "shop_destination_added", SubjectKind.SHOP, "shop destination added"
)
SHOP_PAYOUT_PROPOSED: Final = ActionKind(
    "shop_payout_proposed",
    SubjectKind.SHOP_PAYOUT,
    "shop payout proposed",
    amounts=("amount",),
    internal_ids=("payout_id",),
)
SHOP_PAYOUT_APPROVED: Final = ActionKind(
    "shop_payout_approved",
    SubjectKind.SHOP_PAYOUT,
    "shop payout approved",
    amounts=("amount",),
    internal_ids=("payout_id",),
)
SHOP_PAYOUT_REJECTED: Final = ActionKind(
    "shop_payout_rejected",
    SubjectKind.SHOP_PAYOUT,
    "shop payout rejected",
    amounts=("amount",),
    internal_ids=("payout_id",),
)
SHOP_PAYOUT_CANCELLED: Final = ActionKind(
    "shop_payout_cancelled",
    SubjectKind.SHOP_PAYOUT,
    "shop payout cancelled",
    amounts=("amount",),
    internal_ids=("payout_id",),
)
SHOP_PAYOUT_ENDED: Final = ActionKind(
    "shop_payout_ended",
    SubjectKind.SHOP_PAYOUT,
    "shop payout resolved",
    amounts=("amount",),
    meanings=VERDICTS,
)

SELLER_DESTINATION_ADDED: Final = ActionKind(
    "seller_destination_added", SubjectKind.SELLER, "seller destination added"
)
SELLER_PAYOUT_PROPOSED: Final = ActionKind(
    "seller_payout_proposed", SubjectKind.SELLER, "seller payout proposed", describe=_list_payouts
)
SELLER_PAYOUT_APPROVED: Final = ActionKind(
    "seller_payout_approved", SubjectKind.SELLER, "seller payout approved", describe=_list_payouts
)
SELLER_PAYOUT_REJECTED: Final = ActionKind(
    "seller_payout_rejected", SubjectKind.SELLER, "seller payout rejected", describe=_list_payouts
)
