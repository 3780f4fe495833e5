"""
An operator command: a frozen value that states the approval it needs, and executes in one unit of work.

Its fields are its options, and its docstring is its help. A stored request holds the options by field name,
as text, so never rename a field.

Every command has a `policy`, which says who may run it, and an `execute`. It may override `check`,
`facts`, `find_currency`, `required_approval`, `lock_for_proposal`, `only_restricts`, `execute_directly` and
`prepare`. One that commits page by page derives from `PagedCommand`.
"""

from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime
from enum import Enum
from typing import Any, ClassVar, Final, Self

from pydantic import BaseModel, ConfigDict, ValidationError, model_validator
from pydantic_core import ErrorDetails
from sqlalchemy import Connection

from accounting.actions.context import CommandSession, Context
from accounting.actions.fields import FileLimit, InputFile, ValidationContext, WhyOption
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Policy
from accounting.actions.result import Result
from accounting.actions.review import Review
from accounting.errors import ApprovalRequired, BadUsage
from schemas.fields import format_rfc3339

# A command's options as a request stores them: text, flags, and lists of text.
Content = Mapping[str, Any]
# Labels and their values, for people.
Facts = list[tuple[str, str]]
# The label of a fact that speaks against approving; the console highlights it.
WARNING: Final = "Warning"


class Rule(Enum):
    """The condition under which a command is refused for lack of a second operator's approval."""

    AS_REQUIRED = "if the command requires approval"
    ALWAYS = "unless the command only restricts: the operator lacks the role to run it alone"


class _DryRun(Exception):
    """Raised to roll back the transaction of a dry run."""


class BaseCommand(BaseModel):
    """Base class of `Command` and `PagedCommand`: option handling and the approval policy."""

    model_config = ConfigDict(frozen=True, extra="forbid", defer_build=True, hide_input_in_errors=True)

    policy: ClassVar[Policy]
    example: ClassVar[str] = ""
    """The arguments of the example in `--help`; required if the command needs any."""
    button: ClassVar[str] = ""
    """What approving does, for a proposal's title and the approver's button; required under dual control."""
    form: ClassVar[Form]
    """Its form in the console, if any. The console serves each `Form` in the class's own body."""
    review: ClassVar[Review] = Review()
    """What its approver is shown, besides its dry run, its `facts` and the records that its options name."""
    confirms_warnings: ClassVar[bool] = False
    """Whether an operator on a terminal is shown its `WARNING` facts, and asked, before agreeing to it."""
    may_change: ClassVar[frozenset[str]] = frozenset()
    """
    The details of its actions that may differ from its proposal's; a change of any other fails the approval.

    So does a warning that the proposal did not have, unless this includes `WARNING`.
    """
    is_compared: ClassVar[bool] = True
    """False if `may_change` cannot express its rule. It must then check `Context.approved_effect` itself."""
    file_limit: ClassVar[FileLimit] = FileLimit()
    """How much the command line and the console read of its `RawFile`."""
    extra_seconds: ClassVar[float] = 0
    """How much longer than for other commands its caller waits for the `approvals` process."""
    has_subcommand: ClassVar[bool] = True
    """False if only other code builds it, such as a page, or if only stored requests have it."""

    why: WhyOption = ""

    def check(self) -> None:
        """Raise `BadUsage` if the options conflict with each other. Runs when the command is constructed."""

    @property
    def reason_given(self) -> str:
        """The reason that the action log records."""
        return self.why

    def facts(self, connection: Connection) -> Facts:  # noqa: ARG002 - for subclasses
        """
        Read the current state that an approver needs to decide, without locks.

        The console asks again if the result changes before the approval, so give times, not ages.
        """
        return []

    def find_currency(self, connection: Connection) -> str | None:  # noqa: ARG002 - for subclasses
        """Return the currency of amounts given in minor units; override it if there is no such option."""
        return getattr(self, "currency", None)

    def prepare(self, session: CommandSession) -> None:
        """
        Make any broker or bank calls before the transaction opens; this may run without approval.

        A queued command that needs another process's answer raises `Deferred`, and is prepared again later.
        """

    def required_approval(self, context: Context) -> str | None:
        """
        Describe the action if it needs a second operator, as in "… needs two operators"; None if it does not.

        It runs before `execute` in the same transaction, and only while there is no approver. It books
        nothing, and locks whatever its answer depends on.
        """
        approval = self.policy.approval
        if approval is Approval.TWO_ABOVE_LIMIT:
            raise NotImplementedError(f"`{self.policy.name}` must call `Context.above_limit`")
        if approval is Approval.TWO or (approval is Approval.TWO_IN_PRODUCTION and context.is_production):
            return self.policy.what or self.policy.name
        return None

    def lock_for_proposal(self, connection: Connection) -> None:
        """
        Lock what a worker must not change between the dry run and the storing of the proposal.

        The dry run's own locks end with its rollback.
        """

    def only_restricts(self, context: Context) -> bool:  # noqa: ARG002 - for subclasses
        """Return, under lock, whether the command only lowers a limit; any operator may then run it."""
        return False

    def execute_directly(self, context: Context) -> Result | None:  # noqa: ARG002 - for subclasses
        """
        Execute under the operator's own login, so that a pause or freeze works while `approvals` is down.

        It writes through a database function that checks the login. Return None, having changed nothing, if
        the command must go through `approvals` to `execute`.
        """
        return None

    def run(
        self, session: CommandSession, *, within: Connection | None = None, rule: Rule | None = None
    ) -> Result:
        """
        Execute the command, unless `rule` calls for a second operator's approval and there is none.

        Raises:
            ApprovalRequired: a second operator must approve; nothing is changed.
            CommandFailed: the command is refused.
        """
        raise NotImplementedError

    def rehearse(self, session: CommandSession, *, within: Connection, rule: Rule | None) -> str | None:
        """
        Raise what `run` would, or return its warning, as far as a transaction can show that.

        The caller rolls it back.
        """
        with session.transaction(within) as context:
            self._check_approval(context, rule)
        return None

    def _check_approval(self, context: Context, rule: Rule | None) -> None:
        if rule is None or context.approver is not None or self.only_restricts(context):
            return
        what = self.required_approval(context)
        if what is not None or rule is Rule.ALWAYS:
            raise ApprovalRequired(what or self.policy.name)

    @model_validator(mode="after")
    def _checked(self) -> Self:
        self.check()
        return self

    @classmethod
    def decode(
        cls, content: Content, *, why: str | None = None, source: ValidationContext | None = None
    ) -> Self:
        """
        Build the command from options given as text. Nothing in them is trusted.

        Raises:
            BadUsage: an option is unknown, missing or invalid.
        """
        name = cls.policy.name
        if unknown := content.keys() - (cls.model_fields.keys() - {"why"}):
            raise BadUsage(f"`{name}` has no {', '.join(sorted(unknown))}")
        for option, value in content.items():
            is_flag = cls.model_fields[option].annotation in (bool, bool | None)
            values = value if isinstance(value, list) else [value]
            if not all(isinstance(argument, bool if is_flag else str) for argument in values):
                raise BadUsage(f"`{name}`: the value of {option} is not a valid command-line value")
        try:
            return cls.model_validate({**content, "why": why} if why else content, context=source)
        except ValidationError as error:
            first = error.errors()[0]
            where = "".join(f"{option}: " for option in first["loc"][:1])
            raise BadUsage(f"`{name}`: {where}{describe_invalid(first)}") from None

    def encode(self) -> Content:
        """Return the options that `decode` reads, without the reason and the files' text."""
        fields = type(self).model_fields
        return {
            name: _as_text(value)
            for name, value in self
            if name != "why" and value is not None and value != fields[name].default
        }

    @property
    def files(self) -> dict[str, str]:
        """The text of each input file, by its name."""
        return {value.name: value.text for _, value in self if isinstance(value, InputFile)}


