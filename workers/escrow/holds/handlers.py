"""Hold handlers: hold received payments and release due holds."""

from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from itertools import chain, compress, repeat
from typing import assert_never
from uuid import UUID

import structlog

from accounting.journal.netting import emit_debt_paid, pay_debts
from accounting.journal.postings import SellerCurrency
from accounting.journal.unit_of_work import Transactions, UnitOfWork
from infra.observability.metrics import (
    HOLDS_AWAITING_CLOCK,
    HOLDS_AWAITING_CREDIT,
    RELEASE_LAG_SECONDS,
    observe_repeated,
)
from infra.postgres.clock import CLOCK_MAX_OFFSET_SECONDS
from infra.rabbitmq.topology import ESCROW_HOLD, ESCROW_RELEASE
from ledger.event_ids import EventKind
from ledger.ids import derive_ids, each_once, order_answer_ids
from ledger.postings import Posting, PostingKind
from ledger.protection_period import ends_at
from ledger.states import HoldState
from schemas.handling import Asset
from schemas.inbound import queues_that_reduce
from schemas.outgoing import (
    FastHeldPart,
    FastHoldReleased,
    FastOrderHeld,
    HoldReleased,
    OrderHeld,
    encode_fast,
)
from workers.escrow.holds import store
from workers.escrow.holds.decisions import Funding, NewHold, Payment, decide_holds, group_by_period
from workers.escrow.holds.exposure_store import find_over_limit
from workers.escrow.holds.periods import start_periods
from workers.escrow.holds.provider_fee_store import AwaitingFee, find_awaiting_fee
from workers.escrow.holds.provider_fees import FeesFromCommission, group_by_balance
from workers.escrow.holds.release_conditions import (
    AwaitClock,
    AwaitCredit,
    AwaitExposureLimit,
    Hold,
    NoAction,
    Release,
    ReleaseDecision,
    StartPeriod,
    Wait,
    decide_release,
    last_allowed_at,
)
from workers.escrow.holds.resume import set_timer, set_timers
from workers.messages import HoldFunds, ReleaseHold, SettleClawbacks, UpdateCases
from workers.ordering.decisions import Prerequisite, order_subject
from workers.ordering.handlers import CommandDeferrer
from workers.ordering.lost_decision_store import find_withheld_orders
from workers.ordering.outage_store import find_decided_until
from workers.ordering.replay_store import ReplayPosition, find_replay_position
from workers.runtime.actors import batch_actor

log = structlog.get_logger(__name__)

# The broker times this delay, so clock skew does not affect it.
_CLOCK_PAUSE = timedelta(seconds=60)
_CLOCK_TOLERANCE = timedelta(seconds=CLOCK_MAX_OFFSET_SECONDS)
# Delay before a timer is retried while events lost in a restore are being replayed. The replay requests the
# releases that it needs sooner.
_REPLAY_PAUSE = timedelta(seconds=30)
_BEFORE_RELEASES = queues_that_reduce(Asset.HOLD)
_HELD = PostingKind.HELD
_RELEASED = PostingKind.RELEASED
_FEE_TAKEN = PostingKind.FEE_TAKEN
_DEBT_PAID = PostingKind.CLAIM_PAID


@batch_actor(queue=ESCROW_HOLD, message=HoldFunds)
def hold_funds(transactions: Transactions, commands: Sequence[HoldFunds], *, day_seconds: int) -> None:
    """Hold received payments for their protection period and set a timer for its end."""
    payment_ids = each_once(chain.from_iterable(command.payment_ids for command in commands))
    orders, holds = transactions.run(
        "hold_funds", lambda work: _hold_payments(work, payment_ids, day_seconds=day_seconds)
    )
    if orders:
        log.info("funds_held", orders=orders, holds=holds)


# A day's holds may come due within a minute, and must not delay new orders.
@batch_actor(queue=ESCROW_RELEASE, message=ReleaseHold, low_priority=True)
def release_hold(transactions: Transactions, commands: Sequence[ReleaseHold]) -> None:
    """
    Release due holds. An early timer is rescheduled; a superseded or duplicate one changes nothing.

    An order that is held on Monday has a timer for Thursday. If its credit starts the period on Tuesday, that
    sets one for Friday, and Thursday's ends without locking the hold. It is rescheduled only if the release
    is nearer than clocks may differ (`HOLDFAST_CLOCK_MAX_OFFSET_SECONDS`, but at least 30 seconds). The
    overdue scan replaces Friday's timer if that is lost, or fires earlier than that.
    """
    hold_ids = each_once(chain.from_iterable(command.hold_ids for command in commands))
    done = transactions.run("release_hold", lambda work: _release_due(work, hold_ids))
    _report(done)
    for holds in group_by_balance(done.awaiting_fee):
        with transactions.begin("release_with_fee") as work:
            paid = _release_with_fee(work, holds)
        _report(paid)


