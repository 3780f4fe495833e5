"""The operator command for a payment file of which the bank has paid only a part."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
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
from accounting.amounts import money
from accounting.errors import CommandFailed, NotYet
from banks.iso20022.payments import file_store
from banks.iso20022.payments.file_store import FilePayment, SentFile
from banks.iso20022.payments.fitting_debits import UnexplainedDebit
from banks.iso20022.payments.left_out import choose_by_amount, may_be_another_choice, pair_debits
from holdfast.office.bank.files.commands import FileArgument, fail_payments
from holdfast.office.bank.files.debit_commands import lock_debit, queue_assignment, require_unassigned
from holdfast.office.bank.files.safeguards import require_no_debit, require_statements
from holdfast.office.bank.files.signing import can_show_payees
from holdfast.office.bank.records import read_payment_file
from holdfast.office.payouts.whereabouts import LEFT_OUT_COMMAND
from workers.banking.debit_store import find_bank_of_debit, find_debits_of_account
from workers.payout.gate.reports import describe_transfers
from workers.payout.gate.store import find_open_transfers_by_id

_SAME_SUM: Final = (
    "another choice of payments can have the same sum, so the debit does not prove this one. With the wrong"
    " choice, one payee is paid twice and another not at all: compare each payee with the bank's order"
)
_BY_AMOUNT: Final = "a debit has none of our ids, and its amount is no proof: ask the bank what it paid"


@dataclass(frozen=True, slots=True)
class _Division:
    """A file's pending payments, divided into those that were left out and those that debits have paid."""

    left_out: list[FilePayment]
    paid: dict[UnexplainedDebit, list[str]]
    warnings: list[str]

    @property
    def left_out_ids(self) -> list[str]:
        return sorted(payment["end_to_end_id"] for payment in self.left_out)


