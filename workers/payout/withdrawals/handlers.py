"""Handle withdrawal requests and resume pending withdrawals, in one transaction per batch."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final, assert_never
from uuid import UUID

from sqlalchemy import Connection

from accounting.journal.unit_of_work import Transactions, UnitOfWork
from infra.crypto.sealed import Opener
from infra.messaging.inbox import change_answers
from infra.messaging.ingress import InboundEvent
from infra.rabbitmq.topology import PAYOUT_BANK, PAYOUT_WITHDRAWAL
from ledger.ids import derive_id
from ledger.states import AttemptState, Purpose
from schemas.outgoing import WithdrawalRejected
from schemas.reasons import Reason
from schemas.withdrawal_requested import WithdrawalRequested
from workers.messages import ResumeWithdrawal
from workers.ordering.handlers import Deferral
from workers.payout.earlier_events import defer_resumptions
from workers.payout.identity.destinations import store as seller_store
from workers.payout.identity.destinations.store import DestinationKey
from workers.payout.identity.passwords import store as password_store
from workers.payout.identity.passwords.decisions import Proceed, decide_request
from workers.payout.identity.passwords.replayed import first_signed_at
from workers.payout.identity.passwords.requests import await_password, find_locked
from workers.payout.identity.passwords.sealed_requests import check_sealed
from workers.payout.ids import other_event_ids, withdrawal_answer_id
from workers.payout.pauses.store import find_frozen
from workers.payout.withdrawals import store
from workers.payout.withdrawals.admission import admit_requests, continue_replay, destination_key, seller_key
from workers.payout.withdrawals.decisions import AwaitReview, Reserve, WaitUntil, decide_resumption
from workers.payout.withdrawals.processing import (
    accept,
    cancel,
    emit_cooling_off,
    find_needed_for_debts,
    new_withdrawal,
    set_timer,
)
from workers.payout.withdrawals.scheduled.handlers import is_run, receive_runs
from workers.refusals import Refused
from workers.runtime.actors import batch_actor
from workers.runtime.intake import Known, deduplicate_events, first_difference, refuse_conflicts
from workers.runtime.rounds import in_rounds

_NEEDED_FOR_DEBT: Final = Refused(
    Reason.INSUFFICIENT_FUNDS, "the seller incurred a debt while the withdrawal was pending"
)


@dataclass(frozen=True, slots=True)
class _Request:
    """A new request: its event, the row that books it, and whether it proceeds to the password check."""

    event: InboundEvent
    row: store.NewWithdrawal
    decision: Refused | Proceed


@batch_actor(queue=PAYOUT_WITHDRAWAL, message=InboundEvent, name="withdrawal_requested")
def receive_withdrawals(
    transactions: Transactions, events: Sequence[InboundEvent], *, opener: Callable[[], Opener]
) -> list[Deferral]:
    """Book `withdrawal.requested` events, which then await their password check; return the deferred ones."""
    runs = [event for event in events if is_run(event)]
    requests = [event for event in events if not is_run(event)]
    with transactions.begin("receive_withdrawals") as work:
        deferrals = receive_runs(work, runs)
        for round_ in in_rounds(requests, _withdrawal_keys):
            deferrals += _receive_round(work, round_, opener)
        continue_replay(work, events, opener)
    return deferrals


def _withdrawal_keys(event: InboundEvent) -> tuple[object, ...]:
    if isinstance(event.data, WithdrawalRequested):
        return event.key, (event.sender_id, event.data.withdrawal_id)
    return (event.key,)


def _withdrawal_answer(event: InboundEvent) -> UUID:
    return withdrawal_answer_id(event.shop_id, event.data_as(WithdrawalRequested).withdrawal_id)


def _withdrawal_rejection(event: InboundEvent, reason: Reason, detail: str) -> WithdrawalRejected:
    request = event.data if isinstance(event.data, WithdrawalRequested) else None
    return WithdrawalRejected(
        withdrawal_id=request.withdrawal_id if request else event.subject_id,
        event_id=event.envelope.id,
        seller_id=request and request.seller_id,
        amount=request and request.amount,
        currency=request and request.currency,
        reason=reason,
        detail=detail,
    )


def _find_known(connection: Connection, event: InboundEvent) -> Known | None:
    request = event.data_as(WithdrawalRequested)
    known = store.find_request(connection, event.shop_id, request.withdrawal_id)
    if known is None:
        return None
    repeated = {name: getattr(request, name) for name in known.content}
    return Known(known.event_id, first_difference(known.content, repeated))


def _receive_round(
    work: UnitOfWork, events: Sequence[InboundEvent], opener: Callable[[], Opener]
) -> list[Deferral]:
    admission = admit_requests(work, events, rejection=_withdrawal_rejection)
    fresh = deduplicate_events(
        work,
        admission.events,
        answer_ids=partial(map, _withdrawal_answer),
        rejection=_withdrawal_rejection,
        preceding_events=other_event_ids,
        find_known=_find_known,
    )
    if fresh:
        requests = _decide_requests(work, fresh, opener, unchecked=admission.unchecked_destinations)
        booked, duplicates = _insert(work, requests)
        _answer_duplicates(work, duplicates)
        _reject_or_await_password(work, booked)
    return admission.deferrals


def _decide_requests(
    work: UnitOfWork,
    events: Sequence[InboundEvent],
    opener: Callable[[], Opener],
    *,
    unchecked: set[DestinationKey],
) -> list[_Request]:
    """Check what needs no password: the shop, the seller, the destination and the sealed field."""
    shops = seller_store.find_active_shops(work.connection, (event.sender_id for event in events))
    sellers = password_store.find_sellers(work.connection, (seller_key(event) for event in events))
    locked = find_locked(work, sellers)
    stored = seller_store.find_destinations(work.connection, (destination_key(event) for event in events))
    destinations = unchecked | {key for key, destination in stored.items() if not destination.is_removed}
    requests: list[_Request] = []
    for event in events:
        data = event.data_as(WithdrawalRequested)
        seller = sellers.get(seller_key(event))
        decision = decide_request(
            shop_active=event.sender_id in shops,
            seller_known=seller is not None,
            destination_known=destination_key(event) in destinations,
            locked=seller_key(event) in locked,
            erased=seller is not None and seller.is_erased,
            sealed_problem=check_sealed(opener, data, shop_id=event.shop_id, event_id=event.envelope.id),
        )
        row = new_withdrawal(work, event, data, decision.reason if isinstance(decision, Refused) else None)
        requests.append(_Request(event, row, decision))
    return requests


def _insert(work: UnitOfWork, requests: Sequence[_Request]) -> tuple[list[_Request], list[_Request]]:
    """Insert the withdrawals that are new; return their requests, and the duplicates."""
    firsts: dict[UUID, _Request] = {}
    duplicates: list[_Request] = []
    for request in requests:
        if request.row.payout_id in firsts:
            duplicates.append(request)
        else:
            firsts[request.row.payout_id] = request
    written = store.insert_withdrawals(work.connection, [request.row for request in firsts.values()])
    booked = [request for payout_id, request in firsts.items() if payout_id in written]
    duplicates += [request for payout_id, request in firsts.items() if payout_id not in written]
    return booked, duplicates


def _answer_duplicates(work: UnitOfWork, duplicates: Sequence[_Request]) -> None:
    """
    Answer requests whose withdrawal exists: the same content again, and other content as a conflict.

    One that operators have imported by its transfer's id has another withdrawal id, which the answer names.
    """
    if not duplicates:
        return
    rows = [request.row for request in duplicates]
    stored_hashes = store.find_contents(work.connection, ((row.shop_id, row.withdrawal_id) for row in rows))
    unnamed = [row.payout_id for row in rows if (row.shop_id, row.withdrawal_id) not in stored_hashes]
    imported = store.find_imported(work.connection, unnamed)
    conflicts: list[InboundEvent] = []
    for request in duplicates:
        event = request.event
        row = request.row
        if stored_hashes.get((row.shop_id, row.withdrawal_id)) == row.content_hash:
            _answer_again(work, event, _withdrawal_answer(event))
        elif row.payout_id in imported and imported[row.payout_id].is_repeated_by(row):
            answer_id = withdrawal_answer_id(row.shop_id, imported[row.payout_id].withdrawal_id)
            change_answers(work.connection, {event.key: answer_id})
            _answer_again(work, event, answer_id)
        else:
            conflicts.append(event)
    refuse_conflicts(work, conflicts, _withdrawal_rejection, _find_known)


def _answer_again(work: UnitOfWork, event: InboundEvent, answer_id: UUID) -> None:
    answer_ids = [*other_event_ids(answer_id), answer_id]
    work.answer_again(answer_ids, shop_id=event.shop_id, event_id=event.envelope.id)


def _reject_or_await_password(work: UnitOfWork, booked: Sequence[_Request]) -> None:
    attempts: list[password_store.NewAttempt] = []
    for request in booked:
        event = request.event
        match request.decision:
            case Refused(reason=reason, detail=detail):
                rejection = _withdrawal_rejection(event, reason, detail)
                work.emit(_withdrawal_answer(event), event.shop_id, rejection)
            case Proceed():
                attempts.append(_withdrawal_attempt(work, event, request.row))
            case _:
                assert_never(request.decision)
    await_password(work, attempts)


def _withdrawal_attempt(
    work: UnitOfWork, event: InboundEvent, row: store.NewWithdrawal
) -> password_store.NewAttempt:
    return password_store.NewAttempt(
        attempt_id=derive_id("password_attempt", row.payout_id),
        shop_id=row.shop_id,
        seller_id=row.seller_id,
        purpose=Purpose.WITHDRAWAL,
        event_id=row.event_id,
        answer_id=_withdrawal_answer(event),
        payout_id=row.payout_id,
        destination_id=row.destination_id,
        sealed=event.data_as(WithdrawalRequested).sealed or "",
        state=AttemptState.WAITING.value,
        requested_at=work.now,
        is_replayed=event.is_replayed,
        first_signed_at=first_signed_at(event),
    )


@batch_actor(queue=PAYOUT_BANK, message=ResumeWithdrawal)
def resume_withdrawals(transactions: Transactions, commands: Sequence[ResumeWithdrawal]) -> None:
    """
    Resume withdrawals after their cooling-off or a freeze; a timer that fires early is rescheduled.

    Password and limits are not checked again, but a withdrawal is rejected if its seller now has a debt. One
    that cools off while its seller is frozen is accepted, but its transfer is not submitted yet.
    """
    payout_ids = {payout_id for command in commands for payout_id in command.payout_ids}
    with transactions.begin("resume_withdrawals") as work:
        ready: list[store.Withdrawal] = []
        waiting = store.lock_pending(work.connection, payout_ids - defer_resumptions(work, payout_ids))
        frozen = find_frozen(
            work.connection, (pending.seller for pending in waiting if pending.awaits_unfreezing)
        )
        for pending in waiting:
            decision = decide_resumption(
                reason=pending.reason,
                until=pending.until,
                in_review=pending.in_review,
                now=work.certain_now,
                is_unfrozen=pending.awaits_unfreezing and pending.seller not in frozen,
            )
            match decision:
                case Reserve():
                    ready.append(pending.withdrawal)
                case WaitUntil(until):
                    store.mark_cooling_off(work.connection, pending.withdrawal.payout_id, until)
                    if pending.awaits_unfreezing:
                        emit_cooling_off(work, pending.withdrawal, decision)
                    else:
                        set_timer(work, pending.withdrawal, decision)
                case AwaitReview():
                    pass
        needed = {
            withdrawal.payout_id: withdrawal for withdrawal in find_needed_for_debts(work.connection, ready)
        }
        for withdrawal in needed.values():
            cancel(work, withdrawal, _NEEDED_FOR_DEBT)
        accept(work, [withdrawal for withdrawal in ready if withdrawal.payout_id not in needed])
