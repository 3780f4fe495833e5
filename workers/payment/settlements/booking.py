"""
Book settlements: match one to its bank entry, apply its lines, and undo both if the credit is reversed.

Every function runs under `store.lock_clearing`. Further locks follow the order of bank events: debits,
credits, payments, refunds, and last the platform balance.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from uuid import UUID

from accounting.cards.order_store import find_orders
from accounting.cards.orders import CardOrder
from accounting.journal.platform_balance import find_platform_balance, lock_platform_balance
from accounting.journal.unit_of_work import UnitOfWork
from infra.rabbitmq.topology import ESCROW_DISPUTE, PAYMENT_MATCH
from ledger.accounts import HOUSE, NO_SELLER
from ledger.ids import ShopId, derive_id
from ledger.postings import Posting, PostingKind
from ledger.states import LineState
from schemas.provider_settled import LineKind
from workers.messages import ApplySettlements
from workers.ordering.decisions import Prerequisite, order_subject
from workers.ordering.handlers import defer_commands
from workers.ordering.store import leave_out_deferred
from workers.payment.settlements import review_store, store
from workers.payment.settlements.cover import Cover
from workers.payment.settlements.decisions import (
    Plan,
    SettlementMatch,
    decide_by_commission,
    decide_lines,
    decide_matches,
    ways_to_pay,
)
from workers.payment.settlements.order_booking import BookingCause, OrderBooking
from workers.payment.settlements.order_decisions import OrderChange
from workers.payment.settlements.records import BankEntry, StoredLine
from workers.payment.statement_entries import store as entry_store
from workers.payment.statement_entries.decisions import OpenCredit, OpenDebit, Reversal
from workers.payment.statement_entries.matching import debit_posting, unblock_orders

_K = PostingKind


def book_next_step(
    work: UnitOfWork, shop_id: ShopId, currency: str, *, for_lines: Collection[UUID] | None = None
) -> bool:
    """
    Book the next reversal, bank match or set of lines of a shop's settlements; False if there is none.

    Each step needs a transaction of its own, because the next one reads the balances that it changes.
    For `for_lines`, see `store.find_open_lines`.
    """
    store.lock_clearing(work.connection, shop_id, currency)
    return (
        _reverse_credit(work, shop_id, currency)
        or _match_entries(work, shop_id, currency)
        or _apply_lines(work, shop_id, currency, for_lines)
    )


def _match_entries(work: UnitOfWork, shop_id: ShopId, currency: str) -> bool:
    # Include other shops' settlements: an entry that also matches one of them is ambiguous.
    waiting = store.find_waiting(work.connection, currency)
    if not any(settlement.shop_id == shop_id for settlement in waiting):
        return False
    if _offset_repeat(work, shop_id, currency):
        return True
    amounts = {amount_minor for settlement in waiting for amount_minor in ways_to_pay(settlement, waiting)}
    entries = store.find_unused_entries(work.connection, currency, amounts)
    with_text = store.find_providers_with_text(work.connection) if entries else []
    ids = [entry.entry_id for entry in entries]
    unnamed = store.find_unnamed_credits(work.connection, ids) if with_text else {}
    for match in decide_matches(waiting, entries, with_text, unnamed):
        if match.settlements[0].shop_id == shop_id:
            entry = match.entry and store.lock_unused_entry(work.connection, match.entry)
            if entry == match.entry:
                book_match(work, match)
            return True
    return False


def _offset_repeat(work: UnitOfWork, shop_id: ShopId, currency: str) -> bool:
    """Book a repeat that operators offset. The shop pays it and gains its line at once, so needs no cover."""
    offset = review_store.find_unbooked_offset(work.connection, shop_id, currency)
    if offset is None:
        return False
    cause_id = review_store.mark_paid_by_shop(work.connection, offset.settlement_key, now=work.now)
    line = store.find_line(work.connection, offset.line_key)
    work.post(
        [
            Posting(
                kind=_K.PROVIDER_FEE,
                cause_id=cause_id,
                shop_id=shop_id,
                seller_id=NO_SELLER,
                currency=currency,
                amount_minor=line.gross_minor,
            )
        ]
    )
    booking = _Booking(work, shop_id, currency)
    booking.apply(Plan(of_shop=[line]))
    booking.finish()
    return True


def book_match(work: UnitOfWork, match: SettlementMatch) -> None:
    """Mark settlements as paid, and move their locked bank entry from suspense to the shop's `clearing`."""
    keys = [settlement.settlement_key for settlement in match.settlements]
    store.mark_counted(work.connection, keys, match.entry, now=work.now)
    if match.entry is not None:
        kinds = (_K.SETTLEMENT_RECEIVED, _K.SETTLEMENT_DEBITED)
        book_entry(work, match.entry, match.settlements[0].shop_id, "settlement", kinds)


