"""
Refunds after release: the seller's part comes from the withdrawable balance, the rest from the shop's fee.

Both are booked as one clawback, so refunds, chargebacks and operators' clawbacks share one limit per hold.
From `refundable` on, the refund is like any other.

Within the shop's `--refund-advance`, what the seller's balance lacks becomes a debt. The platform balance
deducts debts, so it is the shop that pays meanwhile.
"""

from collections.abc import Mapping, Sequence
from datetime import datetime

from accounting.journal.debts import add_advance, lock_debts
from accounting.journal.platform_balance import (
    find_advance_headroom,
    find_platform_balance,
    lock_platform_balance,
)
from accounting.journal.postings import SellerCurrency, lock_available
from accounting.journal.unit_of_work import UnitOfWork
from infra.messaging.ingress import InboundEvent
from ledger.accounts import AccountKind
from ledger.ids import SellerId, refund_clawback_id
from ledger.states import HoldState
from schemas.disputes import RefundRequested
from schemas.reasons import Reason
from workers.escrow.card_orders.takeover import find_takeover
from workers.escrow.clawbacks.booking import make_clawbacks
from workers.escrow.clawbacks.store import Clawback, find_released_share
from workers.escrow.disputes import recovery_store, store
from workers.escrow.disputes.decisions import (
    GiveBack,
    ProtectedHold,
    RefundCover,
    RefundOf,
    decide_cover,
    decide_late_refund,
    decide_refund,
    name_fees,
)
from workers.escrow.disputes.working_set import WorkingSet, order_key
from workers.escrow.holds.overdue_store import has_due_holds
from workers.ordering.handlers import find_earliest_arrivals
from workers.ordering.recovery_store import find_recovery
from workers.payout.refunds.store import NewRefund
from workers.refusals import Refused


class RefundMustWait(Exception):
    """The transaction must be repeated with this refund set aside."""

    def __init__(self, event: InboundEvent) -> None:
        super().__init__(event.key)
        self.event = event


def lock_balances(
    work: UnitOfWork, working_set: WorkingSet, events: Sequence[InboundEvent], *, is_import: bool
) -> None:
    """
    Lock and read the balances that these events' refunds of released money draw on; usually there are none.

    Lock order, after the holds: platform balances, debts, withdrawable balances, each in key order.
    """
    refunds = [event for event in events if isinstance(event.data, RefundRequested)]
    # The earliest possible arrival counts against the refund period: a doubt protects the buyer.
    arrivals = {} if is_import else find_earliest_arrivals(work, refunds)
    keys: set[SellerCurrency] = set()
    for event in events:
        if not isinstance(event.data, RefundRequested):
            continue
        asked_at = working_set.asked_at[event.key] = arrivals.get(event.key)
        order = working_set.orders.get(order_key(event, event.data))
        if order is not None:
            sellers = {refund.seller_id for refund in event.data.refunds}
            holds = [hold for hold in working_set.holds_of(order) if hold.seller_id in sellers]
            keys |= {_key(order, hold.seller_id) for hold in holds if hold.allows_late_refund(asked_at)}
    for order in working_set.orders.values():
        # A refund that takes over a card's chargeback changes the share of every seller.
        if order.is_reduced_card:
            holds = [hold for hold in working_set.holds_of(order) if hold.state is HoldState.RELEASED]
            keys |= {_key(order, hold.seller_id) for hold in holds}
    if not keys:
        return
    # This reads all open holds, so do it first: a seller's first debt row blocks the shop's releases.
    for platform in sorted({(key.shop_id, key.currency) for key in keys}):
        lock_platform_balance(work.connection, *platform)
        balance = find_platform_balance(work.connection, *platform)
        fees_minor = balance.payable_minor(AccountKind.FEES)
        working_set.cover[platform] = RefundCover(
            fees_minor,
            max(0, balance.left_minor - fees_minor),
            find_advance_headroom(work.connection, *platform),
        )
    lock_debts(work.connection, keys)
    working_set.available = lock_available(work.connection, keys)


