"""The execution context of an operator command: its operators, settings, transaction and action log."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import datetime
from functools import cached_property
from typing import Any, Final

from sqlalchemy import Connection, Engine

from accounting.actions.approval_limits_store import BoundKind, find_bound, use_bound
from accounting.actions.kinds import ActionKind
from accounting.actions.policy import Policy
from accounting.actions.store import Action, is_registered, record_actions
from accounting.amounts import money
from accounting.errors import CommandFailed, unknown
from accounting.journal.unit_of_work import Transactions, UnitOfWork
from infra.crypto.encryption import Vault
from infra.keys.vault import open_vault
from infra.postgres.deployment import Gate, is_production
from infra.postgres.rollup_horizon import foreign_ledger_problem
from infra.settings import Settings
from ledger.ids import SellerId, ShopId

# The actions of a proposal's dry run, each with its `action`, `subject` and `details`.
Effect = Sequence[Mapping[str, Any]]

_LIMITED_ACTIONS: Final = {
    BoundKind.CLAWBACKS: "a clawback",
    BoundKind.REFUNDS: "a refund",
    BoundKind.ADOPTIONS: "an import",
    BoundKind.ASSIGNMENTS: "an assignment",
}


@dataclass(frozen=True, slots=True)
class ExecutedProposal:
    """The stored proposal that the `approvals` process is executing, and the login to log its actions as."""

    proposal_id: int
    login: str
    proposed_at: datetime
    first_approver: str | None = None
    """For a `SecondCall` command: the operator whose open proposal is about the same subject."""
    effect: Effect | None = None
    """What the approver was shown; None until the request has become a proposal."""
    approved_at: datetime | None = None


@dataclass(frozen=True, slots=True)
class CommandSession:
    """The operator, approver, settings and database engine of one command run; it opens the transactions."""

    engine: Engine
    settings: Settings
    policy: Policy
    why: str
    operator: str
    approver: str | None = None
    request: ExecutedProposal | None = None
    actions: list[Action] = field(default_factory=list)
    """The actions recorded so far."""

    @property
    def vault(self) -> Vault:
        return open_vault(self.settings)

    @contextmanager
    def transaction(self, within: Connection | None = None) -> Iterator[Context]:
        """Open a unit of work; it is a savepoint if it runs `within` an open transaction."""

        @contextmanager
        def savepoint(connection: Connection) -> Iterator[Connection]:
            with connection.begin_nested():
                yield connection

        # No grace period: a command publishes nothing, so the relay can take the outbox rows at once.
        transactions = Transactions(
            self.engine,
            after_commit=lambda _rows: None,
            grace_seconds=0,
            begin=None if within is None else lambda: savepoint(within),
        )
        with transactions.begin(self.policy.name) as work:
            yield Context(self, work)


class Context:
    """One open transaction of a command, with helpers to check preconditions and log actions."""

    def __init__(self, session: CommandSession, work: UnitOfWork) -> None:
        self.session = session
        self.settings = session.settings
        self.operator = session.operator
        self.approver = session.approver
        self.connection = work.connection
        self.now = work.now
        self._work = work

    @cached_property
    def work(self) -> UnitOfWork:
        """
        The unit of work, for postings, events and messages to workers.

        Raises:
            CommandFailed: the ledger was loaded from another server, so nothing may be booked yet.
        """
        problem = foreign_ledger_problem(self.connection)
        if problem is not None:
            raise CommandFailed(problem)
        return self._work

    @property
    def is_production(self) -> bool:
        """Whether the database is in production mode, in which configuration changes need two operators."""
        return is_production(self.connection)

    @property
    def approved_effect(self) -> Effect | None:
        """
        The preview that the approver agreed to; None in a dry run, and if there was no proposal.

        A command that chooses its own subjects must not go beyond it.
        """
        return None if self.session.request is None else self.session.request.effect

    @property
    def first_approver(self) -> str | None:
        """
        Who agrees to the draft that a `SecondCall` command has stored; None if nobody does any more.

        It is the author of the open proposal, and never the name on the draft.
        """
        return None if self.session.request is None else self.session.request.first_approver

    def record(self, action: ActionKind, subject: str, details: Mapping[str, object] | None = None) -> None:
        """Log an action with its operators and reason; `details` must hold no secret."""
        approver = {"second_operator": self.approver} if self.session.policy.what else {}
        self.record_each(action, [(subject, {**(details or {}), **approver})])

    def record_each(self, action: ActionKind, changes: Iterable[tuple[str, Mapping[str, object]]]) -> None:
        """Log one action for each subject and its details, in one statement."""
        session = self.session
        request = session.request
        approval = {"second_operator": self.approver} if self.approver else {}
        actions = [
            Action(
                operator=self.operator,
                action=action.name,
                subject=subject,
                why=session.why,
                details={**details, **approval},
            )
            for subject, details in changes
        ]
        session.actions.extend(actions)
        if request is None:
            record_actions(self.connection, actions)
        else:
            record_actions(self.connection, actions, login=request.login, proposal_id=request.proposal_id)

    def require_shop(self, shop_id: str) -> None:
        """Refuse a shop that is not registered."""
        if not is_registered(self.connection, "shop", shop_id):
            raise unknown("shop", shop_id)

    def require_bank(self, bank_id: str) -> None:
        """Refuse a bank that is not registered."""
        if not is_registered(self.connection, "bank", bank_id):
            raise unknown("bank", bank_id)

    def require_finalized(self, gate: Gate, what: str) -> None:
        """
        Refuse to continue until the gate is open.

        `what` completes the error message: "workers of the previous release …".
        """
        if not gate.is_open(self.connection):
            raise CommandFailed(
                f"workers of the previous release {what}: upgrade all of them, then run `holdfast"
                " migrate --finalize`"
            )

    def above_limit(
        self, kind: BoundKind, shop_id: ShopId, parts: Mapping[SellerId, int], currency: str
    ) -> str | None:
        """
        Count minor units by seller against an approval limit; describe the action if it exceeds the limit.

        Each seller's daily total stays locked until the transaction ends, and a refusal rolls it back.
        """
        amount_minor = sum(parts.values())
        what = _LIMITED_ACTIONS[kind]
        limit = find_bound(self.connection, kind, currency)
        if amount_minor > limit.amount_minor:
            return f"{what} above {money(limit.amount_minor, currency)}"
        if use_bound(self.connection, kind, shop_id, parts, currency) > limit.per_day_minor:
            return f"{what} that brings a seller's total today above {money(limit.per_day_minor, currency)}"
        return None