def book_entry(
    work: UnitOfWork,
    entry: BankEntry,
    shop_id: ShopId,
    booked_as: str,
    kinds: tuple[PostingKind, PostingKind],
) -> None:
    """Move a locked bank entry from suspense to a shop; `kinds` is the posting kind for (credit, debit)."""
    credit_kind, debit_kind = kinds
    if entry.amount_minor > 0:
        entry_store.mark_booked(work.connection, "bank_credits", entry.entry_id, booked_as)
        moved = ((_K.CREDIT_CLAIMED, HOUSE), (credit_kind, shop_id))
    else:
        blocking = entry_store.lock_open_debits(work.connection, (), debit_ids=[entry.entry_id])
        entry_store.mark_booked(work.connection, "bank_debits", entry.entry_id, booked_as)
        unblock_orders(work, blocking)
        moved = ((_K.DEBIT_EXPLAINED, HOUSE), (debit_kind, shop_id))
    work.post(
        Posting(
            kind=kind,
            cause_id=entry.cause_id,
            shop_id=owner,
            seller_id=NO_SELLER,
            currency=entry.currency,
            amount_minor=abs(entry.amount_minor),
            account=entry.cash_account,
        )
        for kind, owner in moved
    )


def _apply_lines(
    work: UnitOfWork, shop_id: ShopId, currency: str, for_lines: Collection[UUID] | None
) -> bool:
    connection = work.connection
    store.reopen_cancelled_lines(connection, shop_id, currency, now=work.now)
    lines = store.find_open_lines(connection, shop_id, currency, for_lines=for_lines)
    if not lines:
        return False
    orders = find_orders(connection, {line.payment_id for line in lines if line.payment_id})
    # Decide without locks first: lines may wait for weeks, and every overdue scan tries them.
    # For a batch of late orders, a lower bound that does not read the shop's other holds is often enough.
    for among in (None,) if for_lines is None else (list(orders), None):
        cover = _read_cover(work, shop_id, currency, among)
        if draft := decide_lines(lines, orders, replace(cover)):
            break
    waiting = set[UUID]()
    while deferred := _await_refund_requests(work, shop_id, draft):
        waiting |= deferred
        draft = decide_lines(lines, orders, replace(cover), only=orders.keys() - waiting)
    if not draft:
        return False
    payment_ids = _lock_orders(work, [change.order.payment_id for change in draft.orders])
    for payment_id in payment_ids:
        del orders[payment_id]
    orders |= find_orders(connection, payment_ids)
    lock_platform_balance(connection, shop_id, currency)
    plan = decide_lines(lines, orders, _read_cover(work, shop_id, currency, among), only=set(payment_ids))
    booking = _Booking(work, shop_id, currency)
    booking.apply(plan)
    booking.finish()
    return True


def _await_refund_requests(work: UnitOfWork, shop_id: ShopId, plan: Plan) -> set[UUID]:
    """
    Defer unexpected refund lines until earlier `refund.requested` events are booked; return their orders.

    A line that overtook its request would be a chargeback, which that request may not be able to take over.
    """
    unexpected = {
        line.line_key: (change.order, line.received_at)
        for change in plan.orders
        for line in change.find_unrequested_refunds()
    }
    new = leave_out_deferred(work.connection, ApplySettlements.NAME, list(unexpected))
    prerequisites: dict[UUID, Prerequisite] = {}
    for line_key in new:
        order, received_at = unexpected[line_key]
        prerequisites[line_key] = Prerequisite(received_at, order_subject(shop_id, order.order_id))
    deferred = defer_commands(
        work, prerequisites, awaits=(ESCROW_DISPUTE,), queue=PAYMENT_MATCH, command=ApplySettlements
    )
    deferred_earlier = unexpected.keys() - new
    waiting: set[UUID] = set()
    for line_key in deferred | deferred_earlier:
        order, _ = unexpected[line_key]
        waiting.add(order.payment_id)
    return waiting


