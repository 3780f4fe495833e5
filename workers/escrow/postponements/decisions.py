"""
Pure rules for postponing a delivery.

A hold's *deadline* is `--delivery-days` after the hold, or the latest date that the shop has named since.
Then its delivery is overdue, or with `--release-undelivered` its period starts without one.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from uuid import UUID

from ledger.protection_period import ends_at
from schemas.fields import format_rfc3339
from schemas.reasons import Reason
from workers.refusals import Refused


@dataclass(frozen=True, slots=True)
class Shipment:
    """
    One seller's locked hold, as far as its delivery matters.

    `delivery_days` is None if its period does not start at delivery. `is_awaited` is false once it is
    delivered, released, cancelled or refunded in full. `postpone_days` is the shop's current term.
    """

    hold_id: UUID
    seller_id: str
    held_at: datetime
    day_seconds: int
    delivery_days: int | None
    postponed_until: datetime | None
    is_awaited: bool
    postpone_days: int

    def _after_default(self, days: int) -> datetime:
        return ends_at(self.held_at, (self.delivery_days or 0) + days, day_seconds=self.day_seconds)

    @property
    def deadline(self) -> datetime:
        return max(self._after_default(0), self.postponed_until or self.held_at)

    @property
    def latest_deadline(self) -> datetime:
        """The limit counts from the default deadline, so that several postponements do not add up."""
        return self._after_default(self.postpone_days)


@dataclass(frozen=True, slots=True)
class Postpone:
    """`covered` are the holds whose deadline will be the date or later; `moved` are those that change."""

    covered: tuple[UUID, ...]
    moved: tuple[UUID, ...]


def decide_postponement(
    shipments: Sequence[Shipment], seller_ids: Sequence[str] | None, deliver_by: datetime
) -> Postpone | Refused:
    """Decide `order.postponed`. A date before a hold's deadline leaves that hold as it is."""
    if not {shipment.seller_id for shipment in shipments}.issuperset(seller_ids or ()):
        return Refused(Reason.UNKNOWN_SELLER, "seller_ids: not a seller of this order")
    if any(shipment.delivery_days is None for shipment in shipments):
        return Refused(Reason.INVALID_DATA, "order_id: the order's period does not start at delivery")
    awaited = [
        shipment
        for shipment in shipments
        if shipment.is_awaited and shipment.seller_id in (seller_ids or [shipment.seller_id])
    ]
    if not awaited:
        return Refused(Reason.ALREADY_RESOLVED, "this part is delivered, released, refunded or cancelled")
    moved = [shipment for shipment in awaited if shipment.deadline < deliver_by]
    for shipment in moved:
        if shipment.latest_deadline < deliver_by:
            return Refused(
                Reason.OVER_LIMIT,
                f"deliver_by: the shop's --postpone-days of {shipment.postpone_days} allow at most"
                f" {format_rfc3339(shipment.latest_deadline)}",
            )
    return Postpone(
        tuple(shipment.hold_id for shipment in awaited), tuple(shipment.hold_id for shipment in moved)
    )
