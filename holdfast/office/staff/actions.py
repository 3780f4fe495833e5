"""The kinds of operator actions on operators, their limits and proposals."""

from typing import Final

from accounting.actions.kinds import ActionKind, Details, SubjectKind, format_amount
from accounting.journal.safeguard_log import ACCEPTED


def _describe_limit(subject: str, details: Details) -> Details:
    """An approval limit's currency is the last word of its subject, and all its details are amounts."""
    currency = subject.rpartition(" ")[2]
    return {name: format_amount(value, currency) for name, value in details.items()}


OPERATOR_ADDED: Final = ActionKind("operator_added", SubjectKind.OPERATOR, "operator added")
OPERATOR_REMOVED: Final = ActionKind("operator_removed", SubjectKind.OPERATOR, "operator removed")
PRODUCTION_GUARDED: Final = ActionKind("production_guarded", SubjectKind.INSTALLATION, "production guarded")
PRODUCTION_UNGUARDED: Final = ActionKind(
    "production_unguarded", SubjectKind.INSTALLATION, "dual control for settings ended"
)
APPROVAL_LIMIT_CHANGED: Final = ActionKind(
    "bound_changed", SubjectKind.INSTALLATION, "approval limit changed", describe=_describe_limit
)
SAFEGUARD_ACCEPTED: Final = ActionKind(
    ACCEPTED,
    SubjectKind.INSTALLATION,
    "safeguard accepted",
    rates={"fee_bps": "fee", "holdback_bps": "holdback_share"},
)
PROPOSED_ACCOUNT_VIEWED: Final = ActionKind(
    "proposed_account_viewed", SubjectKind.PROPOSAL, "proposed account viewed"
)
PROPOSED_ENTRIES_VIEWED: Final = ActionKind(
    "proposed_entries_viewed", SubjectKind.PROPOSAL, "proposed entries viewed"
)