def _lock_orders(work: UnitOfWork, payment_ids: Sequence[UUID]) -> list[UUID]:
    locked = list(entry_store.lock_credited(work.connection, payment_ids))
    entry_store.lock_open_refunds(work.connection, locked)
    return locked


def _read_cover(work: UnitOfWork, shop_id: ShopId, currency: str, among: Collection[UUID] | None) -> Cover:
    balance = find_platform_balance(work.connection, shop_id, currency, among=among)
    clearing_minor = store.find_clearing(work.connection, shop_id, currency)
    return Cover(
        clearing_minor=clearing_minor, fees_minor=balance.fees_minor, cover_minor=balance.cover_minor
    )


class FundingByCommission:
    """
    Funds card orders inside the transaction that releases them, so that their commission pays their fees.

    Create it before locking the orders' holds, and call its methods afterwards.
    """

    def __init__(self, work: UnitOfWork, shop_id: ShopId, currency: str, payment_ids: Sequence[UUID]) -> None:
        self._work = work
        self._shop_id = shop_id
        self._currency = currency
        self._read: tuple[list[StoredLine], dict[UUID, CardOrder], Cover] | None = None
        store.lock_clearing(work.connection, shop_id, currency)
        _lock_orders(work, payment_ids)

    def find_covered(self, commissions: Mapping[UUID, int]) -> set[UUID]:
        """Return the payments that `book` would fund; `commissions` has minor units by payment."""
        return {change.order.payment_id for change in self._decide(commissions)}

    def book(self, commissions: Mapping[UUID, int]) -> set[UUID]:
        """Fund the covered payments and return them. The caller must take their commission."""
        changes = self._decide(commissions)
        if changes:
            booking = _Booking(self._work, self._shop_id, self._currency)
            booking.apply(Plan(orders=changes))
            booking.finish()
        return {change.order.payment_id for change in changes}

    def _decide(self, commissions: Mapping[UUID, int]) -> list[OrderChange]:
        if not commissions:
            return []
        if self._read is None:
            connection = self._work.connection
            shop_id = self._shop_id
            currency = self._currency
            lines = store.find_open_lines(connection, shop_id, currency)
            orders = find_orders(connection, {line.payment_id for line in lines if line.payment_id})
            lock_platform_balance(connection, shop_id, currency)
            self._read = lines, orders, _read_cover(self._work, shop_id, currency, None)
        lines, orders, cover = self._read
        return decide_by_commission(lines, orders, replace(cover), commissions)


def _reverse_credit(work: UnitOfWork, shop_id: ShopId, currency: str) -> bool:
    """
    Book the reversal of a settlement's credit, which unfunds its orders and returns its fees.

    Refunds and chargebacks of other orders stay booked, because those buyers have their money. The settlement
    then waits for a new credit.
    """
    connection = work.connection
    found = store.find_reversal(connection, shop_id, currency)
    if found is None:
        return False
    for debit in entry_store.lock_open_debits(connection, (), debit_ids=[found.debit_id]):
        credit = OpenCredit(found.credit_id, debit.reference, debit.amount_minor, currency)
        entry_store.mark_reversed(connection, [Reversal(debit, credit, None)], {}, now=work.now)
        work.post(
            [
                debit_posting(_K.DEBIT_EXPLAINED, debit, HOUSE),
                debit_posting(_K.SETTLEMENT_DEBITED, debit, shop_id),
            ]
        )
        unblock_orders(work, [debit])
        booking = _Booking(work, shop_id, currency)
        booking.undo(store.find_lines_of_credit(connection, found.credit_id), debit)
        booking.finish()
        store.mark_reversed(connection, found.credit_id)
    return True


