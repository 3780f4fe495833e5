"""Lets an approver check the bank account in a proposal's encrypted file."""

from collections.abc import Mapping
from typing import Annotated, Any, Final

from pydantic import Field

from accounting.actions.command import Facts
from accounting.actions.context import Context
from accounting.actions.disclosure import Disclosure
from accounting.actions.fields import Argument, InputFile
from accounting.actions.policy import Actor, Approval, Area, Policy, Resource
from accounting.errors import CommandFailed
from holdfast.approvals import store
from holdfast.approvals.request_files import decrypt_files
from workers.payout.sellers.commands import read_account

# Other commands' files are secrets, and are never disclosed.
REGISTER_AN_ACCOUNT: Final = frozenset({"shop destination add", "seller destination add"})
DIFFERENT_ACCOUNT: Final = "the proposal has a different account number than you typed: do not approve it"
_LABELS: Final = {"iban": "IBAN", "bic": "BIC", "holder_name": "Holder"}


class ShowProposedAccount(Disclosure):
    """Decrypt the account of an open proposal for an operator who has a role that approves it."""

    policy = Policy(
        "proposal account", Approval.ONE, area=Area.SENDERS, uses=Resource.DATABASE | Resource.VAULT
    )

    proposal: Annotated[int, Field(ge=1, lt=2**63), Argument("N", "The proposal's number.")]

    def disclose(self, context: Context) -> Mapping[str, object]:
        connection = context.connection
        session = context.session
        number = self.proposal
        shown = store.find_one(connection, number)
        found = store.find_proposal(connection, number)
        if shown is None or found is None or found.command not in REGISTER_AN_ACCOUNT:
            raise CommandFailed(f"proposal {number} registers no payout account")
        if shown["state"] != "proposed" or found.sealed is None:
            raise CommandFailed(f"proposal {number} is {shown['state']}, so its account is not shown")
        actor = Actor(context.operator, session.request.login if session.request else "")
        roles = shown["takes_role"] or ()
        if not store.find_roles(connection, actor) & set(roles):
            raise CommandFailed(f"checking the account needs the role {' or '.join(roles)}")
        files = decrypt_files(session.engine, session.vault, found.command, found.sealed)
        name = found.content["file"]
        context.record("proposed_account_viewed", f"proposal {number}")
        return read_account(InputFile(name, files[name])).model_dump(mode="json", exclude={"type"})


def is_same_number(account: Mapping[str, Any], typed: str) -> bool:
    """Whether `typed` is the account's IBAN or number, apart from spaces, hyphens and letter case."""
    number = account.get("iban") or account["account_number"]
    return _normalize_number(number) == _normalize_number(typed)


def _normalize_number(number: str) -> str:
    return "".join(number.replace("-", " ").split()).upper()


def describe_whole_account(account: Mapping[str, Any]) -> Facts:
    return [
        (
            _LABELS.get(name) or name.replace("_", " ").capitalize(),
            ", ".join(map(str, filter(None, value.values()))) if isinstance(value, Mapping) else str(value),
        )
        for name, value in account.items()
        if value
    ]
