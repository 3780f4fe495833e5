"""
Processes one request at a time: checks roles, applies dual control, and executes the command.

An operator's login can insert any request, so nothing in it is trusted. The command's changes, its output and
the request's final state commit in one transaction, so a crash leaves all or nothing. A command that needs
approval gets a dry run that is rolled back: its actions are the preview that the approver sees, and the
approval fails if they have changed since. A `SecondCall` command's first run is committed instead. Either
way, only the proposal says who agrees.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import Final

import structlog
from sqlalchemy import Connection, Engine
from sqlalchemy.exc import SQLAlchemyError

from accounting.actions.command import WARNING, BaseCommand, Content, PagedCommand, Rule
from accounting.actions.context import CommandSession, ExecutedProposal
from accounting.actions.fields import ValidationContext
from accounting.actions.policy import Actor, SecondCall
from accounting.actions.result import Result
from accounting.actions.store import Action
from accounting.errors import ApprovalRequired, CommandFailed, Deferred, NotYet, one_line
from holdfast.approvals import store
from holdfast.approvals.catalogue import all_commands
from holdfast.approvals.changes import find_changes, find_new_warnings
from holdfast.approvals.checking import PENDING_APPROVER, choose_rule, lacks_role, rolled_back
from holdfast.approvals.request_files import UnreadableFiles, decrypt_files
from holdfast.approvals.store import Proposal
from holdfast.command_names import current_name
from holdfast.failures import command_failures
from holdfast.rendering import render
from infra.keys.vault import open_vault
from infra.postgres.states import ProposalState
from infra.settings import Settings
from ledger.names import is_same_person
from workers.runtime.failures import is_unavailable

log = structlog.get_logger(__name__)

# The approver in a team of one.
_SINGLE_OPERATOR: Final = "(nobody else: a team of one)"
_CHANGES_NAMED: Final = 3


class _Overtaken(Exception):
    """The proposal was decided in the meantime, or has expired."""


class Executor:
    """Authorises and executes operators' requests."""

    def __init__(self, engine: Engine, settings: Settings) -> None:
        """`engine` must use a login with the write privileges that the commands need."""
        self._engine = engine
        self._settings = settings
        self._vault = open_vault(settings)
        self._commands = all_commands()

    def take(self, proposal: Proposal) -> None:
        """
        Evaluate a new request, or execute an approved one.

        Raises:
            SQLAlchemyError: the database is unreachable; the request is retried.
            Deferred: the command waits for another process; the request is to be taken again.
        """
        try:
            self._take(proposal)
        except Deferred:
            raise
        except _Overtaken:
            log.info("instruction_overtaken", proposal=proposal.proposal_id)
        except CommandFailed as refusal:
            if isinstance(cause := refusal.__cause__, SQLAlchemyError) and is_unavailable(cause):
                raise cause from None
            self._refuse(proposal, refusal)
        except Exception as error:
            log.exception("instruction_failed", proposal=proposal.proposal_id)
            self._refuse(
                proposal, CommandFailed(f"unexpected error: {type(error).__name__}: {one_line(error)}")
            )

    def _take(self, proposal: Proposal) -> None:
        kind = self._commands.get(proposal.command)
        if kind is None or not kind.policy.is_queued:
            raise CommandFailed(f"`{proposal.command}` cannot be submitted to the `approvals` process")
        policy = kind.policy
        call = policy.second_call
        with command_failures(self._settings, policy.uses):
            with self._engine.connect() as connection:
                roles = store.find_roles(connection, proposal.proposer)
            if not roles:
                raise CommandFailed(f"{proposal.proposed_by} is no longer an operator")
            rule = choose_rule(policy, proposal.proposer, roles)
            source = ValidationContext(self._files_of(proposal), is_stored=True)
            command = kind.decode(proposal.content, why=proposal.why, source=source)
            if proposal.approver is None:
                try:
                    self._execute(proposal, command, rule=rule)
                except ApprovalRequired:
                    self._propose(proposal, command)
            elif call is None or proposal.topic is None:
                self._execute(proposal, command, approver=proposal.approver.name)
            else:
                # The maker's call has run, so the approval runs as the checker's own command.
                agreed = (*call.about, *call.switches)
                about = {name: value for name, value in proposal.content.items() if name in agreed}
                why = (proposal.decided_why or "").strip() or f"approved proposal {proposal.proposal_id}"
                command = self._commands[call.approve].decode(about, why=why, source=source)
                self._execute(proposal, command, actor=proposal.approver)

    def _execute(
        self,
        proposal: Proposal,
        command: BaseCommand,
        *,
        actor: Actor | None = None,
        approver: str | None = None,
        rule: Rule | None = None,
    ) -> None:
        session = self._session(proposal, command, actor or proposal.proposer, approver)
        command.prepare(session)
        if isinstance(command, PagedCommand):
            with self._locked(proposal):
                pass
            result = command.run(session, rule=rule)
            with self._engine.begin() as connection:
                self._write_result(connection, proposal, result)
            return
        with self._locked(proposal) as connection:
            if (call := command.policy.second_call) is None:
                result = command.run(session, within=connection, rule=rule)
                _require_as_shown(proposal, command, session.actions, result)
                self._write_result(connection, proposal, result)
            else:
                self._run_call(connection, proposal, command, call, session, rule=rule)

    def _propose(self, proposal: Proposal, command: BaseCommand) -> None:
        """Store the command's preview for an approver, unless it would change nothing."""
        with self._engine.begin() as connection:
            is_alone = store.is_team_of_one(connection)
            if not is_alone and (first := self._find_same(connection, proposal)) is not None:
                store.write_repeated(connection, proposal, first)
                return
        if is_alone:
            self._execute(proposal, command, approver=_SINGLE_OPERATOR)
            return
        session = self._session(proposal, command, proposal.proposer, PENDING_APPROVER)
        with self._locked(proposal) as connection:
            warning = None
            if not isinstance(command, PagedCommand):
                command.lock_for_proposal(connection)
                with rolled_back(connection):
                    result = command.run(session, within=connection)
                if result.exit_code or not session.actions:
                    self._write_result(connection, proposal, result)
                    return
                warning = _storable(result.message) or None
            store.write_proposed(
                connection,
                proposal,
                roles=command.policy.area.value,
                seconds=self._settings.proposal_seconds,
                effect=_as_effect(session.actions),
                warning=warning,
            )

    def _run_call(
        self,
        connection: Connection,
        request: Proposal,
        command: BaseCommand,
        call: SecondCall,
        session: CommandSession,
        *,
        rule: Rule | None,
    ) -> None:
        """Run a `SecondCall` command, which opens a proposal, approves the open one, or overrides it."""
        actor = request.approver if request.topic is not None and request.approver else request.proposer
        about = {name: value for name, value in command.encode().items() if name in call.about}
        related = self._lock_related(connection, call, about)
        first = self._find_first(connection, related, call, command.encode())
        approves = (
            first is not None
            and command.policy.name == call.approve
            and not is_same_person(first.proposed_by, actor.name)
        )
        if first is not None and approves and first.proposal_id != request.proposal_id:
            if not store.find_roles(connection, actor) & set(command.policy.area.value):
                raise lacks_role(command.policy, actor)
            store.write_repeated(connection, request, first.proposal_id)
            store.write_decision(connection, first, ProposalState.APPROVED, by=actor, why=request.why)
            request = replace(first, state=ProposalState.APPROVED, as_json=request.as_json)
        maker = None if first is None else first.proposed_by
        executed = ExecutedProposal(request.proposal_id, actor.login, request.proposed_at, maker)
        result = command.run(replace(session, request=executed), within=connection, rule=rule)
        proposes = bool(session.actions) and session.actions[0].action == call.maker_action.name
        if proposes and request.state != ProposalState.GIVEN:
            number = request.proposal_id
            raise CommandFailed(
                f"proposal {number} is out of date: run `holdfast proposal reject {number}` if it is still"
                " open, and propose it again"
            )
        for other in related if session.actions else ():
            if other.proposal_id != request.proposal_id:
                why = f"overridden by `{current_name(command.policy.name)}` in request {request.proposal_id}"
                store.write_decision(connection, other, ProposalState.REJECTED, by=actor, why=why)
        if not proposes:
            self._write_result(connection, request, result)
            return
        store.write_proposed(
            connection,
            request,
            roles=command.policy.area.value,
            seconds=self._settings.proposal_seconds,
            not_before=result.not_before,
            effect=_as_effect(session.actions),
            topic=store.topic_of(call, about),
            printed=render(result, as_json=request.as_json),
        )

    def _lock_related(self, connection: Connection, call: SecondCall, about: Content) -> list[Proposal]:
        """Lock the open proposals that a call with these options approves or overrides."""
        commands = [
            name
            for name, kind in self._commands.items()
            if kind.policy.second_call is not None and kind.policy.second_call.topic == call.topic
        ]
        subject = {name: value for name, value in about.items() if name not in call.alternatives}
        return store.lock_open_calls(connection, commands, subject)

    def _find_first(
        self, connection: Connection, related: Sequence[Proposal], call: SecondCall, options: Content
    ) -> Proposal | None:
        """Return the latest proposal for exactly this action whose author is still an operator."""
        for proposal in reversed(related):
            is_same = self._commands[proposal.command].policy.second_call == call and all(
                proposal.content.get(name) == options.get(name) for name in (*call.about, *call.switches)
            )
            if is_same and store.find_roles(connection, proposal.proposer):
                return proposal
        return None

    def _write_result(self, connection: Connection, proposal: Proposal, result: Result) -> None:
        store.write_outcome(
            connection,
            proposal,
            exit_code=result.exit_code,
            printed=render(result, as_json=proposal.as_json),
            complained=_storable(result.message),
        )

    def _refuse(self, proposal: Proposal, refusal: CommandFailed) -> None:
        with self._engine.begin() as connection:
            if isinstance(refusal, NotYet) and proposal.approver is not None:
                store.write_reopened(connection, proposal, complained=_storable(str(refusal)))
                return
            store.write_outcome(
                connection,
                proposal,
                exit_code=refusal.exit_code,
                printed="",
                complained=_storable(str(refusal)),
            )

    def _session(
        self, proposal: Proposal, command: BaseCommand, actor: Actor, approver: str | None
    ) -> CommandSession:
        request = ExecutedProposal(
            proposal.proposal_id,
            actor.login,
            proposal.proposed_at,
            effect=proposal.effect,
            approved_at=proposal.decided_at,
        )
        return CommandSession(
            engine=self._engine,
            settings=self._settings,
            policy=command.policy,
            why=command.reason_given,
            operator=actor.name,
            approver=approver,
            request=request,
        )

    @contextmanager
    def _locked(self, proposal: Proposal) -> Iterator[Connection]:
        """Open a transaction in which the request cannot be decided, and its operators cannot be removed."""
        with self._engine.begin() as connection:
            if not store.lock_for_execution(connection, proposal):
                raise _Overtaken
            for person in (proposal.proposer, proposal.approver):
                if person is not None and not store.find_roles(connection, person):
                    raise CommandFailed(f"{person.name} is no longer an operator")
            yield connection

    def _find_same(self, connection: Connection, proposal: Proposal) -> int | None:
        files = self._files_of(proposal)
        for candidate in store.find_same(connection, proposal):
            # A proposal whose key has been retired must not block its replacement.
            with suppress(UnreadableFiles):
                if self._files_of(candidate) == files:
                    return candidate.proposal_id
        return None

    def _files_of(self, proposal: Proposal) -> Mapping[str, str]:
        if proposal.sealed is None:
            return {}
        return decrypt_files(self._engine, self._vault, proposal.command, bytes(proposal.sealed))


def _require_as_shown(
    proposal: Proposal, command: BaseCommand, actions: Sequence[Action], result: Result
) -> None:
    """Refuse an approved command whose effect is not what its proposal showed; the caller rolls it back."""
    if proposal.effect is None or not actions or not command.is_compared:
        return
    changes = list(find_changes(proposal.effect, _as_effect(actions), ignored=command.may_change))
    if WARNING not in command.may_change:
        changes += find_new_warnings(proposal.complained, result.warning)
    if not changes:
        return
    causes = changes[:_CHANGES_NAMED]
    if len(changes) > len(causes):
        causes.append(f"and {len(changes) - len(causes):,} more")
    raise CommandFailed(
        f"nothing was done, because what proposal {proposal.proposal_id} showed has changed"
        f" ({'; '.join(causes)}). If it is still right, propose it again"
    )


def _as_effect(actions: Sequence[Action]) -> list[dict[str, object]]:
    return [
        {"action": action.action, "subject": action.subject, "details": action.details} for action in actions
    ]


def _storable(text: str) -> str:
    """Make text safe to store: PostgreSQL's `text` type cannot hold NUL characters."""
    return text.replace("\0", "")
