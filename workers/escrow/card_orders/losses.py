"""
Divide a card order's chargeback among its sellers, as `ledger.cards.division` decides.

Held and released money count alike, and each change is divided anew from the whole chargeback. The shares
therefore depend neither on the order of events nor on the parts in which the provider reports them.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple
from uuid import UUID

from accounting.cards.orders import CardOrder
from accounting.journal.debts import lock_debts
from accounting.journal.postings import lock_available
from accounting.journal.unit_of_work import UnitOfWork
from ledger.cards.division import Division, divide_chargeback
from ledger.cards.refunds import SellerLoss, divide_refunds
from ledger.ids import SellerId
from ledger.released_share import ReleasedShare
from workers.escrow.card_orders.unnamed_losses import update_unnamed_losses
from workers.escrow.clawbacks.booking import make_clawbacks, return_clawbacks
from workers.escrow.clawbacks.part_store import AdjustableHold, PartialChargebackOrder, find_last_reasons
from workers.escrow.clawbacks.sharing import Allocation, clawback_of, put_back, take_from_hold
from workers.escrow.clawbacks.store import ActiveClawback, Clawback, find_chargeback_clawbacks
from workers.escrow.holds.resume import resume_orders, set_timer
from workers.escrow.holds.store import find_release_times
from workers.payment.orders.store import mark_card_chargebacks_allocated


class SellerAndFee(NamedTuple):
    """An amount of a released hold, divided into the seller's part and the shop's."""

    seller_minor: int
    fee_minor: int


class _ByKind(NamedTuple):
    """An amount that a hold bears, divided as sellers' totals count it."""

    refunded_minor: int
    charged_back_minor: int