def _report(done: _Released) -> None:
    # Waiting for a buyer's payment or for a dispute is no lag.
    allowed_at = [last_allowed_at(release.hold, now=done.at) for release in done.releases]
    for since, holds in Counter(allowed_at).items():
        observe_repeated(RELEASE_LAG_SECONDS, (done.at - since).total_seconds(), times=holds)
    if done.unfunded:
        HOLDS_AWAITING_CREDIT.inc(len(done.unfunded))
        log.warning("holds_await_credit", count=len(done.unfunded), first_hold_id=str(done.unfunded[0]))
    if done.clock_unconfirmed:
        HOLDS_AWAITING_CLOCK.inc(len(done.clock_unconfirmed))
        log.error(
            "holds_await_clock",
            count=len(done.clock_unconfirmed),
            first_hold_id=str(done.clock_unconfirmed[0]),
        )
    if done.over_limit:
        log.warning("holds_await_room", count=len(done.over_limit), first_hold_id=str(done.over_limit[0]))
    if done.releases:
        log.info("holds_released", count=len(done.releases))


def _hold_payments(work: UnitOfWork, payment_ids: Sequence[UUID], *, day_seconds: int) -> tuple[int, int]:
    """Book the holds of payments that have none yet; return how many payments and holds."""
    payments = store.find_payments(work.connection, payment_ids)
    decided = decide_holds(payments, now=work.now, day_seconds=day_seconds)
    holds = list(chain.from_iterable(decided))
    known = store.insert_holds(work.connection, holds, optimistic=work.optimistic)
    if known or not all(decided):
        is_new = [bool(of_order) and of_order[0].hold_id not in known for of_order in decided]
        payments = list(compress(payments, is_new))
        decided = list(compress(decided, is_new))
        holds = list(chain.from_iterable(decided))
    work.post(
        [
            Posting(
                kind=_HELD,
                cause_id=hold.hold_id,
                shop_id=hold.shop_id,
                seller_id=hold.seller_id,
                currency=hold.currency,
                amount_minor=hold.amount_minor,
            )
            for hold in holds
        ]
    )
    _emit_held(work, payments, decided)
    for days, hold_ids in group_by_period(holds).items():
        set_timer(work, hold_ids, at=ends_at(work.now, days, day_seconds=day_seconds))
    # A chargeback that was booked before the holds had nothing to reduce.
    charged_back = [payment.payment_id for payment in payments if payment.has_chargeback]
    work.command_for_each(ESCROW_RELEASE, charged_back, lambda ids: SettleClawbacks(payment_ids=ids))
    with_notices = [payment.payment_id for payment in payments if payment.has_notices]
    work.command_for_each(ESCROW_RELEASE, with_notices, lambda ids: UpdateCases(payment_ids=ids))
    return len(payments), len(holds)


@dataclass(frozen=True, slots=True)
class _Released:
    """The outcome of one release transaction: the released holds, and the others by their reason to wait."""

    at: datetime
    releases: list[Release] = field(default_factory=list)
    unfunded: list[UUID] = field(default_factory=list)
    clock_unconfirmed: list[UUID] = field(default_factory=list)
    over_limit: list[UUID] = field(default_factory=list)
    awaiting_fee: list[AwaitingFee] = field(default_factory=list)
    early: dict[UUID, datetime] = field(default_factory=dict)
    newly_funded: list[UUID] = field(default_factory=list)

    def add(self, decision: ReleaseDecision) -> None:
        match decision:
            case Release():
                self.releases.append(decision)
            case Wait(hold_id, until):
                self.early[hold_id] = until
            case StartPeriod(hold_id):
                self.newly_funded.append(hold_id)
            case AwaitClock(hold_id):
                self.clock_unconfirmed.append(hold_id)
            case AwaitCredit(hold_id):
                self.unfunded.append(hold_id)
            case AwaitExposureLimit(hold_id):
                self.over_limit.append(hold_id)
            case NoAction():
                pass
            case _:
                assert_never(decision)


def _release_due(work: UnitOfWork, hold_ids: Sequence[UUID]) -> _Released:
    """Release the holds that are due and reschedule the timers that fired early."""
    batch = _lock(work, hold_ids)
    done = _decide(work, batch.holds, batch)
    done.releases[:] = _defer_newly_allowed(work, batch.deferrer, done.releases)
    _set_aside_awaiting_fee(work, done)
    _book(work, done)
    return done


