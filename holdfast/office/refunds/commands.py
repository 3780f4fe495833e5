"""
Operator actions on refunds and credit returns.

Operators retry a failed refund or record that it was paid another way, return a credit from suspense, and
resolve either if its outcome is unknown.

A retry and a manual settlement start a new attempt with its own instruction id, postings and events. The
previous attempt's status is final by then, so no later response from the bank can affect the new attempt.
"""

from dataclasses import dataclass
from typing import Annotated, Any
from uuid import UUID

from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.approval_limits_store import BoundKind
from accounting.actions.command import WARNING, Command, Facts
from accounting.actions.context import Context
from accounting.actions.fields import Argument, Option
from accounting.actions.form import Form
from accounting.actions.kinds import ActionKind
from accounting.actions.policy import Approval, Policy
from accounting.actions.result import Result
from accounting.amounts import money
from accounting.errors import BadUsage, CommandFailed
from accounting.journal.unit_of_work import UnitOfWork
from accounting.reconciliation.manual_refund_store import find_refund_fits, find_unmatched_attempts
from holdfast.office.payouts.resolution import RESOLUTION_TEXT, ResolveInstruction, resolution_policy
from holdfast.office.refunds.actions import REFUND_ENDED, REFUND_RETRIED, REFUND_SETTLED_BY_HAND
from infra.rabbitmq.topology import ESCROW_RELEASE, PAYOUT_BANK
from ledger.event_ids import RefundOutcome, refund_outcome_id
from ledger.ids import OrderId, ShopId, refund_attempt_id, refund_part_id
from ledger.postings import Posting, PostingKind
from ledger.states import RefundState
from schemas.outgoing import RefundSettled
from workers.messages import SettleClawbacks, SubmitRefund
from workers.payment.orders.store import mark_chargeback_unallocated
from workers.payment.settlements.store import has_open_refund_line
from workers.payout.refunds import card_store, credit_return_store, store
from workers.payout.refunds.credit_returns import CREDIT_RETURN
from workers.payout.refunds.handlers import REFUND
from workers.payout.transfers.life_cycle import CannotResolve, LifeCycle


@dataclass(frozen=True, slots=True)
class ResolvedRefund:
    """The refund after its new attempt has started; minor units."""

    refund_key: UUID
    order_id: OrderId
    amount_minor: int
    currency: str
    attempt: int
    end_to_end_id: str
    state: RefundState


class RefundCommand(Command):
    """Acts on one refund, named by its own id or by its dispute's."""

    shop: fields.ShopOption
    refund: Annotated[fields.ExternalId | None, Option(help="The refund's id.")] = None
    dispute: Annotated[
        fields.ExternalId | None, Option(help="Instead of --refund: the dispute that caused the refund.")
    ] = None
    why: fields.RequiredWhyOption

    @property
    def origin(self) -> str:
        return "dispute" if self.refund is None else "refund"

    @property
    def refund_id(self) -> str:
        return self.refund or self.dispute or ""

    def check(self) -> None:
        if (self.refund is None) == (self.dispute is None):
            raise BadUsage("give either --refund or --dispute")

    def _find_fitting_debits(self, connection: Connection) -> list[str]:
        own = (self.shop, self.origin, self.refund_id)
        fits = find_refund_fits(connection)
        return [fit.statement_line for fit in fits if (fit.shop_id, fit.origin, fit.refund_id) == own]


class _FailedRefundCommand(RefundCommand):
    """Starts the next attempt of a failed refund; above the approval limit it needs a second operator."""

    def _above_limit(self, context: Context, refund: store.LockedRefund) -> str | None:
        parts = store.find_refund_sellers(context.connection, refund.refund_key)
        return context.above_limit(BoundKind.REFUNDS, self.shop, parts, refund.currency)

    def _record(self, context: Context, action: ActionKind, resolved: ResolvedRefund) -> None:
        details = {
            "shop": self.shop,
            "order": resolved.order_id,
            "refund_key": resolved.refund_key,
            self.origin: self.refund_id,
            "attempt": resolved.attempt,
            "end_to_end_id": resolved.end_to_end_id,
            "amount": resolved.amount_minor,
            "currency": resolved.currency,
        }
        context.record(action, f"{self.shop}/{resolved.order_id}", details)

    @staticmethod
    def _report(resolved: ResolvedRefund, text: str) -> Result:
        return Result(
            {
                "order": resolved.order_id,
                "state": resolved.state,
                "attempt": resolved.attempt,
                "amount": resolved.amount_minor,
                "currency": resolved.currency,
                "end_to_end_id": resolved.end_to_end_id,
            },
            f"{money(resolved.amount_minor, resolved.currency)} {text}",
        )


