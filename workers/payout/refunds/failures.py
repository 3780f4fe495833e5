"""Report a refund whose attempt has failed: to its shop, or to the escrow worker if it is being corrected."""

from uuid import UUID

from accounting.journal.unit_of_work import UnitOfWork
from infra.rabbitmq.topology import ESCROW_RELEASE
from ledger.ids import ShopId
from schemas.outgoing import RefundFailed
from workers.messages import SettleClawbacks
from workers.payout.refunds.correction_store import find_due


def report_failure(
    work: UnitOfWork, refund_key: UUID, event_id: UUID, shop_id: ShopId, failed: RefundFailed
) -> None:
    """Call it once the refund is stored as failed. A correction's booking emits an event of its own."""
    if due := find_due(work.connection, [refund_key]):
        work.command(ESCROW_RELEASE, SettleClawbacks(payment_ids=(due[refund_key],)))
    else:
        work.emit(event_id, shop_id, failed)