class Losses:
    """
    What the holds of some card orders bear of their chargebacks; minor units.

    The caller has locked the orders, their holds, and the debts and balances of the released ones.
    """

    def __init__(self, work: UnitOfWork, payment_ids: Collection[UUID]) -> None:
        self._work = work
        self._payment_ids = sorted(payment_ids)
        # How much this object's changes have added to the shops' fees.
        self.fee_gain_minor = 0
        self.clawbacks_made = 0
        self.reload()

    def reload(self) -> None:
        """Read the holds, and what was taken from them."""
        orders = [PartialChargebackOrder(payment_id, 0, 0) for payment_id in self._payment_ids]
        self.allocation = Allocation(self._work, orders, of_cards=True)
        self.clawbacks: dict[UUID | None, list[ActiveClawback]] = defaultdict(list)
        for clawback in find_chargeback_clawbacks(self._work.connection, self._payment_ids):
            self.clawbacks[clawback.hold_id].append(clawback)

    @property
    def released(self) -> list[AdjustableHold]:
        return [hold for hold in self.allocation.holds.values() if hold.state == "released"]

    def borne_minor(self, hold: AdjustableHold) -> int:
        return hold.taken_back_minor + sum(clawback.total_minor for clawback in self.clawbacks[hold.hold_id])

    def _borne_by_kind(self, hold: AdjustableHold) -> _ByKind:
        clawbacks = self.clawbacks[hold.hold_id]
        refunded_minor = sum(clawback.total_minor for clawback in clawbacks if clawback.is_provider_refund)
        for part in self.allocation.standing:
            if part.hold_id == hold.hold_id and part.is_provider_refund:
                refunded_minor += part.amount_minor
        return _ByKind(refunded_minor, self.borne_minor(hold) - refunded_minor)

    def room_minor(self, hold: AdjustableHold) -> int:
        """Return how much a hold would have left without the chargeback."""
        if hold.state != "released":
            return hold.left_minor + hold.taken_back_minor
        return max(0, hold.share.seller_minor + hold.share.fee_minor + self.borne_minor(hold))

    def lifted_share(self, hold: AdjustableHold) -> ReleasedShare:
        """Return what a released hold would have left after `lift`."""
        lifted = replace(hold)
        for clawback in self.clawbacks[hold.hold_id]:
            lifted.share = lifted.share.plus(clawback.total_minor, clawback.fee_minor)
        for part in self.allocation.standing:
            if part.hold_id == hold.hold_id and not part.refund_key:
                lifted.release_late(part.amount_minor)
        return lifted.share

    def find_returned(self, hold: AdjustableHold) -> SellerAndFee:
        """Return what the seller and the shop get back if a released hold's share is lifted."""
        fee_minor = self.lifted_share(hold).fee_minor - hold.share.fee_minor
        return SellerAndFee(seller_minor=self.borne_minor(hold) - fee_minor, fee_minor=fee_minor)

    def divide(self, order: CardOrder, refunds_minor: Mapping[SellerId, int] = {}) -> dict[UUID, int]:
        """Return each hold's share of a paid order's chargeback, once `refunds_minor` have left the holds."""
        borne = self.decide(order, refunds_minor).borne_minor
        return {
            hold.hold_id: borne[hold.key.seller_id] for hold in self.allocation.holds_of[order.payment_id]
        }

    def decide(self, order: CardOrder, refunds_minor: Mapping[SellerId, int] = {}) -> Division:
        holds = {hold.key.seller_id: hold for hold in self.allocation.holds_of[order.payment_id]}
        rooms = {id_: self.room_minor(hold) - refunds_minor.get(id_, 0) for id_, hold in holds.items()}
        return divide_chargeback(order.totals, order.position, rooms)

    def find_gain_minor(self, order: CardOrder) -> int:
        """Return by how much `allocate` would raise the sum of the sellers' held and withdrawable money."""
        keys = [hold.key for hold in self.released]
        debts = lock_debts(self._work.connection, keys)
        available = lock_available(self._work.connection, keys)
        gain_minor = 0
        for hold_id, share in self.divide(order).items():
            hold = self.allocation.holds[hold_id]
            more_minor = share - self.borne_minor(hold)
            if hold.state != "released":
                gain_minor -= more_minor
            elif more_minor > 0:
                gain_minor -= min(clawback_of(hold, more_minor, "").amount_minor, available[hold.key])
            elif more_minor < 0:
                # The whole share is returned and pays the seller's debt first. Then the new one is taken.
                returned_minor = self.find_returned(hold).seller_minor
                retaken_minor = share - self.lifted_share(hold).fee_in(share)
                after_debt_minor = max(0, returned_minor - debts[hold.key])
                gain_minor += max(-available[hold.key], after_debt_minor - retaken_minor)
        return gain_minor

    def lift(self, hold_ids: Collection[UUID]) -> None:
        """Give these holds back all that they bear."""
        allocation = self.allocation
        clawbacks = [clawback for hold_id in hold_ids for clawback in self.clawbacks[hold_id]]
        parts = [part for part in allocation.standing if part.hold_id in hold_ids and not part.refund_key]
        if not (clawbacks or parts):
            return
        before = {hold.hold_id: (hold.state, hold.fee_minor) for hold in allocation.holds.values()}
        return_clawbacks(self._work, clawbacks)
        allocation.free(clawbacks)
        put_back(allocation, parts)
        self.fee_gain_minor += sum(clawback.fee_minor for clawback in clawbacks)
        self.fee_gain_minor += sum(hold.fee_minor - before[id_][1] for id_, hold in allocation.holds.items())
        self.save([id_ for id_, (state, _) in before.items() if state == "refunded"])

    def save(self, were_ended: Collection[UUID] = ()) -> None:
        """Write the holds and postings. Those of `were_ended` that are held again get a new timer."""
        work = self._work
        holds = self.allocation.holds
        self.allocation.save()
        work.book_postings()
        reopened = [hold_id for hold_id in were_ended if holds[hold_id].state == "held"]
        for hold_id, release_at in find_release_times(work.connection, reopened).items():
            set_timer(work, [hold_id], at=release_at)
        self.reload()

    def allocate(self, orders: Sequence[CardOrder]) -> None:
        """Bring each hold to its share of its paid order's chargeback. An order without holds waits."""
        work = self._work
        work.book_postings()
        held = [order for order in orders if self.allocation.holds_of[order.payment_id]]
        divisions = {order.payment_id: self.decide(order) for order in held}
        shares: dict[UUID, _ByKind] = {}
        for order in held:
            shares |= self._divide_by_kind(order, divisions[order.payment_id])
        # A booking never changes its kind, so that closed periods stay. It is reversed and made anew.
        self.lift({hold_id for hold_id, share in shares.items() if min(self._lacking(hold_id, share)) < 0})
        self._take(shares)
        undivided = {payment_id: division.undivided_minor for payment_id, division in divisions.items()}
        mark_card_chargebacks_allocated(work.connection, undivided)
        resume_orders(work, list(divisions))
        update_unnamed_losses(work, held, divisions)

    def _divide_by_kind(self, order: CardOrder, division: Division) -> dict[UUID, _ByKind]:
        """Return each hold's share of a paid order's chargeback, as a refund and the rest."""
        shares = division.borne_minor
        holds = {hold.key.seller_id: hold for hold in self.allocation.holds_of[order.payment_id]}
        losses = {id_: SellerLoss(shares[id_], *self._borne_by_kind(hold)) for id_, hold in holds.items()}
        refunds = divide_refunds(
            order.totals, losses, order.assignments, undivided_minor=division.undivided_minor
        )
        return {
            hold.hold_id: _ByKind(refunds[id_], shares[id_] - refunds[id_]) for id_, hold in holds.items()
        }

    def _lacking(self, hold_id: UUID, share: _ByKind) -> _ByKind:
        """Return what a hold lacks of its share; negative if it bears too much of a kind."""
        borne = self._borne_by_kind(self.allocation.holds[hold_id])
        return _ByKind(
            refunded_minor=share.refunded_minor - borne.refunded_minor,
            charged_back_minor=share.charged_back_minor - borne.charged_back_minor,
        )

    def _take(self, shares: Mapping[UUID, _ByKind]) -> None:
        """Take what holds lack of their shares."""
        work = self._work
        allocation = self.allocation
        reasons = find_last_reasons(work.connection, self._payment_ids)
        clawbacks: list[Clawback] = []
        for hold_id, share in shares.items():
            hold = allocation.holds[hold_id]
            lacking = self._lacking(hold_id, share)
            for lacking_minor, is_refund in (
                (lacking.refunded_minor, True),
                (lacking.charged_back_minor, False),
            ):
                if lacking_minor and hold.is_open:
                    take_from_hold(allocation, hold, lacking_minor, is_provider_refund=is_refund)
                elif lacking_minor:
                    reason = "the provider refunded the buyer" if is_refund else reasons[hold.payment_id]
                    clawback = clawback_of(hold, lacking_minor, reason, is_provider_refund=is_refund)
                    hold.count_clawback(lacking_minor, clawback.fee_minor)
                    clawbacks.append(clawback)
        self.clawbacks_made += make_clawbacks(work, clawbacks)
        self.fee_gain_minor -= sum(clawback.fee_minor for clawback in clawbacks)
        allocation.save()
        work.book_postings()