class RetryRefund(_FailedRefundCommand):
    """
    Send a refund that the bank rejected or returned again, as a new transfer to the same account.

    Any part that has been charged back in the meantime is deducted. While a debit in suspense has the
    refund's amount, it needs two operators: somebody may have paid the buyer by hand.
    """

    policy = Policy("refund retry", Approval.TWO_ABOVE_LIMIT, "a refund")
    example = "--shop acme --refund r-1 --why 'ticket 4711'"
    button = "send the refund again"
    form = Form("Retry a refund", either=("refund", "dispute"))
    confirms_warnings = True

    def facts(self, connection: Connection) -> Facts:
        warning = (
            "Debit {} in suspense has this refund's amount. If it paid the buyer, a retry pays them twice:"
            " match it to the refund instead."
        )
        return [(WARNING, warning.format(line)) for line in self._find_fitting_debits(connection)]

    def required_approval(self, context: Context) -> str | None:
        context.require_shop(self.shop)
        refund = _lock_to_retry(context.work, self.shop, self.origin, self.refund_id)
        if self._find_fitting_debits(context.connection):
            return "retrying a refund that a debit in suspense may have paid"
        return self._above_limit(context, refund)

    def execute(self, context: Context) -> Result:
        context.require_shop(self.shop)
        resolved = retry_refund(context.work, shop_id=self.shop, origin=self.origin, refund_id=self.refund_id)
        text = (
            "is resubmitted to the bank"
            if resolved.state is RefundState.READY
            else "waits until its order's funded amount is known, and is then resubmitted"
        )
        self._record(context, REFUND_RETRIED, resolved)
        return self._report(resolved, f"{text} as {resolved.end_to_end_id}")


class SettleRefund(_FailedRefundCommand):
    """
    Record that you paid a failed refund outside Holdfast, and notify the shop that it is settled.

    This sends no money. Pay the buyer first, from the bank account that holds the order's money. In --why,
    state how you paid and under which reference. When the statement has the payment's debit, match it with
    `suspense match-refund`.

    It also ends a card refund that the shop will not make at its provider. The shop must repay the buyer
    itself, and the reserved amount goes to its platform balance, payable after 14 days. That always needs two
    operators.
    """

    policy = Policy("refund settle", Approval.TWO_ABOVE_LIMIT, "a refund")
    example = "--shop acme --refund r-1 --why 'ticket 4711'"
    button = "close the refund"
    form = Form("Settle a refund by hand", either=("refund", "dispute"))

    def required_approval(self, context: Context) -> str | None:
        context.require_shop(self.shop)
        refund = _lock_to_settle(context.work, self.shop, self.origin, self.refund_id)
        return "paying a card refund to its shop" if refund.is_card else self._above_limit(context, refund)

    def execute(self, context: Context) -> Result:
        context.require_shop(self.shop)
        resolved = self.settle(context)
        text = "is booked as refunded"
        if find_unmatched_attempts(context.connection, resolved.refund_key):
            text += "; when the statement has its debit, match that to the refund in suspense"
        return self._report(resolved, text)

    def settle(self, context: Context) -> ResolvedRefund:
        """Settle the refund, and log that."""
        resolved = settle_refund_by_hand(
            context.work, shop_id=self.shop, origin=self.origin, refund_id=self.refund_id
        )
        self._record(context, REFUND_SETTLED_BY_HAND, resolved)
        return resolved


