"""Make sellers' requests and refunds wait for the events that reached the broker before them."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Final, NamedTuple, Protocol
from uuid import UUID

from accounting.journal.unit_of_work import UnitOfWork
from infra.messaging.commands import InternalCommand
from infra.messaging.queue_progress import NEVER
from infra.rabbitmq.topology import PAYOUT_BANK, PAYOUT_PASSWORD
from ledger.ids import SellerId, ShopId
from ledger.states import Purpose
from schemas.handling import Asset
from schemas.inbound import queues_that_reduce
from workers.business_keys import SellerKey
from workers.messages import (
    CheckPassword,
    DecideScheduledPayouts,
    ResumeWithdrawal,
    SubmitRefund,
    SubmitTransfer,
)
from workers.ordering.decisions import Prerequisite, balance_subject, order_subject, seller_subject
from workers.ordering.handlers import CommandDeferrer, defer_commands
from workers.ordering.outage_store import find_decided_until, find_outage_waits
from workers.ordering.replay_store import is_replay_open
from workers.ordering.store import find_charged_back_sellers
from workers.payout import earlier_events_store as store
from workers.payout.pauses.store import may_have_lost_data

_BEFORE_WITHDRAWALS: Final = queues_that_reduce(Asset.BALANCE, Asset.CREDENTIALS)
_BEFORE_CHANGES: Final = queues_that_reduce(Asset.CREDENTIALS)
_BEFORE_REFUNDS: Final = queues_that_reduce(Asset.REFUND)
_CHANGES: Final = frozenset(Purpose) - {Purpose.WITHDRAWAL, Purpose.ENROLMENT, Purpose.REPEAT}
_ENROLMENTS_AND_CHANGES: Final = _CHANGES | {Purpose.ENROLMENT}
_LOOK_AGAIN_MS: Final = 1000
# A transfer is submitted only if what reached the broker this long ago, and could stop it, is processed.
_VERDICT_LAG: Final = timedelta(seconds=60)


class _Payout(NamedTuple):
    """
    Money that is about to leave a seller's balance; `since` is when it was last allowed to.

    With `precedes_replayed`, a replayed withdrawal waits for this one, and so does the replay.
    """

    shop_id: ShopId
    seller_id: SellerId
    since: datetime
    precedes_replayed: bool = False


class UncheckedRequest(Protocol):
    """A seller's request that awaits its password check."""

    @property
    def attempt_id(self) -> UUID: ...
    @property
    def shop_id(self) -> ShopId: ...
    @property
    def seller_id(self) -> SellerId: ...
    @property
    def purpose(self) -> str: ...
    @property
    def requested_at(self) -> datetime: ...
    @property
    def is_replayed(self) -> bool: ...


def defer_new_attempts(
    work: UnitOfWork, attempts: Collection[UncheckedRequest], *, preceding_replayed: Collection[UUID] = ()
) -> set[UUID]:
    """
    Defer the password checks that earlier events may affect, and return their attempts.

    A withdrawal waits for all that can reduce its seller's balance or change the seller; a change for other
    changes. An enrolment waits only where it could overtake a change, or a request that a restore has lost.
    """
    withdrawals = [attempt for attempt in attempts if attempt.purpose == Purpose.WITHDRAWAL]
    enrolments = [attempt for attempt in attempts if attempt.purpose == Purpose.ENROLMENT]
    unhindered = _find_unhindered(work, enrolments)
    changes = [
        attempt
        for attempt in attempts
        if attempt.purpose not in {Purpose.WITHDRAWAL, Purpose.REPEAT}
        and attempt.attempt_id not in unhindered
    ]
    payouts = {
        attempt.attempt_id: _Payout(
            attempt.shop_id, attempt.seller_id, _arrival(attempt), attempt.attempt_id in preceding_replayed
        )
        for attempt in withdrawals
    }
    deferred_withdrawals = _defer_payouts(work, payouts, queue=PAYOUT_PASSWORD, command=CheckPassword)
    prerequisites = {
        attempt.attempt_id: Prerequisite(
            _arrival(attempt), seller_subject(attempt.shop_id, attempt.seller_id)
        )
        for attempt in changes
    }
    deferred_changes = defer_commands(
        work, prerequisites, awaits=_BEFORE_CHANGES, queue=PAYOUT_PASSWORD, command=CheckPassword
    )
    return deferred_withdrawals | deferred_changes


def _find_unhindered(work: UnitOfWork, enrolments: Sequence[UncheckedRequest]) -> set[UUID]:
    """
    Return the enrolments that need not wait for a watermark.

    While a data loss is in doubt, new ones do wait: watermarks stand still until its replay is requested.
    """
    if enrolments and may_have_lost_data(work.connection):
        enrolments = [enrolment for enrolment in enrolments if enrolment.is_replayed]
    sellers = {enrolment.attempt_id: (enrolment.shop_id, enrolment.seller_id) for enrolment in enrolments}
    return sellers.keys() - store.find_open_attempts(work.connection, sellers, _CHANGES)


