"""Pure rules for creating holds. The caller supplies the time."""

from collections.abc import Sequence
from datetime import datetime
from enum import StrEnum
from uuid import UUID

from msgspec import Struct

from ledger.ids import OrderId, SellerId, ShopId, derive_ids
from ledger.protection_period import ends_at


class Funding(StrEnum):
    """The funding policy: a release needs the bank's credit, or only the shop's announcement."""

    CONFIRMED = "confirmed"
    ANNOUNCED = "announced"


class Part(Struct, frozen=True, gc=False, rename={"amount_minor": "amount"}):
    """One seller's share of a payment, in minor units. JSON field names match an order's splits."""

    seller_id: SellerId
    amount_minor: int
    fee: int | None = None


class Payment(Struct, frozen=True, gc=False):
    """A received payment as the escrow worker reads it, with its shop's current terms."""

    payment_id: UUID
    shop_id: ShopId
    order_id: OrderId
    event_id: str
    currency: str
    protection_days: int
    parts: tuple[Part, ...]
    funded: bool
    fee_bps: int
    # A `Funding` value, kept as a string to avoid the cost of constructing the enum.
    funding: str
    # None if the period starts at once, and if there are no refunds after release.
    delivery_days: int | None = None
    refund_days: int | None = None
    has_chargeback: bool = False
    # True if the period starts again whenever the order becomes funded; else None.
    starts_at_funding: bool | None = None
    # Its card provider's refund or dispute was reported before it was held.
    has_notices: bool = False
    # Whether the release needs a delivery even after `delivery_days`; None if that is None.
    requires_delivery: bool | None = None

    @property
    def most_days(self) -> int:
        """The days from hold to release if the delivery comes at its deadline."""
        return self.protection_days + (self.delivery_days or 0)


class NewHold(Struct, frozen=True, gc=False):
    """A hold to be booked. It keeps the shop's current terms even if they change later."""

    hold_id: UUID
    payment_id: UUID
    shop_id: ShopId
    order_id: OrderId
    seller_id: SellerId
    amount_minor: int
    fee_bps: int
    currency: str
    protection_days: int
    day_seconds: int
    held_at: datetime
    release_at: datetime
    funding: str
    split_fee_minor: int | None
    delivery_days: int | None
    refund_days: int | None
    starts_at_funding: bool | None
    requires_delivery: bool | None


def decide_holds(payments: Sequence[Payment], *, now: datetime, day_seconds: int) -> list[list[NewHold]]:
    """Create one hold per seller for each payment; a delivery or the funding may move `release_at`."""
    most_days = {payment.most_days for payment in payments}
    ends = {days: ends_at(now, days, day_seconds=day_seconds) for days in most_days}
    ids = iter(
        derive_ids(
            [f"hold:{part.seller_id}" for payment in payments for part in payment.parts],
            [payment.payment_id for payment in payments for _ in payment.parts],
        )
    )
    return [
        [
            NewHold(
                hold_id=next(ids),
                payment_id=payment.payment_id,
                shop_id=payment.shop_id,
                order_id=payment.order_id,
                seller_id=part.seller_id,
                amount_minor=part.amount_minor,
                fee_bps=payment.fee_bps,
                currency=payment.currency,
                protection_days=payment.protection_days,
                day_seconds=day_seconds,
                held_at=now,
                release_at=ends[payment.most_days],
                funding=payment.funding,
                split_fee_minor=part.fee,
                delivery_days=payment.delivery_days,
                refund_days=payment.refund_days,
                starts_at_funding=payment.starts_at_funding,
                requires_delivery=payment.requires_delivery,
            )
            for part in payment.parts
        ]
        for payment in payments
    ]


def group_by_period(holds: Sequence[NewHold]) -> dict[int, list[UUID]]:
    """Group hold ids by the days until their release, so that each group needs only one timer message."""
    periods: dict[int, list[UUID]] = {}
    for hold in holds:
        periods.setdefault(hold.protection_days + (hold.delivery_days or 0), []).append(hold.hold_id)
    return periods