def _release_with_fee(work: UnitOfWork, holds: Sequence[AwaitingFee]) -> _Released:
    """Fund and release one shop's card orders whose provider's fee is paid from their commission."""
    fees = FeesFromCommission(work, holds)
    batch = _lock(work, [hold.hold_id for hold in holds])
    done = _decide(work, fees.assume_funded(batch.holds), batch)
    done.releases[:] = fees.fund(_defer_newly_allowed(work, batch.deferrer, fees.keep_covered(done.releases)))
    _book(work, done)
    return done


@dataclass(frozen=True, slots=True)
class _LockedBatch:
    holds: list[Hold]
    deferrer: CommandDeferrer
    replay: ReplayPosition | None
    api_decided_until: datetime | None


def _lock(work: UnitOfWork, hold_ids: Sequence[UUID]) -> _LockedBatch:
    """
    Lock the holds, except those that need no decision now.

    These are due holds that must wait for an earlier event, such as a dispute, and holds whose funding has
    set a later timer.
    """
    latest_now = max(work.now + _CLOCK_TOLERANCE, work.confirmed_until)
    found, superseded = store.find_due_and_superseded(
        work.connection, hold_ids, now=work.now, latest_now=latest_now
    )
    due = {
        hold_id: Prerequisite(release_at, order_subject(shop_id, order_id))
        for hold_id, shop_id, order_id, release_at in found
    }
    subjects = {prerequisite.subject for prerequisite in due.values()}
    deferrer = CommandDeferrer(work, subjects, awaits=_BEFORE_RELEASES)
    # After the watermarks, which go on only once the replay is requested.
    replay = find_replay_position(work.connection)
    skipped = superseded | deferrer.defer(due, queue=ESCROW_RELEASE, command=ReleaseHold)
    api_decided_until = find_decided_until(work.connection)
    holds = store.lock_holds(work.connection, [id_ for id_ in hold_ids if id_ not in skipped])
    return _LockedBatch(holds, deferrer, replay, api_decided_until)


def _decide(work: UnitOfWork, locked: Sequence[Hold], batch: _LockedBatch) -> _Released:
    done = _Released(work.now)
    restored_to, due_until = batch.replay or (None, None)
    over_limit = _find_over_limit(work, locked)
    withheld = find_withheld_orders(work.connection) if locked else ()
    for hold in locked:
        if hold.state is HoldState.HELD and (hold.shop_id, hold.order_id) in withheld:
            done.add(Wait(hold.hold_id, max(hold.release_at, work.now + _REPLAY_PAUSE)))
            continue
        done.add(
            decide_release(
                hold,
                now=work.now,
                confirmed_until=work.confirmed_until,
                due_until=due_until,
                restored_to=restored_to,
                again_at=work.now + _REPLAY_PAUSE,
                within_limit=hold.hold_id not in over_limit,
                api_decided_until=batch.api_decided_until,
            )
        )
    return done


def _book(work: UnitOfWork, done: _Released) -> None:
    _release(work, done.releases)
    store.mark_blocked(work.connection, [*done.unfunded, *done.over_limit])
    if done.newly_funded:
        start_periods(work, done.newly_funded)
    if done.early:
        _reschedule_early(work, done.early)
    if done.clock_unconfirmed:
        _reschedule_for_clock(work, done.clock_unconfirmed)
    if done.over_limit:
        store.mark_over_exposure_limit(work.connection, done.over_limit)


def _set_aside_awaiting_fee(work: UnitOfWork, done: _Released) -> None:
    """Leave the holds whose commission may pay their provider's fee to a transaction that can fund them."""
    if blocked := [*done.unfunded, *done.over_limit]:
        done.awaiting_fee[:] = find_awaiting_fee(work.connection, blocked, now=work.now)
        set_aside = {hold.hold_id for hold in done.awaiting_fee}
        done.unfunded[:] = [hold_id for hold_id in done.unfunded if hold_id not in set_aside]
        store.mark_over_exposure_limit(work.connection, [id_ for id_ in done.over_limit if id_ in set_aside])
        done.over_limit[:] = [hold_id for hold_id in done.over_limit if hold_id not in set_aside]


def _defer_newly_allowed(
    work: UnitOfWork, deferrer: CommandDeferrer, releases: Sequence[Release]
) -> list[Release]:
    """
    Defer the locked holds that became releasable after `release_at`; return the other releases.

    They wait for the events that arrived until then. Only the lock shows which holds these are.
    """
    later: dict[UUID, Prerequisite] = {}
    for release in releases:
        hold = release.hold
        since = last_allowed_at(hold, now=work.now)
        if since > hold.release_at:
            later[hold.hold_id] = Prerequisite(since, order_subject(hold.shop_id, hold.order_id))
    deferred = deferrer.defer(later, queue=ESCROW_RELEASE, command=ReleaseHold)
    unblocked = [
        release.hold.hold_id
        for release in releases
        if release.hold.was_blocked and release.hold.hold_id in deferred
    ]
    store.mark_allowed(work.connection, unblocked, now=work.now)
    return [release for release in releases if release.hold.hold_id not in deferred]


