"""Lets an approver check a proposal's encrypted file: a bank account, or a statement's entries."""

from collections.abc import Mapping
from typing import Annotated, Any, Final

from pydantic import Field

from accounting.actions.command import Facts
from accounting.actions.context import CommandSession, Context
from accounting.actions.disclosure import Disclosure
from accounting.actions.fields import Argument, InputFile, RawFile
from accounting.actions.policy import Actor, Approval, Area, Policy, Resource
from accounting.actions.result import Result
from accounting.errors import CommandFailed
from holdfast.approvals import store
from holdfast.approvals.records import review_of
from holdfast.approvals.request_files import decrypt_files
from holdfast.approvals.store import Proposal
from holdfast.office.bank.files.adding_commands import AddBankFiles, require_same_terms
from holdfast.office.bank.files.dry_runs import read_dry_run, request_dry_run, require_terms
from holdfast.office.payouts.destination_commands import read_account
from holdfast.office.staff.actions import PROPOSED_ACCOUNT_VIEWED, PROPOSED_ENTRIES_VIEWED

DIFFERENT_ACCOUNT: Final = "the proposal has a different account number than you typed: do not approve it"
_LABELS: Final = {"iban": "IBAN", "bic": "BIC", "holder_name": "Holder"}

_ProposalArgument = Annotated[int, Field(ge=1, lt=2**63), Argument("N", "The proposal's number.")]


class ShowProposedAccount(Disclosure):
    """Decrypt the account of an open proposal for an operator who has a role that approves it."""

    policy = Policy(
        "proposal account", Approval.ONE, area=Area.SENDERS, uses=Resource.DATABASE | Resource.VAULT
    )
    has_subcommand = False

    proposal: _ProposalArgument

    def disclose(self, context: Context) -> Mapping[str, object]:
        number = self.proposal
        found = store.find_proposal(context.connection, number, with_files=True)
        if found is None or not review_of(found.command).has_account:
            raise CommandFailed(f"proposal {number} registers no payout account")
        files = _decrypt_for_approver(context, found, "account")
        name = found.content["file"]
        context.record(PROPOSED_ACCOUNT_VIEWED, f"proposal {number}")
        return read_account(InputFile(name, files[name])).model_dump(mode="json", exclude={"type"})


class ShowProposedEntries(Disclosure):
    """Read the entries of an open proposal's bank files for an operator who has a role that approves it."""

    policy = Policy(
        "proposal entries", Approval.ONE, area=Area.SENDERS, uses=Resource.DATABASE | Resource.VAULT
    )
    has_subcommand = False
    extra_seconds = AddBankFiles.extra_seconds

    proposal: _ProposalArgument

    def prepare(self, session: CommandSession) -> None:
        self.require_reply_key()
        with session.transaction() as context:
            upload = self._find_upload(context)
        request_dry_run(session, upload, reply_key=self.reply_key)

    def execute(self, context: Context) -> Result:
        """Pass on the entries, which the connector has encrypted to `reply_key`."""
        answer = read_dry_run(context.connection, context.session, self._find_upload(context))
        context.record(PROPOSED_ENTRIES_VIEWED, f"proposal {self.proposal}")
        return Result(answer.entries or {}, "the answer is encrypted for its requester")

    def _find_upload(self, context: Context) -> RawFile:
        found = store.find_proposal(context.connection, self.proposal, with_files=True)
        if found is None or found.command != AddBankFiles.policy.name:
            raise CommandFailed(f"proposal {self.proposal} adds no bank file")
        files = _decrypt_for_approver(context, found, "file")
        require_same_terms(require_terms(context.connection).digest, found.effect or ())
        name = found.content["upload"]
        return RawFile(name, files[name])


def _decrypt_for_approver(context: Context, proposal: Proposal, what: str) -> Mapping[str, str]:
    """Return the files of an open proposal, if the operator has a role that approves it."""
    session = context.session
    number = proposal.proposal_id
    shown = store.find_one(context.connection, number)
    if shown is None or shown["state"] != "proposed" or proposal.sealed is None:
        state = proposal.state if shown is None else shown["state"]
        raise CommandFailed(f"proposal {number} is {state}, so its {what} is not shown")
    actor = Actor(context.operator, session.request.login if session.request else "")
    roles = shown["takes_role"] or ()
    if not store.find_roles(context.connection, actor) & set(roles):
        raise CommandFailed(f"checking the {what} needs the role {' or '.join(roles)}")
    return decrypt_files(session.engine, session.vault, proposal.command, proposal.sealed)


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
