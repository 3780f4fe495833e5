"""Commands that govern operators: who they are, what one may do alone, and changes made outside Holdfast."""

from enum import StrEnum
from typing import Annotated, Final

from pydantic import BeforeValidator, Field

from accounting.actions import approval_limits_store as limits
from accounting.actions import fields
from accounting.actions.approval_limits_store import Bound, BoundKind
from accounting.actions.command import Command
from accounting.actions.context import Context
from accounting.actions.fields import Argument, Option, amount_option
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Area, Policy, Role
from accounting.actions.result import Result
from accounting.actions.review import Review
from accounting.actions.stops import EndsStop, Stop
from accounting.amounts import money, required_currency
from accounting.errors import BadUsage, CommandFailed
from accounting.journal.safeguard_log import accept_row, find_violations
from accounting.operators import store
from holdfast.office.staff.actions import (
    APPROVAL_LIMIT_CHANGED,
    OPERATOR_ADDED,
    OPERATOR_REMOVED,
    PRODUCTION_GUARDED,
    PRODUCTION_UNGUARDED,
    SAFEGUARD_ACCEPTED,
)
from holdfast.office.staff.records import read_operators
from infra.postgres.deployment import Gate, guard_terms
from infra.postgres.namespace import schema_of
from infra.postgres.roles import role_name
from ledger.names import is_same_person, person

# The kinds of approval limit whose stored value is not their documented name.
_KIND_NAMES: Final[dict[str, str]] = {BoundKind.CLAWBACKS: "clawbacks", BoundKind.ADOPTIONS: "imports"}
# What each kind lets one operator do.
_COVERED: Final = {
    BoundKind.CLAWBACKS: "clawbacks",
    BoundKind.REFUNDS: "retrying or settling failed refunds",
    BoundKind.ADOPTIONS: "imports",
    BoundKind.ASSIGNMENTS: "assignments",
    BoundKind.DECISIONS: "new refunds and resolutions",
}

NameArgument = Annotated[fields.Text, Argument("NAME", "The operator's name.")]


class AddOperator(EndsStop):
    """
    Register an operator, or change an operator's roles.

    The database owner registers the first two operators alone. After that, this needs two operators.
    """

    policy = Policy(
        "operator add",
        Approval.TWO,
        area=Area.SETTINGS,
        opens_old_database=True,
        remark="; the first two by the owner",
    )
    example = "anna --login anna --role finance --why 'ticket 4711'"
    button = "grant the roles"
    review = Review(records=[read_operators])

    name: NameArgument
    login: Annotated[fields.Text, Option(help="The database login, a member of holdfast_operator.")]
    role: Annotated[tuple[Role, ...], Field(min_length=1), Option(help="A role to grant; repeatable.")]

    @property
    def stop(self) -> Stop:
        actions = {
            OPERATOR_ADDED: "changed this operator's roles",
            OPERATOR_REMOVED: "removed this operator",
        }
        return Stop(self.name, actions)

    def check(self) -> None:
        if not person(self.name):
            raise BadUsage("NAME must be a person's name")

    def execute_directly(self, context: Context) -> Result | None:
        store.lock_operators(context.connection)
        return self.execute(context) if store.may_register_alone(context.connection) else None

    def execute(self, context: Context) -> Result:
        connection = context.connection
        name = self.name
        login = self.login
        roles = sorted({role.value for role in self.role})
        store.lock_operators(connection)
        known = store.find_operator(connection, name, login)
        if known is not None and not (is_same_person(known.name, name) and known.login == login):
            raise CommandFailed(
                f"{known.name} is already an operator with the login {known.login}: remove"
                " that operator first"
            )
        if known is None or known.roles != roles:
            if not store.is_login(connection, login):
                raise CommandFailed(
                    f"the database has no login {login}: CREATE ROLE {login} LOGIN PASSWORD '…' IN ROLE"
                    f" {role_name('operator', schema_of(connection))}"
                )
            if not store.may_connect(connection, login):
                raise CommandFailed(
                    f"{login} may not connect to this database: have its owner run GRANT CONNECT ON DATABASE"
                    f" … TO {login}"
                )
            store.end_operator(connection, login, by=context.operator)
            store.insert_operator(connection, name, login, roles, by=context.operator)
            context.record(OPERATOR_ADDED, name, {"login": login, "roles": roles})
        warning = (
            f"{login} has the database owner's privileges and can bypass dual control: in production, give"
            " each operator a personal login"
        )
        return Result(
            {"operator": name, "login": login, "roles": roles},
            f"{name} is an operator ({', '.join(roles)}) with the database login {login}",
            warning=warning if store.is_owner(connection, login) else None,
        )


class RemoveOperator(Command):
    """Remove an operator immediately; their actions stay in the log. One administrator is enough."""

    policy = Policy("operator remove", Approval.STOP, area=Area.SETTINGS)
    example = "anna --why 'ticket 4711'"

    name: NameArgument

    def execute(self, context: Context) -> Result:
        if not store.remove_operator(context.connection, self.name, why=self.why):
            raise CommandFailed(f"{self.name} is not an operator")
        return Result(
            {"operator": self.name, "removed": True},
            f"{self.name} is no longer an operator; drop their database login too",
        )


class Switch(StrEnum):
    """On or off."""

    ON = "on"
    OFF = "off"


