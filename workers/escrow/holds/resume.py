"""Set release timers, and resume the holds and refunds that waited for the bank's confirmation."""

from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from typing import Final
from uuid import UUID

from accounting.journal.unit_of_work import UnitOfWork, milliseconds_until
from infra.rabbitmq.delay_lanes import MAX_DELAY_MS
from infra.rabbitmq.topology import ESCROW_RELEASE, PAYOUT_BANK
from ledger.ids import ShopId
from workers.escrow.holds import store
from workers.messages import ReleaseHold, SubmitRefund

# A timer that fires while this transaction commits may still find the order waiting, so holds due within this
# window get another release command.
_WAKE_WINDOW: Final = timedelta(seconds=60)


def set_timer(work: UnitOfWork, hold_ids: Sequence[UUID], *, at: datetime) -> None:
    """Set a release timer. One beyond the broker's longest delay fires early, and is then set again."""
    delay_ms = min(milliseconds_until(at, work.now), MAX_DELAY_MS)
    work.command_for_each(ESCROW_RELEASE, hold_ids, lambda ids: ReleaseHold(hold_ids=ids), delay_ms=delay_ms)


def set_timers(work: UnitOfWork, due_at: Mapping[UUID, datetime]) -> None:
    """Set each hold's timer; those that are due at the same moment share one."""
    by_moment: dict[datetime, list[UUID]] = {}
    for hold_id, at in due_at.items():
        by_moment.setdefault(at, []).append(hold_id)
    for at, hold_ids in by_moment.items():
        set_timer(work, hold_ids, at=at)


def wake_paused(work: UnitOfWork, shop_id: ShopId | None, *, at: datetime) -> int:
    """Set timers for the holds whose own fired during a pause of their shop, or of all; return how many."""
    hold_ids = store.find_held(work.connection, shop_id, due_by=min(at, work.now + _WAKE_WINDOW))
    set_timer(work, hold_ids, at=at)
    return len(hold_ids)


def resume_orders(work: UnitOfWork, payment_ids: Sequence[UUID]) -> set[UUID]:
    """
    Enqueue the releases and refunds of these payments that waited only for the bank's credit.

    A hold whose period starts with the credit gets a release command too, which moves its `release_at`.
    Returns the payments with a hold that was released without a credit.
    """
    if not payment_ids:
        return set()
    unbacked = wake_due_holds(work, payment_ids)
    work.command_for_each(
        PAYOUT_BANK,
        store.find_waiting_refunds(work.connection, payment_ids),
        lambda ids: SubmitRefund(refund_keys=ids),
    )
    return unbacked


def wake_due_holds(work: UnitOfWork, payment_ids: Sequence[UUID]) -> set[UUID]:
    """Enqueue these payments' due releases; return the payments that were released without a credit."""
    found = store.find_due_of_payments(work.connection, payment_ids, due_by=work.now + _WAKE_WINDOW)
    due = [hold for hold in found if not hold.is_released]
    soon = [hold for hold in due if hold.release_at > work.now and not hold.must_start_period]
    work.command_for_each(
        ESCROW_RELEASE,
        [hold.hold_id for hold in due if hold.release_at <= work.now or hold.must_start_period],
        lambda ids: ReleaseHold(hold_ids=ids),
    )
    if soon:
        set_timer(work, [hold.hold_id for hold in soon], at=soon[-1].release_at)
    return {hold.payment_id for hold in found if hold.is_released}
