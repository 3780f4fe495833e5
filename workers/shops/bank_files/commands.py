"""Operator commands for the files that the ISO 20022 connector exchanges with a bank."""

from typing import Annotated

from pydantic import Field

from accounting.actions import fields
from accounting.actions.command import Command
from accounting.actions.context import Context
from accounting.actions.errors import CommandFailed
from accounting.actions.fields import Argument, Option
from accounting.actions.policy import Approval, Policy
from accounting.actions.result import Result, command_line
from banks.iso20022 import file_store

_FileArgument = Annotated[str, Argument("FILE", "The file name, as `bank files list` shows it.")]


class RetryBankFile(Command):
    """Import a bank file that Holdfast refused again, after you have fixed the file or the bank profile."""

    policy = Policy("bank files retry", Approval.ONE)

    file: _FileArgument

    def execute(self, context: Context) -> Result:
        if not file_store.retry_bank_file(context.connection, self.file):
            raise CommandFailed(f"{self.file} is not a rejected file: see `holdfast bank files list`")
        context.record("bank_file_retried", self.file)
        return Result(
            {"file": self.file, "state": "retry"}, f"{self.file} will be processed again within seconds"
        )


class CancelHeldPayments(Command):
    """
    Mark payments as failed that the bank put on hold and then cancelled. Needs two operators.

    Use it only if the bank sends no status report (pain.002) for the cancellation. This cancels nothing at
    the bank, and the money can be withdrawn again, so get the bank's written confirmation first.
    """

    policy = Policy("bank files cancel", Approval.TWO, "failing payments that the bank holds")

    file: _FileArgument
    payment: Annotated[
        tuple[str, ...],
        Field(min_length=1),
        Option(help="A payment's id, as `bank files show` lists it; repeatable."),
    ]
    evidence: Annotated[
        fields.Text, Option(help="The bank's evidence, such as a letter or a statement entry.")
    ]

    @property
    def reason_given(self) -> str:
        return self.why or self.evidence

    def execute(self, context: Context) -> Result:
        file = self.file
        cancelled = file_store.cancel_held_payments(context.connection, file, self.payment)
        if others := sorted({*self.payment} - {*cancelled}):
            raise CommandFailed(
                f"{others[0]} is not a held payment of {file}; see `{command_line('bank files show', file)}`"
            )
        context.record("bank_payments_cancelled", file, {"payments": cancelled, "evidence": self.evidence})
        return Result(
            {"file": file, "cancelled": cancelled},
            f"payments cancelled: {len(cancelled)}; they fail at the next status check, within an hour",
        )


class DeclareFilesLost(Command):
    """
    Let the bank connector start although archived payment files are missing. Needs two operators.

    The connector uses the files in its `kept` folder to avoid paying twice. Restore that folder first if you
    can: a payment recorded only in a lost file may be paid again.
    """

    policy = Policy("bank files lost", Approval.TWO, "declaring payment files lost")

    def execute(self, context: Context) -> Result:
        lost = file_store.give_up_bank_files(context.connection)
        if not lost:
            raise CommandFailed("no payment file is missing")
        context.record("bank_files_lost", lost[0], {"files": lost})
        return Result({"lost": lost}, f"{len(lost)} payment files are marked as lost; restart the connector")
