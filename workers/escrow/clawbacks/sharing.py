"""
Allocate partial chargebacks across an order's money, and restore them if the money is credited again.

A chargeback is deducted from open holds, then from unsent refunds, then clawed back from sellers. Any
remainder has reached the buyer twice and is the shop's loss.

The bank-events worker only records how much of the order is missing. The escrow worker, which alone owns the
holds, then adjusts them here, and nothing leaves in between. The adjustment depends only on current rows, so
late or repeated commands are harmless.
"""

from collections import defaultdict
from collections.abc import Sequence
from uuid import UUID

import structlog

from accounting.journal.netting import pay_debts
from accounting.journal.unit_of_work import UnitOfWork
from infra.rabbitmq.topology import ESCROW_RELEASE
from ledger.accounts import NO_SELLER
from ledger.event_ids import EventKind
from ledger.ids import derive_id
from ledger.postings import Posting, PostingKind
from schemas.outgoing import HoldReduced, HoldRestored, SellerDebitReversed
from workers.escrow.clawbacks.decisions import spread
from workers.escrow.clawbacks.part_store import (
    AdjustableHold,
    PartialChargebackOrder,
    TakenPart,
    find_active_parts,
    find_adjustable_holds,
    find_last_reasons,
    lock_refund_parts,
    mark_parts_returned,
    write_parts,
)
from workers.escrow.clawbacks.store import ActiveClawback, Clawback
from workers.escrow.holds.resume import resume_orders
from workers.escrow.holds.store import write_charged_back
from workers.messages import SettleClawbacks
from workers.payment.orders.store import mark_chargeback_allocated
from workers.payout.refunds.store import UnsentPart, write_unsent_parts

log = structlog.get_logger(__name__)

# Refunds in these states are unsent or failed, so their amounts may still change.
_NOT_LEFT = frozenset({"waiting", "ready", "failed"})
_AT_THE_BANK = frozenset({"sending", "unknown", "submitted"})


class Allocation:
    """
    The working set of partly charged-back or re-credited orders, with their holds and refunds.

    The caller has locked the orders and their holds. Clawbacks are booked before anything is restored,
    because both depend on the same balances.
    """

    def __init__(
        self, work: UnitOfWork, orders: Sequence[PartialChargebackOrder], *, of_cards: bool = False
    ) -> None:
        """Read the orders' money. With `of_cards`, refunds are read only if they bear a chargeback."""
        ids = [order.payment_id for order in orders]
        self.work = work
        self.standing = find_active_parts(work.connection, ids)
        has_refunds = not of_cards or any(part.refund_key for part in self.standing)
        refunds = lock_refund_parts(work.connection, ids) if has_refunds else []
        self.refunds = {(part.refund_key, part.hold_id): part for part in refunds}
        self.changed_refunds: set[UUID] = set()
        self.holds = {hold.hold_id: hold for hold in find_adjustable_holds(work.connection, ids)}
        self.holds_of: dict[UUID, list[AdjustableHold]] = defaultdict(list)
        for hold in self.holds.values():
            self.holds_of[hold.payment_id].append(hold)
        self.refunds_of: dict[UUID, list[UnsentPart]] = defaultdict(list)
        for part in refunds:
            self.refunds_of[self.holds[part.hold_id].payment_id].append(part)
        # An order waits if its holds are not booked yet or the bank has not reported its refund's outcome.
        waiting = {
            part.payment_id
            for part in self.standing
            if part.refund_key is not None
            and self.refunds[part.refund_key, part.hold_id].state in _AT_THE_BANK
        }
        # These orders still lack a part, so their clawbacks stay until that part can be reallocated.
        self.undecided = {
            order.payment_id for order in orders if order.needs_reallocation and order.missing_minor
        } & waiting
        held = {hold.payment_id for hold in self.holds.values()}
        self.orders = [
            order
            for order in orders
            if order.payment_id in held and not (order.needs_reallocation and order.payment_id in waiting)
        ]

    def has_not_left(self, part: TakenPart) -> bool:
        """Whether the hold or refund that bears a deduction is neither released nor with the bank."""
        if part.refund_key is None:
            return self.holds[part.hold_id].state != "released"
        return self.refunds[part.refund_key, part.hold_id].state in _NOT_LEFT

    def free(self, clawbacks: Sequence[ActiveClawback]) -> None:
        """Add the clawbacks that this transaction reverses to what their holds have left to claw back."""
        for clawback in clawbacks:
            if clawback.hold_id is not None and clawback.hold_id in self.holds:
                hold = self.holds[clawback.hold_id]
                hold.share = hold.share.plus(clawback.total_minor, clawback.fee_minor)

    def take(self) -> list[Clawback]:
        """Deduct partial chargebacks from open holds and refunds; return the clawbacks to book."""
        missing = [order for order in self.orders if not order.needs_reallocation]
        reasons = find_last_reasons(self.work.connection, [order.payment_id for order in missing])
        return [
            clawback for order in missing for clawback in _take_off(self, order, reasons[order.payment_id])
        ]

    def save(self) -> None:
        """Write the holds, and the refunds that have changed."""
        write_charged_back(self.work.connection, list(self.holds.values()))
        changed = [part for part in self.refunds.values() if part.refund_key in self.changed_refunds]
        if changed:
            write_unsent_parts(self.work.connection, changed, now=self.work.now)

    def give_back(self) -> None:
        """Undo chargeback deductions after a new credit, save all changes, and resume waiting work."""
        anew = {order.payment_id for order in self.orders if order.needs_reallocation}
        put_back(self, [part for part in self.standing if part.payment_id in anew])
        self.save()
        mark_chargeback_allocated(self.work.connection, [order.payment_id for order in self.orders])
        # These orders may still lack another part; a separate transaction deducts it.
        self.work.command_for_each(
            ESCROW_RELEASE,
            [order.payment_id for order in self.orders if order.needs_reallocation and order.missing_minor],
            lambda ids: SettleClawbacks(payment_ids=ids),
        )
        resume_orders(self.work, [order.payment_id for order in self.orders])


