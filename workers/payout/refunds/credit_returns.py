"""
Return credits to their payers, with the same life cycle as a refund.

A credit in suspense stays there until the bank settles its return, and goes back there if the return fails or
is itself returned.

The refund of an order that was paid by several credits, or by one short credit, returns each credit
separately. The newest goes first, up to its remaining amount. Any amount that was never credited goes back to
the shop, which bore the shortfall. A refund requested before the order was paid is netted against the
shortfall first: the buyer has kept that money.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from uuid import UUID

from accounting.journal.unit_of_work import Transactions, UnitOfWork
from infra.failpoints import failpoint
from infra.observability.metrics import REFUNDS
from infra.rabbitmq.topology import PAYMENT_MATCH, PAYOUT_BANK
from ledger.accounts import HOUSE, NO_SELLER
from ledger.event_ids import RefundOutcome, refund_outcome_id
from ledger.ids import ShopId, refund_part_id
from ledger.money import share_out
from ledger.postings import Posting, PostingKind, moves_cash
from ledger.states import RefundState, TransferState
from schemas.outgoing import RefundFailed, RefundSettled
from workers.messages import CheckCreditReturn, MatchCredits, SubmitCreditReturn
from workers.payment.statement_entries import store as entry_store
from workers.payout.gate.decisions import GateVerdict
from workers.payout.gate.store import pass_gate
from workers.payout.instructions import BankStatus, TransferAnswer, TransferInstruction
from workers.payout.refunds import credit_return_store as store
from workers.payout.refunds import store as refund_store
from workers.payout.refunds.credit_return_store import CreditReturn
from workers.payout.refunds.decisions import plan_returns, take_in_order
from workers.payout.refunds.failures import report_failure
from workers.payout.refunds.store import OpenPart, OrderCredits, Refund, lock_refunds
from workers.payout.transfers import life_cycle
from workers.payout.transfers.life_cycle import Booked, LifeCycle, TransferTools, book_answers
from workers.runtime.actors import batch_actor

# States in which the credit is unmatched again.
_BACK = frozenset({TransferState.FAILED, TransferState.RETURNED})
# The reason recorded for a return that is abandoned before submission.
_TAKEN_BACK = TransferAnswer(BankStatus.REJECTED, "taken_back")


@batch_actor(queue=PAYOUT_BANK, message=SubmitCreditReturn)
def submit_credit_returns(
    transactions: Transactions, commands: Sequence[SubmitCreditReturn], *, tools: TransferTools
) -> None:
    """Submit credit returns; abandon one whose credit the bank may have reversed itself."""
    ids = {id_ for command in commands for id_ in command.return_ids}
    with transactions.begin("send_credit_back") as work:
        rows = store.lock_returns(work.connection, ids)
        taken = [row for row in rows if row.state is TransferState.READY and not row.may_be_sent]
        answers = {row.end_to_end_id: _TAKEN_BACK for row in taken}
        given_up = life_cycle.book(
            work, CREDIT_RETURN, (row.key for row in taken), answers, asked_at=work.now
        )
        calls = life_cycle.begin_submission(work, CREDIT_RETURN, ids)
    given_up.report()
    ask_and_book(transactions, calls, tools, tries=0)


@batch_actor(queue=PAYOUT_BANK, message=CheckCreditReturn)
def check_credit_returns(
    transactions: Transactions, commands: Sequence[CheckCreditReturn], *, tools: TransferTools
) -> None:
    """Query the bank for the status of open credit returns."""
    for tries in sorted({command.tries for command in commands}):
        ids = {id_ for command in commands if command.tries == tries for id_ in command.return_ids}
        with transactions.begin("ask_credit_return") as work:
            calls = life_cycle.begin_status_check(work, CREDIT_RETURN, ids)
        ask_and_book(transactions, calls, tools, tries=tries + 1)


def ask_and_book(
    transactions: Transactions, calls: life_cycle.BankCalls[CreditReturn], tools: TransferTools, *, tries: int
) -> None:
    """Submit or query credit returns, and book the bank's responses."""
    failpoint("credit return: before bank")
    answers = life_cycle.call_bank(CREDIT_RETURN, calls, tools)
    failpoint("credit return: bank answered")
    if not answers:
        return
    with transactions.begin("book_credit_return") as work:
        outcome = book_answers(work, CREDIT_RETURN, calls, answers, tools, tries=tries)
    outcome.report()


def instruct(row: refund_store.Repayment, _tools: TransferTools) -> TransferInstruction:
    """Build the request that sends a credit, or a part of it, back to its payer."""
    return TransferInstruction(
        end_to_end_id=row.end_to_end_id,
        amount_minor=row.amount_minor,
        currency=row.currency,
        destination_id=f"return {row.bank_reference}",
        destination=row.destination,
        from_account=row.from_account,
    )