def _find_over_limit(work: UnitOfWork, holds: Sequence[Hold]) -> Collection[UUID]:
    """Return the holds over their shop's exposure limit; checks only due, unfunded `announced` holds."""
    without_credit = [
        (hold.hold_id, (hold.shop_id, hold.currency))
        for hold in holds
        if not (hold.funded or hold.charged_back)
        and hold.funding is Funding.ANNOUNCED
        and hold.state is HoldState.HELD
        and hold.release_at <= work.now
        and not hold.awaits_delivery
    ]
    return find_over_limit(work.connection, without_credit) if without_credit else ()


def _emit_held(work: UnitOfWork, payments: Sequence[Payment], decided: Sequence[Sequence[NewHold]]) -> None:
    event_ids = order_answer_ids([(payment.shop_id, payment.order_id) for payment in payments])
    for event_id, payment, holds in zip(event_ids, payments, decided, strict=True):
        work.emit_text(
            event_id,
            payment.shop_id,
            OrderHeld.TYPE,
            encode_fast(
                FastOrderHeld(
                    order_id=payment.order_id,
                    event_id=payment.event_id,
                    protection_days=payment.protection_days,
                    release_at=holds[0].release_at,
                    funded=payment.funded,
                    holds=[
                        FastHeldPart(hold.hold_id, hold.seller_id, hold.amount_minor, hold.currency)
                        for hold in holds
                    ],
                    requires_delivery=bool(payment.requires_delivery),
                )
            ),
        )


def _release(work: UnitOfWork, releases: Sequence[Release]) -> None:
    if not releases:
        return
    store.mark_released(work.connection, releases, now=work.now)
    holds = [release.hold for release in releases]
    coming = [
        (SellerCurrency(hold.shop_id, hold.seller_id, hold.currency), release.seller_minor)
        for hold, release in zip(holds, releases, strict=True)
    ]
    debts_paid = pay_debts(work, coming)
    work.post(
        [
            Posting(
                kind=kind,
                cause_id=hold.hold_id,
                shop_id=hold.shop_id,
                seller_id=hold.seller_id,
                currency=hold.currency,
                amount_minor=amount,
            )
            for hold, release, paid in zip(holds, releases, debts_paid, strict=True)
            for kind, amount in (
                (_RELEASED, release.seller_minor),
                (_FEE_TAKEN, release.fee_minor),
                (_DEBT_PAID, paid.amount_minor),
            )
            if amount
        ]
    )
    event_ids = derive_ids(repeat(EventKind.HOLD_RELEASED, len(holds)), [hold.hold_id for hold in holds])
    for event_id, release, (key, _), paid in zip(event_ids, releases, coming, debts_paid, strict=True):
        hold = release.hold
        if paid.amount_minor:
            emit_debt_paid(work, hold.hold_id, key, paid, order_id=hold.order_id)
        work.emit_text(
            event_id,
            hold.shop_id,
            HoldReleased.TYPE,
            encode_fast(
                FastHoldReleased(
                    hold_id=hold.hold_id,
                    order_id=hold.order_id,
                    seller_id=hold.seller_id,
                    amount=release.seller_minor - paid.amount_minor,
                    fee=release.fee_minor,
                    currency=hold.currency,
                    released_at=work.now,
                    debt_paid=paid.amount_minor,
                    taken_back=hold.taken_back_minor,
                )
            ),
        )


def _reschedule_for_clock(work: UnitOfWork, hold_ids: Sequence[UUID]) -> None:
    """Retry holds after `_CLOCK_PAUSE` because the clocks disagree; the overdue scan skips them meanwhile."""
    work.command_for_each(
        ESCROW_RELEASE,
        hold_ids,
        lambda ids: ReleaseHold(hold_ids=ids),
        delay_ms=_CLOCK_PAUSE // timedelta(milliseconds=1),
    )
    store.mark_rescheduled(work.connection, list(hold_ids), now=work.now + _CLOCK_PAUSE)


def _reschedule_early(work: UnitOfWork, early: dict[UUID, datetime]) -> None:
    """Reschedule timers for the remaining time, grouping holds that are due at the same moment."""
    set_timers(work, early)
    store.mark_rescheduled(work.connection, list(early), now=work.now)
