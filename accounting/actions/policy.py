"""Approval policies: who may run a command, and how many operators must agree. `approvals` enforces them."""

from collections.abc import Collection
from dataclasses import KW_ONLY, dataclass
from enum import Enum, Flag, StrEnum, auto

from accounting.actions.kinds import ActionKind


class Role(StrEnum):
    """An operator's role."""

    SUPPORT = "support"
    """May read, stop and propose, and refund or resolve alone within the limit for decisions."""
    FINANCE = "finance"
    """May propose and approve money movements."""
    ADMIN = "admin"
    """May propose and approve configuration changes."""


class Area(Enum):
    """An area of responsibility: the roles that may run its commands alone, or approve them."""

    MONEY = (Role.FINANCE,)
    SETTINGS = (Role.ADMIN,)
    SENDERS = (Role.SUPPORT, Role.FINANCE, Role.ADMIN)
    """Support requests of shops and sellers."""


class Approval(StrEnum):
    """How many operators must approve a command; the values are printed in docs/reference/commands.md."""

    ONE = "one"
    TWO = "two"
    TWO_IN_PRODUCTION = "two in production"
    """For settings only, so that one operator can set up a trial. What lets money move needs `TWO`."""
    TWO_ABOVE_LIMIT = "two above its limit"
    STOP = "one, at once"
    """The command only stops or restricts, and works without the `approvals` process."""
    SECOND = "the second operator"
    TWO_CALLS = "two, each with a command"
    """The maker's run opens the proposal, and the checker may approve it with a command. See `SecondCall`."""
    OWNER = "the database's owner"
    BROKER = "a user of the broker"


class Resource(Flag):
    """The resources that a command uses; the settings of all others may be missing."""

    NOTHING = 0
    DATABASE = auto()
    BROKER = auto()
    VAULT = auto()


@dataclass(frozen=True, slots=True)
class SecondCall:
    """
    Describes a proposal that has an effect of its own, such as holding a withdrawal or notifying a shop.

    The maker's run is therefore committed, not a dry run. It leaves a draft in the subject's table, but only
    the proposal says who agrees: see `Context.first_approver`.
    """

    topic: str
    about: tuple[str, ...]
    """The options whose values identify the proposal in both runs."""
    maker_action: ActionKind
    """The action under which the first operator's run appears in the action log."""
    approve: str
    """The command that approves the proposal; `proposal approve` runs it for the checker."""
    alternatives: tuple[str, ...] = ()
    """The options of `about` in which a new proposal may differ from the one that it replaces."""
    switches: tuple[str, ...] = ()
    """Further options on which both runs must agree; a run that differs replaces the proposal."""


@dataclass(frozen=True, slots=True)
class Policy:
    """A command's identity and its approval rule."""

    name: str
    """The command's name as first released. Stored proposals refer to it, so it never changes."""
    approval: Approval
    what: str = ""
    """The action as a refusal names it: "closing a shop" in "closing a shop needs two operators"."""
    _: KW_ONLY
    area: Area = Area.MONEY
    uses: Resource = Resource.DATABASE
    second_call: SecondCall | None = None
    support_uses_limit: bool = False
    """Whether `support` may run it alone within its approval limit, and not only the roles of its area."""
    opens_old_database: bool = False
    """Whether it also runs on a database that is too old for other commands, because finalizing needs it."""
    remark: str = ""
    """The conditions of `Command.required_approval`, for docs/reference/commands.md."""

    @property
    def is_queued(self) -> bool:
        """Whether the `approvals` process executes the command."""
        return self.approval not in {Approval.STOP, Approval.SECOND, Approval.OWNER, Approval.BROKER}

    def may_request(self, roles: Collection[str]) -> bool:
        """Whether an operator with these roles may run or propose the command. Every operator may stop."""
        allowed = Role if self.approval is Approval.STOP else (Role.SUPPORT, *self.area.value)
        return any(role in roles for role in allowed)

    def may_act_alone(self, roles: Collection[str]) -> bool:
        """Whether an operator with these roles needs no approver, unless the command itself requires one."""
        if self.approval is Approval.TWO_CALLS or self.support_uses_limit:
            return self.may_request(roles)
        return any(role in roles for role in self.area.value)

    @property
    def words(self) -> str:
        """The approval requirement, as printed in docs/reference/commands.md."""
        return f"{self.approval.value}{self.remark}"


@dataclass(frozen=True, slots=True)
class Actor:
    """One operator, by name and database login."""

    name: str
    login: str