def defer_attempts(work: UnitOfWork, attempt_ids: Collection[UUID]) -> set[UUID]:
    """
    Defer stored password attempts that must wait, and return their ids.

    Besides the cases of `defer_new_attempts`, an attempt may wait for a running replay, for its seller's
    earlier attempts that waited for one, or for its seller's undecided enrolment. A withdrawal also waits for
    its seller's unchecked changes, outstanding clawbacks and earlier scheduled payout.
    """
    attempts = store.find_waiting_attempts(work.connection, attempt_ids)
    preceding = {attempt.attempt_id for attempt in attempts if attempt.precedes_replayed}
    deferred = defer_new_attempts(work, attempts, preceding_replayed=preceding)
    ready = [attempt for attempt in attempts if attempt.attempt_id not in deferred]
    in_order = {
        attempt.attempt_id: store.OpenAttempt(
            shop_id=attempt.shop_id,
            seller_id=attempt.seller_id,
            purpose=attempt.purpose,
            requested_at=attempt.requested_at,
            arrived_after=attempt.arrived_after,
        )
        for attempt in ready
        if attempt.is_catching_up
    }
    withdrawals = {
        attempt.attempt_id: (attempt.shop_id, attempt.seller_id)
        for attempt in ready
        if attempt.purpose == Purpose.WITHDRAWAL
    }
    unknown = {
        attempt.attempt_id: (attempt.shop_id, attempt.seller_id)
        for attempt in ready
        if attempt.needs_enrolment and attempt.attempt_id not in in_order
    }
    later = sorted(
        {attempt.attempt_id for attempt in ready if attempt.waits_for_replay or attempt.follows_run}
        | _find_unsettled(work, withdrawals, in_order=in_order)
        | _find_not_in_turn(work, in_order)
        | _find_behind_refunds(work, {id_: withdrawals[id_] for id_ in preceding & withdrawals.keys()})
        | store.find_open_attempts(work.connection, unknown, [Purpose.ENROLMENT])
    )
    retry_attempts(work, later)
    return deferred.union(later)


def defer_resumptions(work: UnitOfWork, payout_ids: Iterable[UUID]) -> set[UUID]:
    """
    Defer withdrawals whose cooling-off is over until the events that arrived during it are booked.

    Like a hold, such a withdrawal also waits until it is known whether the API was down at its end.
    """
    due = store.find_due_withdrawals(work.connection, payout_ids, now=work.now)
    if not due:
        return set()
    api_decided_until = find_decided_until(work.connection)
    outages = find_outage_waits(work.connection)
    # The replay may yet bring a password change that sends one to review. No payout leaves meanwhile.
    awaits_replay = is_replay_open(work.connection) and may_have_lost_data(work.connection)
    payouts: dict[UUID, _Payout] = {}
    later: list[UUID] = []
    for withdrawal in due:
        ends_at = withdrawal.pending_until and outages.extend(withdrawal.pending_until)
        if ends_at and ends_at > work.now:
            continue
        if awaits_replay or (ends_at and api_decided_until and api_decided_until <= ends_at):
            later.append(withdrawal.payout_id)
        else:
            since = ends_at or withdrawal.requested_at
            payouts[withdrawal.payout_id] = _Payout(withdrawal.shop_id, withdrawal.seller_id, since)
    work.command_for_each(
        PAYOUT_BANK, sorted(later), lambda ids: ResumeWithdrawal(payout_ids=ids), delay_ms=_LOOK_AGAIN_MS
    )
    return _await_sellers(work, payouts, ResumeWithdrawal).union(later)


def defer_runs(work: UnitOfWork, payout_ids: Iterable[UUID]) -> set[UUID]:
    """
    Defer scheduled payouts until the events that arrived before them are booked.

    These include the seller's own withdrawals. They compete for the same money, and a replay gives it to
    the one that arrived first.
    """
    runs = store.find_undecided_runs(work.connection, payout_ids)
    payouts = {
        run.payout_id: _Payout(run.shop_id, run.seller_id, _arrival(run), run.precedes_replayed)
        for run in runs
    }
    deferred = _defer_payouts(work, payouts, queue=PAYOUT_BANK, command=DecideScheduledPayouts)
    ready = [run for run in runs if run.payout_id not in deferred]
    sellers = {run.payout_id: (run.shop_id, run.seller_id) for run in ready}
    preceding = {run.payout_id: sellers[run.payout_id] for run in ready if run.precedes_replayed}
    in_order = {
        run.payout_id: store.OpenAttempt(
            shop_id=run.shop_id,
            seller_id=run.seller_id,
            purpose=Purpose.WITHDRAWAL,
            requested_at=run.requested_at,
            arrived_after=None,
        )
        for run in ready
        if run.is_catching_up
    }
    later = sorted(
        {run.payout_id for run in ready if run.follows_withdrawal or run.waits_for_replay}
        | _find_unsettled(work, sellers, in_order=in_order)
        | _find_not_in_turn(work, in_order)
        | _find_behind_refunds(work, preceding)
    )
    retry_runs(work, later)
    return deferred.union(later)


