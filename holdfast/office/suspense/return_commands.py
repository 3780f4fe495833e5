"""Operator action: match a credit in suspense to the transfer that it returns."""

from typing import Annotated, Any
from uuid import UUID

from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.command import Command
from accounting.actions.context import Context
from accounting.actions.fields import Option
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Policy
from accounting.actions.result import Result
from accounting.actions.review import Review
from accounting.amounts import money
from accounting.errors import CommandFailed
from holdfast.office.payouts.resolution import RESOLUTION_TEXT, ResolveInstruction, resolution_policy
from holdfast.office.suspense.actions import CREDIT_RETURN_ENDED, RETURN_MATCHED
from holdfast.office.suspense.records import read_returns
from infra.rabbitmq.topology import PAYOUT_BANK
from schemas.bank_line import CreditKind
from workers.messages import ReconcileEntries
from workers.payment.settlements.store import find_paying_provider
from workers.payment.statement_entries import suspense_store
from workers.payment.statement_entries.suspense_store import StoredCredit
from workers.payout.bank_reports import store as bank_report_store
from workers.payout.refunds import credit_return_store
from workers.payout.refunds.credit_returns import CREDIT_RETURN
from workers.payout.transfers.decisions import Instruction, ReportedEntry, matches_instruction
from workers.payout.transfers.life_cycle import CannotResolve, LifeCycle


class MatchReturn(Command):
    """
    Book an incoming transfer as the return of a payout or refund whose id the bank cut.

    `suspense list` shows the candidates. It is then booked like any return: a seller can withdraw the money
    again, and the shop is informed.
    """

    policy = Policy("suspense match-return", Approval.TWO, "matching a return")
    example = "house 6b50d878-0000000001 --transfer 0cc175b9c0f18a6b831c399e26977266 --why 'ticket 4711'"
    button = "book the return"
    form = Form(
        "Book as a return", "The payout or refund counts as returned. A seller can withdraw the money again."
    )

    bank: fields.BankArgument
    line: fields.LineArgument
    transfer: Annotated[fields.ExternalId, Option(help="The whole end-to-end id of the returned transfer.")]
    why: fields.RequiredWhyOption

    def execute(self, context: Context) -> Result:
        credit = suspense_store.lock_credits(context.connection, self.bank, [self.line]).get(self.line)
        if credit is None:
            raise CommandFailed(f"bank {self.bank} has no credit {self.line}")
        details = {"credit_id": credit.credit_id, "end_to_end_id": self.transfer}
        details |= {"amount": credit.amount_minor, "currency": credit.currency}
        again = (credit.kind, credit.end_to_end_id) == (CreditKind.TRANSFER_RETURN, self.transfer) and (
            credit.booked_as == CreditKind.TRANSFER_RETURN
            or (credit.booked_as, credit.judged_at) == (None, None)
        )
        if not again:
            sent = self._require_fitting(context.connection, credit)
            suspense_store.mark_as_return(context.connection, credit.credit_id, self.transfer)
            context.work.command(PAYOUT_BANK, ReconcileEntries(line_ids=(credit.credit_id,)))
            shortfall = {"short": sent.amount_minor - credit.amount_minor}
            context.record(RETURN_MATCHED, f"{self.bank}/{self.line}", details | shortfall)
        amount = money(credit.amount_minor, credit.currency)
        matched = "already matched" if again else "matched"
        text = f"{amount} of {self.line} is {matched} as the return of {self.transfer}"
        return Result(details | {"again": again}, text)

    def _require_fitting(self, connection: Connection, credit: StoredCredit) -> Instruction:
        if credit.payment_id or credit.booked_as or credit.taken_back_at:
            raise CommandFailed(f"{self.line} is not in suspense")
        if credit.part_of or credit.match_id or credit.taken_minor:
            raise CommandFailed(
                f"{self.line} was split, matched or partly reversed, so it cannot be a return"
            )
        if provider := find_paying_provider(connection, credit.credit_id):
            raise CommandFailed(
                f"credit {self.line} is from provider {provider}: see `holdfast provider match`"
            )
        sent = bank_report_store.find_instructions(connection, [self.transfer]).get(self.transfer)
        if sent is None or not bank_report_store.is_at_the_bank(connection, self.transfer):
            raise CommandFailed(
                f"--transfer: {self.transfer} is no transfer that the bank has accepted and not yet returned"
            )
        line = ReportedEntry(credit.amount_minor, credit.currency, credit.cash_account, came_back=True)
        if not matches_instruction(line, sent, is_only_bank=bank_report_store.count_banks(connection) <= 1):
            raise CommandFailed(
                f"{self.line} does not fit that transfer of {money(sent.amount_minor, sent.currency)}:"
                " a return comes to the paying account, in its currency, and is not larger"
            )
        return sent


class ResolveCreditReturn(ResolveInstruction):
    """
    Record whether a `suspense return` was paid, when the bank has sent no final status.

    With --not-paid, the money goes back to the suspense account.
    """

    policy = resolution_policy("suspense end")
    example = "house 6b50d878-0000000001 --paid --evidence 'statement 231, line 7' --why 'ticket 4711'"
    button = "record the return's outcome"
    review = Review(records=[read_returns])
    form = Form("Record a return's outcome", RESOLUTION_TEXT)
    action = CREDIT_RETURN_ENDED

    bank: fields.BankArgument
    line: fields.LineArgument

    @property
    def subject(self) -> tuple[str, str]:
        return self.bank, self.line

    def find_instruction(self, connection: Connection) -> tuple[LifeCycle[Any], UUID]:
        return_id = credit_return_store.find_last_return(connection, self.bank, self.line)
        if return_id is None:
            raise CannotResolve("the credit was not returned with `holdfast suspense return`")
        return CREDIT_RETURN, return_id