class ResolveRefund(ResolveInstruction):
    """Record whether a refund was paid, when the bank has sent no final status."""

    policy = resolution_policy("refund end")
    example = "acme r-1 --paid --evidence 'statement 231, line 7' --why 'ticket 4711'"
    button = "record the refund's outcome"
    form = Form("Record a refund's outcome", RESOLUTION_TEXT, labels={"dispute": "From a dispute"})
    action = REFUND_ENDED

    shop: fields.ShopArgument
    refund: Annotated[fields.ExternalId, Argument("REFUND", "The refund's id, or the dispute's.")]
    line: Annotated[
        fields.ExternalId | None,
        Option(
            "--entry",
            metavar="ENTRY",
            help="For an order paid in several transfers: the statement entry of the one being refunded.",
        ),
    ] = None
    dispute: Annotated[bool, Option(help="REFUND is the id of the dispute that caused the refund.")] = False

    @property
    def subject(self) -> tuple[str, str]:
        return self.shop, self.refund

    def find_instruction(self, connection: Connection) -> tuple[LifeCycle[Any], UUID]:
        """Return the refund's life cycle and key; for a refund split by credit, those of its open return."""
        origin = "dispute" if self.dispute else "refund"
        refund = store.find_refund(connection, self.shop, origin, self.refund)
        if refund is None:
            raise CannotResolve(f"there is no such {origin}")
        refund_key, is_split = refund
        if not is_split:
            return REFUND, refund_key
        open_ = credit_return_store.find_open_returns(connection, refund_key, self.line)
        if not open_:
            raise CannotResolve("the bank has already reported the outcome for each of the refund's credits")
        if len(open_) > 1:
            lines = ", ".join(line for _, line in open_)
            raise CannotResolve(
                f"the refund is split across several credits ({lines}): select one with --entry"
            )
        [(return_id, _)] = open_
        return CREDIT_RETURN, return_id


def retry_refund(work: UnitOfWork, *, shop_id: ShopId, origin: str, refund_id: str) -> ResolvedRefund:
    """
    Resubmit a failed refund as a return of the same credit.

    The bank's answer for an id is final and posting ids are derived, so each retry adds an attempt number to
    its transfer, posting and event ids. Reusing the id would repeat the rejection, and a second return would
    look like a duplicate. A manual payment is an attempt that settles immediately.

    If the credit has been charged back, the refund waits for funding like any other, and the charged-back
    amount is not sent. Amounts charged back while the refund was at the bank are deducted first.

    Raises:
        CommandFailed: it is unknown, has not failed, or a chargeback has repaid it in full.
    """
    refund = _lock_to_retry(work, shop_id, origin, refund_id)
    # Deduct the chargeback before the refund becomes ready: there may be nothing left to send.
    waits = refund.funded_at is None or refund.lost_minor
    attempt = _begin_attempt(work, refund, RefundState.WAITING if waits else RefundState.READY)
    if refund.lost_minor:
        # Until the chargeback is reallocated, none of the order's money is sent.
        _reallocate_chargeback(work, refund)
    elif attempt.state is RefundState.READY:
        work.command(PAYOUT_BANK, SubmitRefund(refund_keys=(attempt.refund_key,)))
    return attempt


def settle_refund_by_hand(
    work: UnitOfWork, *, shop_id: ShopId, origin: str, refund_id: str
) -> ResolvedRefund:
    """
    Book a failed refund or an open card refund as paid another way, and notify the shop that it is settled.

    The new attempt's id is never submitted, so no bank response can settle it twice. The buyer already has
    any charged-back amount, which must not be paid again.

    Raises:
        CommandFailed: it is unknown, is in another state, or the order was or may have been charged back.
    """
    refund = _lock_to_settle(work, shop_id, origin, refund_id)
    if refund.is_card:
        _record_reimbursement(work, refund)
    attempt = _begin_attempt(work, refund, RefundState.SETTLED)
    parts = store.find_outstanding_parts(work.connection, [refund.refund_key]).get(refund.refund_key, [])
    work.post(
        Posting(
            kind=PostingKind.CARD_REFUND_REIMBURSED if refund.is_card else PostingKind.REFUND_SETTLED,
            cause_id=refund_part_id(attempt.refund_key, part.hold_id, attempt.attempt),
            shop_id=shop_id,
            seller_id=part.seller_id,
            currency=attempt.currency,
            amount_minor=part.amount_minor,
        )
        for part in parts
    )
    work.emit(
        refund_outcome_id(RefundOutcome.SETTLED, attempt.refund_key, attempt.attempt),
        shop_id,
        RefundSettled(refund_id=refund_id, order_id=attempt.order_id, event_id=refund.event_id),
    )
    return attempt


