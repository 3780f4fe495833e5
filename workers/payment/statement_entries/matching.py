"""Match credits to payments and debits to credits, and accept the differences that shops allow."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from uuid import UUID

from accounting.journal.platform_balance import find_platform_balance, lock_platform_balance
from accounting.journal.unit_of_work import UnitOfWork
from infra.rabbitmq.topology import ESCROW_RELEASE, PAYMENT_INTAKE, PAYMENT_MATCH
from ledger.accounts import HOUSE, NO_SELLER, AccountKind
from ledger.event_ids import EventKind
from ledger.ids import ShopId, derive_id
from ledger.postings import Posting, PostingKind
from schemas.outgoing import OrderFunded, OrderPaymentDiffers, OrderUnfunded
from workers.business_keys import ShopCurrency
from workers.escrow.holds.resume import resume_orders
from workers.messages import MatchCredits, SettleClawbacks
from workers.ordering.decisions import Prerequisite, payment_subject
from workers.ordering.handlers import CommandDeferrer
from workers.ordering.store import leave_out_deferred
from workers.payment.statement_entries import overpayment_store, part_store, store
from workers.payment.statement_entries.decisions import (
    Credited,
    Match,
    OpenCredit,
    OpenDebit,
    Reversal,
    ReversibleCredit,
    UnfundedPayment,
    decide_matches,
    decide_reversals,
    decide_shortages,
    decide_sum,
    leave_out_freed,
    left_after,
    remaining_after,
    reversal_of,
    share_reversal,
)
from workers.payout.refunds import store as refund_store


def match_reversals(
    work: UnitOfWork,
    references: set[str],
    *,
    lines: Iterable[str] = (),
    debit_ids: Collection[UUID] = (),
    arrived_now: Collection[UUID] = (),
) -> set[UUID]:
    """
    Match debits to credits and book the full or partial reversals; return the matched debits.

    Considers debits with these normalized references, debits that name these statement entries, and
    `debit_ids`. `arrived_now` are debits of this transaction. An older debit arrived before its credit and is
    a debt in suspense, which the credit clears. Lock order: debits, credits, payments, then the payments'
    refunds. Matching also locks credits before payments, so the two cannot deadlock.
    """
    debits = store.lock_open_debits(work.connection, references, lines=lines, debit_ids=debit_ids)
    if not debits:
        return set()
    reversible = store.lock_reversible_credits(
        work.connection,
        {debit.reference for debit in debits if debit.takes_back is None},
        {(debit.bank_id, debit.takes_back) for debit in debits if debit.takes_back is not None},
    )
    # Operators reverse a seller's repayment, because this worker may not change sellers' balances.
    pairs = [pair for pair in decide_reversals(debits, reversible) if not pair.touches_a_repayment]
    book_reversals(work, pairs, arrived_now=arrived_now)
    return {pair.debit.debit_id for pair in pairs}


def book_reversals(
    work: UnitOfWork, pairs: Sequence[Reversal], *, arrived_now: Collection[UUID] = ()
) -> list[Reversal]:
    """
    Book the reversal of credits by debits, which the caller has locked.

    Return the reversals of sellers' repayments, whose debts the caller must restore.

    The rest of an order's money stays confirmed. The escrow worker allocates the chargeback to holds; until
    then none of the order's money leaves.
    """
    if not pairs:
        return []
    waited = [pair.debit for pair in pairs if pair.debit.debit_id not in arrived_now]
    pairs = _split_debits(work, pairs, arrived_now)
    # Only these are in suspense; the new parts of a debit are not.
    suspended = {debit.debit_id for debit in waited}
    payment_ids = sorted({pair.payment_id for pair in pairs if pair.payment_id is not None})
    orders = store.lock_credited(work.connection, payment_ids)
    # Lock before the payments change, so that a concurrent refund submission sees all or nothing.
    store.lock_open_refunds(work.connection, payment_ids)
    remaining = remaining_after(orders, pairs)
    _return_shortages(work, orders, pairs, remaining)
    store.mark_reversed(work.connection, pairs, remaining, now=work.now)
    for pair in pairs:
        is_new = pair.debit.debit_id not in suspended
        if pair.payment_id is not None:
            order = orders[pair.payment_id]
            moved = [(PostingKind.PAYMENT_UNFUNDED, order.shop_id, pair.of_order_minor)]
            if not is_new:
                moved.append((PostingKind.DEBIT_EXPLAINED, HOUSE, pair.of_order_minor))
            elif pair.surplus_minor:
                moved.append((PostingKind.CREDIT_TAKEN_BACK, HOUSE, pair.surplus_minor))
            work.post(
                debit_posting(kind, pair.debit, owner, amount_minor) for kind, owner, amount_minor in moved
            )
            _emit_unfunded(work, pair.debit, order, remaining[pair.debit.debit_id])
        elif pair.is_repayment:
            if not is_new:
                work.post([debit_posting(PostingKind.DEBIT_EXPLAINED, pair.debit, HOUSE)])
        elif is_new:
            work.post([debit_posting(PostingKind.CREDIT_TAKEN_BACK, pair.debit, HOUSE)])
    refund_store.hold_back_refunds(work.connection, payment_ids, now=work.now)
    work.command_for_each(ESCROW_RELEASE, payment_ids, lambda ids: SettleClawbacks(payment_ids=ids))
    unblock_orders(work, waited)
    return [pair for pair in pairs if pair.is_repayment]


def _split_debits(
    work: UnitOfWork, pairs: Sequence[Reversal], arrived_now: Collection[UUID]
) -> list[Reversal]:
    """Replace each reversal of a split credit by reversals of its parts, each with a part of the debit."""
    reversals = [pair for pair in pairs if not pair.parts]
    remainders: dict[str, ReversibleCredit] = {}
    for pair in (pair for pair in pairs if pair.parts):
        debit = pair.debit
        credits_ = [remainders.get(part.statement_line, part) for part in pair.parts]
        all_shares = zip(credits_, share_reversal(debit.amount_minor, credits_), strict=True)
        shares = [(credit, share_minor) for credit, share_minor in all_shares if share_minor]
        parts = part_store.split_entry(
            work.connection,
            "bank_debits",
            debit.debit_id,
            [share_minor for _, share_minor in shares],
            now=work.now,
        )
        if debit.debit_id not in arrived_now:
            work.post([debit_posting(PostingKind.DEBIT_EXPLAINED, debit, HOUSE)])
        for (credit, share_minor), part in zip(shares, parts, strict=True):
            of_part = replace(debit, debit_id=part.id, amount_minor=share_minor)
            reversals.append(reversal_of(of_part, credit, credit.surplus_minor))
            remainders[credit.statement_line] = left_after(credit, reversals[-1])
    return reversals


def _return_shortages(
    work: UnitOfWork,
    orders: Mapping[UUID, Credited],
    pairs: Sequence[Reversal],
    remaining: Mapping[UUID, int],
) -> None:
    """Return the covered shortage to the shop when an order is fully charged back."""
    # With several debits, only the last one leaves a remainder of zero.
    emptied_by = {
        pair.payment_id: pair.debit.debit_id
        for pair in pairs
        if pair.payment_id is not None and remaining[pair.debit.debit_id] == 0
    }
    for payment_id, debit_id in emptied_by.items():
        order = orders[payment_id]
        if order.short_minor:
            work.post([shortage_return_posting(order, debit_id)])


def shortage_return_posting(order: Credited, cause_id: UUID) -> Posting:
    """Build the posting that gives a shop back the shortage that it covered for an order."""
    return Posting(
        kind=PostingKind.SHORTAGE_RETURNED,
        cause_id=cause_id,
        shop_id=order.shop_id,
        seller_id=NO_SELLER,
        currency=order.currency,
        amount_minor=order.short_minor,
    )


def unblock_orders(work: UnitOfWork, debits: Sequence[OpenDebit]) -> None:
    """Wake orders that were blocked because one of these debits might have reversed their credit."""
    if debits:
        resume_orders(
            work,
            store.find_payments_like(
                work.connection,
                {debit.reference for debit in debits},
                {(debit.bank_id, debit.takes_back) for debit in debits if debit.takes_back is not None},
            ),
        )


def _emit_unfunded(work: UnitOfWork, debit: OpenDebit, order: Credited, remaining_minor: int) -> None:
    work.emit(
        derive_id(EventKind.ORDER_UNFUNDED, debit.debit_id),
        order.shop_id,
        OrderUnfunded(
            order_id=order.order_id,
            amount=debit.amount_minor,
            remaining=remaining_minor,
            currency=debit.currency,
            booked_at=debit.booked_at,
            reason=debit.reason,
        ),
    )


def debit_posting(
    kind: PostingKind, debit: store.NewDebit | OpenDebit, owner: ShopId, part_minor: int | None = None
) -> Posting:
    amount_minor = debit.amount_minor if part_minor is None else part_minor
    return Posting(
        kind=kind,
        cause_id=debit.debit_id,
        shop_id=owner,
        seller_id=NO_SELLER,
        currency=debit.currency,
        amount_minor=amount_minor,
        account=debit.cash_account,
    )


def match_references(
    work: UnitOfWork,
    references: set[str],
    *,
    arrived_now: Collection[UUID] = (),
    differences_follow: bool = False,
) -> set[UUID]:
    """
    Match credits with these normalized references to payments; return the matched credits.

    Credits from earlier transactions are taken out of suspense. Other amounts are decided after this
    transaction commits, by the caller if `differences_follow`. Locks credits before payments, each in id
    order, so that two matchers cannot deadlock.
    """
    open_credits = store.lock_open_credits(work.connection, references)
    if not open_credits:
        return set()
    with_credit = {credit.reference for credit in open_credits}
    payments = store.lock_unfunded_payments(work.connection, with_credit)
    open_credits = leave_out_freed(open_credits, payments)
    matched = confirm_matches(work, decide_matches(open_credits, payments), arrived_now=arrived_now)
    differing = [credit.credit_id for credit in open_credits if credit.credit_id not in matched]
    acceptable = find_acceptable(work, differing) if differing else []
    if not differences_follow:
        work.command_for_each(PAYMENT_MATCH, acceptable, lambda ids: MatchCredits(credit_ids=ids))
    emit_amount_mismatches(work, sorted(set(differing).difference(acceptable)))
    return matched


def match_other_references(work: UnitOfWork, credit_ids: Sequence[UUID]) -> None:
    """
    Fund the orders that these credits in suspense name by their other references, and pay exactly.

    Call it in a unit of work of its own, because it locks credits and then payments.
    """
    connection = work.connection
    deferrer = CommandDeferrer(work, (), awaits=[PAYMENT_INTAKE])
    draft = store.find_paid_orders(connection, credit_ids)
    if not draft:
        return
    credits_ = store.lock_open_credits(connection, (), credit_ids=draft)
    payments = {
        payment.payment_id: payment for payment in store.lock_payments_to_fund(connection, draft.values())
    }
    paid = store.find_paid_orders(connection, draft)
    # An order takes one credit; its duplicates stay in suspense.
    matches = [
        Match(credit, payments.pop(paid[credit.credit_id]))
        for credit in credits_
        if paid.get(credit.credit_id) in payments
    ]
    waiting = _defer_behind_orders(work, deferrer, matches, {})
    confirm_matches(work, [match for match in matches if match.payment.reference not in waiting])


def find_acceptable(work: UnitOfWork, credit_ids: Sequence[UUID]) -> list[UUID]:
    """Return the credits whose amount differs from their order's in a way that its shop may accept."""
    paid = overpayment_store.find_paid_in_full(work.connection, credit_ids)
    tolerable = store.find_tolerable(work.connection, credit_ids)
    return sorted({*tolerable, *(credit_id for ids in paid.values() for credit_id in ids)})


