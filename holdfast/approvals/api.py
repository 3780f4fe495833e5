"""
What an operator can do with a database login: submit commands, and review other operators' proposals.

The CLI and the console both call this. It reads no environment variable and prints nothing.
"""

import getpass
import json
import math
import os
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import cached_property
from hashlib import sha256
from typing import Any, Final

from sqlalchemy import Connection, Engine
from sqlalchemy.exc import SQLAlchemyError

from accounting.actions.command import BaseCommand, Facts, Rule
from accounting.actions.context import CommandSession, Effect
from accounting.actions.disclosure import Disclosure, ReplyKey
from accounting.actions.fields import ValidationContext
from accounting.actions.policy import Approval, Resource
from accounting.actions.result import Result
from accounting.actions.review import Record
from accounting.errors import FAILED, BadUsage, CommandFailed
from holdfast.approvals import store
from holdfast.approvals.catalogue import find_command
from holdfast.approvals.describe import describe_effect, describe_request
from holdfast.approvals.effects import title_of
from holdfast.approvals.records import find_done, read_records
from holdfast.approvals.request_files import encrypt_files
from holdfast.approvals.store import Login, Proposal, ShownProposal
from holdfast.failures import command_failures, database_failures
from infra.documents import as_json_text
from infra.keys.vault import open_vault
from infra.postgres.deployment import is_production
from infra.postgres.states import ProposalState
from infra.settings import Settings
from ledger.names import is_same_person

# How long a caller waits for the outcome of a request.
WAIT_SECONDS: Final = 10.0
_POLL_SECONDS: Final = 0.05


@dataclass(frozen=True, slots=True)
class Preview:
    """What a proposal would do, as its approver sees it."""

    proposal: ShownProposal
    """The stored fields, as `proposal show --json` prints them; `effect` has the actions of a dry run."""
    facts: Facts = field(default_factory=list)
    """The current state of what an open proposal is about; see `BaseCommand.facts`."""
    records: Sequence[Record] = ()
    """The entries, orders and so on that an open proposal names. They are not part of the digest."""
    done: Effect | None = None
    """The actions of an executed batch, which may have shrunk since its dry run. None for any other."""

    @property
    def title(self) -> str:
        return title_of(self.proposal["command"], self.proposal["effect"])

    @property
    def request(self) -> str:
        """The proposed command with its options, as text."""
        return describe_request(self.proposal)

    @property
    def changes(self) -> list[str]:
        """One line for each change, with old and new values and formatted amounts."""
        if self.done is None:
            return describe_effect(self.proposal["effect"])
        return describe_effect(self.done) or ["nothing was changed"]

    @property
    def digest(self) -> str:
        """A hash of the proposal as displayed, so that `Operator.approve` can detect a later change."""
        shown = [
            self.proposal["proposal"],
            self.proposal["command"],
            self.proposal["content"],
            self.proposal["effect"],
            self.proposal["proposed_login"],
        ]
        return sha256(json.dumps([shown, self.facts], sort_keys=True).encode()).hexdigest()


def _with_result(connection: Connection, preview: Preview) -> Preview:
    proposal = preview.proposal
    done = find_done(
        connection,
        proposal["proposal"],
        command=proposal["command"],
        state=proposal["state"],
        content=proposal["content"],
    )
    return replace(preview, done=done)


def require_distinct(name: str | None, approver: str | None) -> None:
    """Refuse an approver who is the same person as the operator, however the name is spelled."""
    if name is not None and approver is not None and is_same_person(name, approver):
        raise BadUsage("--second-operator must be a different person from --operator")


