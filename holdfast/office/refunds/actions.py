"""The kinds of operator actions on refunds and disputes."""

from collections.abc import Mapping
from typing import Final

from accounting.actions.kinds import ActionKind, Details, SubjectKind
from accounting.amounts import money
from holdfast.office.payouts.actions import VERDICTS
from workers.escrow.disputes.operator_decisions import ACTIONS
from workers.ordering.lost_decision_store import CORRECTED


def _describe_decision(_subject: str, details: Details) -> Details:
    """Say who gets what by a refund or a resolution. Earlier releases recorded only its parts."""
    if "currency" not in details:
        return details
    currency = details["currency"]

    def listed(amounts_minor: Mapping[str, int], between: str) -> list[str]:
        return [
            f"{name}{between}{money(amount_minor, currency)}" for name, amount_minor in amounts_minor.items()
        ]

    refund_minor = sum(details["parts"].values())
    refund = f"Refund {money(refund_minor, currency) if refund_minor else 'nothing'} to the buyer"
    kept = "; ".join(listed(details.get("kept", {}), " keeps "))
    described = {
        "outcome": f"{refund}; {kept}, before commission" if kept else refund,
        "order": details.get("order"),
        "taken_from": ", ".join(listed(details["parts"], ": ")),
        "commission_returned": ", ".join(listed(details.get("named_fees", {}), ": ")),
    }
    if details.get("new_period"):
        described["protection_period"] = "starts again, in full"
    if "earlier_refunds" in details:
        described["earlier_refunds"] = ", ".join(listed(details["earlier_refunds"], ": ")) or "none"
    if "limit_used" in details:
        described["limit_used"] = money(details["limit_used"], currency)
    if "provider_total" in details:
        described["paid_by"] = "the shop, at the card provider"
    return {name: text for name, text in described.items() if text}


def _describe_correction(_subject: str, details: Details) -> Details:
    """Say who gets what by a correction. The attempt and the stage are only for recovery and the audit."""
    currency = details["currency"]
    origin = "dispute" if "dispute" in details else "refund"
    kept_minor = sum(details["parts"].values())
    outcome = [f"The buyer gets {money(kept_minor, currency) if kept_minor else 'nothing'}"]
    for seller_id, returned_minor in details["returned"].items():
        outcome.append(f"{money(returned_minor, currency)} returns to {seller_id}")
    return {"outcome": "; ".join(outcome), "order": details["order"], origin: details[origin]}


REFUND_REQUESTED: Final = ActionKind(
    ACTIONS["refund"],
    SubjectKind.REFUND,
    "refund requested",
    internal_ids=("refund_key",),
    describe=_describe_decision,
)
DISPUTE_RESOLVED: Final = ActionKind(
    ACTIONS["dispute"],
    SubjectKind.REFUND,
    "dispute resolved",
    internal_ids=("refund_key",),
    describe=_describe_decision,
)
REFUND_ENDED: Final = ActionKind(
    "refund_ended", SubjectKind.REFUND, "refund resolved", amounts=("amount",), meanings=VERDICTS
)
REFUND_RETRIED: Final = ActionKind(
    "refund_retried", SubjectKind.ORDER, "refund retried", amounts=("amount",), internal_ids=("refund_key",)
)
REFUND_SETTLED_BY_HAND: Final = ActionKind(
    "refund_settled_by_hand",
    SubjectKind.ORDER,
    "refund settled by hand",
    amounts=("amount",),
    internal_ids=("refund_key",),
)
REFUND_CANCELLED: Final = ActionKind(
    "refund_cancelled",
    SubjectKind.ORDER,
    "refund cancelled",
    amounts=("amount", "parts"),
    internal_ids=("refund_key",),
)
REFUND_CORRECTED: Final = ActionKind(
    CORRECTED, SubjectKind.ORDER, "refund corrected", describe=_describe_correction
)
REFUND_DISMISSED: Final = ActionKind(
    "refund_dismissed", SubjectKind.ORDER, "refund dismissed", internal_ids=("refund_key",)
)
