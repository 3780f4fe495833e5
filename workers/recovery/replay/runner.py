"""
Replay after data is lost in a restore: re-publish the inbound messages since the restore point.

Messages bypass the stream and go straight to the work queues, where they are validated as usual. Events that
the database already has are skipped, so a replay can be interrupted anywhere and restarted. Password requests
that it holds undecided are not skipped; see `workers.payout.identity.passwords.replayed`.
"""

import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from functools import partial
from uuid import UUID

import pika.exceptions
import structlog
from msgspec import structs
from sqlalchemy import Connection

from accounting.journal.unit_of_work import UnitOfWork
from infra.failpoints import failpoint
from infra.messaging.ingress import InboundEvent
from infra.observability.metrics import REPLAYED, REPLAYING
from infra.postgres.polling import poll
from infra.rabbitmq.amqp import NOT_FOUND
from infra.rabbitmq.exchange_names import ROUTING_EXCHANGE
from infra.rabbitmq.kept_inbound import KeptMessage, KeptReader, kept_inbound
from infra.rabbitmq.messages import Outgoing, PublishOutcome, foreign_headers
from infra.rabbitmq.queue_depth import QueueDepth
from infra.rabbitmq.topology import ESCROW_RELEASE, QUEUE_OF_EVENT, WORK_QUEUES
from ledger.ids import OrderId, SellerId, ShopId
from ledger.states import ReplayState
from schemas.handling import ReplayKind
from workers.business_keys import OrderKey, SellerKey
from workers.messages import ReleaseHold
from workers.ordering.replay_store import is_replay_open
from workers.payout.earlier_events import wake_earlier_withdrawals
from workers.recovery.decisions import WAIT_FOR_MONEY
from workers.recovery.release_pauses import pause_for_incomplete_replay
from workers.recovery.replay import store
from workers.recovery.replay.coverage import end_loss, find_gap, request_automatically
from workers.recovery.replay.decisions import FindingKind, ReplayVerification, UnreproducedEvent
from workers.recovery.replay.extent import Extent, leave_out_known
from workers.recovery.replay.finding_store import record_verification
from workers.recovery.replay.lease import LEASE_SECONDS, Lease, ReplayStopped
from workers.recovery.replay.outcomes import Awaited
from workers.recovery.replay.store import Replay, ReplayProgress
from workers.recovery.replay.stream_events import LostPeriod
from workers.recovery.replay.verification import Verifier
from workers.recovery.replay.windows import (
    RequestedWithdrawal,
    RetainedMessage,
    first_window,
    latest,
    split_into_stages,
)
from workers.runtime.process import WorkerProcess

log = structlog.get_logger(__name__)

_POLL_SECONDS = 0.05
_AGAIN_SECONDS = 1.0
# Few enough for the broker to confirm within the publish timeout.
_PUBLISH_AT_ONCE = 250
_RELEASE_SECONDS = 30.0
_COMPARISON_SECONDS = 60.0
_LONG_WAIT_SECONDS = 1.0

_Replay = Callable[[Sequence[RetainedMessage]], ReplayProgress]


def replay_next(process: WorkerProcess, stopping: threading.Event) -> bool:
    """Run the requested replay, if any; return False if there is nothing to do."""
    if not poll(process.engine, store.is_replay_or_loss_open):
        REPLAYING.set(0)
        return False
    with process.engine.begin() as connection:
        if process.settings.replay_by_itself:
            request_automatically(connection)
        # Every relay sets the gauge, because the relay running the replay may be failing.
        REPLAYING.set(is_replay_open(connection))
        leased = store.lease_replay(connection, lease_seconds=LEASE_SECONDS)
    if leased is None:
        return False
    replay, held_until = leased
    try:
        with Lease(process.engine, replay.replay_id, held_until) as lease:
            _Replaying(process, stopping, replay, lease).run()
    except ReplayStopped:
        return False
    return True