def retry_attempts(work: UnitOfWork, attempt_ids: Sequence[UUID]) -> None:
    work.command_for_each(
        PAYOUT_PASSWORD, attempt_ids, lambda ids: CheckPassword(attempt_ids=ids), delay_ms=_LOOK_AGAIN_MS
    )


def retry_runs(work: UnitOfWork, payout_ids: Sequence[UUID]) -> None:
    work.command_for_each(
        PAYOUT_BANK, payout_ids, lambda ids: DecideScheduledPayouts(payout_ids=ids), delay_ms=_LOOK_AGAIN_MS
    )


def defer_delayed_transfers(work: UnitOfWork, payout_ids: Iterable[UUID]) -> set[UUID]:
    """
    Defer the transfers that waited for operators or for a stop until earlier events are booked.

    The gate then sees the debts that those events cause.
    """
    recently = work.now - _VERDICT_LAG
    payouts = {
        transfer.payout_id: _Payout(transfer.shop_id, transfer.seller_id, max(transfer.since, recently))
        for transfer in store.find_delayed_transfers(work.connection, payout_ids, before=recently)
    }
    return _await_sellers(work, payouts, SubmitTransfer)


def defer_for_verdicts(work: UnitOfWork, payout_ids: Iterable[UUID]) -> set[UUID]:
    """
    Defer transfers to sellers who need verification until earlier verdicts are booked.

    Those are the verdicts that arrived before the acceptance, or before the verdict that lets the transfer
    continue. A command may have been queued for long, so it also waits for all but the newest of the others.
    """
    return defer_commands(
        work,
        {
            transfer.payout_id: Prerequisite(
                max(transfer.since, work.now - _VERDICT_LAG),
                seller_subject(transfer.shop_id, transfer.seller_id),
            )
            for transfer in store.find_transfers_needing_verdicts(work.connection, payout_ids)
        },
        awaits=_BEFORE_CHANGES,
        queue=PAYOUT_BANK,
        command=SubmitTransfer,
    )


def defer_refunds(work: UnitOfWork, refund_keys: Iterable[UUID]) -> set[UUID]:
    """Defer unsent refunds until earlier bank debits are processed: a chargeback has repaid the buyer."""
    unsent = store.find_unsent_refunds(work.connection, refund_keys)
    return defer_commands(
        work,
        {
            refund.refund_key: Prerequisite(refund.since, order_subject(refund.shop_id, refund.order_id))
            for refund in unsent
        },
        awaits=_BEFORE_REFUNDS,
        queue=PAYOUT_BANK,
        command=SubmitRefund,
    )


def wake_earlier_withdrawals(work: UnitOfWork, sellers: Collection[SellerKey]) -> None:
    """
    Send the commands of these sellers' undecided withdrawals again, because the replay now awaits them.

    They may have been deferred for the replay, or for a refund that waits for it.
    """
    if not sellers:
        return
    runs, attempts = store.find_undecided_unreplayed(work.connection, sellers)
    work.command_for_each(PAYOUT_BANK, runs, lambda ids: DecideScheduledPayouts(payout_ids=ids))
    work.command_for_each(PAYOUT_PASSWORD, attempts, lambda ids: CheckPassword(attempt_ids=ids))


def _arrival(request: UncheckedRequest | store.UndecidedRun) -> datetime:
    """Return when a request arrived; a replay has already awaited all that arrived before a replayed one."""
    return NEVER if request.is_replayed else request.requested_at


def _defer_payouts(
    work: UnitOfWork, payouts: Mapping[UUID, _Payout], *, queue: str, command: type[InternalCommand]
) -> set[UUID]:
    """Defer `command` for the payouts whose seller or balance an earlier event may still change."""
    if not payouts:
        return set()
    of_sellers = {
        id_: Prerequisite(payout.since, seller_subject(payout.shop_id, payout.seller_id))
        for id_, payout in payouts.items()
    }
    # A new refund may be waiting for the end of the replay, and so for a replayed withdrawal and those before
    # it. `_find_behind_refunds` makes the latter wait for all other refunds.
    of_balances = {
        id_: Prerequisite(payout.since, balance_subject(payout.shop_id, payout.seller_id))
        for id_, payout in payouts.items()
        if payout.since != NEVER and not payout.precedes_replayed
    }
    subjects = {prerequisite.subject for prerequisite in (*of_sellers.values(), *of_balances.values())}
    deferrer = CommandDeferrer(work, subjects, awaits=_BEFORE_WITHDRAWALS)
    deferred = deferrer.defer(of_sellers, queue=queue, command=command)
    others = {id_: prerequisite for id_, prerequisite in of_balances.items() if id_ not in deferred}
    return deferred | deferrer.defer(others, queue=queue, command=command)


