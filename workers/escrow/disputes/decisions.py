"""Pure rules for disputes and refunds on holds. Each cent of a hold has exactly one outcome."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from uuid import UUID

from ledger.commission import fee_of_portion
from ledger.ids import SellerId
from ledger.released_share import ReleasedShare
from ledger.states import HoldState
from schemas.reasons import Reason
from workers.refusals import Refused

# Money that is still protected: a dispute may freeze it, a refund may take from it.
_PROTECTED = frozenset({HoldState.HELD, HoldState.FROZEN})


@dataclass(frozen=True, slots=True)
class ProtectedHold:
    """A locked hold, in minor units. `disputes` are the open disputes that froze it."""

    hold_id: UUID
    seller_id: SellerId
    currency: str
    state: HoldState
    amount_minor: int
    refunded_minor: int
    disputes: frozenset[UUID]
    # Set for a released hold whose terms allow refunds after the release.
    refundable_until: datetime | None = None
    # The part of `refunded_minor` that was charged back, and that a new credit would restore.
    taken_back_minor: int = 0

    def allows_late_refund(self, asked_at: datetime | None) -> bool:
        """
        Return whether this released hold is still refundable at `asked_at`.

        Pass None for a refund that the bank has already paid, to which the deadline does not apply.
        """
        return self.refundable_until is not None and (asked_at is None or asked_at < self.refundable_until)

    @property
    def remaining_minor(self) -> int:
        return self.amount_minor - self.refunded_minor

    @property
    def is_charged_back(self) -> bool:
        """Whether a chargeback has emptied it before its release."""
        return self.state is HoldState.REFUNDED and self.taken_back_minor > 0

    @property
    def protected(self) -> bool:
        return self.state in _PROTECTED and self.remaining_minor > 0


@dataclass(frozen=True, slots=True)
class Freeze:
    holds: tuple[ProtectedHold, ...]


@dataclass(frozen=True, slots=True)
class RefundOf:
    """One seller's part of a refund. After the release, `fee_minor` of it comes from the shop's fee."""

    hold: ProtectedHold
    amount_minor: int
    fee_minor: int = 0
    # What the seller's balance lacks. The shop advances it, and the seller owes it.
    advance_minor: int = 0
    # The commission that the shop returns with it; None if that falls in proportion.
    named_fee_minor: int | None = None

    @property
    def is_late(self) -> bool:
        return self.hold.state is HoldState.RELEASED

    @property
    def seller_minor(self) -> int:
        return self.amount_minor - self.fee_minor


@dataclass(frozen=True, slots=True)
class GiveBack:
    parts: tuple[RefundOf, ...]


def decide_dispute(
    holds: Sequence[ProtectedHold], seller_ids: Sequence[SellerId] | None, *, is_card: bool = False
) -> Freeze | Refused:
    """
    Decide `dispute.opened`: freeze the order's protected holds, or only those of the named sellers.

    Released money stays with its seller. The dispute is refused if no protected money remains. A card's
    chargeback may be this very dispute, so a hold that it has emptied still counts.
    """
    of_order = {hold.seller_id: hold for hold in holds}
    unknown = [seller_id for seller_id in seller_ids or () if seller_id not in of_order]
    if unknown:
        return Refused(Reason.UNKNOWN_SELLER, "seller_ids: not a seller of this order")
    chosen = [of_order[seller_id] for seller_id in seller_ids] if seller_ids else list(holds)
    protected = tuple(hold for hold in chosen if hold.protected or (is_card and hold.is_charged_back))
    if not protected:
        return Refused(Reason.NOT_REFUNDABLE, "no money of this order is still held")
    return Freeze(protected)


def decide_refund(holds: Iterable[ProtectedHold], asked: Mapping[SellerId, int]) -> GiveBack | Refused:
    """
    Decide a refund with an amount per seller. The whole request is accepted or refused.

    Each amount comes from the seller's hold, frozen or not, up to the hold's remaining amount.
    """
    of_order = {hold.seller_id: hold for hold in holds}
    if any(seller_id not in of_order for seller_id in asked):
        return Refused(Reason.UNKNOWN_SELLER, "refunds: not a seller of this order")
    for seller_id, amount_minor in asked.items():
        hold = of_order[seller_id]
        if not hold.protected:
            return Refused(Reason.NOT_REFUNDABLE, f"refunds: no money is still held for seller {seller_id}")
        if amount_minor > hold.remaining_minor:
            return Refused(
                Reason.NOT_REFUNDABLE,
                f"refunds: the amount exceeds what is still held for seller {seller_id}",
            )
    return GiveBack(tuple(RefundOf(of_order[seller_id], amount) for seller_id, amount in asked.items()))


def decide_resolution(
    holds: Sequence[ProtectedHold],
    frozen_ids: Collection[UUID],
    disputed_sellers: Collection[SellerId] | None,
    asked: Mapping[SellerId, int],
) -> tuple[GiveBack | Refused, dict[SellerId, int]]:
    """
    Decide `dispute.resolved`: return its refund, and what it asks beyond each seller's rest.

    Only a card dispute, for which `disputed_sellers` is not None, may ask more, up to the split. If 30.00 of
    a split of 60.00 is refunded already, a resolution of 60.00 refunds 30.00 and has an excess of 30.00.
    """
    excess = dict.fromkeys(asked, 0)
    for hold in holds if disputed_sellers is not None else ():
        # A hold that was already refunded in full had nothing to freeze.
        is_disputed = not disputed_sellers or hold.seller_id in disputed_sellers
        was_empty = hold.state is HoldState.REFUNDED and is_disputed
        asked_minor = asked.get(hold.seller_id, 0)
        if (
            was_empty or hold.hold_id in frozen_ids
        ) and hold.remaining_minor < asked_minor <= hold.amount_minor:
            excess[hold.seller_id] = asked_minor - hold.remaining_minor
    refunds = {
        seller_id: asked_minor - excess[seller_id]
        for seller_id, asked_minor in asked.items()
        if asked_minor > excess[seller_id]
    }
    return decide_refund((hold for hold in holds if hold.hold_id in frozen_ids), refunds), excess


def name_fees(decision: GiveBack, asked: Mapping[SellerId, int], fees: Mapping[SellerId, int]) -> GiveBack:
    """Give the parts of a refund their named fees. One that is less than was asked gets its portion."""
    parts = []
    for part in decision.parts:
        seller_id = part.hold.seller_id
        named_fee_minor = fee_of_portion(
            part.amount_minor, amount_minor=asked[seller_id], named_fee_minor=fees.get(seller_id)
        )
        parts.append(replace(part, named_fee_minor=named_fee_minor))
    return GiveBack(tuple(parts))


def decide_late_refund(
    hold: ProtectedHold,
    share: ReleasedShare,
    amount_minor: int,
    *,
    is_funded: bool,
    asked_at: datetime | None,
    named_fee_minor: int | None = None,
) -> RefundOf | Refused:
    """Decide one seller's part of a refund after the release, and divide it between seller and shop."""
    if not hold.allows_late_refund(asked_at):
        return Refused(
            Reason.NOT_REFUNDABLE, f"refunds: the refund period of seller {hold.seller_id} is over"
        )
    if not is_funded:
        return Refused(Reason.NOT_REFUNDABLE, "refunds: released money is refundable only while it is funded")
    if amount_minor > share.left_minor:
        return Refused(
            Reason.NOT_REFUNDABLE,
            f"refunds: the amount exceeds what is still refundable for seller {hold.seller_id}",
        )
    fee_minor = share.with_refund(amount_minor, named_fee_minor).fee_in(amount_minor)
    return RefundOf(hold, amount_minor, fee_minor, named_fee_minor=named_fee_minor)


