"""
Every condition for releasing a hold, as pure rules.

A hold is released when all of these are true:

1. It is `held`: not frozen by a dispute, refunded in full, cancelled or already released.
2. Its protection period is over by both the database's clock and the worker's (`infra.postgres.clock`). A
   period that starts at funding counts from the order's last funding. One that starts at delivery needs that
   delivery, unless the shop has `--release-undelivered`; for a transfer, a later funding starts it again.
   So can a decision (`periods.renew_periods`).
3. Every event that could reduce it, and that reached the broker before the last of the other conditions was
   met, has been processed. No replay of lost events is still behind its release time. `handlers` does the
   waiting for events, before and after it calls `decide_release`. A notice that preceded its order counts
   as processed only once the order has it.
4. The bank has credited the order, or the hold's funding policy is `announced`. A card order may be funded
   in the same transaction (`provider_fees`).
5. The order is not charged back, and no unresolved bank debit may concern it.
6. Without a credit, the shop stays within its exposure limit (`exposure_store`).
7. No outage or pause delays it: its shop could object, and has had time to retry (`escrow.interruptions`).
   Nor does a proposal to refund it, which operators have had time to repeat (`interruptions.proposal_store`).
8. If relays check the HTTP API, they have decided whether it was down when the hold came due. That takes a
   second, or ten if it is down (`interruptions.api_decisions`).

`release_conditions_store` states 1, the need for a delivery, and 4 to 7 in SQL; a test holds the two equal.
"""

from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final
from uuid import UUID

from msgspec import Struct

from ledger.commission import Commission
from ledger.ids import OrderId, SellerId, ShopId
from ledger.release_conditions import is_backed
from ledger.states import HoldState
from workers.escrow.holds.decisions import Funding

# The time between two checks of the API.
_API_CHECK_PAUSE: Final = timedelta(seconds=1)


class Hold(Struct, frozen=True, gc=False):
    """
    A locked hold. `remaining_minor` is the amount neither refunded nor charged back.

    `awaits_debit` is true while an unresolved bank debit may concern the hold's order. `allowed_at` is the
    later of its last resolution and its order's credit. `was_blocked` is true if the last attempt to
    release it found condition 4, 5 or 6 unmet. `delayed_until` is the end of the wait after an
    interruption in which it came due, or for a proposal to refund it. `is_paused` is true during a pause.
    """

    hold_id: UUID
    shop_id: ShopId
    order_id: OrderId
    seller_id: SellerId
    currency: str
    state: HoldState
    remaining_minor: int
    commission: Commission
    release_at: datetime
    funding: Funding
    funded: bool
    charged_back: bool = False
    awaits_debit: bool = False
    taken_back_minor: int = 0
    allowed_at: datetime | None = None
    was_blocked: bool = False
    must_start_period: bool = False
    delayed_until: datetime | None = None
    is_paused: bool = False
    awaits_notice: bool = False
    awaits_delivery: bool = False

    @property
    def due_at(self) -> datetime:
        return self.delayed_until or self.release_at


class Release(Struct, frozen=True, gc=False):
    hold: Hold
    fee_minor: int

    @property
    def seller_minor(self) -> int:
        return self.hold.remaining_minor - self.fee_minor


@dataclass(frozen=True, slots=True)
class Wait:
    """The timer fired early: reschedule it for `until`."""

    hold_id: UUID
    until: datetime


@dataclass(frozen=True, slots=True)
class StartPeriod:
    """The period starts at funding, and the order became funded after `release_at` was set."""

    hold_id: UUID


@dataclass(frozen=True, slots=True)
class AwaitCredit:
    """Due, but the payment is unconfirmed or charged back. Its credit triggers the release again."""

    hold_id: UUID


@dataclass(frozen=True, slots=True)
class AwaitExposureLimit:
    """Due without a credit, but the shop has reached its exposure limit."""

    hold_id: UUID


@dataclass(frozen=True, slots=True)
class AwaitClock:
    """Due by the database's clock only. One clock is wrong, and a hold must never be released early."""

    hold_id: UUID


@dataclass(frozen=True, slots=True)
class NoAction:
    """No longer held; or paused or undelivered, and `releases resume` or the delivery sets a timer."""

    hold_id: UUID


ReleaseDecision = Release | Wait | StartPeriod | AwaitClock | AwaitCredit | AwaitExposureLimit | NoAction


def decide_release(  # noqa: PLR0911 - one return for each condition
    hold: Hold,
    *,
    now: datetime,
    confirmed_until: datetime,
    due_until: datetime | None = None,
    restored_to: datetime | None = None,
    again_at: datetime | None = None,
    within_limit: bool = True,
    api_decided_until: datetime | None = None,
) -> ReleaseDecision:
    """
    Decide what to do when a hold's timer fires. Never release early; a duplicate timer does nothing.

    While events lost in a restore are replayed, only holds due by `due_until` are released. Otherwise a
    dispute that was opened in time could be replayed too late. Other holds are retried at `again_at`.

    Args:
        hold: the hold's current state.
        now: the database's time, which is authoritative.
        confirmed_until: the latest time that a second clock confirms, within a tolerance.
        due_until: how far the replay has progressed; None if there is no replay.
        restored_to: the replay's restore point. A hold counts as due from a credit or resolution before it.
        again_at: when to retry a hold that the replay or a notice delays.
        within_limit: whether a release without a credit stays within the shop's exposure limit.
        api_decided_until: how far the checks of the API have decided; None if no relay checks it.
    """
    if hold.must_start_period:
        return StartPeriod(hold.hold_id)
    if hold.state is not HoldState.HELD or (hold.is_paused and hold.due_at <= now):
        return NoAction(hold.hold_id)
    if now < hold.due_at:
        return Wait(hold.hold_id, until=hold.due_at)
    if hold.awaits_delivery:
        return NoAction(hold.hold_id)
    if hold.awaits_notice or (due_until is not None and _due_in_replay(hold, restored_to) > due_until):
        return Wait(hold.hold_id, until=again_at or now)
    missing = _find_missing(hold, within_limit=within_limit)
    if missing is not None:
        return missing
    if confirmed_until < hold.due_at:
        return AwaitClock(hold.hold_id)
    if api_decided_until is not None and api_decided_until <= hold.due_at:
        return Wait(hold.hold_id, until=now + _API_CHECK_PAUSE)
    return Release(hold, hold.commission.on(hold.remaining_minor))


def last_allowed_at(hold: Hold, *, now: datetime) -> datetime:
    """Return an upper bound for when the last condition of a releasable hold was met."""
    return now if hold.was_blocked else max(hold.due_at, hold.allowed_at or hold.due_at)


def _due_in_replay(hold: Hold, restored_to: datetime | None) -> datetime:
    """Ignore a credit or resolution that was booked after the restore: its first time is unknown."""
    if hold.allowed_at is None or restored_to is None or hold.allowed_at > restored_to:
        return hold.due_at
    return max(hold.due_at, hold.allowed_at)


def _find_missing(hold: Hold, *, within_limit: bool) -> AwaitCredit | AwaitExposureLimit | None:
    """Return the reason to wait if a due hold lacks its credit or exceeds the exposure limit."""
    if not is_backed(
        announced=hold.funding is Funding.ANNOUNCED,
        funded=hold.funded,
        charged_back=hold.charged_back,
        awaits_debit=hold.awaits_debit,
    ):
        return AwaitCredit(hold.hold_id)
    return None if hold.funded or within_limit else AwaitExposureLimit(hold.hold_id)
