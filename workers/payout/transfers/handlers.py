"""Pay out a seller's withdrawal or a shop's platform balance through the bank."""

import json
from collections.abc import Collection, Sequence
from dataclasses import replace
from uuid import UUID

from accounting.journal.debts import lock_standing_debts
from accounting.journal.netting import debit_late_payouts, repay_from_payouts
from accounting.journal.postings import SellerCurrency
from accounting.journal.unit_of_work import Transactions, UnitOfWork
from infra.crypto.destinations import destination_context
from infra.failpoints import failpoint
from infra.observability.metrics import PAYOUTS, begin_at_zero
from infra.rabbitmq.topology import PAYOUT_BANK
from ledger.ids import derive_id
from ledger.postings import Posting, PostingKind, moves_cash
from ledger.states import EndVerdict, ScheduleEnd, TransferState
from schemas.outgoing import OUTGOING
from schemas.reasons import Reason
from workers.messages import CheckTransfer, SubmitTransfer
from workers.payout.earlier_events import defer_approved_transfers, defer_for_verdicts
from workers.payout.instructions import BankStatus, TransferAnswer, TransferInstruction
from workers.payout.pauses.store import may_have_lost_data
from workers.payout.schedules.ending import end_schedules_of_payouts
from workers.payout.sellers.accounts import close_accounts
from workers.payout.transfers import life_cycle, store
from workers.payout.transfers.decisions import Source, own_kind
from workers.payout.transfers.life_cycle import RESULTS, Booked, LifeCycle, TransferTools, book_answers
from workers.payout.verification.names import find_mismatches
from workers.payout.withdrawals.decisions import NAME_MISMATCH
from workers.payout.withdrawals.store import find_requested_after_data_loss
from workers.runtime.actors import batch_actor

# States in which the money is back with the seller.
_BACK = frozenset({TransferState.FAILED, TransferState.RETURNED})
# The `reason` of `payout.failed` for a transfer that was stopped before the bank received it.
_DESTINATION_REMOVED = "destination_removed"
begin_at_zero(PAYOUTS, RESULTS.values())


@batch_actor(queue=PAYOUT_BANK, message=SubmitTransfer)
def submit_transfers(
    transactions: Transactions, commands: Sequence[SubmitTransfer], *, tools: TransferTools
) -> None:
    """Submit reserved withdrawals to the bank; query any that may have been submitted before."""
    payout_ids = {payout_id for command in commands for payout_id in command.payout_ids}
    with transactions.begin("send_transfer") as work:
        deferred, approved = defer_approved_transfers(work, payout_ids)
        deferred |= defer_for_verdicts(work, payout_ids - deferred)
        if approved:
            _fail_for_debts(work, store.lock_transfers(work.connection, payout_ids - deferred), approved)
        to_ask = _compare_names(work, life_cycle.begin_sending(work, PAYOUT, payout_ids - deferred), tools)
    _ask_and_book(transactions, to_ask, tools, tries=0)


@batch_actor(queue=PAYOUT_BANK, message=CheckTransfer)
def check_transfers(
    transactions: Transactions, commands: Sequence[CheckTransfer], *, tools: TransferTools
) -> None:
    """Query the bank for the status of transfers that are unsettled or unknown."""
    for tries in sorted({command.tries for command in commands}):
        payout_ids = {id_ for command in commands if command.tries == tries for id_ in command.payout_ids}
        with transactions.begin("ask_transfer") as work:
            to_ask = _compare_names(work, life_cycle.begin_asking(work, PAYOUT, payout_ids), tools)
        _ask_and_book(transactions, to_ask, tools, tries=tries + 1)


def _compare_names(
    work: UnitOfWork, to_ask: life_cycle.ToAsk[store.Transfer], tools: TransferTools
) -> life_cycle.ToAsk[store.Transfer]:
    """Flag transfers for `_veto`: since their acceptance, another name may have come to apply."""
    keys = [one.destination_key for one in to_ask.rows if one.state is not TransferState.SUBMITTED]
    mismatched = find_mismatches(work.connection, tools.vault, keys)
    rows = [
        replace(one, has_other_holder=True) if one.destination_key in mismatched else one
        for one in to_ask.rows
    ]
    return replace(to_ask, rows=rows)


def _veto(transfer: store.Transfer) -> str | None:
    if transfer.is_destination_removed:
        return _DESTINATION_REMOVED
    return NAME_MISMATCH if transfer.has_other_holder else None


def fail_unsent_transfers(work: UnitOfWork, payout_ids: Sequence[UUID]) -> list[UUID]:
    """Fail the transfers to a removed destination that were never submitted; return their ids."""
    unsent = [t for t in store.lock_transfers(work.connection, payout_ids) if t.state is TransferState.READY]
    _fail(work, unsent, _DESTINATION_REMOVED)
    return [transfer.key for transfer in unsent]