class Operator:
    """One operator's access to Holdfast. Every method raises `CommandFailed` for a refusal or an outage."""

    def __init__(self, engine: Engine, settings: Settings) -> None:
        """`engine` connects with the operator's own login; `settings` must cover `resources`."""
        self._engine = engine
        self.settings = settings
        self.has_encryption_key = True
        """Whether to encrypt a request's files with the key in `settings`, or to Holdfast's public key."""

    @cached_property
    def login(self) -> Login:
        """This session's database login, and the operator that it is registered to."""
        with self._connect() as connection:
            return store.find_login(connection) or Login("", name=None, roles=frozenset())

    @property
    def is_production(self) -> bool:
        """Whether the database is in production mode."""
        with self._connect() as connection:
            return is_production(connection)

    @property
    def is_team_of_one(self) -> bool:
        """Whether this operator's requests are executed without an approver."""
        with self._connect() as connection:
            return store.is_team_of_one(connection)

    def resources(self, command: BaseCommand) -> Resource:
        """Return the resources that this process needs to submit the command."""
        if command.policy.is_queued:
            uses_vault = command.files and self.has_encryption_key
            return Resource.DATABASE | (Resource.VAULT if uses_vault else Resource.NOTHING)
        return command.policy.uses

    def submit(
        self,
        command: BaseCommand,
        *,
        name: str | None = None,
        approver: str | None = None,
        as_json: bool = False,
    ) -> Result | int:
        """Run a command and return its result, or queue it for `approvals` and return its request number.

        `name` must be the login's operator. Only the owner, who is no operator, gives `name` and `approver`
        on trust. `as_json` selects the format in which the `approvals` process stores the output.
        """
        policy = command.policy
        if policy.approval is Approval.OWNER:
            name = name or os.environ.get("USER") or getpass.getuser()
            require_distinct(name, approver)
        else:
            name = self.own_name(name)
            approver = None
        session = CommandSession(
            engine=self._engine,
            settings=self.settings,
            policy=policy,
            why=command.reason_given,
            operator=name,
            approver=approver,
        )
        with command_failures(self.settings, policy.uses):
            if type(command).execute_directly is not BaseCommand.execute_directly:
                with session.transaction() as context:
                    result = command.execute_directly(context)
                if result is not None:
                    self._report_stop()
                    return result
            if policy.is_queued:
                return self._queue(command, as_json=as_json)
            command.prepare(session)
            result = command.run(session, rule=Rule.AS_REQUIRED)
            if policy.approval is Approval.STOP:
                self._report_stop()
            return result

    def _report_stop(self) -> None:
        """Have `approvals` close the proposals that a stop, which it has not executed itself, outdates."""
        with suppress(SQLAlchemyError), self._engine.begin() as connection:
            store.notify_on_commit(connection)

    def disclose(self, command: Disclosure, *, seconds: float | None = None) -> dict[str, Any]:
        """Run a disclosure and return its answer, which only this call can decrypt."""
        key = ReplyKey()
        outcome = self.submit(command.model_copy(update={"reply_key": key.public}), as_json=True)
        if isinstance(outcome, Result):
            return key.open(as_json_text(outcome.data))
        found = self.wait(outcome, seconds=seconds)
        if found.state != ProposalState.DONE or found.printed is None:
            message = found.complained or f"request {outcome} is {found.state}"
            raise CommandFailed(message, exit_code=found.exit_code or FAILED)
        return key.open(found.printed)

    def own_name(self, given: str | None) -> str:
        """Return the name of the login's operator; refuse a `given` name that is somebody else's."""
        login = self.login
        if given is not None and not is_same_person(given, login.name or ""):
            raise BadUsage(
                f"--operator is {given}, but the database login {login.login} belongs to"
                f" {login.name or 'no operator'}: omit --operator, or use your own login"
            )
        return login.name or login.login

    def _queue(self, command: BaseCommand, *, as_json: bool) -> int:
        name = command.policy.name
        sealed = None
        with self._connect() as connection:
            if files := command.files:
                vault = open_vault(self.settings) if self.has_encryption_key else None
                sealed = encrypt_files(connection, vault, name, files)
            return store.insert_request(
                connection, name, command.encode(), sealed=sealed, why=command.why, as_json=as_json
            )

    def wait(
        self, number: int, *, seconds: float | None = None, at_most_seconds: float = math.inf
    ) -> Proposal:
        """Wait until a request is executed, refused or awaiting approval, and return it.

        If it duplicates an earlier request, return the earlier one. The command's `extra_seconds` are added.
        """
        seconds = WAIT_SECONDS if seconds is None else seconds
        started_at = time.monotonic()
        while True:
            # Taken before the read: `find_command` may import for seconds, while the request is executed.
            read_at = time.monotonic()
            with self._connect() as connection:
                found = store.find_proposal(connection, number)
                if found is not None and found.repeats is not None:
                    found = store.find_proposal(connection, found.repeats)
            if found is not None and found.state not in {ProposalState.GIVEN, ProposalState.APPROVED}:
                return found
            kind = None if found is None else find_command(found.command)
            patience_seconds = min(seconds + (kind.extra_seconds if kind else 0), at_most_seconds)
            if read_at > started_at + patience_seconds:
                raise CommandFailed(
                    f"not processed after {patience_seconds:.0f} s: is the `approvals` process running?"
                    f" The request stays queued: check it with `holdfast proposal show {number}`, or"
                    f" cancel it with `holdfast proposal reject {number}`"
                )
            time.sleep(_POLL_SECONDS)

    def proposals(self, *, waiting_only: bool = True, limit: int = 100) -> list[Preview]:
        """Return the proposals that await approval, or all of them, the latest first."""
        with self._connect() as connection:
            proposals = store.find_proposals(connection, waiting_only=waiting_only, limit=limit)
            return [_with_result(connection, Preview(proposal)) for proposal in proposals]

    def preview(self, number: int) -> Preview:
        """Return what a proposal would change, for its approver to review."""
        with self._connect() as connection:
            found = store.find_one(connection, number)
        if found is None:
            raise CommandFailed(f"there is no proposal {number}")
        kind = find_command(found["command"])
        if found["state"] != ProposalState.PROPOSED or kind is None or kind.facts is BaseCommand.facts:
            return Preview(found)
        command = kind.decode(found["content"], why=found["why"], source=ValidationContext(is_stored=True))
        return Preview(found, self.facts(command))

    def review(self, number: int) -> Preview:
        """Return a proposal's preview, with the records that it names while it is open, or its result."""
        preview = self.preview(number)
        proposal = preview.proposal
        with self._connect() as connection:
            if proposal["state"] != ProposalState.PROPOSED:
                return _with_result(connection, preview)
            records = read_records(
                connection,
                command=proposal["command"],
                content=proposal["content"],
                proposed_at=proposal["proposed_at"],
                effect=proposal["effect"],
            )
            return replace(preview, records=records)

    def facts(self, command: BaseCommand) -> Facts:
        """Return the current state of what a command is about, for an operator who is to agree to it."""
        with self._connect() as connection:
            return command.facts(connection)

    def currency_of(self, command: BaseCommand) -> str | None:
        """Return the currency of a command's amounts; None if what they refer to does not exist."""
        with self._connect() as connection:
            return command.find_currency(connection)

    def approve(
        self, number: int, *, why: str = "", as_json: bool = False, digest: str | None = None
    ) -> None:
        """Approve a proposal; with `digest`, only if it is unchanged since its preview. See `wait`."""
        if digest is not None:
            current = self.preview(number)
            # For a decided or expired proposal, the database's refusal says more.
            is_open = current.proposal["state"] in {ProposalState.GIVEN, ProposalState.PROPOSED}
            if is_open and digest != current.digest:
                raise CommandFailed(
                    f"nothing was approved: the facts have changed, so proposal {number} is not what was"
                    " shown. Review it again"
                )
        with self._connect() as connection:
            store.approve(connection, number, why=why, as_json=as_json)

    def reject(self, number: int, *, why: str = "") -> None:
        """Reject a proposal, one's own or another operator's."""
        with self._connect() as connection:
            store.reject(connection, number, why=why)

    @contextmanager
    def _connect(self) -> Iterator[Connection]:
        with database_failures(self.settings), self._engine.begin() as connection:
            yield connection