class SwitchProduction(EndsStop):
    """
    Set whether configuration changes need a second operator's approval. Production requires `on`.

    This covers shops' terms, keys, bank accounts and raising withdrawal limits. Turning it off needs two
    operators.
    """

    policy = Policy("operator production", Approval.ONE, area=Area.SETTINGS, remark=", two to switch it off")
    example = "on --why 'ticket 4711'"
    button = "switch dual control for settings"

    state: Annotated[Switch, Argument("on|off", "Whether configuration changes need two operators.")]

    @property
    def stop(self) -> Stop:
        actions = {
            PRODUCTION_GUARDED: "switched dual control on",
            PRODUCTION_UNGUARDED: "switched dual control off",
        }
        return Stop("all shops", actions)

    def required_approval(self, context: Context) -> str | None:  # noqa: ARG002 - the option decides
        return "switching dual control off" if self.state is Switch.OFF else None

    def execute(self, context: Context) -> Result:
        is_on = self.state is Switch.ON
        if guard_terms(context.connection, production=is_on):
            context.record(PRODUCTION_GUARDED if is_on else PRODUCTION_UNGUARDED, "all shops")
        needed = "two operators" if is_on else "one operator"
        return Result({"production": is_on}, f"changes to terms, keys, accounts and limits need {needed}")


def kind_name(kind: str) -> str:
    """Return the documented name of a kind of approval limit."""
    return _KIND_NAMES.get(kind, kind)


def daily_total_of(kind: str) -> str:
    """Return whose daily total a kind of approval limit bounds."""
    return "operator" if kind == BoundKind.DECISIONS else "seller"


def _read_kind(value: object) -> BoundKind:
    for kind in BoundKind:
        if value in (kind, kind_name(kind)):
            return kind
    raise ValueError(f"{value!r} is not one of {', '.join(map(kind_name, BoundKind))}")


class SetApprovalLimit(EndsStop):
    """
    Set the amount above which an action needs a second operator. Raising it needs two operators.

    The role `support` may use only the limit for decisions, in which a resolution counts as all the money
    that its dispute freezes. For withdrawal limits, see `holdfast shop limits` and `holdfast seller limits`.
    """

    policy = Policy("bound set", Approval.TWO, area=Area.SETTINGS, remark=" to raise it")
    example = "clawbacks --amount '1000.00 EUR' --per-day '5000.00 EUR'"
    button = "change the approval limit"
    form = Form("Change an approval limit")

    kind: Annotated[
        BoundKind,
        BeforeValidator(_read_kind),
        Argument(
            "KIND",
            "decisions (`refund request`, `dispute resolve`), refunds (only failed ones: `refund retry`,"
            " `refund settle`), clawbacks, imports (`recover import`) or assignments (`suspense assign`).",
        ),
    ]
    amount: Annotated[fields.AmountOrZero, amount_option("Limit per action.")]
    currency: fields.AmountCurrencyOption = None
    per_day: Annotated[
        fields.AmountOrZero | None,
        amount_option(
            "Limit per UTC day, for each seller; in decisions, for each operator.",
            show_default="same as --amount",
        ),
    ] = None

    @property
    def stop(self) -> Stop:
        currency, _ = self._wanted()
        return Stop(f"{self.kind} {currency}", {APPROVAL_LIMIT_CHANGED: "changed this limit"})

    def check(self) -> None:
        self._wanted()

    def _wanted(self) -> tuple[str, Bound]:
        currency = required_currency(self.currency, self.amount, self.per_day)
        return currency, Bound(self.amount.minor, (self.per_day or self.amount).minor)

    def execute_directly(self, context: Context) -> Result | None:
        currency, new = self._wanted()
        is_unchanged = new == limits.find_bound(context.connection, self.kind, currency)
        if is_unchanged or limits.lower_bound(context.connection, self.kind, currency, new, why=self.why):
            return self._result()
        return None

    def execute(self, context: Context) -> Result:
        currency, new = self._wanted()
        old = limits.find_bound(context.connection, self.kind, currency)
        if new != old:
            if self.kind is BoundKind.DECISIONS:
                context.require_finalized(Gate.RELEASE_0_14, "do not know the limit for decisions")
            limits.write_bound(context.connection, self.kind, currency, new)
            details = {"before": old.as_details(), "after": new.as_details()}
            context.record(APPROVAL_LIMIT_CHANGED, f"{self.kind} {currency}", details)
        return self._result()

    def _result(self) -> Result:
        currency, new = self._wanted()
        covered = _COVERED[self.kind]
        text = f"two operators are needed for {covered} in {currency}"
        if new.amount_minor and new.per_day_minor:
            text = (
                f"one operator is enough for {covered} up to {money(new.amount_minor, currency)} each,"
                f" and {money(new.per_day_minor, currency)} per {daily_total_of(self.kind)} per day"
            )
        if self.kind is BoundKind.REFUNDS:
            text += f"; {_COVERED[BoundKind.DECISIONS]} have their own limit, `decisions`"
        return Result({"kind": self.kind, "currency": currency, **new.as_details()}, text)


class AcceptChange(Command):
    """
    Accept a row that was edited directly in SQL, so that the audit stops failing on it.

    This applies to rows that control money movements, such as keys, limits and shop terms. The row's current
    values become the trusted ones, so check them first.
    """

    policy = Policy("actions accept", Approval.TWO, "accepting a change", area=Area.SETTINGS)
    example = "shops/acme --why 'ticket 4711'"
    button = "accept the change"

    row: Annotated[str, Argument("ROW", "The row as the audit names it, such as shops/acme.")]
    why: fields.RequiredReasonOption

    def execute(self, context: Context) -> Result:
        row = self.row
        violations = find_violations(context.connection, row)
        if not violations:
            raise CommandFailed(
                f"the audit reports nothing about {row}: name the row as `holdfast audit` does"
            )
        accepted = accept_row(context.connection, row)
        context.record(SAFEGUARD_ACCEPTED, row, {"violations": violations, "row": accepted})
        return Result(
            {"row": row, "values": accepted, "violations": violations},
            f"{row} is accepted as it is now" if accepted else f"the deletion of {row} is accepted",
        )