class _Replaying:
    """Runs a replay on one relay, resuming from the progress that a previous relay stored."""

    def __init__(
        self, process: WorkerProcess, stopping: threading.Event, replay: Replay, lease: Lease
    ) -> None:
        self._process = process
        self._lease = lease
        self._stopping = stopping
        self._replay = replay
        broker_url = str(process.settings.broker_url)
        kept = kept_inbound(process.settings)
        self._reader = None if kept is None else KeptReader(broker_url, kept.queue.name)
        self._depth = QueueDepth(broker_url)
        self._put_off: set[SellerKey] = set()
        self._near_until = 0.0
        self._stalled: set[SellerKey] = set()

    def run(self) -> None:
        replay = self._replay
        if replay.state is ReplayState.ASKED and not self._begin():
            return
        if self._state() is ReplayState.IN_ORDER:
            self._find_deferred()
            self._decide_earlier_withdrawals()
            self._go_through(self._replay_stage, skips=self._puts_off)
            if self._put_off:
                self._lease.write(lambda connection: store.begin_deferred(connection, replay.replay_id))
        if self._state() is ReplayState.DEFERRED:
            self._put_off.clear()
            self._near_until = time.monotonic() + WAIT_FOR_MONEY.total_seconds()
            self._go_through(self._replay_deferred_stage, skips=lambda retained: not retained.requesters)
        self._finish()

    def _begin(self) -> bool:
        """Find the first and last offsets; return False if the stream retained nothing."""
        replay = self._replay
        reader = self._reader
        try:
            oldest = None if reader is None else reader.find_first()
        except pika.exceptions.ChannelClosedByBroker as error:
            if error.reply_code != NOT_FOUND:
                raise
            # The stream was never declared; waiting would only delay releases.
            oldest = None
        if reader is None or oldest is None:
            log.error("replay_has_nothing_kept", since=replay.since.isoformat())
            self._record_extent(first=0, last=-1, is_complete=False)
            self._finish()
            return False
        last = reader.find_end() - 1
        extent = self._extent(reader)
        margin = extent.find_margin()
        with self._process.engine.connect() as connection:
            gap = find_gap(connection)
        if gap is not None:
            log.error("replay_may_have_gap", since=gap.since.isoformat(), until=gap.until.isoformat())
        complete = gap is None and extent.reaches_back(oldest, margin, last)
        first = extent.find_left_behind(oldest, margin, self._go_on)
        self._record_extent(first=first, last=last, is_complete=complete)
        log.warning(
            "replay_begins",
            since=replay.since.isoformat(),
            messages=last - first + 1,
            complete=complete,
            asked_by=replay.asked_by,
        )
        return True

    def _record_extent(self, *, first: int, last: int, is_complete: bool) -> None:
        """If events may be missing, pause releases at once: the replay itself would release their holds."""
        replay_id = self._replay.replay_id

        def record(connection: Connection) -> None:
            store.begin_replay(
                connection, replay_id, first_offset=first, last_offset=last, is_complete=is_complete
            )
            if not is_complete:
                pause_for_incomplete_replay(connection, replay_id)

        self._lease.write(record)

    def _extent(self, reader: KeptReader) -> Extent:
        return Extent(self._process.engine, reader, self._replay.since)

    def _decide_earlier_withdrawals(self) -> None:
        """Replay the backlog of the restore point, then have the withdrawals decided that waited for it."""
        find = partial(store.find_undecided_withdrawals, since=self._replay.since)
        with self._process.engine.connect() as connection:
            undecided = find(connection)
        if not undecided or self._reader is None:
            return
        backlog_end = self._extent(self._reader).find_backlog_end()
        self._go_through(self._replay_stage, skips=self._puts_off, before=backlog_end)
        self._advance(ReplayProgress(reached_at=max(undecided.values())))
        with self._begin_commands() as work:
            wake_earlier_withdrawals(work, undecided)
        self._wait("earlier withdrawals", lambda connection: not find(connection), seconds=_RELEASE_SECONDS)

    def _go_through(
        self, replay_stage: _Replay, *, skips: Callable[[RetainedMessage], bool], before: int | None = None
    ) -> None:
        """
        Replay one stage at a time, from the stored offset to the last offset fixed at the start, or `before`.

        A relay that takes over repeats the unfinished stage, without the messages that were processed.
        """
        if self._reader is None:
            return
        replay = self._now()
        extent = self._extent(self._reader)
        first = replay.next_offset or 0
        end = 0 if replay.last_offset is None else replay.last_offset + 1
        end = end if before is None else min(end, before)
        for unknown, next_offset in extent.read_unknown(first, end=end, margin=extent.find_margin()):
            for stage in split_into_stages(retained for retained in unknown if not skips(retained)):
                self._advance(replace(replay_stage(stage), next_offset=stage[-1].message.offset + 1))
            self._advance(ReplayProgress(next_offset=next_offset))

    def _in_windows(self, stage: Sequence[RetainedMessage], replay_window: _Replay) -> ReplayProgress:
        """Replay a stage's messages, dropping before each window those that no longer need one."""
        done = ReplayProgress()
        remaining = list(stage)
        while remaining := leave_out_known(
            self._process.engine, [retained for retained in remaining if not self._puts_off(retained)]
        ):
            window = first_window(remaining)
            done = done.plus(replay_window(window))
            replayed = {retained.message.offset for retained in window}
            remaining = [retained for retained in remaining if retained.message.offset not in replayed]
        return done

    def _find_deferred(self) -> None:
        """On taking over a replay, find the sellers with deferred requests, to defer their later ones."""
        replay = self._now()
        first = replay.first_offset or 0
        end = replay.next_offset or 0
        if self._reader is None or first >= end:
            return
        extent = self._extent(self._reader)
        for unknown, _ in extent.read_unknown(first, end=end, margin=extent.find_margin()):
            self._put_off.update(*(retained.requesters for retained in unknown))
            self._go_on()

    def _is_authentic(self, message: RetainedMessage) -> bool:
        """Verify a message's signature, so that a forged timestamp cannot let releases run ahead."""
        return bool(self._authenticate(message.message))

    def _authenticate(self, message: KeptMessage) -> list[InboundEvent]:
        queue = QUEUE_OF_EVENT.get(message.delivery.routing_key)
        if queue is None:
            return []
        return self._process.ingress.authenticate(structs.replace(message.delivery, queue_name=queue))

    def _puts_off(self, message: RetainedMessage) -> bool:
        """
        Return whether a message waits behind a deferred withdrawal; if so, all its sellers' later ones do.

        A password change that overtook the withdrawal would have it rejected.
        """
        if self._put_off.isdisjoint(message.requesters):
            return False
        self._put_off.update(message.requesters)
        return True

    def _replay_stage(self, stage: Sequence[RetainedMessage]) -> ReplayProgress:
        """Replay a stage of the first pass."""
        # The holds that fall due during the stage: its earlier withdrawals must not take their money.
        coming: list[UUID] = []
        if (sellers := _sellers(stage)) and (until := latest(stage, self._is_authentic)):
            with self._process.engine.connect() as connection:
                coming = store.find_coming_holds(connection, sellers, until=until)
        return self._in_windows(stage, partial(self._replay_in_order, coming=coming))

    def _replay_in_order(
        self, window: Sequence[RetainedMessage], *, coming: Sequence[UUID]
    ) -> ReplayProgress:
        kind = window[0].kind
        with self._process.engine.connect() as connection:
            waiting = store.find_set_aside_sellers(connection).keys() - self._stalled
        if kind is ReplayKind.DEBIT_OR_SETTLEMENT:
            # A chargeback does not name its sellers.
            self._decide_set_aside(waiting, before=window[:1])
            return self._publish(window)
        waiting &= set(_named_sellers(window))
        if kind in {ReplayKind.INFLOW, ReplayKind.FACT}:
            # The others come first: one may be the credit that funds a withdrawal of these sellers.
            later = [retained for retained in window if not waiting.isdisjoint(_named_sellers([retained]))]
            done = self._publish([retained for retained in window if retained not in later])
            self._decide_set_aside(waiting, before=later)
            return done.plus(self._publish(later))
        self._decide_set_aside(waiting, before=window)
        # The outcome depends on the holds released by that time, so release those first.
        self._advance(ReplayProgress(reached_at=latest(window, self._is_authentic)))
        if kind is ReplayKind.DISPUTE_OR_REFUND:
            # A refund after release also needs the balance that its sellers had then.
            orders = _named_orders(window)
            refunding = _named_sellers(window)
            shops = [shop_id for shop_id, _ in refunding]
            if payments := [payment for retained in window for payment in retained.card_payments]:
                with self._process.engine.connect() as connection:
                    orders = [*orders, *store.find_card_orders(connection, payments)]
            self._release(
                partial(store.find_due_holds, orders=orders, sellers=refunding, spending_shops=shops)
            )
            return self._publish(window)
        sellers = _sellers(window)
        self._release_for(_withdrawals(window), coming=coming)
        covered = self._find_covered(window, coming=coming)
        self._put_off.update(set(sellers) - set(_sellers(covered)))
        # Withdrawals behind a deferred one are deferred too, to keep each seller's order of arrival.
        return self._publish([retained for retained in covered if not self._puts_off(retained)])

    def _decide_set_aside(self, sellers: set[SellerKey], *, before: Sequence[RetainedMessage]) -> None:
        """Give withdrawals that are set aside their turn before a later event, such as a password change."""

        def find_moving(connection: Connection) -> set[SellerKey]:
            is_moving = store.find_set_aside_sellers(connection)
            return {seller for seller in sellers if is_moving.get(seller)}

        if not sellers:
            return
        self._advance(ReplayProgress(reached_at=latest(before, self._is_authentic)))
        self._release(partial(store.find_due_holds, sellers=sorted(sellers)))
        self._wait("bank status", lambda connection: not find_moving(connection), seconds=_RELEASE_SECONDS)
        # A bank that does not answer delays the replay only once for each seller.
        with self._process.engine.connect() as connection:
            self._stalled |= find_moving(connection)

    def _replay_deferred_stage(self, stage: Sequence[RetainedMessage]) -> ReplayProgress:
        """Replay a stage of the second pass; withdrawals that nothing can cover take no window."""
        with self._process.engine.connect() as connection:
            possible = set(store.find_possible(connection, _withdrawals(stage)))
        impossible = [retained for retained in stage if not possible.issuperset(retained.withdrawals)]
        withheld = self._leave_out_booked(impossible)
        offsets = {retained.message.offset for retained in withheld}
        done = self._in_windows(
            [retained for retained in stage if retained.message.offset not in offsets], self._replay_deferred
        )
        return done.plus(_withhold(withheld))

    def _replay_deferred(self, window: Sequence[RetainedMessage]) -> ReplayProgress:
        """
        Publish the deferred withdrawals once their money is withdrawable.

        An uncovered withdrawal would be refused permanently, although its shop may have been notified that it
        was accepted and the bank may have paid it. So it is withheld; `holdfast recover report` lists the
        bank's payments.
        """

        def nothing_comes(connection: Connection) -> bool:
            covered = store.find_covered(connection, withdrawals)
            missing = [withdrawal for withdrawal in withdrawals if withdrawal not in covered]
            return not store.have_money_soon(connection, missing, within=WAIT_FOR_MONEY)

        with self._process.engine.connect() as connection:
            waiting = store.find_set_aside_sellers(connection).keys() - self._stalled
        self._decide_set_aside(waiting & set(_named_sellers(window)), before=window)
        withdrawals = _withdrawals(window)
        self._release_for(withdrawals)
        # One deadline for the whole pass, so that a withdrawal that is never covered cannot delay every later
        # one.
        self._wait("money", nothing_comes, seconds=self._near_until - time.monotonic())
        covered = self._find_covered(window)
        withheld = self._leave_out_booked([retained for retained in window if retained not in covered])
        return self._publish([retained for retained in window if retained not in withheld]).plus(
            _withhold(withheld)
        )

    def _leave_out_booked(self, messages: Sequence[RetainedMessage]) -> list[RetainedMessage]:
        """Drop the withdrawals that cannot be withheld: they are booked, and only wait for their turn."""
        with self._process.engine.connect() as connection:
            booked = store.find_arrivals(
                connection, [key for retained in messages for key in retained.events]
            )
        return [retained for retained in messages if not booked.keys() >= set(retained.events)]

    def _find_covered(
        self, window: Sequence[RetainedMessage], *, coming: Sequence[UUID] = ()
    ) -> list[RetainedMessage]:
        """Return the messages whose withdrawals are covered by withdrawable money now."""
        with self._process.engine.connect() as connection:
            covered = store.find_covered(connection, _withdrawals(window), coming=coming)
        return [retained for retained in window if covered.issuperset(retained.withdrawals)]

    def _publish(self, window: Sequence[RetainedMessage]) -> ReplayProgress:
        """Re-publish a batch of messages, and wait until each has been processed or has failed."""
        if not window:
            return ReplayProgress()
        with self._process.engine.connect() as connection:
            awaited = Awaited(connection, window)
        failpoint("replay: before publish")
        self._send_all([retained.message for retained in window])
        failpoint("replay: published")
        REPLAYED.inc(len(window))
        sent_at = time.monotonic()
        while (not_taken := self._look(awaited)) is None:
            self._pause(since=sent_at)
        log.info("replay_window_done", messages=len(window), seconds=round(time.monotonic() - sent_at, 1))
        return ReplayProgress(published=len(window), not_taken=not_taken)

    def _send_all(self, messages: Sequence[KeptMessage]) -> None:
        for start in range(0, len(messages), _PUBLISH_AT_ONCE):
            self._send([_again(message) for message in messages[start : start + _PUBLISH_AT_ONCE]])

    def _send(self, messages: Sequence[Outgoing]) -> None:
        while messages:
            self._go_on()
            outcomes = self._process.publisher.publish(
                messages, timeout_s=self._process.settings.publish_timeout_seconds
            )
            messages = [
                message
                for message, outcome in zip(messages, outcomes, strict=True)
                if outcome is not PublishOutcome.CONFIRMED
            ]
            if messages:
                self._stopping.wait(_AGAIN_SECONDS)

    def _look(self, awaited: Awaited) -> int | None:
        with self._process.engine.connect() as connection:
            return awaited.look(connection, has_queued=lambda: any(map(self._depth, WORK_QUEUES)))

    def _release_for(
        self, withdrawals: Sequence[RequestedWithdrawal], *, coming: Sequence[UUID] = ()
    ) -> None:
        """
        Release due holds only where that matters, because a release waits for other queues.

        The wait ends once the withdrawals are covered. In the second pass holds keep falling due, so a busy
        seller always has one that is not released yet.
        """

        def find_needed(connection: Connection) -> list[UUID]:
            short = store.find_sellers_needing_release(connection, withdrawals, coming=coming) - self._put_off
            return store.find_due_holds(connection, sellers=sorted(short))

        self._release(find_needed)

    def _release(self, find: Callable[[Connection], list[UUID]]) -> None:
        """Request the release of the holds that were due at the time the replay has reached."""
        with self._begin_commands() as work:
            ids = find(work.connection)
            work.command_for_each(ESCROW_RELEASE, ids, lambda chunk: ReleaseHold(hold_ids=chunk))
        if ids:
            self._wait("releases", lambda connection: not find(connection), seconds=_RELEASE_SECONDS)

    def _begin_commands(self) -> AbstractContextManager[UnitOfWork]:
        """Begin a transaction that only sends commands; a relay that takes over sends them again."""
        return self._process.transactions.begin("replay_release")

    def _wait(self, what: str, is_over: Callable[[Connection], bool], *, seconds: float) -> None:
        """Wait for a condition, but at most `seconds`. Payouts are stopped meanwhile, so log a long wait."""
        began = time.monotonic()
        while time.monotonic() < began + seconds:
            with self._process.engine.connect() as connection:
                if is_over(connection):
                    break
            self._pause(since=began)
        waited_seconds = time.monotonic() - began
        if waited_seconds >= _LONG_WAIT_SECONDS:
            log.info("replay_wait_done", what=what, seconds=round(waited_seconds, 1))

    def _pause(self, *, since: float) -> None:
        """Pause for a tenth of the wait so far, so that polling takes little time from the workers."""
        self._go_on()
        waited_seconds = time.monotonic() - since
        pause_seconds = max(_POLL_SECONDS, waited_seconds / 10)
        self._stopping.wait(min(pause_seconds, _AGAIN_SECONDS))

    def _go_on(self) -> None:
        """Raise `ReplayStopped` if the relay is stopping or has lost its lease."""
        if self._stopping.is_set() or self._lease.is_lost:
            raise ReplayStopped

    def _advance(self, progress: ReplayProgress) -> None:
        self._lease.write(
            lambda connection: store.advance_replay(connection, self._replay.replay_id, progress)
        )

    def _verify(self) -> ReplayVerification | None:
        """Compare the lost events with what is booked; None if the stream has deleted some of them."""
        replay = self._now()
        reader = self._reader
        first = replay.first_offset or 0
        last = -1 if replay.last_offset is None else replay.last_offset
        if reader is None or first > last:
            return ReplayVerification()
        extent = self._extent(reader)

        def read(offset: int, end: int) -> Iterator[Sequence[KeptMessage]]:
            for chunk in extent.read(offset, end=end):
                self._go_on()
                yield chunk

        def republish(messages: Sequence[KeptMessage], is_done: Callable[[], bool]) -> None:
            self._send_all(messages)
            self._wait("comparison", lambda _connection: is_done(), seconds=_COMPARISON_SECONDS)

        def is_authentic(message: KeptMessage) -> bool:
            self._go_on()
            return bool(self._authenticate(message))

        with self._process.engine.connect() as connection:
            period = LostPeriod(replay.since, store.find_ordered_since(connection, replay.since))
        verifier = Verifier(
            engine=self._process.engine,
            period=period,
            read=read,
            is_authentic=is_authentic,
            republish=republish,
        )
        verification = verifier.verify(first, last + 1, reader.find_end)
        return verification if extent.still_has(first) else None

    def _finish(self) -> None:
        verification = self._verify()

        def finish(connection: Connection) -> Replay:
            replay_id = self._replay.replay_id
            if verification is None:
                store.mark_incomplete(connection, replay_id)
            else:
                findings = record_verification(connection, replay_id, verification)
                store.advance_replay(connection, replay_id, ReplayProgress(not_taken=findings))
            store.finish_replay(connection, self._replay.replay_id)
            done = store.find_replay(connection, self._replay.replay_id)
            if not done.is_complete:
                pause_for_incomplete_replay(connection, replay_id)
            end_loss(connection, done)
            # Data may have been lost again meanwhile, and held requests must not slip between two replays.
            if self._process.settings.replay_by_itself:
                request_automatically(connection)
            return done

        done = self._lease.write(finish)
        for finding in verification.findings if verification else ():
            _log_finding(finding)
        log.warning(
            "replay_finished",
            published=done.published,
            not_taken=done.not_taken,
            withheld=done.withheld,
            complete=done.is_complete,
        )

    def _state(self) -> ReplayState:
        return self._now().state

    def _now(self) -> Replay:
        with self._process.engine.connect() as connection:
            return store.find_replay(connection, self._replay.replay_id)


