"""
Direct a card order's deductions to the sellers of its disputes.

Each dispute has a row in `losses` under its id, so a booked loss moves, or waits for cover, as for an
assignment. A dispute from before release 0.6 has none, and directs nothing.
"""

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime

from accounting.journal.unit_of_work import UnitOfWork
from infra.messaging.ingress import InboundEvent
from infra.postgres.deployment import find_disputes_direct_since
from infra.rabbitmq.topology import ESCROW_RELEASE
from ledger.ids import SellerId
from schemas.disputes import DisputeOpened
from workers.escrow.card_orders import store
from workers.escrow.card_orders.rebooking import request_case_update
from workers.escrow.card_orders.store import DisputeShare
from workers.escrow.disputes.decisions import ProtectedHold
from workers.escrow.disputes.store import DisputedOrder
from workers.messages import SettleClawbacks
from workers.ordering.replay_store import find_replay_position


def record_opening(
    work: UnitOfWork,
    order: DisputedOrder,
    holds: Sequence[ProtectedHold],
    event: InboundEvent,
    data: DisputeOpened,
) -> None:
    """Record the sellers that an accepted dispute names. The caller has locked the order and its holds."""
    if not order.is_card or _precedes_upgrade(work, event):
        return
    splits = {hold.seller_id: hold.amount_minor for hold in holds}
    seller_ids = map(SellerId, data.seller_ids or ())
    shares = [
        DisputeShare(seller_id=seller_id, kind="open", amount=splits[seller_id]) for seller_id in seller_ids
    ]
    _write(work, order, data.dispute_id, shares)


def _precedes_upgrade(work: UnitOfWork, event: InboundEvent) -> bool:
    """Return whether a replayed dispute was first processed before release 0.6 was finalized."""
    if not event.is_replayed or (since := find_disputes_direct_since(work.connection)) is None:
        return False
    if replay := find_replay_position(work.connection):
        return replay.processing_time < since
    signed_at_s = event.message.timestamp if event.message else None
    return signed_at_s is not None and datetime.fromtimestamp(signed_at_s, UTC) < since


def find_named_sellers(work: UnitOfWork, order: DisputedOrder, dispute_id: str) -> list[SellerId] | None:
    """Return the sellers, if any, that an open dispute names; None if `record_opening` left it out."""
    if not order.is_card:
        return None
    loss = store.find_losses(work.connection, order.shop_id, order.order_id).get(dispute_id)
    if loss is None or loss.dispute_shares is None:
        return None
    return [share["seller_id"] for share in loss.dispute_shares]


def record_resolution(
    work: UnitOfWork,
    order: DisputedOrder,
    dispute_id: str,
    seller_ids: Sequence[SellerId] | None,
    excess_minor: Mapping[SellerId, int],
    *,
    fees_minor: Mapping[SellerId, int],
) -> None:
    """Record a dispute's end. `excess_minor` has each seller of the resolution, and none if it is won."""
    if seller_ids is None:
        if order.has_cases:
            # The end of a case's freeze may decide that all sellers share its loss.
            request_case_update(work, order.payment_id)
        return
    shares = [
        DisputeShare(seller_id=seller_id, kind="lost", amount=lost_minor)
        for seller_id, lost_minor in excess_minor.items()
    ]
    for share in (share for share in shares if share["seller_id"] in fees_minor):
        share["fee"] = fees_minor[share["seller_id"]]
    if not shares:
        # A rejected complaint takes no line. The audit still hashes its sellers.
        shares = [
            DisputeShare(seller_id=seller_id, kind="won", amount=0, until=0) for seller_id in seller_ids
        ]
    _write(work, order, dispute_id, shares)


def _write(work: UnitOfWork, order: DisputedOrder, dispute_id: str, shares: Sequence[DisputeShare]) -> None:
    """Store a dispute's shares. Unless a loss is booked that they may move, they are in force at once."""
    key = order.shop_id, order.order_id
    if not (shares and (order.has_card_difference or order.is_reduced_card)):
        store.write_loss(
            work.connection, *key, dispute_id, dispute_shares=shares, booked_dispute_shares=shares
        )
        return
    store.write_loss(work.connection, *key, dispute_id, dispute_shares=shares)
    store.mark_waiting(work.connection, *key, now=work.now)
    # Moving it locks the platform balance before the sellers', so it needs a transaction of its own.
    work.command(ESCROW_RELEASE, SettleClawbacks(payment_ids=(order.payment_id,)))
