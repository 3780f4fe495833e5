"""
Book the runs of schedules, and decide them once the events that arrived before them have taken effect.

A run is a withdrawal without a password attempt, so it neither needs nor changes the seller's lockout state.

Its amount is fixed when it is sent. If a chargeback of 30.00 is booked before a run of 65.00 is decided, the
run is rejected with `insufficient_funds`, and 35.00 is paid on the next due date.

After a restore, the replay books lost runs with their original amounts, and in their order among the seller's
withdrawals. In two situations it cannot, so `holdfast recover report` lists the transfer and payouts stay
stopped: the schedule has ended since, or two schedulers sent different amounts and the later one was paid.
"""

from collections.abc import Mapping, Sequence
from datetime import date, timedelta
from functools import partial
from typing import Final
from uuid import UUID

from accounting.journal.unit_of_work import Transactions, UnitOfWork
from infra.messaging.inbox import change_answers, find_seen
from infra.messaging.ingress import InboundEvent
from infra.rabbitmq.topology import PAYOUT_BANK, PAYOUT_WITHDRAWAL
from ledger.ids import SellerId
from schemas.outgoing import WithdrawalRejected
from schemas.reasons import Reason
from schemas.withdrawal_requested import WithdrawalRequested
from workers.messages import DecideScheduledPayouts
from workers.ordering.handlers import Deferral, EventDeferrer, leave_out
from workers.ordering.replay_store import is_replay_open
from workers.payout.earlier_events import defer_runs
from workers.payout.identity.destinations import store as seller_store
from workers.payout.identity.passwords import store as password_store
from workers.payout.ids import other_event_ids, payout_id_of, withdrawal_answer_id
from workers.payout.pauses.store import may_have_lost_data
from workers.payout.schedules import store
from workers.payout.schedules.decisions import (
    DISABLED,
    UNKNOWN_SCHEDULE,
    Schedule,
    ScheduleKey,
    refuse_inactive,
    utc_date,
    validate_run,
)
from workers.payout.schedules.requests import signing_day
from workers.payout.withdrawals import store as withdrawal_store
from workers.payout.withdrawals.processing import WithdrawalRequests, new_withdrawal, reject
from workers.refusals import Refused
from workers.runtime.actors import batch_actor
from workers.runtime.intake import deduplicate_events, invalid_id, refuse
from workers.runtime.rounds import in_rounds

_SUSPENDED: Final = Refused(Reason.SHOP_SUSPENDED, "the shop is suspended")


def is_run(event: InboundEvent) -> bool:
    return isinstance(event.data, WithdrawalRequested) and event.data.schedule_id is not None


def receive_runs(work: UnitOfWork, events: Sequence[InboundEvent]) -> list[Deferral]:
    """Book `withdrawal.requested` events that name a schedule; return the deferred ones."""
    if not events:
        return []
    deferrals = _await_recovery(work, events)
    events = leave_out(events, deferrals)
    # Two workers that have the same run take turns, so the second sees the booking of the first.
    store.find_schedules(work.connection, map(_key, events), lock=True)
    for round_ in in_rounds(events, lambda event: (event.key, _key(event), _answer_id(event))):
        fresh = deduplicate_events(
            work,
            _leave_out_rivals(work, round_),
            answer_ids=partial(map, _answer_id),
            rejection=_rejection,
            preceding_events=other_event_ids,
        )
        if fresh:
            _book(work, fresh)
    return deferrals


def _await_recovery(work: UnitOfWork, events: Sequence[InboundEvent]) -> list[Deferral]:
    """
    Defer new runs while the database may lack earlier ones.

    The bank may have paid a lost run. A new one has the same id but possibly another amount, so it must not
    be booked before the lost one is replayed or imported.
    """
    new = [event for event in events if not event.is_replayed]
    if not new or not (may_have_lost_data(work.connection) or is_replay_open(work.connection)):
        return []
    return EventDeferrer(work, {}, awaits=PAYOUT_WITHDRAWAL).defer([], unfinished=new)


def _leave_out_rivals(work: UnitOfWork, events: Sequence[InboundEvent]) -> list[InboundEvent]:
    """
    Drop the runs that another scheduler has already sent with a different amount.

    The first amount stays. A rejection would tell the shop that a withdrawal failed which is being paid.
    """
    seen = find_seen(work.connection, {event.key for event in events})
    kept: list[InboundEvent] = []
    for event in events:
        first = seen.get(event.key)
        if first is None or first.answer_id != _answer_id(event) or first.content_hash == event.content_hash:
            kept.append(event)
    return kept


