"""The operator command that corrects a bank refund; `workers.escrow.clawbacks.corrections` books it."""

from collections.abc import Mapping
from typing import Annotated, Final

from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.command import WARNING, Facts
from accounting.actions.context import Context
from accounting.actions.fields import Option
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Policy
from accounting.actions.result import Result
from accounting.amounts import AMOUNT_HELP, money
from accounting.errors import CommandFailed, NotYet
from accounting.journal.unit_of_work import UnitOfWork
from holdfast.office.refunds.actions import REFUND_CORRECTED
from holdfast.office.refunds.commands import RefundCommand
from holdfast.office.refunds.forms import read_correctable_refund
from infra.postgres.deployment import Gate
from infra.rabbitmq.topology import PAYOUT_BANK
from ledger.ids import SellerId
from ledger.states import OPEN_STATES, RefundState, TransferState
from workers.escrow.clawbacks.corrections import book_correction, lock_refund, protect_shares
from workers.escrow.disputes.operator_decisions import repeat_correction_command
from workers.escrow.disputes.refunds import refund_key_of
from workers.messages import CheckCreditReturn, CheckRefund, SubmitRefund
from workers.ordering.lost_decision_store import RefundCorrection, find_missing_corrections
from workers.ordering.replay_store import is_replay_open
from workers.payout.gate.decisions import TransferStage
from workers.payout.gate.store import block_uploads, find_open_transfers_by_id
from workers.payout.refunds import correction_store
from workers.payout.refunds.correction_store import CorrectableRefund
from workers.payout.refunds.store import find_orders_to_split

_FARTHEST_FIRST: Final = (
    TransferStage.UNKNOWN,
    TransferStage.FILE,
    TransferStage.CONNECTOR,
    TransferStage.REJECTED,
)
_ONCE_CANCELLED: Final = "once the bank connector has cancelled the transfer"
# When the money returns, by the stage of a transfer that has not failed yet.
_WHEN: Final = {
    TransferStage.FILE: "after `holdfast bank files discard` of the transfer's payment file",
    TransferStage.UNKNOWN: "only if the bank turns out not to have the transfer",
    TransferStage.CONNECTOR: _ONCE_CANCELLED,
    TransferStage.REJECTED: _ONCE_CANCELLED,
}
_TOO_LATE: Final = (
    "the refund is past its point of no return: ask the bank to recall it, and correct it once it has failed"
)