def _record_reimbursement(work: UnitOfWork, refund: store.LockedRefund) -> None:
    """Record a card refund's open amount as paid by the shop, which takes it out of the declared total."""
    of_order = card_store.find_parts(work.connection, [refund.payment_id])[refund.payment_id]
    parts = [part for part in of_order if part.refund_key == refund.refund_key]
    for part in parts:
        part.reimbursed_minor += part.open_minor
    card_store.write_ended(work.connection, parts)


def _lock_to_retry(work: UnitOfWork, shop_id: ShopId, origin: str, refund_id: str) -> store.LockedRefund:
    refund = lock_refund(work, shop_id, origin, refund_id)
    _require_failed(refund)
    if not refund.amount_minor:
        raise CommandFailed("a chargeback has already repaid the buyer in full: there is nothing to send")
    return refund


def _lock_to_settle(work: UnitOfWork, shop_id: ShopId, origin: str, refund_id: str) -> store.LockedRefund:
    refund = lock_refund(work, shop_id, origin, refund_id)
    if refund.is_card:
        _require_unreported(work, refund)
    else:
        _require_failed(refund)
    if refund.funded_at is None:
        raise CommandFailed("the order was charged back: the buyer already has the money")
    if refund.awaits_debit:
        raise CommandFailed(
            "an unmatched debit may be a chargeback of this order, so the amount left to refund is not"
            " known yet; see `holdfast suspense list`, then try again"
        )
    if refund.lost_minor and not refund.is_card:
        raise CommandFailed(
            f"{money(refund.lost_minor, refund.currency)} of the order was charged back while this refund"
            " was at the bank, so the buyer already has that amount: `holdfast refund retry` sends the rest"
        )
    return refund


def lock_refund(work: UnitOfWork, shop_id: ShopId, origin: str, refund_id: str) -> store.LockedRefund:
    """Lock a refund and its payment; raise `CommandFailed` if there is none."""
    refund = store.lock_with_payment(work.connection, shop_id, origin, refund_id)
    if refund is None:
        raise CommandFailed(f"shop {shop_id} has no refund of {origin} {refund_id}")
    return refund


def _require_unreported(work: UnitOfWork, refund: store.LockedRefund) -> None:
    """Raise unless a card refund is funded and open, and its provider has reported none for the order."""
    if refund.state not in {RefundState.WAITING, RefundState.READY}:
        raise CommandFailed(f"the refund is already {refund.state}")
    if refund.funded_at is None:
        raise CommandFailed("its order is not funded, so Holdfast has no money for this refund")
    if not refund.amount_minor:
        raise CommandFailed("a chargeback has already repaid the buyer in full")
    if has_open_refund_line(work.connection, refund.payment_id):
        raise CommandFailed(
            "the provider has reported a refund of this order that is not booked yet: see"
            " `holdfast provider settlements` and `holdfast provider lines`"
        )


def _require_failed(refund: store.LockedRefund) -> None:
    if refund.state != RefundState.FAILED:
        raise CommandFailed(
            f"the refund is {refund.state}; only a failed refund can be retried or settled manually"
        )
    if refund.is_being_corrected:
        raise CommandFailed("operators have corrected the refund: Holdfast sends what the buyer still gets")


def _reallocate_chargeback(work: UnitOfWork, refund: store.LockedRefund) -> None:
    """
    Reallocate a chargeback that arrived while this refund was at the bank, so that refunds bear it.

    The buyer already has that money and must not get it again at a seller's cost, so its clawback is
    reversed.
    """
    mark_chargeback_unallocated(work.connection, refund.payment_id, refund.lost_minor)
    work.command(ESCROW_RELEASE, SettleClawbacks(payment_ids=(refund.payment_id,)))


def _begin_attempt(work: UnitOfWork, refund: store.LockedRefund, state: RefundState) -> ResolvedRefund:
    attempt = refund.attempt + 1
    end_to_end_id = refund_attempt_id(refund.refund_key, attempt)
    store.begin_attempt(work.connection, refund.refund_key, state, attempt, end_to_end_id, now=work.now)
    return ResolvedRefund(
        refund_key=refund.refund_key,
        order_id=refund.order_id,
        amount_minor=refund.amount_minor,
        currency=refund.currency,
        attempt=attempt,
        end_to_end_id=end_to_end_id,
        state=state,
    )