def _take_off(allocation: Allocation, order: PartialChargebackOrder, reason: str) -> list[Clawback]:
    """
    Deduct an order's partial chargeback from open holds and unsent refunds.

    Return the clawbacks that take the rest from released holds.
    """
    holds = allocation.holds_of[order.payment_id]
    open_ = [hold for hold in holds if hold.is_open]
    unsent = [part for part in allocation.refunds_of[order.payment_id] if part.state in _NOT_LEFT]
    released = [hold for hold in holds if hold.state == "released"]
    off_holds, off_refunds, off_sellers = spread(
        order.missing_minor - order.shared_minor,
        [hold.left_minor for hold in open_],
        [part.open_minor for part in unsent],
        [hold.share.left_minor for hold in released],
    )
    for hold, share in zip(open_, off_holds, strict=True):
        if share:
            take_from_hold(allocation, hold, share)
    for part, share in zip(unsent, off_refunds, strict=True):
        if share:
            _take_from_refund(allocation, part, share)
    return [
        clawback_of(hold, share, reason) for hold, share in zip(released, off_sellers, strict=True) if share
    ]


def deduct_from_refunds(work: UnitOfWork, payment_id: UUID) -> None:
    """
    End what a cancelled order's failed refunds still owe, because the buyer has the whole credit back.

    They keep their state, so that the bank's later reports about their transfers still apply.
    """
    allocation = Allocation(work, [PartialChargebackOrder(payment_id, missing_minor=0, shared_minor=0)])
    for part in allocation.refunds_of[payment_id]:
        if part.state in _NOT_LEFT and part.open_minor:
            _take_from_refund(allocation, part, part.open_minor)
    allocation.save()


def _take_from_refund(allocation: Allocation, part: UnsentPart, share: int) -> None:
    hold = allocation.holds[part.hold_id]
    _take_part(allocation, hold, share, PostingKind.REFUND_TAKEN_BACK, refund_key=part.refund_key)
    part.open_minor -= share
    allocation.changed_refunds.add(part.refund_key)


def take_from_hold(
    allocation: Allocation, hold: AdjustableHold, share: int, *, is_provider_refund: bool = False
) -> None:
    """Deduct a share of a chargeback from an open hold."""
    part = _take_part(
        allocation, hold, share, PostingKind.HELD_TAKEN_BACK, is_provider_refund=is_provider_refund
    )
    hold.refunded_minor += share
    hold.taken_back_minor += share
    hold.state = hold.state if hold.left_minor else "refunded"
    _emit(allocation, part, EventKind.HOLD_REDUCED, HoldReduced)


def return_to_hold(allocation: Allocation, hold: AdjustableHold, cancelled_minor: int) -> UUID:
    """
    Return a cancelled amount of a refund to the hold that it came from; return the cause of the postings.

    It takes the way of a reversed chargeback, so it is released at once if the hold has been.
    """
    part = _take_part(allocation, hold, cancelled_minor, PostingKind.REFUND_TAKEN_BACK)
    hold.taken_back_minor += cancelled_minor
    put_back(allocation, [part])
    return part.part_id


def _take_part(
    allocation: Allocation,
    hold: AdjustableHold,
    share: int,
    kind: PostingKind,
    *,
    refund_key: UUID | None = None,
    is_provider_refund: bool = False,
) -> TakenPart:
    # The hold's lock keeps the count of parts stable.
    part_id = derive_id(f"taken_part:{hold.parts}", hold.hold_id)
    hold.parts += 1
    part = TakenPart(
        part_id=part_id,
        payment_id=hold.payment_id,
        hold_id=hold.hold_id,
        refund_key=refund_key,
        amount_minor=share,
        is_provider_refund=is_provider_refund,
    )
    write_parts(allocation.work.connection, [part], now=allocation.work.now)
    _post(allocation, part, kind, share)
    return part


