"""Receive sellers' requests other than withdrawals; answer them, or queue a password check."""

from collections.abc import Callable, Sequence
from functools import partial
from uuid import UUID

from accounting.journal.unit_of_work import Transactions, UnitOfWork
from infra.crypto.encryption import Vault
from infra.crypto.sealed import Opener
from infra.messaging.ingress import InboundEvent
from infra.messaging.queue_progress import NEVER
from infra.rabbitmq.topology import PAYOUT_SELLER
from ledger.ids import SellerId, key_id
from ledger.states import AttemptState, Purpose
from schemas.outgoing import SellerAccepted, SellerRejected
from schemas.outgoing_data import OutgoingData
from schemas.reasons import Reason
from schemas.seller_destination_removed import SellerDestinationRemoved
from schemas.seller_enrolled import SellerEnrolled
from schemas.seller_link_requested import SellerLinkRequested
from schemas.seller_passkey_set import SellerPasskeySet
from schemas.seller_password_changed import SellerPasswordChanged
from schemas.seller_reset_requested import SellerResetRequested
from schemas.seller_schedules import SellerScheduleCancelled, SellerScheduleSet
from schemas.seller_verification_changed import SellerVerificationChanged
from workers.ordering.handlers import Deferral, find_earliest_arrivals
from workers.payout.identity.destinations import store
from workers.payout.identity.links.handlers import create_links, require_links
from workers.payout.identity.passwords import repeats
from workers.payout.identity.passwords import store as password_store
from workers.payout.identity.passwords.decisions import decide_request
from workers.payout.identity.passwords.replayed import admit_held, first_signed_at
from workers.payout.identity.passwords.requests import await_password, find_locked
from workers.payout.identity.passwords.reset_requests import book_reset_requests
from workers.payout.identity.passwords.sealed_requests import GuardedRequest, check_sealed
from workers.payout.identity.verification.handlers import book_verdicts
from workers.payout.schedules import requests as schedules
from workers.payout.schedules.decisions import ScheduleKey
from workers.refusals import Refused
from workers.runtime.actors import batch_actor
from workers.runtime.intake import deduplicate_events
from workers.runtime.rounds import in_rounds

_SellerEvent = GuardedRequest | SellerLinkRequested | SellerScheduleCancelled | SellerResetRequested
_PURPOSES = {
    SellerEnrolled.TYPE: Purpose.ENROLMENT,
    SellerPasswordChanged.TYPE: Purpose.PASSWORD_CHANGE,
    SellerDestinationRemoved.TYPE: Purpose.DESTINATION_REMOVAL,
    SellerScheduleSet.TYPE: Purpose.SCHEDULE,
    SellerPasskeySet.TYPE: Purpose.PASSKEY,
}


@batch_actor(queue=PAYOUT_SELLER, message=InboundEvent, name="seller_changed")
def receive_seller_events(
    transactions: Transactions, events: Sequence[InboundEvent], *, opener: Callable[[], Opener], vault: Vault
) -> list[Deferral]:
    """Book sellers' requests other than withdrawals, link requests and verdicts; return deferred ones."""
    deferrals: list[Deferral] = []
    if verdicts := [event for event in events if event.envelope.type == SellerVerificationChanged.TYPE]:
        with transactions.begin("receive_verdicts") as work:
            book_verdicts(work, verdicts, opener=opener, vault=vault)
    events = [event for event in events if event.envelope.type != SellerVerificationChanged.TYPE]
    with transactions.begin("receive_seller_events") as work:
        for round_ in in_rounds(events, lambda event: (event.key,)):
            admitted, deferred = require_links(work, round_, rejection=_seller_rejection)
            fresh = deduplicate_events(
                work,
                admitted,
                answer_ids=partial(map, _seller_answer),
                rejection=_seller_rejection,
                answers_later=lambda duplicate: repeats.receive(work, duplicate, _seller_answer(duplicate)),
            )
            create_links(work, fresh, answer_id=_seller_answer, rejection=_seller_rejection)
            book_reset_requests(work, fresh, answer_id=_seller_answer, rejection=_seller_rejection)
            _book_cancellations(work, fresh)
            _book_seller_requests(
                work, [event for event in fresh if isinstance(event.data, GuardedRequest)], opener
            )
            deferrals += deferred
        admit_held(work, events, opener)
    return deferrals