def _await_sellers(
    work: UnitOfWork,
    payouts: Mapping[UUID, _Payout],
    command: type[ResumeWithdrawal | SubmitTransfer],
) -> set[UUID]:
    """
    Defer reserved payouts until earlier events, with their password checks and clawbacks, are booked.

    No replay awaits these, so they also wait for the attempts that one holds.
    """
    deferred = _defer_payouts(work, payouts, queue=PAYOUT_BANK, command=command)
    ready = {
        id_: (payout.shop_id, payout.seller_id) for id_, payout in payouts.items() if id_ not in deferred
    }
    later = sorted(_find_unsettled(work, ready, with_held=True))
    work.command_for_each(PAYOUT_BANK, later, lambda ids: command(payout_ids=ids), delay_ms=_LOOK_AGAIN_MS)
    return deferred.union(later)


def _find_behind_refunds(work: UnitOfWork, sellers: Mapping[UUID, SellerKey]) -> set[UUID]:
    """
    Return the ids whose seller has a pending refund that has failed, or whose order is held.

    The caller polls for them. A deferred command would also wait for the refunds that await the replay.
    """
    balances = {id_: balance_subject(*seller) for id_, seller in sellers.items()}
    blocked = store.find_refunded_balances(work.connection, set(balances.values())) if balances else ()
    return {id_ for id_, balance in balances.items() if balance in blocked}


def _place(attempt: store.OpenAttempt) -> tuple[datetime, datetime]:
    """
    Return a key that sorts a seller's attempts by their arrival at the broker.

    Withdrawals have their own queue, so one that was booked first may have arrived second. It comes before a
    change only if it certainly arrived before it.
    """
    is_withdrawal = attempt.purpose == Purpose.WITHDRAWAL
    arrival = attempt.requested_at if is_withdrawal else (attempt.arrived_after or NEVER)
    return arrival, attempt.requested_at


def _find_not_in_turn(work: UnitOfWork, requests: Mapping[UUID, store.OpenAttempt]) -> set[UUID]:
    """
    Return the requests whose seller has an undecided attempt that arrived earlier.

    Withdrawals keep their order among themselves without waiting; see `find_open_attempts_in_turn`.
    """
    if not requests:
        return set()
    sellers = {(attempt.shop_id, attempt.seller_id) for attempt in requests.values()}
    first_attempts: dict[SellerKey, tuple[datetime, datetime]] = {}
    first_changes: dict[SellerKey, tuple[datetime, datetime]] = {}
    for attempt in sorted(store.find_attempts_of_sellers(work.connection, sellers), key=_place):
        seller = (attempt.shop_id, attempt.seller_id)
        first_attempts.setdefault(seller, _place(attempt))
        if attempt.purpose != Purpose.WITHDRAWAL:
            first_changes.setdefault(seller, _place(attempt))
    not_in_turn: set[UUID] = set()
    for id_, request in requests.items():
        first_places = first_changes if request.purpose == Purpose.WITHDRAWAL else first_attempts
        first_place = first_places.get((request.shop_id, request.seller_id))
        if first_place is not None and first_place < _place(request):
            not_in_turn.add(id_)
    return not_in_turn


def _find_unsettled(
    work: UnitOfWork,
    sellers: Mapping[UUID, SellerKey],
    *,
    in_order: Collection[UUID] = (),
    with_held: bool = False,
) -> set[UUID]:
    """
    Return the ids whose seller has a request awaiting its password check, or an outstanding clawback.

    The sellers of the ids `in_order` are catching up after a replay. Minutes may lie between their requests,
    so each waits only for those that arrived before it, which `_find_not_in_turn` checks.
    """
    if not sellers:
        return set()
    charged_back = find_charged_back_sellers(work.connection, now=work.now)
    others = {id_: seller for id_, seller in sellers.items() if id_ not in in_order}
    behind_clawbacks = {id_ for id_, seller in sellers.items() if seller in charged_back}
    behind_attempts = store.find_open_attempts(
        work.connection, others, _ENROLMENTS_AND_CHANGES, with_held=with_held
    )
    return behind_clawbacks | behind_attempts
