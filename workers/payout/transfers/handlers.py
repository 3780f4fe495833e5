"""Pay out a seller's withdrawal or a shop's platform balance through the bank."""

import json
from collections.abc import Iterator, Sequence
from dataclasses import replace
from uuid import UUID

from sqlalchemy import Connection

from accounting.journal.netting import debit_late_payouts, repay_from_payouts
from accounting.journal.unit_of_work import Transactions, UnitOfWork
from infra.crypto.destinations import destination_context
from infra.failpoints import failpoint
from infra.observability.metrics import PAYOUTS, begin_at_zero
from infra.rabbitmq.topology import PAYOUT_BANK
from ledger.event_ids import EventKind
from ledger.ids import derive_id
from ledger.postings import Posting, PostingKind, moves_cash
from ledger.states import OPEN_STATES, EndVerdict, ScheduleEnd, TransferState
from schemas.outgoing import OUTGOING
from workers.messages import CheckTransfer, SubmitTransfer
from workers.payout.earlier_events import defer_delayed_transfers, defer_for_verdicts
from workers.payout.gate.decisions import GateAnswer, GateReason, GateVerdict, OpenTransfer, TransferStage
from workers.payout.gate.reports import is_unsent
from workers.payout.gate.store import block_uploads, find_open_transfer, find_open_transfers, find_verdicts
from workers.payout.identity.verification.names import find_mismatches
from workers.payout.ids import end_to_end_id_of
from workers.payout.instructions import TransferInstruction
from workers.payout.schedules.ending import end_schedules_of_payouts
from workers.payout.transfers import life_cycle, store
from workers.payout.transfers.closed_accounts import close_accounts
from workers.payout.transfers.decisions import TransferSource, posting_kind_for
from workers.payout.transfers.life_cycle import RESULTS, Booked, LifeCycle, TransferTools, book_answers
from workers.payout.transfers.platform_cover import cancel_uncovered
from workers.runtime.actors import batch_actor

# States in which the money is back with the seller.
_UNPAID = frozenset({TransferState.FAILED, TransferState.RETURNED})
begin_at_zero(PAYOUTS, RESULTS.values())


@batch_actor(queue=PAYOUT_BANK, message=SubmitTransfer)
def submit_transfers(
    transactions: Transactions, commands: Sequence[SubmitTransfer], *, tools: TransferTools
) -> None:
    """Submit reserved withdrawals to the bank; query any that may have been submitted before."""
    payout_ids = {payout_id for command in commands for payout_id in command.payout_ids}
    with transactions.begin("send_transfer") as work:
        deferred = defer_delayed_transfers(work, payout_ids)
        deferred |= defer_for_verdicts(work, payout_ids - deferred)
        calls = _compare_names(work, life_cycle.begin_submission(work, PAYOUT, payout_ids - deferred), tools)
        calls = cancel_uncovered(work, calls)
    _call_bank_and_book(transactions, calls, tools, tries=0)


@batch_actor(queue=PAYOUT_BANK, message=CheckTransfer)
def check_transfers(
    transactions: Transactions, commands: Sequence[CheckTransfer], *, tools: TransferTools
) -> None:
    """Query the bank for the status of transfers that are unsettled or unknown."""
    for tries in sorted({command.tries for command in commands}):
        payout_ids = {id_ for command in commands if command.tries == tries for id_ in command.payout_ids}
        with transactions.begin("ask_transfer") as work:
            calls = _compare_names(work, life_cycle.begin_status_check(work, PAYOUT, payout_ids), tools)
            calls = cancel_uncovered(work, calls)
        _call_bank_and_book(transactions, calls, tools, tries=tries + 1)


def _compare_names(
    work: UnitOfWork, calls: life_cycle.BankCalls[store.Transfer], tools: TransferTools
) -> life_cycle.BankCalls[store.Transfer]:
    """
    Cancel transfers to an account that is no longer in the verified name; the gate cannot read names.

    A payment that the connector holds waits for this comparison after each new verdict.
    """
    held = [
        transfer
        for transfer in calls.rows
        if calls.gate[transfer.end_to_end_id].reason is GateReason.NAME_CHECK
    ]
    leaving = [
        transfer
        for transfer in calls.rows
        if transfer.state is not TransferState.SUBMITTED
        and calls.gate[transfer.end_to_end_id].verdict is GateVerdict.SEND
    ]
    mismatched = find_mismatches(
        work.connection, tools.vault, (transfer.destination_key for transfer in held + leaving)
    )
    if held:
        store.mark_names_compared(work.connection, [transfer.key for transfer in held], now=work.now)
        to_cancel = [transfer.key for transfer in held if transfer.destination_key in mismatched]
        store.mark_cancelled(work.connection, to_cancel, GateReason.NAME_MISMATCH)
    gate = {transfer.end_to_end_id: calls.gate[transfer.end_to_end_id] for transfer in calls.rows}
    for transfer in leaving:
        if transfer.destination_key in mismatched:
            gate[transfer.end_to_end_id] = GateAnswer(GateVerdict.CANCEL, GateReason.NAME_MISMATCH)
    return replace(calls, gate=gate)