def _book(work: UnitOfWork, events: Sequence[InboundEvent]) -> None:
    """Book new events, at most one per schedule. A refused one uses up no withdrawal id."""
    connection = work.connection
    schedules = store.find_schedules(connection, map(_key, events))
    active = seller_store.find_active_shops(connection, (event.sender_id for event in events))
    offering = store.find_scheduling_shops(connection, active)
    booked = withdrawal_store.find_contents(
        connection, ((event.shop_id, event.data_as(WithdrawalRequested).withdrawal_id) for event in events)
    )
    imported = withdrawal_store.find_imported(connection, list(map(_payout_id, events)))
    rows: list[withdrawal_store.NewWithdrawal] = []
    advanced: dict[ScheduleKey, tuple[UUID, date]] = {}
    answers: dict[tuple[str, str], UUID | None] = {}
    for event in events:
        schedule = schedules.get(_key(event))
        row = new_withdrawal(work, event, event.data_as(WithdrawalRequested))
        due = _validate(work, event, schedule)
        if event.sender_id not in offering:
            due = DISABLED if event.sender_id in active else _SUSPENDED
        # Sent again under another event id, or imported by operators: the first answer stands.
        is_booked = (row.shop_id, row.withdrawal_id) in booked
        if not is_booked and row.payout_id in imported:
            # Operators have imported it by its transfer's id, under another withdrawal id.
            first = imported[row.payout_id]
            answers[event.key] = withdrawal_answer_id(first.shop_id, first.withdrawal_id)
            is_booked = True
        if isinstance(due, Refused):
            if not is_booked:
                answers[event.key] = invalid_id(event)
                refuse(work, event, invalid_id(event), due.reason, due.detail, rejection=_rejection)
            continue
        recurrence = schedules[_key(event)].recurrence
        advanced[_key(event)] = (row.payout_id, recurrence.first_from(due + timedelta(days=1)))
        if not is_booked:
            rows.append(row)
    change_answers(connection, answers)
    store.advance(connection, advanced)
    written = withdrawal_store.insert_withdrawals(connection, rows)
    work.command_for_each(PAYOUT_BANK, sorted(written), lambda ids: DecideScheduledPayouts(payout_ids=ids))


def _validate(work: UnitOfWork, event: InboundEvent, schedule: Schedule | None) -> date | Refused:
    if schedule is None:
        return UNKNOWN_SCHEDULE
    run = event.data_as(WithdrawalRequested)
    return validate_run(
        schedule,
        withdrawal_id=run.withdrawal_id,
        destination_id=run.destination_id,
        currency=run.currency,
        # A signature may be a few minutes ahead of the clock.
        signed_on=min(signing_day(work, event), utc_date(work.certain_now)),
    )


@batch_actor(queue=PAYOUT_BANK, message=DecideScheduledPayouts)
def decide_scheduled_payouts(
    transactions: Transactions, commands: Sequence[DecideScheduledPayouts], *, requests: WithdrawalRequests
) -> None:
    """Accept, pend or reject booked runs like withdrawals with a correct password. The amount stays."""
    for command in commands:
        with transactions.begin("decide_runs") as work:
            keys = store.find_schedules_of_runs(work.connection, command.payout_ids)
            if ready := {id_: keys[id_] for id_ in keys.keys() - defer_runs(work, keys)}:
                _decide(work, ready, requests)


def _decide(work: UnitOfWork, keys: Mapping[UUID, ScheduleKey], requests: WithdrawalRequests) -> None:
    connection = work.connection
    sellers = password_store.lock_sellers(connection, ((key.shop_id, key.seller_id) for key in keys.values()))
    locked = withdrawal_store.lock_withdrawals(connection, keys)
    # Read under the sellers' locks, which a cancellation and a password change also take.
    schedules = store.find_schedules(connection, keys.values())
    offering = store.find_scheduling_shops(connection, (key.shop_id for key in keys.values()))
    allowed: list[withdrawal_store.Withdrawal] = []
    # The ids of a schedule's runs sort by due date.
    for run in sorted(locked.values(), key=lambda run: run.withdrawal_id):
        schedule = schedules.get(keys[run.payout_id])
        refused = UNKNOWN_SCHEDULE if schedule is None else refuse_inactive(schedule)
        if refused is None and run.shop_id in offering:
            allowed.append(run)
        else:
            reject(work, run, refused or DISABLED)
    for round_ in in_rounds(allowed, lambda run: ((run.shop_id, run.seller_id),)):
        requests.decide_authorised(work, round_, sellers)
        work.book_postings()


def _key(event: InboundEvent) -> ScheduleKey:
    run = event.data_as(WithdrawalRequested)
    return ScheduleKey(event.shop_id, SellerId(run.seller_id), run.schedule_id or "")


def _payout_id(event: InboundEvent) -> UUID:
    return payout_id_of(event.shop_id, event.data_as(WithdrawalRequested).withdrawal_id)


def _answer_id(event: InboundEvent) -> UUID:
    return withdrawal_answer_id(event.shop_id, event.data_as(WithdrawalRequested).withdrawal_id)


def _rejection(event: InboundEvent, reason: Reason, detail: str) -> WithdrawalRejected:
    facts = event.data_as(WithdrawalRequested).model_dump(exclude={"destination_id", "sealed"})
    return WithdrawalRejected(**facts, event_id=event.envelope.id, reason=reason, detail=detail)