class Command(BaseCommand):
    """A command whose changes, action records and outcome commit together."""

    @property
    def is_dry_run(self) -> bool:
        """Whether to roll the command back after executing it, so that it only previews its result."""
        return False

    def execute(self, context: Context) -> Result:
        """Make the change and log it with `context.record`; a repeat changes and logs nothing."""
        raise NotImplementedError

    def run(
        self, session: CommandSession, *, within: Connection | None = None, rule: Rule | None = None
    ) -> Result:
        with suppress(_DryRun), session.transaction(within) as context:
            self._check_approval(context, rule)
            result = self.execute(context)
            if self.is_dry_run:
                # The postings are written, and can be refused, only when the unit of work finishes.
                context.work.finish(grace_seconds=0)
                session.actions.clear()
                raise _DryRun
        return result

    def rehearse(self, session: CommandSession, *, within: Connection, rule: Rule | None) -> str | None:
        # What `prepare` does cannot be rolled back, and `execute` depends on it.
        if type(self).prepare is BaseCommand.prepare:
            return self.run(session, within=within, rule=rule).warning
        return super().rehearse(session, within=within, rule=rule)


class PagedCommand(BaseCommand):
    """A command that commits page by page, and is safe to run again after a crash. It has no preview."""

    def execute(self, session: CommandSession) -> Result:
        """Execute the command, committing each page in its own `session.transaction()` block."""
        raise NotImplementedError

    def run(
        self,
        session: CommandSession,
        *,
        within: Connection | None = None,  # noqa: ARG002
        rule: Rule | None = None,
    ) -> Result:
        with session.transaction() as context:
            self._check_approval(context, rule)
        return self.execute(session)


def describe_invalid(error: ErrorDetails) -> str:
    """Return why pydantic refused a value, with the validator's own message if it has one."""
    return str(error.get("ctx", {}).get("error", error["msg"]))


def _as_text(value: object) -> object:
    match value:
        case bool():
            return value
        case Mapping():
            return [f"{key}={setting}" for key, setting in value.items()]
        case list() | tuple():
            return [_as_text(element) for element in value]
        case InputFile():
            return value.name
        case datetime():
            return format_rfc3339(value)
        case _:
            return str(value.value if isinstance(value, Enum) else value)
