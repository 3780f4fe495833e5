"""Which commands need two operators, according to their policies."""

from accounting.actions.command import BaseCommand
from accounting.actions.policy import Approval
from holdfast.approvals.catalogue import all_commands

_LISTS = {
    Approval.TWO: "ALWAYS",
    Approval.TWO_IN_PRODUCTION: "IN_PRODUCTION",
    Approval.TWO_CALLS: "TWO_CALLS",
}


def _overrides(kind, method):
    return getattr(kind, method) is not getattr(BaseCommand, method)


# Only their stored proposals are still executed.
RETIRED = {"shop add", "shop onboard"}


def two_operator_commands():
    """Return their names, each with the audit's list that it belongs in."""
    found = {}
    for name, kind in all_commands().items():
        approval = kind.policy.approval
        if kind.policy.is_queued and (approval in _LISTS or _overrides(kind, "required_approval")):
            exceptions = ("required_approval", "only_restricts", "execute_directly")
            found[name] = (
                "CONDITIONAL"
                if any(_overrides(kind, exception) for exception in exceptions)
                else _LISTS[approval]
            )
        if kind.policy.support_uses_limit:
            found[name] = "DECISIONS"
        assert approval is not Approval.TWO_ABOVE_LIMIT or name in found
    return found