def _follow(work: UnitOfWork, booked: Sequence[Booked[CreditReturn]]) -> None:
    _follow_refunds(work, [booking for booking in booked if booking.row.refund_key is not None])
    of_suspense = [booking for booking in booked if booking.row.refund_key is None]
    work.post(posting for booking in of_suspense for posting in _postings(booking))
    late = [booking.row for booking in of_suspense if PostingKind.PAYOUT_PAID_LATE in booking.change.postings]
    if late:
        entry_store.set_aside(work.connection, [(row.credit_id, row.amount_minor) for row in late])
    freed = [booking.row for booking in of_suspense if booking.change.state in _BACK]
    if freed:
        entry_store.free_credits(work.connection, [(row.credit_id, row.amount_minor) for row in freed])
        ids = sorted({row.credit_id for row in freed})
        # A matching debit or order may have arrived meanwhile.
        work.command_for_each(PAYMENT_MATCH, ids, lambda chunk: MatchCredits(credit_ids=chunk))


def _postings(booking: Booked[CreditReturn]) -> Iterator[Posting]:
    """
    Yield the suspense postings for a credit return that settled or bounced.

    A bounce restores the full amount to suspense; the operator bears any part that banks kept.
    """
    moved = {
        PostingKind.PAYOUT_SETTLED: (PostingKind.CREDIT_SENT_BACK, booking.row.amount_minor),
        PostingKind.PAYOUT_PAID_LATE: (PostingKind.CREDIT_SENT_BACK, booking.row.amount_minor),
        PostingKind.PAYOUT_RETURNED: (PostingKind.CREDIT_CAME_AGAIN, booking.came_back_minor),
    }
    amounts = dict(moved[kind] for kind in booking.change.postings if kind in moved)
    lost_minor = booking.row.amount_minor - booking.came_back_minor
    if PostingKind.CREDIT_CAME_AGAIN in amounts and lost_minor:
        amounts[PostingKind.RETURN_COST_BORNE] = lost_minor
    for kind, amount_minor in amounts.items():
        account = booking.row.cash_account if moves_cash(kind) else None
        yield Posting(
            kind=kind,
            cause_id=booking.row.return_id,
            shop_id=HOUSE,
            seller_id=NO_SELLER,
            currency=booking.row.currency,
            amount_minor=amount_minor,
            account=account,
        )


CREDIT_RETURN = LifeCycle(
    table=store.CREDIT_RETURNS,
    lock=store.lock_returns,
    instruct=instruct,
    follow=_follow,
    check=lambda keys, tries: CheckCreditReturn(return_ids=keys, tries=tries),
    counter=REFUNDS,
    denial_event="bank_forgot_refund",
    failure_event="refund_failed",
)


# Postings that mean the bank paid, even if operators had resolved the instruction as not made.
_LEFT = frozenset({PostingKind.PAYOUT_SETTLED, PostingKind.PAYOUT_PAID_LATE})


def split_refunds(work: UnitOfWork, refund_keys: Iterable[UUID]) -> list[UUID]:
    """
    Create the per-credit instructions of refunds that need splitting, and return their ids.

    The caller must submit them at once, so that no chargeback can intervene.
    """
    orders_of = refund_store.lock_orders(work.connection, refund_keys)
    if not orders_of:
        return []
    ready = [row for row in lock_refunds(work.connection, orders_of) if row.state is TransferState.READY]
    gate = pass_gate(work.connection, [row.end_to_end_id for row in ready])
    orders = refund_store.read_orders(work.connection, set(orders_of.values()))
    return_ids: list[UUID] = []
    split = [refund for refund in ready if gate[refund.end_to_end_id].verdict is GateVerdict.SEND]
    for refund in split:
        payment_id = orders_of[refund.key]
        ids, orders[payment_id] = _split(work, refund, orders[payment_id])
        return_ids += ids
    _end(work, [refund.key for refund in split])
    return return_ids


