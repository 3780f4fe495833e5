"""
A refund that takes over a card order's chargeback, because the provider reported the same money first.

The named sellers get their share of the chargeback back, the refund is booked like any other, and what is
left of the chargeback is divided again. All of it happens in the refund's transaction. A refund takes over
only its own lines: after a dispute of 20.00, a request of 20.00 costs its seller another 20.00.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from uuid import UUID

from accounting.cards.order_store import find_orders
from accounting.cards.orders import CardOrder
from accounting.journal.debts import lock_debts
from accounting.journal.postings import lock_available
from accounting.journal.unit_of_work import UnitOfWork
from ledger.cards.division import decide_position
from ledger.ids import SellerId, derive_id
from ledger.released_share import ReleasedShare
from ledger.states import HoldState
from schemas.reasons import Reason
from workers.escrow.card_orders.losses import Losses, SellerAndFee
from workers.escrow.disputes import store
from workers.escrow.disputes.decisions import ProtectedHold, RefundOf
from workers.escrow.disputes.working_set import WorkingSet
from workers.escrow.holds.store import mark_backing, write_refunded
from workers.payment.settlements.order_booking import BookingCause, OrderBooking
from workers.refusals import Refused


def find_takeover(work: UnitOfWork, working_set: WorkingSet, order: store.DisputedOrder) -> Takeover | None:
    """Return how a refund of this locked order would take over its chargeback; None if there is none."""
    if not order.is_reduced_card:
        return None
    card = find_orders(work.connection, [order.payment_id])[order.payment_id]
    if not (card.follows_totals and card.chargeback_minor):
        return None
    return Takeover(work, working_set, order, card)


def holds_to_refund(
    work: UnitOfWork, working_set: WorkingSet, order: store.DisputedOrder
) -> list[ProtectedHold]:
    """Return an order's holds as a refund finds them: without a chargeback that it would take over."""
    takeover = find_takeover(work, working_set, order)
    return takeover.holds if takeover else working_set.holds_of(order)


class Takeover:
    """A card order with a chargeback, while one refund of it is decided or booked; minor units."""

    def __init__(
        self, work: UnitOfWork, working_set: WorkingSet, order: store.DisputedOrder, card: CardOrder
    ) -> None:
        self._work = work
        self._working_set = working_set
        self._order = order
        self._card = card
        self._write_holds()
        self._losses = Losses(work, [order.payment_id])

    @property
    def holds(self) -> list[ProtectedHold]:
        """The order's holds without the chargeback."""
        return [_without_chargeback(hold) for hold in self._working_set.holds_of(self._order)]

    def released_share(self, hold_id: UUID) -> ReleasedShare:
        """Return what is refundable of a released hold without the chargeback."""
        return self._losses.lifted_share(self._losses.allocation.holds[hold_id])

    def refuse_request(self, asked_minor: Mapping[SellerId, int]) -> Refused | None:
        """Refuse a request that its sellers cannot bear beside the losses that it does not take over."""
        after = self._card.with_refund(asked_minor, is_resolution=False)
        if after.position.settled_minor - self._card.position.settled_minor == sum(asked_minor.values()):
            # It only records money that the buyer has.
            return None
        if decide_position(after.totals).excess_minor <= decide_position(self._card.totals).excess_minor:
            return None
        return Refused(Reason.NOT_REFUNDABLE, "refunds: the provider has already deducted this money")

    def find_returned_fees_minor(self, parts: Sequence[RefundOf]) -> int:
        """Return the fees that the chargeback has cost the shop, and that the refund can therefore use."""
        returned_minor = sum(self._losses.find_returned(hold).fee_minor for hold in self._losses.released)
        # What is left of the chargeback takes its share of these again.
        return returned_minor - sum(retaken.fee_minor for retaken in self._find_retaken(parts).values())

    def _find_retaken(self, parts: Sequence[RefundOf]) -> dict[UUID, SellerAndFee]:
        """Return what the rest of the chargeback takes from the seller and the fee of each released hold."""
        asked = _by_seller(parts)
        part_of = {part.hold.hold_id: part for part in parts}
        amounts = self._losses.divide(self._card.with_refund(asked, is_resolution=False), asked)
        retaken = {}
        for hold in self._losses.released:
            share = self._losses.lifted_share(hold)
            chargeback_minor = amounts[hold.hold_id]
            if part := part_of.get(hold.hold_id):
                share = share.with_refund(part.amount_minor, part.named_fee_minor)
                share = share.plus(-part.amount_minor, -part.fee_minor)
            fee_minor = share.fee_in(chargeback_minor)
            retaken[hold.hold_id] = SellerAndFee(
                seller_minor=chargeback_minor - fee_minor, fee_minor=fee_minor
            )
        return retaken

    def find_spendable(self, parts: Sequence[RefundOf]) -> dict[SellerId, int]:
        """Return how much the refund may take from each released seller without creating a debt."""
        retaken = self._find_retaken(parts)
        debts = lock_debts(self._work.connection, [hold.key for hold in self._losses.released])
        spendable = {}
        for part in (part for part in parts if part.is_late):
            hold = self._losses.allocation.holds[part.hold.hold_id]
            returned_minor = self._losses.find_returned(hold).seller_minor
            retaken_minor = retaken[hold.hold_id].seller_minor
            # Returned money pays the seller's debt first.
            repaid_minor = min(returned_minor, debts[hold.key])
            kept_minor = max(retaken_minor, repaid_minor)
            spendable[hold.key.seller_id] = (
                self._working_set.available[hold.key] + returned_minor - kept_minor
            )
        return spendable

    def lift_chargeback(self, parts: Sequence[RefundOf]) -> None:
        """Give the sellers that the refund names their share of the chargeback back."""
        self._losses.lift({part.hold.hold_id for part in parts})

    def finish(self, refund_key: UUID, parts: Sequence[RefundOf], *, is_resolution: bool) -> None:
        """Settle the refund that was booked since `lift_chargeback`, and divide the remaining chargeback."""
        work = self._work
        card = self._card
        working_set = self._working_set
        self._write_holds()
        after = card.with_refund(_by_seller(parts), is_resolution=is_resolution)
        booking = OrderBooking(work)
        cause = BookingCause(derive_id("takeover", refund_key), "refund", work.now)
        booking.rebook(card, after.totals, cause, offset_to=after.position)
        booking.finish()
        mark_backing(work.connection, [card.payment_id])
        self._losses.reload()
        self._losses.allocate([after])
        # Later events of the round read these.
        working_set.holds |= store.lock_holds_of(work.connection, [card.payment_id])
        working_set.orders[card.shop_id, card.order_id] = replace(self._order, funded=True)
        if keys := [hold.key for hold in self._losses.released]:
            working_set.available |= lock_available(work.connection, keys)
            working_set.cover[card.shop_id, card.currency].fees_minor += self._losses.fee_gain_minor

    def _write_holds(self) -> None:
        changed = self._working_set.changed
        ids = [hold_id for hold_id in self._working_set.holds[self._order.payment_id] if hold_id in changed]
        write_refunded(self._work.connection, [changed.pop(hold_id) for hold_id in ids])


def _by_seller(parts: Sequence[RefundOf]) -> dict[SellerId, int]:
    return {part.hold.seller_id: part.amount_minor for part in parts}


def _without_chargeback(hold: ProtectedHold) -> ProtectedHold:
    state = hold.state
    if hold.is_charged_back:
        state = HoldState.FROZEN if hold.disputes else HoldState.HELD
    refunded_minor = hold.refunded_minor - hold.taken_back_minor
    return replace(hold, state=state, refunded_minor=refunded_minor, taken_back_minor=0)
