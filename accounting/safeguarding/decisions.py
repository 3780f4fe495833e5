"""Whose money must be at the bank at the end of a day, given that day's balances. Amounts are minor units."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from itertools import groupby
from typing import Final, NamedTuple
from uuid import UUID

_COMPONENTS: Final = (
    "available", "in_payout", "shop_in_payout", "suspense", "received", "held", "refundable", "shops",
    "clearing",
)  # fmt: skip
_PLATFORM_ACCOUNTS: Final = ("fees", "recovered", "receivable", "provider_reserve")


@dataclass(frozen=True, slots=True)
class Requirement:
    """The client money that must be in the bank accounts, in one currency."""

    # By owner: ledger accounts, and `shops` for platform balances.
    by: dict[str, int]
    # Cash attributed to no operating account, so its location is unknown.
    unnamed_minor: int

    @property
    def minor(self) -> int:
        return sum(self.by.values())


class OrderBalances(NamedTuple):
    """An order's balances."""

    shop_id: str
    payment_id: UUID
    # What no credit backs; negative if the credit counts before the order.
    missing_minor: int
    # Recalls and chargebacks.
    reversed_minor: int = 0
    received_minor: int = 0
    # Clawbacks, except for refunds.
    recovered_minor: int = 0
    held_minor: int = 0
    refundable_minor: int = 0
    # Refunds in a reversed settlement: `clearing` has them, although the provider paid them.
    reversed_refunds_minor: int = 0
    # The order's amount less its payments that wait in `clearing`; None if none waits.
    uncaptured_minor: int | None = None


@dataclass(frozen=True, slots=True)
class Unfunded:
    """Where the missing money of one order or of several is. The first four fields add up to it."""

    received_minor: int = 0
    held_minor: int = 0
    refundable_minor: int = 0
    # What has left escrow. The shop, which gets the clawbacks, is liable for it.
    lost_minor: int = 0
    # The part of the loss that is in `clearing`, and must not count twice.
    advanced_minor: int = 0
    # The part of the loss that was reversed, and has no clawback yet.
    to_claw_back_minor: int = 0

    def __add__(self, other: Unfunded) -> Unfunded:
        return Unfunded(**{name: getattr(self, name) + getattr(other, name) for name in self.__slots__})


def allocate_missing(order: OrderBalances) -> Unfunded:
    """
    Allocate an order's missing money to `received`, then to its clawbacks, `held` and `refundable`.

    A cart of 100.00 is recalled when 60.00 are released and 40.00 held: the 40.00 are no longer client money,
    and 60.00 are lost. They stay lost after a clawback, which the shop's `recovered` then offsets.
    """
    recovered = max(0, order.recovered_minor)
    received = min(order.received_minor, order.missing_minor)
    unrecovered = max(0, order.missing_minor - received - recovered)
    held = min(order.held_minor, unrecovered)
    refundable = min(order.refundable_minor, unrecovered - held)
    lost = order.missing_minor - received - held - refundable
    lost_by_reversal = min(lost, order.reversed_minor)
    to_claw_back = max(0, lost_by_reversal - recovered)
    return Unfunded(
        received_minor=received,
        held_minor=held,
        refundable_minor=refundable,
        lost_minor=lost,
        advanced_minor=_advanced(order, lost) if lost else 0,
        to_claw_back_minor=to_claw_back,
    )


def _advanced(order: OrderBalances, lost_minor: int) -> int:
    """Waiting payments cover the loss if they pay the whole order, less what its buyer is to get back."""
    if order.uncaptured_minor is not None and order.uncaptured_minor <= order.refundable_minor:
        return lost_minor
    return min(lost_minor, order.reversed_refunds_minor)


class Clawback(NamedTuple):
    """A clawback that was booked after the day."""

    shop_id: str
    seller_id: str
    payment_id: UUID
    hold_id: UUID
    made_at: datetime
    # The seller's part; that with the returned commission; and what the seller's balance paid at once.
    amount_minor: int
    gross_minor: int
    taken_minor: int
    # The seller's balance at the end of the day.
    withdrawable_minor: int
    # What the provider had deducted for the whole order by then, in lines that were booked later.
    deducted_minor: int


@dataclass(slots=True)
class ClawedBack:
    """The effect of a shop's later clawbacks on the day of their reversals."""

    # The sellers' part of reversals that are in the day's balances. It moves from them to the shop.
    from_sellers_minor: int = 0
    # The shop's part of providers' deductions. A negative `clearing` already offsets the sellers' part.
    from_shop_minor: int = 0