@dataclass(slots=True)
class RefundCover:
    """What a shop's locked platform balance can still contribute to refunds after release; minor units."""

    # The payable platform balance, as its part in `fees` and the rest.
    fees_minor: int
    recovered_minor: int = 0
    # The shop's limit on advances, less those that are outstanding.
    advance_headroom_minor: int = 0

    def spend(self, part: RefundOf) -> None:
        recovered_minor = min(part.advance_minor, self.recovered_minor)
        self.recovered_minor -= recovered_minor
        self.fees_minor -= part.fee_minor + part.advance_minor - recovered_minor
        self.advance_headroom_minor -= part.advance_minor


def decide_cover(
    late: Sequence[RefundOf],
    available: Mapping[SellerId, int],
    cover: RefundCover,
    *,
    returned_fees_minor: int = 0,
) -> list[RefundOf] | Refused:
    """
    Add to refunds of released money what the shop must advance; refuse them if it cannot bear that.

    A refund of 50.00 has a fee of 5.00, and the seller has 15.00. The shop advances 30.00, so 35.00 of its
    balance must be payable. `returned_fees_minor` are fees that it gets back with this refund.
    """
    parts = [
        replace(part, advance_minor=max(0, part.seller_minor - available[part.hold.seller_id]))
        for part in late
    ]
    advance_minor = sum(part.advance_minor for part in parts)
    if advance_minor > cover.advance_headroom_minor:
        seller_id = next(part.hold.seller_id for part in parts if part.advance_minor)
        beyond = ", by more than the shop may still advance" if cover.advance_headroom_minor else ""
        return Refused(
            Reason.INSUFFICIENT_FUNDS,
            f"refunds: the withdrawable balance of seller {seller_id} is too low{beyond}",
        )
    fee_minor = sum(part.fee_minor for part in late) - returned_fees_minor
    if fee_minor > cover.fees_minor:
        return Refused(Reason.INSUFFICIENT_FUNDS, "refunds: the platform balance does not cover the fee")
    if advance_minor and advance_minor + max(0, fee_minor) > cover.fees_minor + cover.recovered_minor:
        return Refused(Reason.INSUFFICIENT_FUNDS, "refunds: the platform balance does not cover the advance")
    return parts