def emit_amount_mismatches(work: UnitOfWork, credit_ids: Sequence[UUID]) -> None:
    """Notify shops, once per credit, of a credit with an order's reference but a different amount."""
    if not credit_ids:
        return
    event_ids = {derive_id(EventKind.ORDER_PAYMENT_DIFFERS, credit_id): credit_id for credit_id in credit_ids}
    known = store.find_emitted(work.connection, event_ids)
    new = {credit_id: event_id for event_id, credit_id in event_ids.items() if event_id not in known}
    for differing in store.find_differing(work.connection, new) if new else ():
        work.emit(
            new[differing.credit_id],
            differing.shop_id,
            OrderPaymentDiffers(
                order_id=differing.order_id,
                amount=differing.amount_minor,
                expected=differing.expected_minor,
                currency=differing.currency,
            ),
        )


def confirm_matches(
    work: UnitOfWork, matches: Sequence[Match], *, arrived_now: Collection[UUID] = ()
) -> set[UUID]:
    """
    Confirm locked payments with their locked, matching credits; return the credits.

    `arrived_now` are credits of this same transaction; any other is in suspense.
    """
    if not matches:
        return set()
    store.mark_matched(work.connection, matches, now=work.now)
    booking_times = store.find_booking_times(work.connection, [match.credit.credit_id for match in matches])
    for match in matches:
        _confirm(
            work,
            match,
            booked_at=booking_times[match.credit.credit_id],
            from_suspense=match.credit.credit_id not in arrived_now,
        )
    released_unfunded = resume_orders(work, [match.payment.payment_id for match in matches])
    credited_again = {
        match.payment.payment_id
        for match in matches
        if match.payment.charged_back or match.payment.lacks_a_part
    }
    unsettled = sorted(released_unfunded | credited_again)
    work.command_for_each(ESCROW_RELEASE, unsettled, lambda ids: SettleClawbacks(payment_ids=ids))
    return {match.credit.credit_id for match in matches}


