"""
Divide a card order's chargeback among its sellers, in proportion to what each has left after refunds.

Held and released money count alike, and each change is divided anew from the whole chargeback. The shares
therefore depend neither on the order of events nor on the parts in which the provider reports them.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from uuid import UUID

from accounting.journal.unit_of_work import UnitOfWork
from ledger.money import share_out
from workers.escrow.clawbacks.booking import make_clawbacks, return_clawbacks
from workers.escrow.clawbacks.part_store import AdjustableHold, PartialChargebackOrder, find_last_reasons
from workers.escrow.clawbacks.sharing import Allocation, clawback_of, put_back, take_from_hold
from workers.escrow.clawbacks.store import ActiveClawback, find_chargeback_clawbacks
from workers.escrow.holds.resume import set_timer, wake
from workers.escrow.holds.store import find_release_times
from workers.payment.orders.store import mark_card_chargebacks_allocated
from workers.payment.settlements.order_decisions import CardOrder


def divide(chargeback_minor: int, rooms_minor: Sequence[int]) -> list[int]:
    """Divide a chargeback; what operators have clawed back from the order already covers any remainder."""
    return share_out(min(chargeback_minor, sum(rooms_minor)), rooms_minor)


class Losses:
    """
    What the holds of some card orders bear of their chargebacks; minor units.

    The caller has locked the orders, their holds, and the debts and balances of the released ones.
    """

    def __init__(self, work: UnitOfWork, payment_ids: Collection[UUID]) -> None:
        self._work, self._payment_ids = work, sorted(payment_ids)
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
        clawbacks = self.clawbacks[hold.hold_id]
        return hold.taken_back_minor + sum(
            clawback.amount_minor + clawback.fee_minor for clawback in clawbacks
        )

    def room_minor(self, hold: AdjustableHold) -> int:
        """Return how much a hold would have left without the chargeback."""
        if hold.state != "released":
            return hold.left_minor + hold.taken_back_minor
        return max(0, hold.unrecovered_minor + hold.fee_to_return_minor + self.borne_minor(hold))

    def lift(self, hold_ids: Collection[UUID]) -> None:
        """Give these holds back all that they bear."""
        allocation = self.allocation
        clawbacks = [clawback for hold_id in hold_ids for clawback in self.clawbacks[hold_id]]
        parts = [part for part in allocation.standing if part.hold_id in hold_ids and not part.refund_key]
        if not (clawbacks or parts):
            return
        before = {hold.hold_id: (hold.state, hold.fee_minor) for hold in allocation.holds.values()}
        return_clawbacks(self._work, clawbacks)
        put_back(allocation, parts)
        self.fee_gain_minor += sum(clawback.fee_minor for clawback in clawbacks)
        self.fee_gain_minor += sum(hold.fee_minor - before[id_][1] for id_, hold in allocation.holds.items())
        self.save([id_ for id_, (state, _) in before.items() if state == "refunded"])

    def save(self, were_ended: Collection[UUID] = ()) -> None:
        """Write the holds and postings. Those of `were_ended` that are held again get a new timer."""
        work, holds = self._work, self.allocation.holds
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
        shares: dict[UUID, int] = {}
        for order in orders:
            holds = self.allocation.holds_of[order.payment_id]
            divided = divide(order.chargeback_minor, [self.room_minor(hold) for hold in holds])
            shares |= zip((hold.hold_id for hold in holds), divided, strict=True)
        self.lift(
            {id_ for id_, share in shares.items() if share < self.borne_minor(self.allocation.holds[id_])}
        )
        self._take(shares)
        held = [order for order in orders if self.allocation.holds_of[order.payment_id]]
        mark_card_chargebacks_allocated(
            work.connection, {one.payment_id: one.chargeback_minor for one in held}
        )
        wake(work, [order.payment_id for order in held])

    def _take(self, shares: Mapping[UUID, int]) -> None:
        work, allocation = self._work, self.allocation
        reasons = find_last_reasons(work.connection, self._payment_ids)
        clawbacks = []
        for hold_id, share in shares.items():
            hold = allocation.holds[hold_id]
            if (minor := share - self.borne_minor(hold)) and hold.is_open:
                take_from_hold(allocation, hold, minor)
            elif minor:
                clawbacks.append(clawback_of(hold, minor, reasons[hold.payment_id]))
        self.clawbacks_made += make_clawbacks(work, clawbacks)
        self.fee_gain_minor -= sum(clawback.fee_minor for clawback in clawbacks)
        allocation.save()
        work.book_postings()