def apply_gate(work: UnitOfWork, payout_ids: Sequence[UUID]) -> tuple[list[UUID], list[UUID]]:
    """
    Act on a new verdict of the gate; return the payouts that are unsent, and those that the bank may have.

    A cancelled payout that was never submitted fails at once. The others are submitted or queried.
    """
    locked = [
        transfer
        for transfer in store.lock_transfers(work.connection, payout_ids)
        if transfer.state in OPEN_STATES
    ]
    if not locked:
        return [], []
    block_uploads(work.connection)
    gate = find_verdicts(work.connection, [transfer.end_to_end_id for transfer in locked])
    failed = life_cycle.fail_cancelled(work, PAYOUT, locked, gate)
    ready = [
        transfer.key
        for transfer in locked
        if transfer.state is TransferState.READY and transfer.key not in failed
    ]
    if ready:
        store.TRANSFERS.touch(work.connection, ready, now=work.now)
    work.command_for_each(PAYOUT_BANK, ready, lambda ids: SubmitTransfer(payout_ids=ids))
    held = [
        transfer.key
        for transfer in locked
        if gate[transfer.end_to_end_id].stage in {TransferStage.CONNECTOR, TransferStage.FILE}
    ]
    work.command_for_each(PAYOUT_BANK, held, lambda ids: CheckTransfer(payout_ids=ids))
    maybe_at_bank = {
        transfer.key
        for transfer in locked
        if gate[transfer.end_to_end_id].stage in {TransferStage.BANK, TransferStage.UNKNOWN}
    }
    return [transfer.key for transfer in locked if transfer.key not in maybe_at_bank], sorted(maybe_at_bank)


def lock_payouts_of_seller(connection: Connection, shop_id: str, seller_id: str) -> list[UUID]:
    """Keep a seller's open transfers from being submitted or uploaded until the commit; return their ids."""
    payout_ids = [transfer.key for transfer in find_open_transfers(connection, shop_id, seller_id)]
    if payout_ids:
        store.TRANSFERS.lock(connection, payout_ids)
        block_uploads(connection)
    return payout_ids


def cancel_payout(work: UnitOfWork, payout_id: UUID) -> str:
    """Cancel a payout that operators reject, whose transfer is locked; return what happens to its money."""
    store.mark_cancelled(work.connection, [payout_id], GateReason.CANCELLED)
    _, maybe_at_bank = apply_gate(work, [payout_id])
    transfer = find_open_transfer(work.connection, end_to_end_id_of(payout_id))
    if transfer is None:
        return "its money is available again"
    if maybe_at_bank:
        return "the bank may already have it; its money returns only if the bank does not know it"
    if transfer.stage is TransferStage.FILE:
        return "its payment file waits for `holdfast bank files discard`; its money returns after that"
    return "its money returns when the bank connector has cancelled it"


def lock_unsent_payout(connection: Connection, payout_id: UUID) -> OpenTransfer | None:
    """Lock a payout's transfer and keep it where it is; None if it has ended or the bank has it."""
    store.TRANSFERS.lock(connection, [payout_id])
    block_uploads(connection)
    transfer = find_open_transfer(connection, end_to_end_id_of(payout_id))
    return transfer if transfer is not None and is_unsent(transfer) else None


def _call_bank_and_book(
    transactions: Transactions,
    calls: life_cycle.BankCalls[store.Transfer],
    tools: TransferTools,
    *,
    tries: int,
) -> None:
    failpoint("transfer: before bank")
    answers = life_cycle.call_bank(PAYOUT, calls, tools)
    failpoint("transfer: bank answered")
    if not answers:
        return
    with transactions.begin("book_transfer") as work:
        outcome = book_answers(work, PAYOUT, calls, answers, tools, tries=tries)
    outcome.report()


