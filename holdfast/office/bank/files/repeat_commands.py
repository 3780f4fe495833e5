"""The operator command for a bank file that was refused because it may repeat booked entries."""

from sqlalchemy import Connection

from accounting.actions.command import Command, Facts
from accounting.actions.context import Context
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Policy
from accounting.actions.result import Result, command_line
from accounting.errors import CommandFailed
from banks.iso20022.payments import file_store
from banks.iso20022.statements.repeats import READ_ANYWAY
from holdfast.office.bank.actions import BANK_FILE_READ_ANYWAY
from holdfast.office.bank.files.commands import FileArgument


class ReadBankFileAnyway(Command):
    """
    Book a refused file whose entries differ from booked ones only in the bank's ids.

    Two transfers of 25.00 with one payer and text look like one that is reported twice. Count them in the
    bank's online banking first: every entry of the file that has a new id is booked.
    """

    policy = Policy("bank files read-anyway", Approval.TWO, "reading a file that may repeat entries")
    example = "camt054-2026-11-23.xml --why 'the bank shows both transfers'"
    button = "book the file"
    form = Form(
        "Read a bank file anyway",
        "Every entry of the file that has a new id is booked. First check in the bank's online banking that"
        " none of them is a repeat.",
    )

    file: FileArgument

    def facts(self, connection: Connection) -> Facts:
        file = file_store.find_bank_file(connection, self.file)
        return [] if file is None else [("Refused because", file["sentence"])]

    def execute(self, context: Context) -> Result:
        refusal = file_store.lock_refusal(context.connection, self.file)
        if refusal is None:
            raise CommandFailed(f"{self.file} is not a refused file: see `holdfast bank files list`")
        if not refusal.reason.endswith(READ_ANYWAY):
            show = command_line("bank files show", self.file)
            raise CommandFailed(
                f"{self.file} was refused for a reason that needs another remedy: see `{show}`"
            )
        file_store.retry_bank_file(context.connection, self.file, reads_anyway=True)
        context.record(
            BANK_FILE_READ_ANYWAY, self.file, {"sha256": refusal.sha256, "refusal": refusal.reason}
        )
        return Result({"file": self.file, "state": "retry"}, f"{self.file} will be booked within seconds")