class CorrectRefund(RefundCommand):
    """
    Reduce or cancel a bank refund that has not left, or that has failed.

    In --part, name what the buyer still gets. The rest returns to those who bore it, and a share that is
    still held gets a full new protection period. The refund waits from the proposal on.

    If the proposal fails or expires, the refund waits one more day. For a released share, the seller gets the
    amount less commission, which first repays any debt. The shop gets its commission, and its advance with
    that debt.
    """

    policy = Policy("refund correct", Approval.TWO, "correcting a refund")
    example = "--shop acme --refund r-1 --part 's-1=9.00 EUR' --why 'ticket 4711'"
    button = "correct the refund"
    form = Form(
        "Correct a refund",
        "Enter what the buyer still gets from each seller's share, or nothing to cancel the refund. The rest"
        " returns to the sellers. The refund waits as soon as you propose this.",
        labels={"parts": "The buyer still gets"},
        either=("refund", "dispute"),
        figures=read_correctable_refund,
    )
    confirms_warnings = True
    may_change = frozenset({"attempt", "stage"})

    parts: Annotated[
        fields.Parts | None,
        Option(
            "--part",
            metavar="SELLER=AMOUNT",
            help=f"What the buyer still gets from a seller; repeatable, default: nothing. {AMOUNT_HELP}",
        ),
    ] = None

    def facts(self, connection: Connection) -> Facts:
        warning = (
            "Debit {} in suspense has this refund's amount. If it paid the buyer, the sellers would get money"
            " that has left: match it to the refund instead."
        )
        return [(WARNING, warning.format(line)) for line in self._find_fitting_debits(connection)]

    def find_currency(self, connection: Connection) -> str | None:
        key = refund_key_of(self.shop, self.origin, self.refund_id)
        is_accepted = correction_store.find_payment_id(connection, key) is not None
        return correction_store.read_refund(connection, key).currency if is_accepted else None

    def lock_for_proposal(self, connection: Connection) -> None:
        self._lock(connection)

    def execute(self, context: Context) -> Result:
        work = context.work
        connection = work.connection
        context.require_shop(self.shop)
        context.require_finalized(Gate.RELEASE_0_14, "would send a corrected refund again in full")
        refund = self._lock(connection)
        kept_minor = self._read_parts(refund)
        total = money(sum(kept_minor.values()), refund.currency)
        if all(part.corrected_minor == kept_minor[part.seller_id] for part in refund.parts):
            return Result({"order": refund.order_id}, f"the refund is already corrected to {total}")
        lost = _find_lost(connection, refund, kept_minor)
        stage = _find_stage(connection, refund, lost)
        _check_amounts(connection, refund, kept_minor)
        is_immediate = stage is TransferStage.HOLDFAST or refund.state == RefundState.FAILED
        if is_immediate and lost is None and is_replay_open(connection):
            raise NotYet("lost events are being replayed, and may concern this refund: try again afterwards")
        correction_store.open_correction(connection, refund.refund_key, kept_minor, stage)
        opened = correction_store.read_refund(connection, refund.refund_key)
        if is_immediate:
            book_correction(work, opened)
        else:
            protect_shares(work, opened)
            _ask_for_cancellation(work, opened)
        returned_minor = {part.seller_id: part.excess_minor for part in opened.parts if part.excess_minor}
        details = {
            "order": refund.order_id,
            "refund_key": refund.refund_key,
            self.origin: self.refund_id,
            "parts": kept_minor,
            "returned": returned_minor,
            "currency": refund.currency,
            "attempt": refund.attempt,
            "stage": stage.value,
        }
        context.record(REFUND_CORRECTED, f"{self.shop}/{refund.order_id}", details)
        returned = money(sum(returned_minor.values()), refund.currency)
        when = "has returned to the sellers" if is_immediate else f"returns to the sellers {_WHEN[stage]}"
        return Result(details, f"the buyer gets {total}; {returned} {when}")

    def _lock(self, connection: Connection) -> CorrectableRefund:
        """Keep the refund from being submitted or uploaded until the commit."""
        key = refund_key_of(self.shop, self.origin, self.refund_id)
        payment_id = correction_store.find_payment_id(connection, key)
        if payment_id is None:
            raise CommandFailed(f"shop {self.shop} has no accepted refund of {self.origin} {self.refund_id}")
        refund = lock_refund(connection, payment_id, key)
        if refund.is_card:
            raise CommandFailed(
                "the shop makes a card refund at its provider: if it has not, use `holdfast refund cancel`"
            )
        block_uploads(connection)
        return refund

    def _read_parts(self, refund: CorrectableRefund) -> dict[SellerId, int]:
        """Return what the buyer still gets from each of the refund's sellers, in minor units."""
        kept_minor = {part.seller_id: 0 for part in refund.parts}
        for seller_id, amount in (self.parts or {}).items():
            if seller_id not in kept_minor:
                raise CommandFailed(f"--part: the refund takes nothing from seller {seller_id}")
            kept_minor[seller_id] = amount.minor_in(refund.currency)
        return kept_minor


def _find_lost(
    connection: Connection, refund: CorrectableRefund, kept_minor: Mapping[SellerId, int]
) -> RefundCorrection | None:
    """Return the lost correction that this repeats; refuse any other of a refund that has one to repeat."""
    missing = [lost for lost in find_missing_corrections(connection) if lost.refund_key == refund.refund_key]
    if not missing:
        return None
    lost = missing[0]
    if lost.amounts_minor != kept_minor:
        raise CommandFailed(
            "a restore has lost a correction of this refund, which may have been paid. Repeat it first,"
            f" unchanged: `{repeat_correction_command(lost)}`"
        )
    if lost.attempt > refund.attempt:
        raise NotYet(
            "the lost correction was of a later attempt: repeat the lost retry first, or wait until the"
            " earlier correction is booked"
        )
    return lost