def _confirm(work: UnitOfWork, match: Match, *, booked_at: datetime, from_suspense: bool) -> None:
    credit = match.credit
    payment = match.payment
    moved = [(PostingKind.PAYMENT_FUNDED, payment.shop_id)]
    if from_suspense:
        moved.append((PostingKind.CREDIT_CLAIMED, HOUSE))
    work.post(
        Posting(
            kind=kind,
            cause_id=credit.cause_id,
            shop_id=owner,
            seller_id=NO_SELLER,
            currency=credit.currency,
            amount_minor=credit.amount_minor - match.surplus_minor,
            account=credit.cash_account,
        )
        for kind, owner in moved
    )
    if match.short_minor:
        work.post(
            [
                Posting(
                    kind=PostingKind.SHORTAGE_BORNE,
                    cause_id=credit.cause_id,
                    shop_id=payment.shop_id,
                    seller_id=NO_SELLER,
                    currency=credit.currency,
                    amount_minor=match.short_minor,
                )
            ]
        )
    if match.reported_credit is not None:
        return
    beyond_minor = match.surplus_minor - payment.short_minor - match.short_minor
    work.emit(
        derive_id(EventKind.ORDER_FUNDED, credit.cause_id),
        payment.shop_id,
        OrderFunded(
            order_id=payment.order_id,
            amount=payment.order_minor,
            credited=payment.order_minor + beyond_minor if beyond_minor else None,
            currency=payment.currency,
            booked_at=booked_at,
        ),
    )


