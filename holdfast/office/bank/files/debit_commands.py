"""Operator commands for debits of our payments: one without our ids, and one to another account."""

from collections.abc import Sequence
from typing import Annotated, Final

from pydantic import Field
from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.command import WARNING, Command, Facts
from accounting.actions.context import Context
from accounting.actions.fields import Option
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Policy
from accounting.actions.result import Result, command_line
from accounting.actions.review import Review
from accounting.actions.store import find_actions
from accounting.amounts import money
from accounting.errors import CommandFailed
from banks.iso20022.payments import file_store
from banks.iso20022.payments.batch_debits import paid_by_batch
from banks.iso20022.payments.fitting_debits import UnexplainedDebit, find_fitting_files
from banks.iso20022.payments.take_store import find_taken_file
from banks.iso20022.statements import decision_store, reading_store
from banks.iso20022.statements.decisions import OurTransfer
from holdfast.office.bank.actions import (
    BANK_FILE_RESOLVED,
    BANK_FILE_TAKEN,
    BANK_PAYEES_REVIEWED,
    DEBIT_ASSIGNED,
)
from holdfast.office.bank.files.commands import FileArgument
from holdfast.office.bank.records import read_payment_file
from ledger.names import is_same_person
from workers.banking.debit_store import find_debits_in_suspense
from workers.payment.statement_entries import suspense_store

_PAYMENT_HELP: Final = "A payment's id, as `bank files show` lists it; repeatable."
# The actions by which an operator decides where a file goes.
_HANDLING: Final = (BANK_FILE_TAKEN, BANK_FILE_RESOLVED)
_ACTIONS_READ: Final = 1_000


class MatchFile(Command):
    """
    Assign a debit that has none of our ids to the payment file that it paid.

    Ask the bank which order it executed. The amount is no proof: an older file of the same amount may have
    been uploaded again. The payments settle, and one that operators have cancelled is booked as paid late.
    """

    policy = Policy("suspense match-file", Approval.TWO, "assigning a debit to a payment file")
    example = "house 6b50d878-0000000002 --file HFNR6JLFHCQEWMJW --why 'the bank, by letter'"
    button = "assign the debit to the file"
    review = Review(records=[read_payment_file])
    form = Form(
        "Assign a debit to a payment file",
        "Ask the bank which order it executed. The amount is no proof: an older file of the same amount may"
        " have been uploaded again.",
        labels={"payment": "Payments"},
    )

    bank: fields.BankArgument
    line: fields.LineArgument
    file: Annotated[fields.ExternalId, Option(help="The payment file that the debit paid.")]
    payment: Annotated[
        tuple[fields.ExternalId, ...],
        Option(help=f"{_PAYMENT_HELP} Needed only if it paid a part of the file."),
    ] = ()
    why: fields.RequiredWhyOption

    def facts(self, connection: Connection) -> Facts:
        debits = find_debits_in_suspense(connection, lines=[self.line])
        fitting = find_fitting_files(connection, debits, with_ended=True).get(self.line, [])
        if others := [fit for fit in fitting if fit.file != self.file]:
            return [(WARNING, f"Other payment files that fit this debit: {len(others)}.")]
        return []

    def execute(self, context: Context) -> Result:
        connection = context.connection
        debit = lock_debit(context, self.bank, self.line)
        transfers = self._choose_payments(connection, debit)
        ids = [transfer.end_to_end_id for transfer in transfers]
        if any(action["details"]["payments"] != ids for action in context.approved_effect or ()):
            raise CommandFailed(f"the payments of {self.file} have changed since this was proposed")
        require_unassigned(connection, {self.line}, {*ids})
        details = queue_assignment(context, self.bank, debit, self.file, ids)
        amount = money(debit.amount_minor, debit.currency)
        text = f"{amount} of {self.line} is assigned to {self.file}; payments that will settle: {len(ids)}"
        failed = sum(transfer.is_refused for transfer in transfers)
        warning = f"payments that had failed, so that their money may have been paid twice: {failed}"
        return Result(details, text, warning=warning if failed else None)

    def _choose_payments(self, connection: Connection, debit: UnexplainedDebit) -> Sequence[OurTransfer]:
        name = self.file
        show = command_line("bank files show", name)
        file = file_store.lock_sent_file(connection, name)
        if file is None or not file.may_have_left:
            raise CommandFailed(f"--file: {name} is no payment file that the bank may have")
        if (file.account, file.currency) != (debit.account, debit.currency):
            raise CommandFailed(f"--file: {name} pays from another account than {self.line} is on")
        of_file = reading_store.find_files(connection, [name]).get(name, [])
        undebited = [transfer for transfer in of_file if not transfer.is_debited]
        if not undebited:
            raise CommandFailed(
                f"every payment of {name} already has its debit. If the bank has paid the file twice, ask it"
                " to recall the second order"
            )
        named = set(self.payment)
        if unknown := sorted(named - {transfer.end_to_end_id for transfer in undebited}):
            raise CommandFailed(f"--payment: {unknown[0]} is not an unpaid payment of {name}; see `{show}`")
        if named:
            transfers = [transfer for transfer in undebited if transfer.end_to_end_id in named]
        else:
            transfers = [*paid_by_batch(undebited, debit.amount_minor)] or undebited
        total_minor = sum(transfer.amount_minor for transfer in transfers)
        if total_minor != debit.amount_minor:
            raise CommandFailed(
                f"the debit is {money(debit.amount_minor, debit.currency)}, and the payments are"
                f" {money(total_minor, debit.currency)}: name those that it paid with --payment; see `{show}`"
            )
        return transfers


