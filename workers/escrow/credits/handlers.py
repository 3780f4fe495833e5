"""
Handle `credit.requested`. Only an accepted request uses up its `credit_id`.

A shop therefore retries under the same id, and a replay that accepts the first request cannot pay twice.
"""

from collections.abc import Sequence
from datetime import UTC, date
from uuid import UUID

from sqlalchemy import Connection

from accounting.journal.unit_of_work import UnitOfWork
from infra.messaging.inbox import change_answers
from infra.messaging.ingress import InboundEvent
from infra.rabbitmq.topology import ESCROW_DISPUTE
from ledger.ids import SellerId, key_id
from schemas.credit_requested import CreditRequested
from schemas.handling import Asset
from schemas.inbound import queues_that_reduce
from schemas.outgoing import CreditRejected
from schemas.reasons import Reason
from workers.escrow.credits import store
from workers.escrow.credits.booking import CreditBooking, accepted_id
from workers.escrow.credits.store import SellerCredit
from workers.ordering.decisions import seller_subject
from workers.ordering.handlers import Deferral, EventDeferrer, leave_out
from workers.ordering.replay_store import find_replay_position
from workers.ordering.store import EventKey, find_charged_back_sellers
from workers.refusals import Refused
from workers.runtime.intake import Known, deduplicate_events, first_difference, refuse_conflicts

_BEFORE_CREDITS = [queue for queue in queues_that_reduce(Asset.BALANCE) if queue != ESCROW_DISPUTE]
_SUSPENDED = Refused(Reason.SHOP_SUSPENDED, "the shop is suspended")


def receive_credits(work: UnitOfWork, events: Sequence[InboundEvent]) -> list[Deferral]:
    """Book or reject credit requests, and return those that must wait. No event may occur twice."""
    deferred: list[Deferral] = []
    for queue in _BEFORE_CREDITS:
        deferred += _await_chargebacks(work, leave_out(events, deferred), queue)
    fresh = deduplicate_events(
        work,
        leave_out(events, deferred),
        answer_ids=lambda valid: [accepted_id(event.shop_id, _credit(event).credit_id) for event in valid],
        rejection=_rejection,
        find_known=_find_known,
    )
    if fresh:
        _book(work, fresh)
    return deferred


def _await_chargebacks(work: UnitOfWork, events: Sequence[InboundEvent], queue: str) -> list[Deferral]:
    """Defer requests until earlier events of `queue`, which may lower the platform balance, are booked."""
    # A replay has already awaited all that arrived before a replayed event.
    sellers = {
        event.key: (event.shop_id, SellerId(event.data.seller_id))
        for event in events
        if isinstance(event.data, CreditRequested) and event.sender_active and not event.is_replayed
    }
    if not sellers:
        return []
    subjects = {key: seller_subject(*seller) for key, seller in sellers.items()}
    # During a replay, the balance still includes what lost requests have spent.
    deferrer = EventDeferrer(work, subjects, awaits=queue)
    charged_back = find_charged_back_sellers(work.connection, now=work.now)
    asking = [event for event in events if event.key in sellers]
    return deferrer.defer(
        [event for event in asking if sellers[event.key] not in charged_back],
        unfinished=[event for event in asking if sellers[event.key] in charged_back],
    )


def _book(work: UnitOfWork, events: Sequence[InboundEvent]) -> None:
    replay = find_replay_position(work.connection) if any(event.is_replayed for event in events) else None
    # A replayed request counts against the limit of the day on which it first arrived.
    times = [
        min(replay.processing_time, work.now) if replay and event.is_replayed else work.now
        for event in events
    ]
    credits_ = [_credit(event, at.astimezone(UTC).date()) for event, at in zip(events, times, strict=True)]
    booking = CreditBooking(work, credits_)
    conflicts: list[InboundEvent] = []
    rejected: dict[EventKey, UUID | None] = {}
    for event, credit in zip(events, credits_, strict=True):
        known = store.find_credit(work.connection, credit.shop_id, credit.credit_id)
        if known is not None and known.content != credit.content:
            conflicts.append(event)
        elif known is not None:
            answer_id = accepted_id(credit.shop_id, credit.credit_id)
            work.answer_again([answer_id], shop_id=event.shop_id, event_id=event.envelope.id)
        elif refused := booking.book(credit) if event.sender_active else _SUSPENDED:
            answer_id = key_id("credit_rejected", event.envelope.source, event.envelope.id)
            rejected[event.key] = answer_id
            work.emit(answer_id, event.shop_id, _rejection(event, refused.reason, refused.detail))
    change_answers(work.connection, rejected)
    refuse_conflicts(work, conflicts, _rejection, _find_known)


def _credit(event: InboundEvent, day: date | None = None) -> SellerCredit:
    data = event.data_as(CreditRequested)
    return SellerCredit(
        shop_id=event.shop_id,
        credit_id=data.credit_id,
        seller_id=SellerId(data.seller_id),
        amount_minor=data.amount,
        currency=data.currency,
        reason=data.reason,
        event_id=event.envelope.id,
        counted_on=day,
    )


def _find_known(connection: Connection, event: InboundEvent) -> Known | None:
    credit = _credit(event)
    known = store.find_credit(connection, credit.shop_id, credit.credit_id)
    if known is None:
        return None
    return Known(known.event_id or "", first_difference(known.content, credit.content) or "reason")


def _rejection(event: InboundEvent, reason: Reason, detail: str) -> CreditRejected:
    credit_id = event.data.credit_id if isinstance(event.data, CreditRequested) else event.subject_id
    return CreditRejected(credit_id=credit_id, event_id=event.envelope.id, reason=reason, detail=detail)
