"""Ask the shop, and operators, whose loss it is while a part of a cart's loss names no seller."""

from collections.abc import Collection, Mapping
from uuid import UUID

from accounting.cards.orders import CardOrder
from accounting.journal.unit_of_work import UnitOfWork
from ledger.cards.division import Division
from ledger.cards.own_refunds import split_cases
from ledger.event_ids import loss_unassigned_id
from schemas.outgoing import LossUnassigned
from workers.escrow.card_orders import unnamed_loss_store as store
from workers.escrow.card_orders.unnamed_loss_store import UnnamedLoss


def update_unnamed_losses(
    work: UnitOfWork, orders: Collection[CardOrder], divisions: Mapping[UUID, Division]
) -> None:
    """
    Store what names nobody of each locked order's loss, and emit `loss.unassigned` if the wait has changed.

    A decision that all share it covers no more than is left of it, so a further loss waits again.
    """
    stored = store.find_losses(work.connection, divisions)
    changed = []
    for order in orders:
        division = divisions[order.payment_id]
        known = stored.get(order.payment_id)
        if not (known or division.unnamed_minor):
            continue
        reported = known.reported_minor if known else []
        if division.undivided_minor != (reported[-1] if reported else 0):
            _emit_unassigned(work, order, division.undivided_minor, number=len(reported))
            reported = [*reported, division.undivided_minor]
        loss = UnnamedLoss(
            payment_id=order.payment_id,
            amount_minor=division.unnamed_minor,
            dismissed_minor=division.unnamed_minor - division.undivided_minor,
            case_id=_find_case_id(order),
            reported_minor=reported,
        )
        if loss != known:
            changed.append(loss)
    store.write_losses(work.connection, changed, now=work.now)


def _emit_unassigned(work: UnitOfWork, order: CardOrder, amount_minor: int, *, number: int) -> None:
    unassigned = LossUnassigned(order_id=order.order_id, amount=amount_minor, currency=order.currency)
    work.emit(loss_unassigned_id(order.payment_id, number, amount_minor), order.shop_id, unassigned)


def _find_case_id(order: CardOrder) -> str | None:
    """Return a case that lacks sellers, if there is one."""
    case_ids = (parts.case.case_id for parts in split_cases(order.totals) if parts.unnamed_minor)
    return next((case_id for case_id in case_ids if case_id not in order.totals.shared_case_ids), None)