def lock_payable_fees(work: UnitOfWork, balances: Iterable[ShopCurrency]) -> dict[ShopCurrency, int]:
    """
    Lock platform balances in key order; return the shortage that each shop's fees can cover (minor units).

    No fees are paid out between this and the end of the transaction.
    """
    payable: dict[ShopCurrency, int] = {}
    for shop_id, currency in sorted(set(balances)):
        lock_platform_balance(work.connection, shop_id, currency)
        platform_balance = find_platform_balance(work.connection, shop_id, currency)
        payable[shop_id, currency] = platform_balance.payable_minor(AccountKind.FEES)
    return payable


def accept_differences(work: UnitOfWork, credit_ids: Sequence[UUID]) -> None:
    """
    Accept the overpayments, payments in parts and shortages that shops allow; report the other credits.

    Call it in a unit of work of its own, because the platform balance must be committed before it is checked.
    """
    deferrer = CommandDeferrer(work, (), awaits=[PAYMENT_INTAKE])
    references, _ = store.find_references(work.connection, credit_ids)
    credits_ = store.lock_open_credits(work.connection, references)
    payments = store.lock_unfunded_payments(work.connection, references) if credits_ else []
    credits_ = leave_out_freed(credits_, payments)
    refunds = store.find_unsent_refunds(
        work.connection, [payment.payment_id for payment in payments], now=work.now
    )
    tolerances = store.find_tolerances(work.connection, (payment.shop_id for payment in payments))
    matches = _match_sums(work, credits_, payments, tolerances, refunds)
    used = {id_ for match in matches for id_ in (match.credit.credit_id, match.payment.payment_id)}
    matches += decide_shortages(
        [credit for credit in credits_ if credit.credit_id not in used],
        [payment for payment in payments if payment.payment_id not in used],
        tolerances,
        refunds,
    )
    matches = _drop_unacceptable_shortages(work, matches, refunds)
    waiting = _defer_behind_orders(work, deferrer, matches, refunds)
    matches = [match for match in matches if match.payment.reference not in waiting]
    credits_ = [credit for credit in credits_ if credit.reference not in waiting]
    overpayment_store.mark_combined(work.connection, matches)
    accepted = confirm_matches(work, matches)
    emit_amount_mismatches(
        work, [credit.credit_id for credit in credits_ if credit.credit_id not in accepted]
    )


