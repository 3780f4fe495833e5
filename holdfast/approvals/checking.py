"""What a request would lead to: `approvals` runs it as it would run the real one, and rolls it back."""

import json
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from enum import StrEnum
from typing import Annotated, Final, Self

from sqlalchemy import Connection

from accounting.actions.command import WARNING, BaseCommand, Facts, Rule
from accounting.actions.context import Context
from accounting.actions.disclosure import Disclosure
from accounting.actions.fields import File, InputFile, Option, ValidationContext
from accounting.actions.policy import Actor, Approval, Area, Policy
from accounting.errors import ApprovalRequired, CommandFailed
from holdfast.approvals import store
from holdfast.approvals.catalogue import find_command
from holdfast.command_names import current_name

# The approver during a dry run.
PENDING_APPROVER: Final = "(whoever approves)"


class Outcome(StrEnum):
    """What submitting a request leads to."""

    EXECUTED = "executed"
    PROPOSED = "proposed"
    REFUSED = "refused"


def choose_rule(policy: Policy, actor: Actor, roles: Collection[str]) -> Rule:
    """Return when this operator's request needs an approver; refuse one that they may not even propose."""
    if not policy.may_request(roles):
        raise lacks_role(policy, actor)
    return Rule.AS_REQUIRED if policy.may_act_alone(roles) else Rule.ALWAYS


def lacks_role(policy: Policy, actor: Actor) -> CommandFailed:
    """Return the refusal of an operator whose roles do not cover a command."""
    return CommandFailed(
        f"`{current_name(policy.name)}` needs the role {' or '.join(policy.area.value)}, which"
        f" {actor.name} does not have"
    )


class CheckRequest(Disclosure):
    """
    Say whether a request would be executed, proposed or refused now. It changes and logs nothing.

    A team of one gets no proposal, so its answer also has the `warning` that an approver would be shown.
    """

    policy = Policy(store.CHECK, Approval.ONE, area=Area.SENDERS)
    has_subcommand = False

    # A file, so that it is deleted with the answer: the operator may never submit these values.
    request: Annotated[File, Option(help="The command's name, options and reason, as JSON.")]

    @classmethod
    def of(cls, command: BaseCommand) -> Self:
        """Return the check of a command that has no files."""
        request = {"command": command.policy.name, "content": command.encode(), "why": command.why}
        return cls(request=InputFile("request", json.dumps(request)))

    def disclose(self, context: Context) -> Mapping[str, object]:
        try:
            return self._rehearse(context)
        except CommandFailed as refusal:
            return {"outcome": Outcome.REFUSED, "refusal": str(refusal)}

    def _rehearse(self, context: Context) -> Mapping[str, object]:
        request = json.loads(self.request.text)
        kind = find_command(request["command"])
        checked = context.session.request
        if checked is None or kind is None or not can_check(kind):
            raise CommandFailed(f"`{request['command']}` cannot be checked")
        command = kind.decode(
            request["content"], why=request["why"], source=ValidationContext(is_stored=True)
        )
        actor = Actor(context.operator, checked.login)
        rule = choose_rule(kind.policy, actor, store.find_roles(context.connection, actor))
        session = replace(context.session, policy=kind.policy, why=command.reason_given, actions=[])
        connection = context.connection
        try:
            with rolled_back(connection):
                command.rehearse(session, within=connection, rule=rule)
        except ApprovalRequired:
            approved = replace(session, approver=PENDING_APPROVER)
            with rolled_back(connection):
                warning = command.rehearse(approved, within=connection, rule=None)
            outcome = _outcome_with_approval(connection)
            return {"outcome": outcome, "warning": warning if outcome is Outcome.EXECUTED else None}
        return {"outcome": Outcome.EXECUTED}


def with_warning(facts: Facts, warning: str | None) -> Facts:
    """Put a check's warning before a command's facts, and drop the warnings that it repeats."""
    if warning is None:
        return facts
    others = [(label, text) for label, text in facts if label != WARNING or text not in warning]
    return [(WARNING, warning), *others]


def can_check(kind: type[BaseCommand]) -> bool:
    """Whether `CheckRequest` takes this command; the policy of any other says what it leads to."""
    return kind.policy.is_queued and kind.policy.second_call is None and not issubclass(kind, Disclosure)


def predict_outcome(connection: Connection, policy: Policy) -> Outcome:
    """Return what a request that cannot be checked leads to, unless it is refused."""
    if policy.approval is Approval.TWO:
        return _outcome_with_approval(connection)
    return Outcome.PROPOSED if policy.approval is Approval.TWO_CALLS else Outcome.EXECUTED


def _outcome_with_approval(connection: Connection) -> Outcome:
    return Outcome.EXECUTED if store.is_team_of_one(connection) else Outcome.PROPOSED


@contextmanager
def rolled_back(connection: Connection) -> Iterator[None]:
    """Undo what the block writes, and keep the surrounding transaction."""
    with connection.begin_nested() as savepoint:
        yield
        savepoint.rollback()