def decide_delivery(
    holds: Sequence[ProtectedHold], seller_ids: Sequence[str] | None
) -> list[ProtectedHold] | Refused:
    """Decide `order.delivered`: return the delivered holds, omitting those that can never be released."""
    if not {hold.seller_id for hold in holds}.issuperset(seller_ids or ()):
        return Refused(Reason.UNKNOWN_SELLER, "seller_ids: not a seller of this order")
    delivered = [
        hold
        for hold in holds
        if (seller_ids is None or hold.seller_id in seller_ids)
        and (hold.state not in {HoldState.REFUNDED, HoldState.CANCELLED} or hold.is_charged_back)
    ]
    return delivered or Refused(Reason.ALREADY_RESOLVED, "the order is cancelled, or this part is refunded")


@dataclass(frozen=True, slots=True)
class OrderMoney:
    """The facts about an order's credit and refunds that decide its cancellation."""

    has_credit: bool
    # The bank has reversed its whole credit, or operators have undone a match.
    lost_credit: bool
    has_refund_at_bank: bool
    has_unpaid_refund: bool


def refuse_cancellation(
    holds: Sequence[ProtectedHold], money: OrderMoney, *, by_operators: bool
) -> Refused | None:
    """
    Return why an order cannot be cancelled; None if Holdfast has no money for it.

    After a release, only operators can cancel what the order still holds or owes its buyer.
    """
    if money.has_credit:
        return Refused(Reason.ALREADY_RESOLVED, "the order has a credit")
    if money.has_refund_at_bank:
        return Refused(Reason.ALREADY_RESOLVED, "a refund is at the bank; try again once it has ended")
    has_rest = money.has_unpaid_refund or any(hold.protected for hold in holds)
    if any(hold.state is HoldState.RELEASED for hold in holds) and not (by_operators and has_rest):
        return Refused(Reason.ALREADY_RESOLVED, "a hold of the order is released")
    return None


def freeze(hold: ProtectedHold, dispute: UUID) -> ProtectedHold:
    state = hold.state if hold.state is HoldState.REFUNDED else HoldState.FROZEN
    return replace(hold, state=state, disputes=hold.disputes | {dispute})


def give_back(part: RefundOf) -> ProtectedHold:
    """Deduct a refund from a hold. An emptied hold becomes `REFUNDED`."""
    hold = replace(part.hold, refunded_minor=part.hold.refunded_minor + part.amount_minor)
    return replace(hold, state=HoldState.REFUNDED) if hold.remaining_minor == 0 else hold


def unfreeze(hold: ProtectedHold, dispute: UUID) -> ProtectedHold:
    """End one dispute on a hold; it stays frozen while another one is open."""
    others = hold.disputes - {dispute}
    thaws = hold.state is HoldState.FROZEN and not others
    return replace(hold, state=HoldState.HELD if thaws else hold.state, disputes=others)
