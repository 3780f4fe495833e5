"""Book `seller.reset_requested`: it only notifies the shop and lists the seller for operators."""

from collections.abc import Callable, Sequence
from uuid import UUID

from accounting.journal.unit_of_work import UnitOfWork
from infra.messaging.ingress import InboundEvent
from ledger.ids import SellerId, ShopId
from schemas.outgoing import SellerResetPending
from schemas.seller_reset_requested import SellerResetRequested
from workers.payout.identity.destinations.store import find_active_shops
from workers.payout.identity.passwords import reset_request_store as store
from workers.payout.identity.passwords.decisions import REFUSAL_COVERS, REQUEST_MAX_AGE, refuse_reset_request
from workers.payout.identity.passwords.reset_store import find_undecided
from workers.payout.identity.passwords.store import find_sellers
from workers.runtime.intake import Rejection, refuse


def book_reset_requests(
    work: UnitOfWork,
    events: Sequence[InboundEvent],
    *,
    answer_id: Callable[[InboundEvent], UUID],
    rejection: Rejection,
) -> None:
    """Book and answer the `seller.reset_requested` events among these new, valid ones."""
    requests = [
        (event, (event.shop_id, SellerId(event.data.seller_id)))
        for event in events
        if isinstance(event.data, SellerResetRequested)
    ]
    if not requests:
        return
    connection = work.connection
    shops = sorted({event.shop_id for event, _ in requests})
    store.lock_shops(connection, shops)
    active = find_active_shops(connection, shops)
    sellers = find_sellers(connection, (key for _, key in requests))
    for event, key in requests:
        shop_id, seller_id = key
        refused = refuse_reset_request(
            store.count_recent(connection, shop_id, seller_id, now=work.now),
            shop_active=event.shop_id in active,
            seller_known=key in sellers,
        )
        if refused is not None:
            if key in sellers:
                _keep_refused(work, shop_id, seller_id, event.envelope.id)
            refuse(work, event, answer_id(event), refused.reason, refused.detail, rejection=rejection)
            continue
        store.insert_request(connection, shop_id, seller_id, event.envelope.id, now=work.now)
        answer = SellerResetPending(
            seller_id=seller_id, event_id=event.envelope.id, expires_at=work.now + REQUEST_MAX_AGE
        )
        work.emit(answer_id(event), event.shop_id, answer)


def _keep_refused(work: UnitOfWork, shop_id: ShopId, seller_id: SellerId, event_id: str) -> None:
    """A thief can cause the refusal of the owner's request, so reviewers must still be warned of it."""
    undecided = find_undecided(work.connection, shop_id, seller_id)
    if not any(request.is_refused and request.at > work.now - REFUSAL_COVERS for request in undecided):
        store.insert_refused(work.connection, shop_id, seller_id, event_id, now=work.now)