def _find_stage(
    connection: Connection, refund: CorrectableRefund, lost: RefundCorrection | None
) -> TransferStage:
    """Return how far the refund's transfer has got, or had when a lost correction stopped it."""
    if refund.is_order_cancelled or refund.state == RefundState.CANCELLED:
        raise CommandFailed("the refund or its order is cancelled, so there is nothing to correct")
    if refund.state == RefundState.SETTLED:
        raise CommandFailed(_TOO_LATE)
    if refund.state == RefundState.FAILED:
        return TransferStage.REJECTED
    if lost is not None and refund.is_unsent and lost.attempt < refund.attempt:
        # It replaced a correction that is booked now, so the bank may have this attempt with its amounts.
        return TransferStage.HOLDFAST
    if lost is not None and (refund.is_unsent or lost.stage != TransferStage.HOLDFAST):
        return TransferStage(lost.stage)
    stages = _find_open_stages(connection, refund)
    if TransferStage.BANK in stages:
        raise CommandFailed(_TOO_LATE)
    if not refund.is_unsent:
        return next((stage for stage in _FARTHEST_FIRST if stage in stages), TransferStage.CONNECTOR)
    if TransferStage.UNKNOWN not in stages:
        return TransferStage.HOLDFAST
    if find_orders_to_split(connection, [refund.refund_key]):
        # Asking the bank for the refund's own id would prove nothing about the ids of its parts.
        raise CommandFailed(
            "the bank may have paid this refund in several transfers before a restore. Let Holdfast submit"
            " it, which pays nothing twice, and correct it before its payment file leaves"
        )
    return TransferStage.UNKNOWN


def _find_open_stages(connection: Connection, refund: CorrectableRefund) -> set[TransferStage]:
    """Return the stages of the refund's transfers; none while it waits for its order's credit."""
    end_to_end_ids = [refund.end_to_end_id]
    if refund.by_credits:
        transfers = correction_store.find_transfers(connection, refund)
        if any(transfer.state == TransferState.SETTLED for transfer in transfers):
            return {TransferStage.BANK}
        end_to_end_ids = [transfer.end_to_end_id for transfer in transfers]
    return {transfer.stage for transfer in find_open_transfers_by_id(connection, end_to_end_ids).values()}


def _check_amounts(
    connection: Connection, refund: CorrectableRefund, kept_minor: Mapping[SellerId, int]
) -> None:
    currency = refund.currency
    for part in refund.parts:
        if kept_minor[part.seller_id] > part.standing_minor:
            raise CommandFailed(
                f"--part: the refund takes only {money(part.standing_minor, currency)} from seller"
                f" {part.seller_id}. To refund more, use `holdfast refund request`"
            )
        if kept_minor[part.seller_id] < part.paid_minor:
            raise CommandFailed(
                f"--part: the buyer already has {money(part.paid_minor, currency)} from seller"
                f" {part.seller_id}: name at least that"
            )
    if all(kept_minor[part.seller_id] == part.standing_minor for part in refund.parts):
        raise CommandFailed("--part: these are the refund's amounts; name what the buyer should get instead")
    netted_minor = correction_store.find_netted_minor(connection, refund)
    least_minor = sum(part.paid_minor for part in refund.parts) + netted_minor
    if sum(kept_minor.values()) < least_minor:
        raise CommandFailed(
            f"--part: the buyer already has {money(least_minor, currency)} of the refund, by paying less for"
            " the order: name at least that"
        )


def _ask_for_cancellation(work: UnitOfWork, refund: CorrectableRefund) -> None:
    """Have the payout worker act on the gate's new verdict now, and not at its next status check."""
    keys = (refund.refund_key,)
    if refund.by_credits:
        transfers = correction_store.find_transfers(work.connection, refund)
        open_ids = [transfer.return_id for transfer in transfers if transfer.state in OPEN_STATES]
        work.command_for_each(PAYOUT_BANK, open_ids, lambda ids: CheckCreditReturn(return_ids=ids))
    elif refund.is_unsent:
        work.command(PAYOUT_BANK, SubmitRefund(refund_keys=keys))
    else:
        work.command(PAYOUT_BANK, CheckRefund(refund_keys=keys))