def clawback_of(
    hold: AdjustableHold, share: int, reason: str, *, is_provider_refund: bool = False
) -> Clawback:
    fee = hold.share.fee_in(share)
    return Clawback(
        claim_id=derive_id(f"chargeback:{hold.clawbacks}", hold.hold_id),
        shop_id=hold.key.shop_id,
        seller_id=hold.key.seller_id,
        currency=hold.key.currency,
        amount_minor=share - fee,
        cause="chargeback",
        reason=reason,
        hold_id=hold.hold_id,
        order_id=hold.order_id,
        fee_minor=fee,
        is_provider_refund=is_provider_refund,
    )


def put_back(allocation: Allocation, parts: Sequence[TakenPart]) -> None:
    """Restore chargeback deductions to refunds and holds; a released hold's part becomes withdrawable."""
    if not parts:
        return
    late: list[TakenPart] = []
    for part in parts:
        hold = allocation.holds[part.hold_id]
        if part.refund_key is not None:
            _put_back_to_refund(allocation, part, part.refund_key)
        elif hold.state == "released":
            late.append(part)
        else:
            hold.refunded_minor -= part.amount_minor
            hold.taken_back_minor -= part.amount_minor
            hold.state = "frozen" if hold.is_disputed else "held"
            _post(allocation, part, PostingKind.HELD_RESTORED, part.amount_minor)
            _emit(allocation, part, EventKind.HOLD_RESTORED, HoldRestored)
    returned: dict[UUID, tuple[int, int] | None] = dict.fromkeys(part.part_id for part in parts)
    mark_parts_returned(
        allocation.work.connection, returned | _release_late(allocation, late), now=allocation.work.now
    )


def _put_back_to_refund(allocation: Allocation, part: TakenPart, refund_key: UUID) -> None:
    """Restore a chargeback deduction to its refund. A settled refund becomes `failed`, to be retried."""
    unsent = allocation.refunds[refund_key, part.hold_id]
    if unsent.state == "settled":
        for refund_part in allocation.refunds.values():
            if refund_part.refund_key == refund_key:
                refund_part.state = "failed"
                refund_part.open_minor = 0
        log.error("refund_lacks_a_part", refund_key=str(refund_key), amount_minor=part.amount_minor)
    unsent.open_minor += part.amount_minor
    allocation.changed_refunds.add(refund_key)
    _post(allocation, part, PostingKind.REFUND_RESTORED, part.amount_minor)


def _release_late(allocation: Allocation, parts: Sequence[TakenPart]) -> dict[UUID, tuple[int, int] | None]:
    """Release restored amounts whose holds are already released: deduct the fee, then pay debts first."""
    coming = []
    for part in parts:
        hold = allocation.holds[part.hold_id]
        coming.append((hold.key, part.amount_minor - hold.release_late(part.amount_minor)))
    paid = pay_debts(allocation.work, coming)
    returned: dict[UUID, tuple[int, int] | None] = {}
    for part, (key, seller_minor), debt in zip(parts, coming, paid, strict=True):
        _post(allocation, part, PostingKind.PART_RELEASED, seller_minor)
        _post(allocation, part, PostingKind.PART_FEE_TAKEN, part.amount_minor - seller_minor)
        _post(allocation, part, PostingKind.CLAIM_PAID, debt.amount_minor)
        returned[part.part_id] = (seller_minor, debt.owed_minor)
        allocation.work.emit(
            derive_id(EventKind.SELLER_DEBIT_REVERSED, part.part_id),
            key.shop_id,
            SellerDebitReversed(
                seller_id=key.seller_id,
                amount=seller_minor,
                owed=debt.owed_minor,
                currency=key.currency,
                order_id=allocation.holds[part.hold_id].order_id,
                debt_paid=debt.amount_minor or None,
                fee_restored=part.amount_minor - seller_minor or None,
                provider_refund=part.is_provider_refund or None,
            ),
        )
    return returned


def _emit(allocation: Allocation, part: TakenPart, kind: EventKind, event_type: type[HoldReduced]) -> None:
    hold = allocation.holds[part.hold_id]
    allocation.work.emit(
        derive_id(kind, part.part_id),
        hold.key.shop_id,
        event_type(
            hold_id=str(hold.hold_id),
            order_id=hold.order_id,
            seller_id=hold.key.seller_id,
            amount=part.amount_minor,
            currency=hold.key.currency,
            provider_refund=part.is_provider_refund or None,
        ),
    )


def _post(allocation: Allocation, part: TakenPart, kind: PostingKind, amount_minor: int) -> None:
    key = allocation.holds[part.hold_id].key
    # This fee posting bypasses the hold, so neither of its accounts belongs to the seller.
    seller_id = NO_SELLER if kind is PostingKind.PART_FEE_TAKEN else key.seller_id
    if amount_minor:
        posting = Posting(
            kind=kind,
            cause_id=part.part_id,
            shop_id=key.shop_id,
            seller_id=seller_id,
            currency=key.currency,
            amount_minor=amount_minor,
        )
        allocation.work.post([posting])