def _build_instruction(transfer: store.Transfer, tools: TransferTools) -> TransferInstruction:
    context = destination_context(transfer.shop_id, transfer.seller_id, transfer.destination_id)
    destination = json.loads(tools.vault.decrypt(transfer.details_encrypted, context))
    address = destination.pop("address", None)
    return TransferInstruction(
        end_to_end_id=transfer.end_to_end_id,
        amount_minor=transfer.amount_minor,
        currency=transfer.currency,
        destination_id=transfer.destination_id,
        destination=destination,
        from_account=transfer.from_account,
        creditor_address=address and {name: value for name, value in address.items() if value is not None},
    )


def _book_outcomes(work: UnitOfWork, booked: Sequence[Booked[store.Transfer]]) -> None:
    """Write the postings and events for transfers' state changes; returned money pays debts first."""
    for booking in booked:
        work.post(_postings(booking))
        # The contract has no event for platform balance payouts; the operator informs the shop.
        if booking.row.source is TransferSource.SELLER:
            _emit(work, booking)
    withdrawals = [booking for booking in booked if booking.row.source is TransferSource.SELLER]
    paid_late = [
        booking.row for booking in withdrawals if PostingKind.PAYOUT_PAID_LATE in booking.change.postings
    ]
    if paid_late:
        debit_late_payouts(
            work, [(row.payout_id, row.balance_key, row.amount_minor, row.cash_account) for row in paid_late]
        )
    unpaid = [booking for booking in withdrawals if booking.change.state in _UNPAID]
    if not unpaid:
        return
    repay_from_payouts(
        work,
        [
            (_repayment_cause(booking.row), booking.row.balance_key, booking.came_back_minor)
            for booking in unpaid
        ],
    )
    # A debt is no fault of the account, so the schedule continues.
    schedule_ends = {
        booking.row.payout_id: _why_schedule_ends(booking)
        for booking in booked
        if booking.change.state in _UNPAID and booking.answer.reason != GateReason.DEBT
    }
    end_schedules_of_payouts(work, schedule_ends)
    close_accounts(work, ((booking.row.destination_key, booking.answer.reason) for booking in unpaid))


def _postings(booking: Booked[store.Transfer]) -> Iterator[Posting]:
    """Yield the postings of a state change; `debit_late_payouts` posts a seller's late payout instead."""
    transfer = booking.row
    for kind in booking.change.postings:
        if kind is PostingKind.PAYOUT_PAID_LATE and transfer.source is TransferSource.SELLER:
            continue
        is_return = kind is PostingKind.PAYOUT_RETURNED
        yield Posting(
            kind=posting_kind_for(transfer.source, kind),
            cause_id=transfer.payout_id,
            shop_id=transfer.shop_id,
            seller_id=transfer.seller_id,
            currency=transfer.currency,
            amount_minor=booking.came_back_minor if is_return else transfer.amount_minor,
            account=transfer.cash_account if moves_cash(kind) else None,
        )


def _why_schedule_ends(failed: Booked[store.Transfer]) -> ScheduleEnd:
    if failed.answer.reason == GateReason.CANCELLED:
        return ScheduleEnd.PAYOUT_REJECTED
    return ScheduleEnd.DESTINATION_REMOVED if failed.row.is_destination_removed else ScheduleEnd.PAYOUT_FAILED


def _repayment_cause(transfer: store.Transfer) -> UUID:
    """
    Return the cause id under which returned money pays debts.

    A payout resolved as not made has already been credited back once, and became a debt when the bank paid it
    after all. Its return is a second repayment and needs a different id.
    """
    is_second = transfer.verdict is EndVerdict.NOT_MADE
    return derive_id("paid_late_and_returned", transfer.payout_id) if is_second else transfer.payout_id


def _emit(work: UnitOfWork, booking: Booked[store.Transfer]) -> None:
    transfer = booking.row
    for type_ in booking.change.events:
        data = {
            "withdrawal_id": transfer.reference,
            "seller_id": transfer.seller_id,
            "amount": transfer.amount_minor,
            "currency": transfer.currency,
            "end_to_end_id": transfer.end_to_end_id,
            "reason": booking.answer.reason if type_ in {"payout.failed", "payout.returned"} else None,
        }
        if type_ == "payout.returned":
            data["amount"] = booking.came_back_minor
            if booking.came_back_minor < transfer.amount_minor:
                data["sent"] = transfer.amount_minor
        event_id = derive_id(EventKind(type_), transfer.payout_id)
        work.emit(event_id, transfer.shop_id, OUTGOING[type_].model_validate(data))


PAYOUT = LifeCycle(
    table=store.TRANSFERS,
    lock=store.lock_transfers,
    instruct=_build_instruction,
    follow=_book_outcomes,
    check=lambda keys, tries: CheckTransfer(payout_ids=keys, tries=tries),
    counter=PAYOUTS,
    denial_event="bank_forgot_transfer",
)
