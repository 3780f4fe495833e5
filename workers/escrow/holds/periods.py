"""Start a hold's protection period again, at its order's funding or by a decision, and tell the shop."""

from collections.abc import Sequence
from uuid import UUID

from accounting.journal.unit_of_work import UnitOfWork
from ledger.ids import period_started_id
from schemas.outgoing import HoldScheduled
from workers.escrow.holds import store
from workers.escrow.holds.resume import set_timers


def start_periods(work: UnitOfWork, hold_ids: Sequence[UUID]) -> None:
    """Count the periods of locked holds from their order's funding."""
    _schedule(work, store.start_periods(work.connection, hold_ids))


def renew_periods(work: UnitOfWork, hold_ids: Sequence[UUID]) -> None:
    """
    Give locked, unreleased holds a full period from now; none is shortened.

    A hold whose period ends later anyway, or starts at a delivery that is still required, stays as it is, and
    gets neither an event nor a timer. The caller has checked `Gate.RELEASE_0_14`, and stores a cause that the
    audit accepts (`_RENEWAL_WAS_REQUESTED` in accounting/audit/invariants/protection.py).
    """
    _schedule(work, store.renew_periods(work.connection, hold_ids))


def _schedule(work: UnitOfWork, periods: Sequence[store.StartedPeriod]) -> None:
    for period in periods:
        event_id = period_started_id(period.hold_id, period.started_at)
        scheduled = HoldScheduled(
            hold_id=str(period.hold_id),
            order_id=period.order_id,
            seller_id=period.seller_id,
            release_at=period.release_at,
            # With the id of the shop's event, a client could take it for that event's answer.
            event_id=str(event_id),
        )
        work.emit(event_id, period.shop_id, scheduled)
    set_timers(work, {period.hold_id: period.release_at for period in periods})
