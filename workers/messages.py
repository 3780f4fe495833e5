"""
The internal commands that workers send each other through RabbitMQ.

A command carries only references to committed rows, so a forged command can do nothing that the rows do not
already allow.
"""

from typing import Annotated, ClassVar
from uuid import UUID

from annotated_types import Len
from pydantic import Field

from infra.messaging.commands import MAX_IDS, InternalCommand

Ids = Annotated[tuple[UUID, ...], Len(1, MAX_IDS)]

# Bounded, because the back-off is computed from this number and must not get a huge one.
Tries = Annotated[int, Field(strict=True, ge=0, le=1_000_000)]


class HoldFunds(InternalCommand):
    NAME: ClassVar[str] = "hold_funds"
    payment_ids: Ids


class ReleaseHold(InternalCommand):
    NAME: ClassVar[str] = "release_hold"
    hold_ids: Ids


class MatchCredits(InternalCommand):
    NAME: ClassVar[str] = "match_credits"
    credit_ids: Ids


class ApplySettlements(InternalCommand):
    """Book the pending payment provider settlements of the shops that own these settlements or lines."""

    NAME: ClassVar[str] = "apply_settlements"
    settlement_keys: Ids


class CheckPassword(InternalCommand):
    NAME: ClassVar[str] = "check_password"
    attempt_ids: Ids


class ResumeWithdrawal(InternalCommand):
    """Resume withdrawals whose cooling-off has ended."""

    NAME: ClassVar[str] = "resume_withdrawal"
    payout_ids: Ids


class DecideScheduledPayouts(InternalCommand):
    """Decide scheduled payouts, which need no password check."""

    NAME: ClassVar[str] = "decide_runs"
    payout_ids: Ids


class SubmitTransfer(InternalCommand):
    NAME: ClassVar[str] = "submit_transfer"
    payout_ids: Ids


class CheckTransfer(InternalCommand):
    """Query the bank for the status; `tries` counts the earlier queries and sets the next delay."""

    NAME: ClassVar[str] = "check_transfer"
    payout_ids: Ids
    tries: Tries = 0


class SubmitRefund(InternalCommand):
    NAME: ClassVar[str] = "submit_refund"
    refund_keys: Ids


class CheckRefund(InternalCommand):
    """Query the bank for the status of refunds; `tries` counts earlier queries and sets the next delay."""

    NAME: ClassVar[str] = "check_refund"
    refund_keys: Ids
    tries: Tries = 0


class SubmitCreditReturn(InternalCommand):
    NAME: ClassVar[str] = "send_credit_back"
    return_ids: Ids


class ReturnDueCredits(InternalCommand):
    """Return those of the credits that their shops' standing rules send back."""

    NAME: ClassVar[str] = "return_due_credits"
    credit_ids: Ids


class ExpireOrders(InternalCommand):
    """Cancel those of the orders that were not paid within their shops' `unpaid_days`."""

    NAME: ClassVar[str] = "expire_orders"
    payment_ids: Ids


class CheckCreditReturn(InternalCommand):
    """Query the bank for the status of credit returns; `tries` counts earlier queries, for the back-off."""

    NAME: ClassVar[str] = "check_credit_return"
    return_ids: Ids
    tries: Tries = 0


class SettleClawbacks(InternalCommand):
    """Claw back from sellers the released money of charged-back payments, or reverse the clawback."""

    NAME: ClassVar[str] = "settle_claims"
    payment_ids: Ids


class UpdateCases(InternalCommand):
    """Apply the waiting notices of card orders, and end the freezes that their cases no longer need."""

    NAME: ClassVar[str] = "update_cases"
    payment_ids: Ids


class ReconcileEntries(InternalCommand):
    """Reconcile statement lines with the bank instructions that they confirm."""

    NAME: ClassVar[str] = "book_lines"
    line_ids: Ids


class CollectReturns(InternalCommand):
    """Fetch the bank's list of transfers that were returned after they had settled."""

    NAME: ClassVar[str] = "collect_returns"


COMMANDS: dict[str, type[InternalCommand]] = {
    command.NAME: command
    for command in (
        HoldFunds,
        ReleaseHold,
        MatchCredits,
        ApplySettlements,
        CheckPassword,
        ResumeWithdrawal,
        DecideScheduledPayouts,
        SubmitTransfer,
        CheckTransfer,
        SettleClawbacks,
        UpdateCases,
        SubmitRefund,
        CheckRefund,
        SubmitCreditReturn,
        ReturnDueCredits,
        ExpireOrders,
        CheckCreditReturn,
        CollectReturns,
        ReconcileEntries,
    )
}