class _Booking:
    """The changes of one transaction to a shop's lines and orders."""

    def __init__(self, work: UnitOfWork, shop_id: ShopId, currency: str) -> None:
        self._work = work
        self._shop_id = shop_id
        self._currency = currency
        self._changed: dict[UUID, StoredLine] = {}
        self._booked: set[UUID] = set()
        self._orders = OrderBooking(work)

    def apply(self, plan: Plan) -> None:
        for line in plan.to_review:
            self._set(line, LineState.REVIEW)
        for line in plan.to_waiting:
            self._reopen(line)
        for line in plan.to_suspense:
            # Not counted as a booking, so that its reversal has the same cause id; safeguarding pairs them.
            self._post(_K.LINE_SUSPENDED, line.cause_id, line.open_net_minor)
            line.is_suspended = True
            self._set(line, LineState.REVIEW)
        for line in plan.cancelling:
            self._reopen(line)
            line.cancels_out = True
            self._set(line, LineState.APPLIED)
        for line in plan.of_shop:
            self._move_for_shop(line, line.gross_minor)
            self._set(line, LineState.APPLIED, is_booked=True)
            if line.is_fee_open and line.kind is not LineKind.RESERVE:
                self._move_fee(line, is_open=False)
        for line in plan.fees:
            self._move_fee(line, is_open=False)
        for change in plan.orders:
            self._change_order(change)

    def undo(self, lines: Sequence[StoredLine], debit: OpenDebit) -> None:
        """Reopen the lines of a reversed credit, and all lines that changed the funding of their orders."""
        funded = set()
        for line in lines:
            is_applied = line.state is LineState.APPLIED
            if line.is_suspended:
                self._reopen(line)
            elif is_applied and line.gross_minor and (line.is_for_shop or line.kind is LineKind.RESERVE):
                self._move_for_shop(line, -line.gross_minor)
                self._set(line, LineState.WAITING, is_booked=True)
            elif is_applied and line.gross_minor > 0 and line.payment_id and not line.cancels_out:
                funded.add(line.payment_id)
            if line.fee_minor and not line.is_fee_open:
                self._move_fee(line, is_open=True)
        payment_ids = _lock_orders(self._work, sorted(funded))
        orders = find_orders(self._work.connection, payment_ids)
        by_totals = {order.payment_id for order in orders.values() if order.follows_totals}
        for line in store.find_applied_lines(self._work.connection, payment_ids):
            if line.payment_id in by_totals or not line.settles_refund:
                reopened = self._changed.get(line.line_key, line)
                reopened.settles_refund = False
                self._set(reopened, LineState.WAITING, is_booked=True)
        for order in orders.values():
            cause_id = derive_id(f"settlement_reversed:{debit.debit_id}", order.payment_id)
            self._orders.unfund(order, BookingCause(cause_id, debit.reason, debit.booked_at))

    def finish(self) -> None:
        for line_key in self._booked:
            self._changed[line_key].bookings += 1
        store.write_lines(self._work.connection, self._changed.values(), now=self._work.now)
        self._orders.finish()

    def _change_order(self, change: OrderChange) -> None:
        self._orders.apply(change)
        for effect in change.effects:
            line = effect.line
            self._set(line, LineState.APPLIED, is_booked=True)
            if line.gross_minor > 0 and line.is_fee_open:
                self._move_fee(line, is_open=False)

    def _reopen(self, line: StoredLine) -> None:
        """End a settlement line's manual review, and move its amount out of suspense if it was there."""
        if line.is_suspended:
            self._post(_K.LINE_CLAIMED, line.cause_id, line.open_net_minor)
        self._set(line, LineState.WAITING, is_booked=line.is_suspended)
        line.is_suspended = False

    def _move_for_shop(self, line: StoredLine, gain_minor: int) -> None:
        if line.kind is LineKind.RESERVE:
            kind = _K.RESERVE_RELEASED if gain_minor > 0 else _K.RESERVE_WITHHELD
        else:
            kind = _K.PROVIDER_FEE_RETURNED if gain_minor > 0 else _K.PROVIDER_FEE
        self._post(kind, line.cause_id, abs(gain_minor))

    def _move_fee(self, line: StoredLine, *, is_open: bool) -> None:
        """Book the provider's fee on a settlement line; with `is_open`, reverse that booking."""
        is_charge = (line.fee_minor > 0) != is_open
        self._post(
            _K.PROVIDER_FEE if is_charge else _K.PROVIDER_FEE_RETURNED, line.fee_cause_id, abs(line.fee_minor)
        )
        line.is_fee_open = is_open
        self._set(line, line.state, is_booked=True)

    def _set(self, line: StoredLine, state: LineState, *, is_booked: bool = False) -> None:
        line.state = state
        self._changed[line.line_key] = line
        if is_booked:
            self._booked.add(line.line_key)

    def _post(self, kind: PostingKind, cause_id: UUID, amount_minor: int) -> None:
        self._work.post(
            [
                Posting(
                    kind=kind,
                    cause_id=cause_id,
                    shop_id=self._shop_id,
                    seller_id=NO_SELLER,
                    currency=self._currency,
                    amount_minor=amount_minor,
                )
            ]
        )