def lock_debit(context: Context, bank: str, line: str) -> UnexplainedDebit:
    """Lock an unexplained debit in suspense, in order to assign it."""
    connection = context.connection
    stored = suspense_store.lock_debit(connection, bank, line)
    if stored is None:
        raise CommandFailed(f"bank {bank} has reported no debit {line}")
    debits = find_debits_in_suspense(connection, lines=[line])
    if not debits or decision_store.find_unexplained_debit(connection, line) is None:
        raise CommandFailed(
            f"{line} is not an unexplained debit in suspense: it is booked or assigned, or the bank"
            " reports it as a charge, a reversal or a known payment"
        )
    if stored.takes_nothing:
        # It will reverse the credit that offsets it.
        suspense_store.mark_debit_decided(
            connection, stored.debit_id, reverses_nothing=False, now=context.now
        )
    return debits[0]


def require_unassigned(connection: Connection, lines: set[str], ids: set[str]) -> None:
    """Refuse locked debits, and payments, of which an assignment already waits for the connector."""
    for waiting in decision_store.find_waiting_assignments(connection):
        if waiting["statement_line"] in lines or not ids.isdisjoint(waiting["end_to_end_ids"]):
            raise CommandFailed(
                f"{waiting['statement_line']} is already being assigned to {waiting['message_id']}:"
                " wait until the connector has done that"
            )


def queue_assignment(
    context: Context, bank: str, debit: UnexplainedDebit, file: str, ids: Sequence[str]
) -> dict[str, object]:
    """Have the connector settle payments, after `require_unassigned`; return the details of the action."""
    line = debit.statement_line
    decision_store.add(context.connection, file, ids, debit=line)
    details: dict[str, object] = {
        "file": file,
        "payments": ids,
        "amount": debit.amount_minor,
        "currency": debit.currency,
    }
    context.record(DEBIT_ASSIGNED, f"{bank}/{line}", details)
    return details


class ReviewPayees(Command):
    """
    Record what you found about payments whose debit names another account than their payment file.

    Ask the bank where the money went. This ends the to-do item and moves no money. An operator who has
    handled the file needs a second one.
    """

    policy = Policy(
        "bank files review",
        Approval.ONE,
        "reviewing a payment file that you have handled",
        remark="; two if the operator has handled the file",
    )
    example = "HFNR6JLFHCQEWMJW --payment 27b25d14 --finding 'the bank forwarded it after a merger'"
    button = "record the finding"
    review = Review(records=[read_payment_file])
    form = Form(
        "Record where a payment went",
        "The debit names another account than the payment file. Ask the bank where the money went. This moves"
        " no money.",
    )

    file: FileArgument
    payment: Annotated[tuple[fields.ExternalId, ...], Field(min_length=1), Option(help=_PAYMENT_HELP)]
    finding: Annotated[fields.Text, Option(help="Who got the money, and how you know.")]

    @property
    def reason_given(self) -> str:
        return self.why or self.finding

    def required_approval(self, context: Context) -> str | None:
        # From `kept`, since a restore may have lost the take from the action log.
        taken = find_taken_file(context.connection, self.file)
        if taken is not None and is_same_person(taken.taken_by, context.operator):
            return self.policy.what
        for kind in _HANDLING:
            for action in find_actions(
                context.connection, action=kind.name, subject=self.file, limit=_ACTIONS_READ
            ):
                handlers = (action.operator, action.details.get("second_operator") or "")
                if any(is_same_person(handler, context.operator) for handler in handlers):
                    return self.policy.what
        return None

    def execute(self, context: Context) -> Result:
        payments = sorted(set(self.payment))
        reviewed = file_store.mark_payees_reviewed(context.connection, self.file, payments)
        if others := [payment for payment in payments if payment not in reviewed]:
            raise CommandFailed(
                f"{others[0]} is no payment of {self.file} that waits for a review;"
                f" see `{command_line('bank files show', self.file)}`"
            )
        context.record(BANK_PAYEES_REVIEWED, self.file, {"payments": payments, "finding": self.finding})
        return Result({"file": self.file, "reviewed": payments}, f"payments reviewed: {len(payments)}")
