"""
Send buyers' money back through the bank, as the return of the credit that it came with.

A refund that the bank refuses stays in `refundable`: the hold that it came from may be closed by now, so it
needs manual review.
"""

from collections.abc import Collection, Sequence
from uuid import UUID

from accounting.journal.unit_of_work import Transactions, UnitOfWork
from infra.failpoints import failpoint
from infra.observability.metrics import REFUNDS, begin_at_zero
from infra.rabbitmq.topology import PAYOUT_BANK
from ledger.event_ids import RefundOutcome, refund_outcome_id
from ledger.ids import refund_part_id
from ledger.money import share_out
from ledger.postings import Posting, PostingKind
from ledger.states import TransferState
from schemas.outgoing import RefundFailed, RefundSettled
from workers.messages import CheckRefund, SubmitRefund
from workers.payout.earlier_events import defer_refunds
from workers.payout.instructions import TransferAnswer
from workers.payout.refunds import credit_returns, store
from workers.payout.refunds.failures import report_failure
from workers.payout.transfers import life_cycle
from workers.payout.transfers.life_cycle import (
    RESULTS,
    Booked,
    LifeCycle,
    TransferTools,
    book_answers,
    check_former_attempt,
)
from workers.runtime.actors import batch_actor

# Maps payout postings to refund postings; a refused refund posts nothing.
_POSTINGS = {
    PostingKind.PAYOUT_SETTLED: PostingKind.REFUND_SETTLED,
    PostingKind.PAYOUT_RETURNED: PostingKind.REFUND_RETURNED,
    PostingKind.PAYOUT_PAID_LATE: PostingKind.REFUND_SETTLED,
}
begin_at_zero(REFUNDS, RESULTS.values())


@batch_actor(queue=PAYOUT_BANK, message=SubmitRefund)
def submit_refunds(
    transactions: Transactions, commands: Sequence[SubmitRefund], *, tools: TransferTools
) -> None:
    """Submit refunds to the bank, with one instruction per credit if several credits paid the order."""
    keys = {key for command in commands for key in command.refund_keys}
    with transactions.begin("split_refund") as work:
        keys -= defer_refunds(work, keys)
        ids = credit_returns.split_refunds(work, keys)
        calls = life_cycle.begin_submission(work, credit_returns.CREDIT_RETURN, ids) if ids else None
    if calls is not None:
        credit_returns.ask_and_book(transactions, calls, tools, tries=0)
    if keys:
        send_refunds(transactions, keys, tools=tools)


def send_refunds(transactions: Transactions, keys: Collection[UUID], *, tools: TransferTools) -> None:
    """Submit the refunds that need only one bank instruction; query any that may have been sent before."""
    with transactions.begin("send_refund") as work:
        calls = life_cycle.begin_submission(work, REFUND, keys)
    _ask_and_book(transactions, calls, tools, tries=0)


@batch_actor(queue=PAYOUT_BANK, message=CheckRefund)
def check_refunds(
    transactions: Transactions, commands: Sequence[CheckRefund], *, tools: TransferTools
) -> None:
    """
    Query the bank for the status of refunds that are open or were resolved manually.

    A refund resolved as not made and resent under a new id is also queried under its earlier id.
    """
    for tries in sorted({command.tries for command in commands}):
        keys = {key for command in commands if command.tries == tries for key in command.refund_keys}
        with transactions.begin("ask_refund") as work:
            calls = life_cycle.begin_status_check(work, REFUND, keys)
            former = store.find_former(work.connection, keys)
        _ask_and_book(transactions, calls, tools, tries=tries + 1)
        for end_to_end_id in former:
            check_former_attempt(end_to_end_id, tools)


def _ask_and_book(
    transactions: Transactions, calls: life_cycle.BankCalls[store.Refund], tools: TransferTools, *, tries: int
) -> None:
    failpoint("refund: before bank")
    answers = life_cycle.call_bank(REFUND, calls, tools)
    failpoint("refund: bank answered")
    if not answers:
        return
    with transactions.begin("book_refund") as work:
        outcome = book_answers(work, REFUND, calls, answers, tools, tries=tries)
    outcome.report()


def _follow(work: UnitOfWork, booked: Sequence[Booked[store.Refund]]) -> None:
    still_open: list[tuple[UUID, UUID, int]] = []
    for booking in booked:
        refund = booking.row
        sent = [part.amount_minor for part in refund.parts]
        came_back = share_out(booking.came_back_minor, sent)
        work.post(
            Posting(
                kind=_POSTINGS[kind],
                cause_id=refund_part_id(refund.refund_key, part.hold_id, refund.attempt),
                shop_id=refund.shop_id,
                seller_id=part.seller_id,
                currency=refund.currency,
                amount_minor=share_minor,
                account=refund.cash_account,
            )
            for kind in booking.change.postings
            if kind in _POSTINGS
            for part, share_minor in zip(
                refund.parts, came_back if kind is PostingKind.PAYOUT_RETURNED else sent, strict=True
            )
            if share_minor
        )
        if booking.change.state is TransferState.RETURNED and came_back != sent:
            still_open += [
                (refund.refund_key, part.hold_id, share_minor)
                for part, share_minor in zip(refund.parts, came_back, strict=True)
            ]
        _emit(work, refund, booking.change.state, booking.answer)
    if still_open:
        store.leave_open(work.connection, still_open)


def _emit(work: UnitOfWork, refund: store.Refund, state: TransferState, answer: TransferAnswer) -> None:
    if state not in {TransferState.SETTLED, TransferState.FAILED, TransferState.RETURNED}:
        return
    event_id = refund_outcome_id(RefundOutcome[state.name], refund.refund_key, refund.attempt)
    if state is TransferState.SETTLED:
        settled = RefundSettled(
            refund_id=refund.refund_id, order_id=refund.order_id, event_id=refund.event_id
        )
        work.emit(event_id, refund.shop_id, settled)
        return
    failed = RefundFailed(
        refund_id=refund.refund_id, order_id=refund.order_id, event_id=refund.event_id, reason=answer.reason
    )
    report_failure(work, refund.refund_key, event_id, refund.shop_id, failed)


REFUND = LifeCycle(
    table=store.REFUNDS,
    lock=store.lock_refunds,
    instruct=credit_returns.instruct,
    follow=_follow,
    check=lambda keys, tries: CheckRefund(refund_keys=keys, tries=tries),
    counter=REFUNDS,
    denial_event="bank_forgot_refund",
    failure_event="refund_failed",
)