def _book_cancellations(work: UnitOfWork, events: Sequence[InboundEvent]) -> None:
    """Cancel schedules, even for a suspended shop or a locked seller: that only stops money."""
    cancellations = [
        (event, ScheduleKey(event.shop_id, SellerId(event.data.seller_id), event.data.schedule_id))
        for event in events
        if isinstance(event.data, SellerScheduleCancelled)
    ]
    if not cancellations:
        return
    known = schedules.cancel_schedules(work, [key for _, key in cancellations])
    unknown = schedules.NOTHING_TO_CANCEL
    for event, key in cancellations:
        work.emit(
            _seller_answer(event),
            event.shop_id,
            SellerAccepted(
                seller_id=key.seller_id,
                event_id=event.envelope.id,
                change="schedule_cancelled",
                schedule_id=key.schedule_id,
            )
            if key in known
            else _seller_rejection(event, unknown.reason, unknown.detail),
        )


def _seller_request(event: InboundEvent) -> GuardedRequest:
    if not isinstance(event.data, GuardedRequest):
        raise TypeError(f"{event.envelope.type} is not a seller request")
    return event.data


def _seller_answer(event: InboundEvent) -> UUID:
    return key_id("seller_answer", event.envelope.source, event.envelope.id)


def _seller_rejection(event: InboundEvent, reason: Reason, detail: str) -> OutgoingData:
    data = event.data
    seller_id = data.seller_id if isinstance(data, _SellerEvent) else event.subject_id
    return SellerRejected(seller_id=seller_id, event_id=event.envelope.id, reason=reason, detail=detail)


def _book_seller_requests(
    work: UnitOfWork, events: Sequence[InboundEvent], opener: Callable[[], Opener]
) -> None:
    if not events:
        return
    shops = store.find_active_shops(work.connection, (event.sender_id for event in events))
    sellers = password_store.find_sellers(
        work.connection, ((event.shop_id, SellerId(_seller_request(event).seller_id)) for event in events)
    )
    locked = find_locked(work, sellers)
    arrivals = find_earliest_arrivals(work, events)
    attempts: list[password_store.NewAttempt] = []
    for event in events:
        request = _seller_request(event)
        seller = sellers.get((event.shop_id, SellerId(request.seller_id)))
        decision = decide_request(
            shop_active=event.sender_id in shops,
            seller_known=isinstance(request, SellerEnrolled) or seller is not None,
            # Checked with the password: the enrolment that adds it may still be waiting for its own check.
            destination_known=True,
            locked=(event.shop_id, SellerId(request.seller_id)) in locked,
            erased=seller is not None and seller.is_barred(_PURPOSES[request.TYPE], work.now),
            sealed_problem=check_sealed(opener, request, shop_id=event.shop_id, event_id=event.envelope.id),
        )
        is_schedule = isinstance(request, SellerScheduleSet)
        if is_schedule and not isinstance(decision, Refused):
            decision = schedules.refuse_unless_offered(work, event.shop_id) or decision
        if isinstance(decision, Refused):
            work.emit(
                _seller_answer(event),
                event.shop_id,
                _seller_rejection(event, decision.reason, decision.detail),
            )
            continue
        attempts.append(
            password_store.NewAttempt(
                attempt_id=repeats.first_attempt_id(_seller_answer(event)),
                shop_id=event.shop_id,
                seller_id=SellerId(request.seller_id),
                purpose=_PURPOSES[request.TYPE],
                event_id=event.envelope.id,
                answer_id=_seller_answer(event),
                payout_id=None,
                destination_id=getattr(request, "destination_id", None),
                sealed=request.sealed,
                state=AttemptState.WAITING.value,
                requested_at=work.now,
                is_replayed=event.is_replayed,
                signed_on=schedules.signing_day(work, event) if is_schedule else None,
                sealed_id=repeats.sealed_id(event),
                arrived_after=None if arrivals[event.key] == NEVER else arrivals[event.key],
                first_signed_at=first_signed_at(event),
                passkey_signature=request.passkey_signature,
            )
        )
    await_password(work, attempts)
