"""Create links to the seller page, and admit the page's requests only for sellers who have one."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any
from uuid import UUID

from accounting.journal.unit_of_work import UnitOfWork
from infra.messaging.inbox import find_seen
from infra.messaging.ingress import InboundEvent
from infra.rabbitmq.topology import PAYOUT_SELLER
from ledger.ids import SellerId, key_id
from schemas.event_data import EventData
from schemas.outgoing import SellerLinkCreated
from schemas.seller_link_requested import SellerLinkRequested
from workers.ordering.decisions import link_subject
from workers.ordering.handlers import Deferral, EventDeferrer, find_earliest_arrivals, leave_out
from workers.ordering.store import find_arrived_after
from workers.payout.identity.destinations.store import find_active_shops
from workers.payout.identity.links import store
from workers.payout.identity.links.decisions import LINK_ID_IN_USE, NO_LINK, decide_expiry, find_refusal
from workers.runtime.intake import Rejection, deduplicate_events, refuse


def create_links(
    work: UnitOfWork,
    events: Sequence[InboundEvent],
    *,
    answer_id: Callable[[InboundEvent], UUID],
    rejection: Rejection,
) -> None:
    """Book and answer the `seller.link_requested` events among these new, valid ones."""
    requests = [(event, event.data) for event in events if isinstance(event.data, SellerLinkRequested)]
    if not requests:
        return
    shops = {event.sender_id for event, _ in requests}
    active = find_active_shops(work.connection, shops)
    with_page = store.find_shops_with_page(work.connection, shops)
    wanted: list[tuple[InboundEvent, store.Link]] = []
    for event, request in requests:
        refused = find_refusal(
            is_shop_active=event.sender_id in active, has_page=event.sender_id in with_page
        )
        if refused is None:
            wanted.append((event, _new_link(work, event, request)))
        else:
            refuse(work, event, answer_id(event), refused.reason, refused.detail, rejection=rejection)
    stored = store.insert_links(work.connection, [link for _, link in wanted]) if wanted else {}
    for event, link in wanted:
        known = stored[link.link_id]
        if _content(known) == _content(link):
            answer = SellerLinkCreated(
                link_id=link.link_id,
                seller_id=link.seller_id,
                event_id=link.event_id,
                expires_at=known.expires_at,
            )
            work.emit(answer_id(event), event.shop_id, answer)
        else:
            refused = LINK_ID_IN_USE
            refuse(work, event, answer_id(event), refused.reason, refused.detail, rejection=rejection)


def _new_link(work: UnitOfWork, event: InboundEvent, request: SellerLinkRequested) -> store.Link:
    message = event.message
    signed_at_s = message.timestamp if message and event.is_replayed else None
    return store.Link(
        link_id=request.link_id,
        shop_id=event.shop_id,
        seller_id=SellerId(request.seller_id),
        event_id=event.envelope.id,
        key_id=UUID(message.key_id) if message else None,
        return_url=request.return_url,
        locale=request.locale,
        created_at=work.now,
        expires_at=decide_expiry(now=work.now, replayed_signed_at_s=signed_at_s),
    )


def _content(link: store.Link) -> tuple[str | None, ...]:
    return link.shop_id, link.seller_id, link.return_url, link.locale


def require_links(
    work: UnitOfWork, events: Sequence[InboundEvent], *, rejection: Rejection
) -> tuple[list[InboundEvent], list[Deferral]]:
    """
    Reject the seller page's requests for sellers without a live link; return the other events, and deferrals.

    Call this before `deduplicate_events`, with each event key at most once. A request is deferred while an
    earlier event may still create its link. A rejected one leaves only its inbox row: it counts as no
    password attempt, and uses up no withdrawal id.
    """
    asking = [
        event
        for event in events
        if event.is_agent and isinstance(event.data, EventData) and event.data.needs_link
    ]
    if not asking:
        return list(events), []
    subjects = {event.key: link_subject(event.sender_id, _seller_of(event)) for event in asking}
    deferrer = EventDeferrer(work, subjects, awaits=PAYOUT_SELLER)
    linked = store.find_linked(work.connection, _find_arrivals(work, asking))
    # A duplicate gets its first answer again, whatever has become of the link.
    seen = find_seen(work.connection, subjects.keys())
    unlinked = [
        event
        for event, has_link in zip(asking, linked, strict=True)
        if not has_link and event.key not in seen
    ]
    deferrals = deferrer.defer(unlinked)
    if rejected := leave_out(unlinked, deferrals):
        for event in deduplicate_events(
            work, rejected, answer_ids=partial(map, _no_link_id), rejection=rejection
        ):
            refuse(work, event, _no_link_id(event), NO_LINK.reason, NO_LINK.detail, rejection=rejection)
    done = {event.key for event in unlinked}
    return [event for event in events if event.key not in done], deferrals


def _find_arrivals(work: UnitOfWork, events: Sequence[InboundEvent]) -> list[store.Arrival]:
    # Not for replayed events: the time that a replay has reached comes from senders' timestamps.
    live = find_earliest_arrivals(work, [event for event in events if not event.is_replayed])
    replayed = {event.key for event in events if event.is_replayed}
    earliest = live | (find_arrived_after(work.connection, replayed) if replayed else {})
    return [
        store.Arrival(
            event.sender_id, _seller_of(event), earliest.get(event.key, work.now), event.is_replayed
        )
        for event in events
    ]


def _seller_of(event: InboundEvent) -> str:
    data: Any = event.data
    return str(data.seller_id)


def _no_link_id(event: InboundEvent) -> UUID:
    return key_id("no_link", event.envelope.source, event.envelope.id)