def _fail_for_debts(work: UnitOfWork, locked: Sequence[store.Transfer], approved: Collection[UUID]) -> None:
    """
    Fail the unsent, approved transfers whose funds must pay a debt that the approvers could not see yet.

    One that the bank may have paid before a data loss is left alone, since its funds may be gone.
    """
    unsent = [one for one in locked if one.key in approved and one.state is TransferState.READY]
    debts = lock_standing_debts(work.connection, [one.balance_key for one in unsent]) if unsent else {}
    if not any(debts.values()) or may_have_lost_data(work.connection):
        return
    certain = find_requested_after_data_loss(work.connection, [one.key for one in unsent])
    needed: list[store.Transfer] = []
    for transfer in unsent:
        if transfer.key in certain and debts.get(transfer.balance_key, 0) > 0:
            debts[transfer.balance_key] -= transfer.amount_minor
            needed.append(transfer)
    _fail(work, needed, Reason.INSUFFICIENT_FUNDS.value)


def _fail(work: UnitOfWork, unsent: Sequence[store.Transfer], reason: str) -> None:
    if unsent:
        answers = {one.end_to_end_id: TransferAnswer(BankStatus.REJECTED, reason) for one in unsent}
        life_cycle.book(work, PAYOUT, [one.key for one in unsent], answers, asked_at=work.now)


def _ask_and_book(
    transactions: Transactions, to_ask: life_cycle.ToAsk[store.Transfer], tools: TransferTools, *, tries: int
) -> None:
    failpoint("transfer: before bank")
    answers = life_cycle.call_bank(PAYOUT, to_ask, tools)
    failpoint("transfer: bank answered")
    if not answers:
        return
    with transactions.begin("book_transfer") as work:
        outcome = book_answers(work, PAYOUT, to_ask, answers, tools, tries=tries)
    outcome.report()


def _instruct(transfer: store.Transfer, tools: TransferTools) -> TransferInstruction:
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


def _follow(work: UnitOfWork, booked: Sequence[Booked[store.Transfer]]) -> None:
    """Write the postings and events for transfers' state changes; returned money pays debts first."""
    back: list[tuple[UUID, SellerCurrency, int]] = []
    paid_late: list[tuple[UUID, SellerCurrency, int, str | None]] = []
    for one in booked:
        transfer, came_back = one.row, one.came_back_minor
        work.post(
            Posting(
                own_kind(transfer.source, kind),
                transfer.payout_id,
                transfer.shop_id,
                transfer.seller_id,
                transfer.currency,
                came_back if kind is PostingKind.PAYOUT_RETURNED else transfer.amount_minor,
                transfer.cash_account if moves_cash(kind) else None,
            )
            for kind in one.change.postings
            if kind is not PostingKind.PAYOUT_PAID_LATE or transfer.source is not Source.SELLER
        )
        # The contract has no event for platform balance payouts; the operator informs the shop.
        if transfer.source is Source.SELLER:
            _emit(work, one)
            if PostingKind.PAYOUT_PAID_LATE in one.change.postings:
                paid_late.append(
                    (transfer.payout_id, transfer.balance_key, transfer.amount_minor, transfer.cash_account)
                )
            if one.change.state in _BACK:
                back.append((_repays(transfer), transfer.balance_key, came_back))
    if paid_late:
        debit_late_payouts(work, paid_late)
    if back:
        repay_from_payouts(work, back)
        end_schedules_of_payouts(
            work,
            {one.row.payout_id: _why_schedule_ends(one.row) for one in booked if one.change.state in _BACK},
        )
        close_accounts(
            work,
            (
                (one.row.destination_key, one.answer.reason)
                for one in booked
                if one.change.state in _BACK and one.row.source is Source.SELLER
            ),
        )


def _why_schedule_ends(transfer: store.Transfer) -> ScheduleEnd:
    return ScheduleEnd.DESTINATION_REMOVED if transfer.is_destination_removed else ScheduleEnd.PAYOUT_FAILED


def _repays(transfer: store.Transfer) -> UUID:
    """
    Return the cause id under which returned money pays debts.

    A payout resolved as not made has already been credited back once, and became a debt when the bank paid it
    after all. Its return is a second repayment and needs a different id.
    """
    is_second = transfer.verdict is EndVerdict.NOT_MADE
    return derive_id("paid_late_and_returned", transfer.payout_id) if is_second else transfer.payout_id


def _emit(work: UnitOfWork, one: Booked[store.Transfer]) -> None:
    transfer = one.row
    for type_ in one.change.events:
        work.emit(
            derive_id(type_, transfer.payout_id),
            transfer.shop_id,
            OUTGOING[type_].model_validate(
                {
                    "withdrawal_id": transfer.reference,
                    "seller_id": transfer.seller_id,
                    "amount": one.came_back_minor if type_ == "payout.returned" else transfer.amount_minor,
                    "currency": transfer.currency,
                    "end_to_end_id": transfer.end_to_end_id,
                    "reason": one.answer.reason if type_ in {"payout.failed", "payout.returned"} else None,
                    **(
                        {"sent": transfer.amount_minor}
                        if type_ == "payout.returned" and one.came_back_minor < transfer.amount_minor
                        else {}
                    ),
                }
            ),
        )


PAYOUT = LifeCycle(
    table=store.TRANSFERS,
    lock=store.lock_transfers,
    instruct=_instruct,
    follow=_follow,
    check=lambda keys, tries: CheckTransfer(payout_ids=keys, tries=tries),
    counter=PAYOUTS,
    denial_event="bank_forgot_transfer",
    veto=_veto,
)