class FailLeftOutPayments(Command):
    """
    Fail the payments that the signer left out of a file, and settle its others.

    Take them by payee from the bank's own order, and check that the bank has deleted them. The others must be
    debited, together or singly. The money can be withdrawn again, so a later debit is booked as paid late.
    """

    policy = Policy(LEFT_OUT_COMMAND, Approval.TWO, "failing payments that were left out of a file")
    example = "HFNR6JLFHCQEWMJW --payment 27b25d14 --evidence 'deleted in the online banking'"
    button = "fail the payments that were left out"
    review = Review(
        records=[read_payment_file],
        template="proposed_left_out.html",
        has_template=lambda about: can_show_payees(about.connection, about.options["file"]),
    )
    confirms_warnings = True
    form = Form(
        "Fail payments that were left out",
        "Their money can be withdrawn again, and the file's other payments settle. First check in the bank's"
        " own order that it has deleted these payees' payments, so that nobody can sign them any more.",
        labels={"payment": "Left out"},
    )

    file: FileArgument
    payment: Annotated[
        tuple[fields.ExternalId, ...],
        Field(min_length=1),
        Option(help="A payment's id, as `bank files show` lists it; repeatable."),
    ]
    evidence: Annotated[fields.Text, Option(help="How you know that the bank has deleted them.")]

    @property
    def reason_given(self) -> str:
        return self.why or self.evidence

    def facts(self, connection: Connection) -> Facts:
        transfers = find_open_transfers_by_id(connection, self.payment)
        facts = [("Fails", line) for line in describe_transfers([*transfers.values()])]
        try:
            file = self._require_sent(file_store.find_sent_file(connection, self.file))
            division = self._divide(connection, file)
        except CommandFailed as refusal:
            return [*facts, (WARNING, str(refusal))]
        for debit, ids in division.paid.items():
            amount = money(debit.amount_minor, debit.currency)
            facts.append(("Debit", f"{amount} on {debit.day}; payments that it settles: {len(ids)}"))
        return facts + [(WARNING, warning) for warning in division.warnings]

    def execute(self, context: Context) -> Result:
        connection = context.connection
        name = self.file
        file = self._require_sent(file_store.lock_sent_file(connection, name))
        file_store.lock_pending_payments(connection, name)
        division = self._divide(connection, file)
        explained = [debit.statement_line for debit in division.paid]
        warnings = [
            *division.warnings,
            require_no_debit(connection, name, file, division.left_out, explained=explained),
            require_statements(connection, name, file, context.now),
        ]
        self._require_as_approved(context, division)
        locked = []
        for debit, ids in division.paid.items():
            bank = find_bank_of_debit(connection, debit.statement_line)
            if bank is None:
                raise CommandFailed(f"{debit.statement_line} has just been booked: look at {name} again")
            locked.append((bank, lock_debit(context, bank, debit.statement_line), ids))
        settled = sorted(payment for ids in division.paid.values() for payment in ids)
        require_unassigned(connection, {*explained}, {*settled})
        for bank, debit, ids in locked:
            queue_assignment(context, bank, debit, name, ids)
        fail_payments(context, name, division.left_out_ids, evidence=self.evidence)
        return Result(
            {"file": name, "cancelled": division.left_out_ids, "settled": settled},
            f"payments that fail: {len(division.left_out)}; payments that settle: {len(settled)}",
            warning="; ".join(filter(None, warnings)) or None,
        )

    def _require_as_approved(self, context: Context, division: _Division) -> None:
        if context.approved_effect is None:
            return
        approved = [action["details"]["payments"] for action in context.approved_effect]
        if approved != [*division.paid.values(), division.left_out_ids]:
            raise CommandFailed(f"the payments of {self.file} have changed since this was proposed")

    def _require_sent(self, file: SentFile | None) -> SentFile:
        name = self.file
        if file is None or not file.may_have_left:
            raise CommandFailed(f"{name} is no payment file that the bank may have")
        if file.is_in_out:
            raise CommandFailed(
                f"{name} is still in the folder `out`: stop the bank's client, and delete the file there"
            )
        return file

    def _divide(self, connection: Connection, file: SentFile) -> _Division:
        name = self.file
        payments = file_store.find_file_payments(connection, name)
        pending = [payment for payment in payments if payment["state"] == "pending"]
        chosen = set(self.payment)
        if others := sorted(chosen - _amounts(pending).keys()):
            show = command_line("bank files show", name)
            raise CommandFailed(f"{others[0]} is not a pending payment of {name}; see `{show}`")
        left_out = [payment for payment in pending if payment["end_to_end_id"] in chosen]
        rest = [payment for payment in pending if payment["end_to_end_id"] not in chosen]
        paid = self._find_debits(connection, file, rest)
        if not paid and not any(payment["state"] in ("settled", "returned") for payment in payments):
            raise CommandFailed(
                f"the bank has debited no payment of {name}: add its statement. If it has deleted the whole"
                " order, resolve the file instead"
            )
        rest_minor = _amounts(rest)
        paid_minor = [rest_minor[payment] for ids in paid.values() for payment in ids]
        warnings = []
        if may_be_another_choice([*_amounts(left_out).values()], paid_minor):
            warnings.append(_SAME_SUM)
        if any(debit.named_file is None for debit in paid):
            warnings.append(_BY_AMOUNT)
        return _Division(left_out, paid, warnings)

    def _find_debits(
        self, connection: Connection, file: SentFile, rest: Sequence[FilePayment]
    ) -> dict[UnexplainedDebit, list[str]]:
        """Return the debits in suspense that pay the rest of the file, except what the bank still holds."""
        debits = {
            debit.statement_line: debit
            for debit in find_debits_of_account(connection, file.account, since=file.first_day)
            if debit.currency == file.currency and debit.day >= file.first_day
        }
        named = {line: debit.amount_minor for line, debit in debits.items() if debit.named_file == self.file}
        unnamed = {line: debit.amount_minor for line, debit in debits.items() if debit.named_file is None}
        released = [payment for payment in rest if payment["hold_reason"] is None]
        for payments in (_amounts(rest), _amounts(released)):
            pairs = pair_debits(payments, named or choose_by_amount(payments, unnamed))
            if pairs is None:
                continue
            if any(debits[line].received_at is None for line in pairs):
                raise NotYet(f"the debit of {self.file} is not booked yet: try again in a minute")
            return {debits[line]: ids for line, ids in pairs.items()}
        raise CommandFailed(self._describe_mismatch(file, _amounts(released), named))

    def _describe_mismatch(self, file: SentFile, rest: Mapping[str, int], named: Mapping[str, int]) -> str:
        others = f"the other pending payments of {self.file} are {money(sum(rest.values()), file.currency)}"
        by_parts = (
            f"If it has paid them in parts, first assign each with `{command_line('suspense match-file')}`"
        )
        if named:
            debited = money(sum(named.values()), file.currency)
            return (
                f"{others}, and the bank has debited {debited} under its id: compare your choice with the"
                f" bank's order. {by_parts}"
            )
        return f"{others}, and no debit clearly pays them: add the bank's statement. {by_parts}"


def _amounts(payments: Sequence[FilePayment]) -> dict[str, int]:
    return {payment["end_to_end_id"]: payment["amount"] for payment in payments}
