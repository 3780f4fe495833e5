"""Which withdrawal requests can be booked now, and what a replayed one sets in motion."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from accounting.journal.unit_of_work import UnitOfWork
from infra.crypto.sealed import Opener
from infra.messaging.ingress import InboundEvent
from infra.rabbitmq.topology import PAYOUT_SELLER
from ledger.ids import SellerId
from schemas.withdrawal_requested import WithdrawalRequested
from workers.business_keys import SellerKey
from workers.ordering.decisions import seller_subject
from workers.ordering.handlers import Deferral, EventDeferrer, leave_out
from workers.ordering.replay_store import is_replay_open
from workers.payout.earlier_events import wake_earlier_withdrawals
from workers.payout.identity.destinations import store as seller_store
from workers.payout.identity.destinations.store import DestinationKey
from workers.payout.identity.links.handlers import require_links
from workers.payout.identity.passwords import store as password_store
from workers.payout.identity.passwords.replayed import admit_held
from workers.runtime.intake import Rejection


@dataclass(frozen=True, slots=True)
class Admission:
    """The requests to book now, and those that wait for earlier events."""

    events: list[InboundEvent]
    deferrals: list[Deferral]
    # Unknown so far, but an open replay may still add them. They are checked with the password.
    unchecked_destinations: set[DestinationKey]


def admit_requests(work: UnitOfWork, events: Sequence[InboundEvent], *, rejection: Rejection) -> Admission:
    """Reject the page's requests without a link, and defer those whose link or account may be on its way."""
    linked, awaiting_links = require_links(work, events, rejection=rejection)
    awaiting_destinations, unchecked = _await_destinations(work, linked)
    deferrals = [*awaiting_links, *awaiting_destinations]
    return Admission(leave_out(linked, deferrals), deferrals, unchecked)


def continue_replay(work: UnitOfWork, events: Sequence[InboundEvent], opener: Callable[[], Opener]) -> None:
    """After a batch is booked, wake the undecided requests that its replayed events repeat or must follow."""
    admit_held(work, events, opener)
    replayed = [
        event for event in events if event.is_replayed and isinstance(event.data, WithdrawalRequested)
    ]
    wake_earlier_withdrawals(work, {seller_key(event) for event in replayed})


def seller_key(event: InboundEvent) -> SellerKey:
    return event.shop_id, SellerId(event.data_as(WithdrawalRequested).seller_id)


def destination_key(event: InboundEvent) -> DestinationKey:
    request = event.data_as(WithdrawalRequested)
    return event.shop_id, SellerId(request.seller_id), request.destination_id


def _await_destinations(
    work: UnitOfWork, events: Sequence[InboundEvent]
) -> tuple[list[Deferral], set[DestinationKey]]:
    """
    Defer withdrawals to an unknown destination while an earlier enrolment may be about to add it.

    During a replay a new one is booked instead, to keep its place among its seller's requests. Also return
    those withdrawals' destinations, which are checked only with the password.
    """
    valid = [event for event in events if isinstance(event.data, WithdrawalRequested) and event.sender_active]
    if not valid:
        return [], set()
    subjects = {
        event.key: seller_subject(event.sender_id, event.data_as(WithdrawalRequested).seller_id)
        for event in valid
    }
    deferrer = EventDeferrer(work, subjects, awaits=PAYOUT_SELLER)
    enrolling = password_store.find_destinations_being_added(work.connection, map(destination_key, valid))
    known = seller_store.find_destinations(work.connection, map(destination_key, valid))
    unknown = [event for event in valid if destination_key(event) not in known]
    unchecked: set[DestinationKey] = set()
    if unknown and is_replay_open(work.connection):
        unchecked = {destination_key(event) for event in unknown if not event.is_replayed}
        unknown = [event for event in unknown if event.is_replayed]
    deferrals = deferrer.defer(
        [event for event in unknown if destination_key(event) not in enrolling],
        unfinished=[event for event in unknown if destination_key(event) in enrolling],
    )
    return deferrals, unchecked
