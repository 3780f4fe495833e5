"""Operator action: match a debit to the refund that operators have paid with it by hand."""

from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.command import WARNING, Facts
from accounting.actions.context import Context
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Policy
from accounting.actions.result import Result
from accounting.amounts import money
from accounting.errors import CommandFailed
from accounting.reconciliation.manual_refund_store import (
    OWN_BOOKINGS,
    find_refund_fits,
    find_unmatched_attempts,
)
from holdfast.office.refunds.commands import RefundCommand, SettleRefund, lock_refund
from holdfast.office.suspense.actions import REFUND_DEBIT_MATCHED
from ledger.accounts import HOUSE, NO_SELLER
from ledger.ids import refund_attempt_id
from ledger.postings import Posting, PostingKind
from ledger.states import RefundState
from schemas.bank_line import DebitKind
from workers.payment.statement_entries import suspense_store
from workers.payment.statement_entries.assignments import require_unassigned_debit
from workers.payment.statement_entries.suspense import BookedAs
from workers.payment.statement_entries.suspense_store import OutgoingDebit
from workers.payout.bank_reports.handlers import assign_account, clear_from_suspense
from workers.payout.bank_reports.store import LockedEntry, find_instructions
from workers.payout.refunds.store import LockedRefund
from workers.payout.transfers.decisions import ReportedEntry


class MatchRefund(RefundCommand):
    """
    Match a debit to the refund that you paid with it outside Holdfast.

    A failed refund is settled with it, as by `refund settle`. If the debit was booked as something else, such
    as a charge, that booking is reversed. This sends no money.
    """

    policy = Policy("suspense match-refund", Approval.TWO, "matching a debit to a refund")
    example = "house 6b50d878-0000000002 --shop acme --refund r-1 --why 'ticket 4711'"
    button = "match the debit to the refund"
    form = Form(
        "Match a debit to a refund paid by hand",
        "Check in your online banking that the debit went to this buyer. A failed refund is settled with it."
        " If the debit was booked as something else, such as a charge, that booking is reversed.",
        either=("refund", "dispute"),
    )

    bank: fields.BankArgument
    line: fields.LineArgument

    def facts(self, connection: Connection) -> Facts:
        fits = (fit for fit in find_refund_fits(connection, lines=[self.line]) if fit.bank_id == self.bank)
        fitting = {(fit.shop_id, fit.origin, fit.refund_id) for fit in fits}
        if others := fitting - {(self.shop, self.origin, self.refund_id)}:
            return [(WARNING, f"Other refunds that fit this debit: {len(others)}.")]
        return []

    def execute(self, context: Context) -> Result:
        context.require_shop(self.shop)
        # The debit before the payment, as a chargeback locks them.
        debit = suspense_store.lock_outgoing_debit(context.connection, self.bank, self.line)
        if debit is None:
            raise CommandFailed(f"bank {self.bank} has reported no debit {self.line}")
        refund = lock_refund(context.work, self.shop, self.origin, self.refund_id)
        details: dict[str, object] = {
            "shop": self.shop,
            "order": refund.order_id,
            self.origin: self.refund_id,
            "bank": self.bank,
            "statement_line": self.line,
            "amount": debit.amount_minor,
            "currency": debit.currency,
        }
        entry = f"{money(debit.amount_minor, debit.currency)} of {self.line}"
        paid = f"the refund of order {refund.order_id}"
        attempt_ids = {refund_attempt_id(refund.refund_key, attempt) for attempt in range(refund.attempt + 1)}
        if debit.booked_as == DebitKind.TRANSFER and debit.end_to_end_id in attempt_ids:
            return Result(details | {"again": True}, f"{entry} is already matched to {paid}")
        self._require_free(context.connection, debit)
        end_to_end_id = self._find_or_settle(context, refund, debit)
        _book(context, debit, end_to_end_id)
        details |= {"end_to_end_id": end_to_end_id, "reversed_booking": debit.booked_as}
        replaced = {"bank_end_to_end_id": debit.end_to_end_id}
        context.record(REFUND_DEBIT_MATCHED, f"{self.shop}/{refund.order_id}", details | replaced)
        text = f"{entry} is matched to {paid}"
        if debit.booked_as is not None:
            text += f"; its booking as {debit.booked_as.replace('_', ' ')} is reversed"
        return Result(details | {"again": False}, text)

    def _require_free(self, connection: Connection, debit: OutgoingDebit) -> None:
        require_unassigned_debit(connection, debit.debit_id)
        if debit.credit_id is not None:
            raise CommandFailed(f"debit {self.line} reverses a credit: choose another entry")
        if debit.booked_as not in {None, *OWN_BOOKINGS}:
            raise CommandFailed(f"debit {self.line} is booked as {debit.booked_as}: choose another entry")
        if debit.kind not in {None, DebitKind.OTHER, DebitKind.TRANSFER}:
            raise CommandFailed(
                f"the bank reports debit {self.line} as {debit.kind.replace('_', ' ')}, and not as a payment"
                " of yours: choose another entry"
            )
        if debit.kind == DebitKind.TRANSFER and find_instructions(connection, [debit.end_to_end_id or ""]):
            raise CommandFailed(
                f"debit {self.line} names Holdfast's transfer {debit.end_to_end_id}: choose another entry"
            )

    def _find_or_settle(self, context: Context, refund: LockedRefund, debit: OutgoingDebit) -> str:
        """Return the end-to-end id of the attempt that the debit paid; a failed refund gets a new one."""
        attempts = find_unmatched_attempts(context.connection, refund.refund_key)
        is_failed = refund.state == RefundState.FAILED and not refund.is_card
        if not attempts and not is_failed:
            raise CommandFailed(
                f"the refund is {refund.state}, and awaits no debit of a payment by hand. If the buyer was"
                " paid twice, ask them to return it, and book both entries with `holdfast book difference`"
            )
        if debit.currency == refund.currency:
            for attempt in attempts:
                if attempt.amount_minor == debit.amount_minor:
                    return attempt.end_to_end_id
            if is_failed and refund.amount_minor == debit.amount_minor:
                settle = SettleRefund(shop=self.shop, refund=self.refund, dispute=self.dispute, why=self.why)
                return settle.settle(context).end_to_end_id
        refund_minor = attempts[0].amount_minor if attempts else refund.amount_minor
        raise CommandFailed(
            f"the debit is {money(debit.amount_minor, debit.currency)}, and the refund is"
            f" {money(refund_minor, refund.currency)}: choose a debit of exactly that amount"
        )


def _book(context: Context, debit: OutgoingDebit, end_to_end_id: str) -> None:
    """Book the debit like one that came with the attempt's id, whose cash named no account."""
    work = context.work
    if debit.booked_as is not None:
        kind = PostingKind.OWN_MONEY_IN if debit.booked_as == BookedAs.FUNDING else PostingKind.COST_REVERSED
        reversal = Posting(
            kind=kind,
            cause_id=debit.debit_id,
            shop_id=HOUSE,
            seller_id=NO_SELLER,
            currency=debit.currency,
            amount_minor=debit.amount_minor,
        )
        work.post([reversal])
    suspense_store.mark_as_transfer(work.connection, debit.debit_id, end_to_end_id, now=work.now)
    reported = ReportedEntry(debit.amount_minor, debit.currency, debit.cash_account, came_back=False)
    entry = LockedEntry(debit.debit_id, end_to_end_id, reported)
    work.post([clear_from_suspense(entry), *assign_account(entry)])
