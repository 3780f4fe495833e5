"""Operator actions on bank instructions: resolve an unknown outcome, and book a return's shortfall."""

from datetime import timedelta
from typing import Annotated, Any, ClassVar, Final
from uuid import UUID

from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.command import Command
from accounting.actions.context import Context
from accounting.actions.fields import Option
from accounting.actions.kinds import ActionKind
from accounting.actions.policy import Approval, Policy
from accounting.actions.result import Result
from accounting.amounts import money
from accounting.errors import BadUsage, CommandFailed
from ledger.states import EndVerdict
from workers.payout.transfers.life_cycle import CannotResolve, LifeCycle, resolve

RESOLUTION_TEXT: Final = (
    "Ask the bank first. If it did not pay, the money returns to where it came from and can be sent again."
)


def resolution_policy(name: str) -> Policy:
    return Policy(name, Approval.TWO, "resolving a transfer with an unknown outcome")


class ResolveInstruction(Command):
    """
    Records the outcome of an instruction that the bank never reported; a subclass finds the instruction.

    If it was paid, it is settled. If not, it has failed, and its money returns to where it came from.
    """

    action: ClassVar[ActionKind]

    evidence: Annotated[
        fields.Text, Option(help="The bank's evidence, such as a letter or a statement entry.")
    ]
    made: Annotated[
        bool | None,
        Option(
            "--paid/--not-paid",
            help="Whether the bank executed the transfer, according to the evidence.",
            show_default=False,
        ),
    ] = None

    @property
    def subject(self) -> tuple[str, str]:
        """Return the id of the shop or bank, and the id by which it knows the instruction."""
        raise NotImplementedError

    def find_instruction(self, connection: Connection) -> tuple[LifeCycle[Any], UUID]:
        """Return the instruction's kind and key."""
        raise NotImplementedError

    @property
    def reason_given(self) -> str:
        return self.why or self.evidence

    def check(self) -> None:
        if self.made is None:
            raise BadUsage("give the outcome: --paid or --not-paid")

    def execute(self, context: Context) -> Result:
        owner, name = self.subject
        verdict = EndVerdict.MADE if self.made else EndVerdict.NOT_MADE
        unknown_for = timedelta(seconds=context.settings.end_unknown_after_seconds)
        try:
            life, key = self.find_instruction(context.work.connection)
            row = resolve(context.work, life, key, verdict, evidence=self.evidence, unknown_for=unknown_for)
        except CannotResolve as error:
            raise CommandFailed(f"{owner}/{name}: {error}") from None
        details = {
            "verdict": verdict,
            "end_to_end_id": row.end_to_end_id,
            "amount": row.amount_minor,
            "currency": row.currency,
            "evidence": self.evidence,
        }
        context.record(self.action, f"{owner}/{name}", details)
        return Result(
            {**details, "second_operator": context.approver},
            f"{money(row.amount_minor, row.currency)} of {name} ({row.end_to_end_id}) is booked as"
            f" {'paid' if self.made else 'not paid'}; Holdfast queries the bank for 90 more days",
        )