def _defer_behind_orders(
    work: UnitOfWork, deferrer: CommandDeferrer, matches: Sequence[Match], refunds: Mapping[UUID, int]
) -> set[str]:
    """Defer a rule while an earlier order, which a credit may pay, is still queued; return the references."""
    by_rule = {
        match.credit.credit_id: match
        for match in matches
        if not 0 < match.short_minor <= refunds.get(match.payment.payment_id, 0)
    }
    new = leave_out_deferred(work.connection, MatchCredits.NAME, [*by_rule])
    prerequisites: dict[UUID, Prerequisite] = {}
    for credit_id, received_at in overpayment_store.find_arrivals(work.connection, new).items():
        payment = by_rule[credit_id].payment
        prerequisites[credit_id] = Prerequisite(
            received_at, payment_subject(payment.shop_id, payment.order_id)
        )
    ready = prerequisites.keys() - deferrer.defer(prerequisites, queue=PAYMENT_MATCH, command=MatchCredits)
    return {match.payment.reference for credit_id, match in by_rule.items() if credit_id not in ready}


def _match_sums(
    work: UnitOfWork,
    credits_: Sequence[OpenCredit],
    payments: Sequence[UnfundedPayment],
    tolerances: Mapping[ShopCurrency, int],
    refunds: Mapping[UUID, int],
) -> list[Match]:
    """Match the orders that are paid in full, where their shops accept overpayments."""
    locked = {credit.credit_id: credit for credit in credits_}
    paid = overpayment_store.find_paid_in_full(work.connection, locked)
    matches: list[Match] = []
    for payment in payments:
        order_credits = [
            locked[credit_id] for credit_id in paid.get(payment.payment_id, ()) if credit_id in locked
        ]
        tolerance_minor = tolerances.get((payment.shop_id, payment.currency), 0)
        matches += decide_sum(
            order_credits, payment, max(tolerance_minor, refunds.get(payment.payment_id, 0))
        )
    return matches


def _drop_unacceptable_shortages(
    work: UnitOfWork, matches: Sequence[Match], refunds: Mapping[UUID, int]
) -> list[Match]:
    """Leave out the short orders whose credits are ambiguous, or whose shop's payable fees do not suffice."""
    # Refunds are netted against a shortage, which then costs the shop nothing.
    tolerated = {
        match.payment.payment_id: match
        for match in matches
        if match.short_minor > refunds.get(match.payment.payment_id, 0)
    }
    dropped = overpayment_store.find_ambiguous(work.connection, tolerated)
    payable = lock_payable_fees(work, map(_balance_key, tolerated.values()))
    for payment_id, match in tolerated.items():
        if payment_id in dropped or match.short_minor > payable[_balance_key(match)]:
            dropped.add(payment_id)
        else:
            payable[_balance_key(match)] -= match.short_minor
    return [match for match in matches if match.payment.payment_id not in dropped]


def _balance_key(match: Match) -> ShopCurrency:
    return match.payment.shop_id, match.payment.currency
