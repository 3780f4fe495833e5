"""Report holds that stay held for lack of a delivery: at their deadline, and when their dispute ends."""

from collections.abc import Collection
from uuid import UUID

from sqlalchemy import Connection

from accounting.journal.unit_of_work import UnitOfWork
from ledger.ids import delivery_overdue_id
from schemas.outgoing import DeliveryOverdue
from workers.escrow.holds import missing_delivery_store as store
from workers.escrow.holds.store import mark_missed_deadlines
from workers.ordering.replay_store import find_replay_position


def report_overdue_deliveries(work: UnitOfWork, *, rows: int) -> None:
    """Emit `delivery.overdue` once for each deadline, among the next `rows` undelivered holds."""
    # A replay may still bring the delivery.
    if find_replay_position(work.connection) is not None:
        return
    found = store.find_overdue(work.connection, now=work.certain_now, rows=rows)
    if not found:
        return
    marked = mark_missed_deadlines(work.connection, found, now=work.certain_now)
    for hold in store.read_overdue(work.connection, marked):
        overdue = DeliveryOverdue(
            hold_id=str(hold.hold_id),
            order_id=hold.order_id,
            seller_id=hold.seller_id,
            amount=hold.left_minor,
            currency=hold.currency,
            deliver_by=hold.missed_deadline,
        )
        work.emit(delivery_overdue_id(hold.hold_id, hold.missed_deadline), hold.shop_id, overdue)


def warn_of_missing_delivery(connection: Connection, hold_ids: Collection[UUID]) -> str | None:
    """Return a warning if any of these holds still needs a delivery, which a resolution does not replace."""
    sellers = ", ".join(store.find_undelivered_sellers(connection, hold_ids))
    return f"the money of {sellers} stays held until its delivery is reported" if sellers else None