def _split(work: UnitOfWork, refund: Refund, order: OrderCredits) -> tuple[list[UUID], OrderCredits]:
    """Create a refund's credit returns; return their ids, and the order with those amounts deducted."""
    netted_minor = min(refund.amount_minor, order.borne_minor) if refund.key in order.refunded_unpaid else 0
    plan = plan_returns(refund.amount_minor - netted_minor, order.credits)
    uncovered_minor = refund.amount_minor - sum(return_minor for _, return_minor in plan)
    borne_minor = min(uncovered_minor, order.borne_minor)
    parts = refund_store.read_parts(work.connection, [refund.key])
    shares = take_in_order(borne_minor, [part.open_minor for part in parts])
    causes = [refund_part_id(refund.key, part.hold_id, refund.attempt) for part in parts]
    _post(work, PostingKind.SHORTAGE_REFUNDED, refund.shop_id, refund.currency, causes, parts, shares)
    for part, share in zip(parts, shares, strict=True):
        part.open_minor -= share
    refund_store.mark_split(work.connection, refund.key, borne_minor=borne_minor, now=work.now)
    refund_store.write_parts(work.connection, parts)
    ids = store.insert_refund_returns(
        work.connection, refund.key, refund.attempt, plan, currency=refund.currency, now=work.now
    )
    returned_by_credit = dict(plan)
    remaining_credits = tuple(
        replace(credit, left_minor=credit.left_minor - returned_by_credit.get(credit.credit_id, 0))
        for credit in order.credits
    )
    return ids, replace(order, credits=remaining_credits, borne_minor=order.borne_minor - borne_minor)


def _follow_refunds(work: UnitOfWork, booked: Sequence[Booked[CreditReturn]]) -> None:
    """Book the bank's responses for a refund's credit returns; the last final status ends the refund."""
    keys = {booking.row.refund_key for booking in booked if booking.row.refund_key is not None}
    all_parts = refund_store.read_parts(work.connection, keys)
    by_refund = defaultdict[UUID | None, list[refund_store.OpenPart]](list)
    for part in all_parts:
        by_refund[part.refund_key].append(part)
    for booking in booked:
        row = booking.row
        parts = by_refund[row.refund_key]
        causes = [refund_part_id(row.return_id, part.hold_id) for part in parts]
        sent: list[int] | None = None
        if not _LEFT.isdisjoint(booking.change.postings):
            sent = take_in_order(row.amount_minor, [part.open_minor for part in parts])
            _post(work, PostingKind.REFUND_SETTLED, row.shop_id, row.currency, causes, parts, sent, row)
            for part, share_minor in zip(parts, sent, strict=True):
                part.open_minor -= share_minor
        if PostingKind.PAYOUT_RETURNED in booking.change.postings:
            sent = sent or refund_store.find_sent(work.connection, row.return_id, parts)
            back = share_out(booking.came_back_minor, sent)
            _post(work, PostingKind.REFUND_RETURNED, row.shop_id, row.currency, causes, parts, back, row)
            for part, share_minor in zip(parts, back, strict=True):
                part.open_minor += share_minor
    if all_parts:
        refund_store.write_parts(work.connection, all_parts)
        _end(work, keys)


def _post(  # noqa: PLR0917 - three callers
    work: UnitOfWork,
    kind: PostingKind,
    shop_id: ShopId,
    currency: str,
    causes: Sequence[UUID],
    parts: Sequence[OpenPart],
    shares: Sequence[int],
    row: CreditReturn | None = None,
) -> None:
    account = row.cash_account if row is not None and moves_cash(kind) else None
    work.post(
        Posting(
            kind=kind,
            cause_id=cause,
            shop_id=shop_id,
            seller_id=part.seller_id,
            currency=currency,
            amount_minor=share_minor,
            account=account,
        )
        for cause, part, share_minor in zip(causes, parts, shares, strict=True)
        if share_minor
    )


def _end(work: UnitOfWork, refund_keys: Collection[UUID]) -> None:
    """Emit the final event of each finished refund: settled if nothing remains to be returned."""
    for refund in refund_store.find_ended(work.connection, refund_keys):
        state = RefundState.FAILED if refund.open_minor else RefundState.SETTLED
        if refund.state == state:
            continue
        reason = (refund.reason or "not_credited") if state is RefundState.FAILED else None
        refund_store.mark_ended(work.connection, refund.refund_key, state, reason=reason, now=work.now)
        outcome = (
            RefundOutcome.RETURNED if refund.open_minor and refund.came_back else RefundOutcome[state.name]
        )
        event_id = refund_outcome_id(outcome, refund.refund_key, refund.attempt)
        if state is RefundState.SETTLED:
            settled = RefundSettled(
                refund_id=refund.refund_id, order_id=refund.order_id, event_id=refund.event_id
            )
            work.emit(event_id, refund.shop_id, settled)
            continue
        failed = RefundFailed(
            refund_id=refund.refund_id, order_id=refund.order_id, event_id=refund.event_id, reason=reason
        )
        report_failure(work, refund.refund_key, event_id, refund.shop_id, failed)