def evaluate_refund(
    work: UnitOfWork,
    working_set: WorkingSet,
    order: store.DisputedOrder,
    asked: Mapping[SellerId, int],
    fees: Mapping[SellerId, int],
    *,
    asked_at: datetime | None,
) -> GiveBack | Refused:
    """Decide a refund of held and released money. The whole request is accepted or refused."""
    takeover = find_takeover(work, working_set, order)
    holds = takeover.holds if takeover else working_set.holds_of(order)
    released = {
        hold.seller_id: hold
        for hold in holds
        if hold.refundable_until is not None and hold.seller_id in asked
    }
    of_held = decide_refund(
        holds, {seller: asked_minor for seller, asked_minor in asked.items() if seller not in released}
    )
    if isinstance(of_held, Refused):
        return of_held
    if takeover and (refused := takeover.refuse_request(asked)):
        return refused
    of_held = name_fees(of_held, asked, fees)
    if not released:
        return of_held
    late: list[RefundOf] = []
    for seller_id, hold in released.items():
        if takeover:
            share = takeover.released_share(hold.hold_id)
            is_funded = True
        else:
            share = find_released_share(work.connection, hold.hold_id)
            is_funded = order.funded
        part = decide_late_refund(
            hold,
            share,
            asked[seller_id],
            is_funded=is_funded,
            asked_at=asked_at,
            named_fee_minor=fees.get(seller_id),
        )
        if isinstance(part, Refused):
            return part
        late.append(part)
    cover = working_set.cover[order.shop_id, order.currency]
    returned_minor = 0
    if takeover:
        available = takeover.find_spendable((*of_held.parts, *late))
        returned_minor = takeover.find_returned_fees_minor((*of_held.parts, *late))
    else:
        available = {seller_id: working_set.available[_key(order, seller_id)] for seller_id in released}
    covered = decide_cover(late, available, cover, returned_fees_minor=returned_minor)
    return covered if isinstance(covered, Refused) else GiveBack((*of_held.parts, *covered))


def apply_data_loss(
    work: UnitOfWork,
    event: InboundEvent,
    order: store.DisputedOrder,
    holds: Sequence[ProtectedHold],
    decision: GiveBack | Refused,
) -> GiveBack | Refused:
    """
    Return the decision on a refund of these holds, given that a lost database may have decided it before.

    One that was deferred at the restore point and lacks funds is set aside until the replay has ended and its
    sellers' releases are repeated. Withdrawals that the bank has paid get their money first.

    Raises:
        RefundMustWait: it is set aside.
    """
    connection = work.connection
    is_short = isinstance(decision, Refused) and decision.reason is Reason.INSUFFICIENT_FUNDS
    if not (is_short or (isinstance(decision, GiveBack) and any(part.is_late for part in decision.parts))):
        return decision
    restored_to, is_set_aside = recovery_store.find_deferred(connection, event.key)
    if restored_to is None or not (is_short or is_set_aside):
        return decision
    recovery = find_recovery(connection)
    if (
        recovery.is_unchecked
        or recovery.awaits_replay
        or any(
            has_due_holds(connection, key, due_by=recovery.outage_at)
            or recovery_store.may_have_paid_withdrawal(connection, key)
            for key in (_key(order, hold.seller_id) for hold in holds)
        )
    ):
        raise RefundMustWait(event)
    hold_ids = [hold.hold_id for hold in holds]
    # The shop may have sent it again under a new id, after a rejection. The buyer must not get both.
    if not is_short and recovery_store.is_refunded_since(connection, order.payment_id, hold_ids, restored_to):
        return Refused(Reason.INSUFFICIENT_FUNDS, "refunds: the balance was too low when the refund arrived")
    return decision


def claw_back(
    work: UnitOfWork,
    working_set: WorkingSet,
    order: store.DisputedOrder,
    part: RefundOf,
    *,
    refund: NewRefund,
    asked_at: datetime | None,
) -> None:
    """Claw back a refund of released money from the seller's balance and the shop's fees into `recovered`."""
    hold = part.hold
    working_set.available[_key(order, hold.seller_id)] -= part.seller_minor - part.advance_minor
    working_set.cover[order.shop_id, order.currency].spend(part)
    if part.advance_minor:
        # The clawback takes what is left, so it must see the round's earlier refunds.
        work.book_postings()
    clawback = Clawback(
        claim_id=refund_clawback_id(refund.refund_key, hold.hold_id),
        shop_id=order.shop_id,
        seller_id=hold.seller_id,
        currency=hold.currency,
        amount_minor=part.seller_minor,
        cause="refund",
        reason=f"refund {refund.refund_id} after the release",
        hold_id=hold.hold_id,
        order_id=order.order_id,
        fee_minor=part.fee_minor,
        arrived_after=asked_at,
    )
    make_clawbacks(work, [clawback])


def record_advances(work: UnitOfWork, order: store.DisputedOrder, parts: Sequence[RefundOf]) -> None:
    """Count a booked refund's advances as outstanding, until the sellers' debts fall below them."""
    for part in parts:
        if part.advance_minor:
            add_advance(work.connection, _key(order, part.hold.seller_id), part.advance_minor)


def _key(order: store.DisputedOrder, seller_id: SellerId) -> SellerCurrency:
    return SellerCurrency(order.shop_id, seller_id, order.currency)
