"""
Release card orders that wait only for their provider's fee, and pay that fee from their own commission.

An order of 50.00 has a commission of 5.00 and a fee of 1.00. The provider's 49.00 pay the seller 45.00 and
the shop 4.00, whatever its platform balance was. The release decides as if the order were funded, so every
other release condition applies.
"""

from collections import Counter
from collections.abc import Collection, Sequence
from uuid import UUID

from msgspec import structs

from accounting.journal.unit_of_work import UnitOfWork
from workers.business_keys import ShopCurrency
from workers.escrow.holds import store
from workers.escrow.holds.provider_fee_store import AwaitingFee
from workers.escrow.holds.release_conditions import Hold, Release
from workers.payment.settlements.booking import FundingByCommission


def group_by_balance(holds: Sequence[AwaitingFee]) -> list[list[AwaitingFee]]:
    """Group holds by shop and currency. Each group has its own locks, and so its own transaction."""
    groups: dict[ShopCurrency, list[AwaitingFee]] = {}
    for hold in holds:
        groups.setdefault((hold.shop_id, hold.currency), []).append(hold)
    return list(groups.values())


class FeesFromCommission:
    """The funding steps of one release transaction. Create it first: it locks the orders."""

    def __init__(self, work: UnitOfWork, holds: Sequence[AwaitingFee]) -> None:
        self._work = work
        self._holds = {hold.hold_id: hold for hold in holds}
        self._unfunded: set[UUID] = set()
        payment_ids = sorted({hold.payment_id for hold in holds})
        self._funding = FundingByCommission(work, holds[0].shop_id, holds[0].currency, payment_ids)

    def assume_funded(self, locked: Sequence[Hold]) -> list[Hold]:
        """Return the holds as they would be had their orders been funded when the provider paid."""
        self._unfunded = {hold.hold_id for hold in locked if not hold.funded}
        funded = []
        for hold in locked:
            paid_at = self._holds[hold.hold_id].paid_at
            allowed_at = max(paid_at, hold.allowed_at or paid_at)
            funded.append(structs.replace(hold, funded=True, allowed_at=allowed_at))
        return funded

    def keep_covered(self, releases: Sequence[Release]) -> list[Release]:
        """Return the releases whose orders can be funded, and record that the others are blocked."""
        kept = self._keep(releases, self._funding.find_covered(self._commissions(releases)))
        blocked = {release.hold.hold_id for release in releases} - {release.hold.hold_id for release in kept}
        store.mark_blocked(self._work.connection, sorted(blocked))
        return kept

    def fund(self, releases: Sequence[Release]) -> list[Release]:
        """Fund the orders whose fees these releases cover; return the releases that must now be booked."""
        return self._keep(releases, self._funding.book(self._commissions(releases)))

    def _commissions(self, releases: Sequence[Release]) -> Counter[UUID]:
        commissions = Counter[UUID]()
        for release in releases:
            if release.hold.hold_id in self._unfunded:
                commissions[self._holds[release.hold.hold_id].payment_id] += release.fee_minor
        return commissions

    def _keep(self, releases: Sequence[Release], payment_ids: Collection[UUID]) -> list[Release]:
        return [
            release
            for release in releases
            if release.hold.hold_id not in self._unfunded
            or self._holds[release.hold.hold_id].payment_id in payment_ids
        ]