def allocate_clawbacks(
    clawbacks: Sequence[Clawback], to_claw_back: Mapping[UUID, int]
) -> defaultdict[str, ClawedBack]:
    """
    Count later clawbacks, given in booking order, on the day of their reversals; return the effect by shop.

    A seller bears one as far as it found money, and the seller had that money on the day. The shop bears the
    rest. If 180.00 are taken on Tuesday from a seller who had 130.00 on Monday, 130.00 count on Monday.
    """
    by_shop: defaultdict[str, ClawedBack] = defaultdict(ClawedBack)
    withdrawable = {
        (clawback.shop_id, clawback.seller_id): max(0, clawback.withdrawable_minor) for clawback in clawbacks
    }
    deducted = {clawback.payment_id: clawback.deducted_minor for clawback in clawbacks}
    for clawback, due_minor in _find_due(clawbacks, to_claw_back):
        of_seller = min(due_minor, withdrawable[clawback.shop_id, clawback.seller_id])
        withdrawable[clawback.shop_id, clawback.seller_id] -= of_seller
        if clawback.deducted_minor:
            of_shop = min(clawback.gross_minor - of_seller, deducted[clawback.payment_id])
            deducted[clawback.payment_id] -= of_shop
            by_shop[clawback.shop_id].from_shop_minor += of_shop
        else:
            by_shop[clawback.shop_id].from_sellers_minor += of_seller
    return by_shop


def _find_due(
    clawbacks: Sequence[Clawback], to_claw_back: Mapping[UUID, int]
) -> Iterator[tuple[Clawback, int]]:
    """
    Yield the clawbacks that belong to the day's reversals, each with the most that its seller bears.

    A provider's deduction has each hold's first clawback. Other reversals have their order's clawbacks in
    turn, and those of one moment in proportion: if 50.00 of 200.00 were reversed by then, a quarter counts.
    """
    outstanding_minor = Counter(to_claw_back)
    deducted_holds: set[UUID] = set()
    for _, group in groupby(clawbacks, lambda clawback: clawback.made_at):
        of_moment = list(group)
        together_minor: Counter[UUID] = Counter()
        for clawback in of_moment:
            together_minor[clawback.payment_id] += clawback.gross_minor
        for clawback in of_moment:
            if not clawback.deducted_minor:
                share_minor = (
                    clawback.amount_minor
                    * max(0, outstanding_minor[clawback.payment_id])
                    // together_minor[clawback.payment_id]
                )
                yield clawback, min(clawback.taken_minor, share_minor)
            elif clawback.hold_id not in deducted_holds:
                deducted_holds.add(clawback.hold_id)
                yield clawback, clawback.taken_minor
        outstanding_minor.subtract(together_minor)


class ShopFacts(NamedTuple):
    """One shop's facts at the end of the day."""

    # By ledger account; credit balances are positive.
    balances: Counter[str]
    unfunded: Unfunded
    clawed: ClawedBack
    # How far `clearing` may be negative because a settlement's cash and lines count on different days.
    in_transit_minor: int


def sum_requirement(shops: Iterable[ShopFacts], suspense_minor: int) -> dict[str, int]:
    """
    Return the requirement's components; `clearing` only if it is not 0.

    One shop's money never covers another's loss: platform balances of 20.00 and -50.00 count as 20.00.
    """
    total = Counter(suspense=suspense_minor)
    for shop in shops:
        total.update(_owed_in(shop))
    return {name: total[name] for name in _COMPONENTS if total[name] or name != "clearing"}


def _owed_in(shop: ShopFacts) -> dict[str, int]:
    balances, unfunded, clawed, in_transit_minor = shop
    clearing = balances["clearing"] - unfunded.advanced_minor
    # What is in transit offsets accounts that still show that money. The shop bears any further deficit.
    deficit = max(0, -clearing - in_transit_minor)
    platform = (
        sum(balances[account] for account in _PLATFORM_ACCOUNTS)
        - (unfunded.lost_minor - unfunded.advanced_minor)
        + (clawed.from_sellers_minor - clawed.from_shop_minor)
    )
    return {
        "available": balances["available"] - clawed.from_sellers_minor,
        "in_payout": balances["in_payout"],
        "shop_in_payout": balances["shop_in_payout"],
        "received": balances["received"] - unfunded.received_minor,
        "held": balances["held"] - unfunded.held_minor,
        "refundable": balances["refundable"] - unfunded.refundable_minor,
        "shops": max(0, platform - deficit),
        "clearing": clearing + deficit + clawed.from_shop_minor,
    }