def _log_finding(finding: UnreproducedEvent) -> None:
    if finding.kind is FindingKind.UNCHECKED:
        shop_id = finding.sender.rpartition("/")[2]
        log.error("replay_may_lack_passkey", shop_id=shop_id, seller_id=finding.seller_id)
    else:
        lost_id = finding.lost.event_id
        later_id = finding.later and finding.later.event_id
        log.error("replay_event_displaced", sender=finding.sender, event_id=lost_id, by_event_id=later_id)


def _again(message: KeptMessage) -> Outgoing:
    """Copy a message unchanged, addressed to bypass the stream."""
    delivery = message.delivery
    return Outgoing(
        exchange=ROUTING_EXCHANGE,
        routing_key=delivery.routing_key,
        body=delivery.body,
        content_type=delivery.content_type,
        type=delivery.type,
        headers=foreign_headers(delivery.headers),
        message_id=delivery.message_id,
    )


def _named_sellers(window: Sequence[RetainedMessage]) -> list[SellerKey]:
    return [(shop_id, SellerId(seller_id)) for shop_id, seller_id in _named_ids(window, "seller_id")]


def _named_orders(window: Sequence[RetainedMessage]) -> list[OrderKey]:
    return [(shop_id, OrderId(order_id)) for shop_id, order_id in _named_ids(window, "order_id")]


def _named_ids(window: Sequence[RetainedMessage], field: str) -> list[tuple[ShopId, str]]:
    """Return the `(shop, id)` pairs that these messages give for an id field; the shop is unverified."""
    return [
        (ShopId(subject[1].rpartition("/")[2]), subject[2])
        for retained in window
        for subject in retained.subjects
        if subject[0] == field
    ]


def _sellers(window: Sequence[RetainedMessage]) -> list[SellerKey]:
    return [(withdrawal.shop_id, withdrawal.seller_id) for withdrawal in _withdrawals(window)]


def _withdrawals(window: Sequence[RetainedMessage]) -> list[RequestedWithdrawal]:
    return [withdrawal for retained in window for withdrawal in retained.withdrawals]


def _withhold(messages: Sequence[RetainedMessage]) -> ReplayProgress:
    for retained in messages:
        log.warning("replay_withholds_withdrawal", events=[id_ for _, id_ in retained.events])
    return ReplayProgress(withheld=len(messages))
