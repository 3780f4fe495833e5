"""
The overdue scan (`sweep`): find stuck work and resume it with the ordinary commands.

In a healthy system the scan finds nothing; `holdfast_swept_total` counts its finds. It sends nothing to a
queue with a backlog, because the work may be queued rather than lost.

A round first asks in one statement which kinds of work have open rows, and skips the others, except every
five minutes. It takes up to 5,000 rows of each kind. A lost timer is replaced a grace period after it was
due, or after its order was funded if that is later. A lost query is not replaced: the shop asks again.

A queue's depth omits the commands that workers have received. So the scan skips password checks while a
worker is checking an overdue one, and under load it can still repeat a command, which changes nothing. It
logs no `swept` for releases if a command for any of them was sent within the grace period, or if the escrow
workers are more than half of that behind.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import partial
from typing import Final
from uuid import UUID

import structlog
from sqlalchemy import Connection
from sqlalchemy.exc import SQLAlchemyError

from accounting.journal.unit_of_work import Transactions, UnitOfWork
from infra.messaging.asked_again import take_answered
from infra.messaging.commands import InternalCommand
from infra.observability.metrics import (
    PAYOUT_PAUSES,
    QUEUE_LOOK_REFUSED,
    RELEASED_WITHOUT_CREDIT,
    STALE_DISPUTES,
    SWEPT,
    WITHDRAWALS_IN_REVIEW,
    begin_at_zero,
)
from infra.postgres.sweep_marks import note_refused, wait_for_scan_lock
from infra.rabbitmq.queue_depth import DepthRefused
from infra.rabbitmq.topology import (
    ESCROW_HOLD,
    ESCROW_RELEASE,
    PAYMENT_MATCH,
    PAYOUT_BANK,
    PAYOUT_PASSWORD,
)
from workers.escrow.holds.exposure_store import count_released_without_credit, find_fitting_again
from workers.escrow.holds.missing_deliveries import report_overdue_deliveries
from workers.escrow.holds.provider_fee_store import find_to_retry
from workers.escrow.holds.store import try_mark_rescheduled
from workers.escrow.interruptions.store import pause_for_expired_keys
from workers.escrow.notices.store import find_orders_to_update
from workers.messages import (
    CheckCreditReturn,
    CheckPassword,
    CheckRefund,
    CheckTransfer,
    CollectReturns,
    DecideScheduledPayouts,
    HoldFunds,
    MatchCredits,
    ReconcileEntries,
    ReleaseHold,
    ResumeWithdrawal,
    SettleClawbacks,
    SubmitCreditReturn,
    SubmitRefund,
    SubmitTransfer,
    UpdateCases,
)
from workers.ordering.store import leave_out_deferred
from workers.payment.settlements.handlers import resume_settlements
from workers.payment.statement_entries import overdue_store
from workers.payment.statement_entries.store import close_statements
from workers.payout.refunds import correction_store
from workers.payout.refunds.credit_return_store import CREDIT_RETURNS
from workers.payout.refunds.store import REFUNDS
from workers.payout.transfers.instruction_store import InstructionTable, take_resolved_to_check
from workers.payout.transfers.platform_cover import check_after_losses
from workers.payout.transfers.store import TRANSFERS
from workers.payout.withdrawals.store import count_in_review
from workers.relay import open_work_store as open_work
from workers.relay import store
from workers.relay.deposits import request_deposits
from workers.relay.standing_rules import apply_standing_rules
from workers.runtime.failures import is_unavailable

log = structlog.get_logger(__name__)

# At most this many of a kind at once; the next round takes the rest.
_LIMIT = 5_000

# The longest that a credit takes to arrive, including a weekend and a holiday.
_CREDIT_PATIENCE_SECONDS = 5 * 86_400

# How often, and for how long, the bank is polled about instructions that operators resolved manually.
_ASK_ENDED_EVERY_SECONDS = 6 * 3_600
_ASK_ENDED_FOR_DAYS = 90

RECONCILED_QUEUES = (ESCROW_HOLD, ESCROW_RELEASE, PAYMENT_MATCH, PAYOUT_PASSWORD, PAYOUT_BANK)
QueueDepth = Callable[[str], int]


@dataclass(frozen=True, slots=True)
class Round:
    """One round of the scan: how late work must be, and which queues are empty."""

    grace_seconds: float
    bank_seconds: float
    is_empty: Mapping[str, bool]


@dataclass(frozen=True, slots=True)
class ScanPart:
    """
    A part of the scan. It runs while `queue` is empty and the SQL condition `needs` holds.

    What it returns is counted as `counts`, and logged as stuck work, unless `is_under_way` finds that
    workers may only be late with it. That is asked after the commit, so that it cannot delay the work.
    """

    name: str
    queue: str | None
    needs: str
    run: Callable[[UnitOfWork, Round], int | None]
    counts: str | None = None
    is_under_way: Callable[[Connection, Round, datetime], bool] | None = None


def sweep(
    transactions: Transactions,
    *,
    grace_seconds: float,
    queue_depth: QueueDepth,
    bank_seconds: float = 60.0,
    is_full: bool = False,
) -> dict[str, int]:
    """
    Resume work that is overdue by more than the grace period; return the count of each kind.

    A status poll gets `bank_seconds` more, for the bank's answer to the previous one. Unless the round
    `is_full`, it skips the jobs that have no open rows.

    The jobs share one transaction, which keeps an idle round cheap. If it fails, each job runs in its own,
    and the first error is raised after the others have committed.
    """
    run = partial(_run_jobs, transactions, grace_seconds, bank_seconds, queue_depth, is_full=is_full)
    try:
        return run(JOBS)
    except Exception as shared_error:
        if is_unavailable(shared_error):
            raise
        for job in JOBS:
            try:
                run([job], wait=True)
            except Exception as error:
                if is_unavailable(error):
                    raise
                log.warning("sweep_job_failed", job=job.name, error=type(error).__name__)
        raise


def _run_jobs(
    transactions: Transactions,
    grace_seconds: float,
    bank_seconds: float,
    queue_depth: QueueDepth,
    jobs: Sequence[ScanPart],
    *,
    is_full: bool,
    wait: bool = False,
) -> dict[str, int]:
    found: dict[str, int] = {}
    with transactions.begin("sweep") as work:
        if wait:
            # Another relay's shared transaction is failing too, so it will not do this job for us.
            wait_for_scan_lock(work.connection)
        elif not store.try_reconciler_lock(work.connection):
            return {}
        is_empty = {queue: _is_empty(work, queue, queue_depth) for queue in RECONCILED_QUEUES}
        scan = Round(grace_seconds, bank_seconds, is_empty)
        needs = [job.needs for job in jobs]
        met = set(needs) if is_full else open_work.find_open_work(work.connection, needs)
        for job in jobs:
            if job.queue is None or is_empty[job.queue]:
                count = (job.run(work, scan) or 0) if job.needs in met else 0
                if job.counts is not None:
                    found[job.counts] = found.get(job.counts, 0) + count
    for what, count in found.items():
        if count:
            SWEPT.labels(what=what).inc(count)
            if not _is_under_way(transactions, what, scan, scanned_at=work.now):
                log.warning("swept", what=what, count=count)
    return found


def _is_under_way(transactions: Transactions, what: str, scan: Round, *, scanned_at: datetime) -> bool:
    """Return whether workers may only be late with this kind of work; False if that cannot be read."""
    for job in JOBS:
        if job.counts == what and job.is_under_way is not None:
            with suppress(SQLAlchemyError), transactions.read() as connection:
                return job.is_under_way(connection, scan, scanned_at)
    return False


def _is_empty(work: UnitOfWork, queue: str, queue_depth: QueueDepth) -> bool:
    """Return whether a queue is empty; if access is refused, raise an alert and treat it as busy."""
    try:
        depth = queue_depth(queue)
    except DepthRefused as error:
        QUEUE_LOOK_REFUSED.labels(queue).set(1)
        note_refused(work.connection, queue, now=work.now)
        log.critical("queue_depth_refused", queue=queue, problem=str(error))
        return False
    QUEUE_LOOK_REFUSED.labels(queue).set(0)
    return depth == 0


def report_manual_reviews(transactions: Transactions, *, dispute_alarm_seconds: float) -> int:
    """
    Report the cases that need a human decision; return the number of stale disputes.

    Stale disputes raise an alert; withdrawals in review and payout pauses only set gauges.
    """
    with transactions.begin("report_disputes") as work:
        count = store.count_stale_disputes(work.connection, older_than_seconds=dispute_alarm_seconds)
        WITHDRAWALS_IN_REVIEW.set(count_in_review(work.connection)[0])
        PAYOUT_PAUSES.set(store.count_payout_pauses(work.connection))
        RELEASED_WITHOUT_CREDIT.set(
            count_released_without_credit(
                work.connection, older_than_seconds=_CREDIT_PATIENCE_SECONDS, limit=_LIMIT
            )
        )
    STALE_DISPUTES.set(count)
    if count:
        log.error("disputes_unresolved", count=count, older_than_seconds=dispute_alarm_seconds)
    return count


def ask_for_returns(transactions: Transactions) -> None:
    """Have the payout worker ask the bank which settled transfers came back."""
    with transactions.begin("ask_for_returns") as work:
        work.command(PAYOUT_BANK, CollectReturns())


def _resume_payments(work: UnitOfWork, scan: Round) -> int:
    ids = store.find_unheld_payments(work.connection, grace_seconds=scan.grace_seconds, limit=_LIMIT)
    work.command_for_each(ESCROW_HOLD, ids, lambda chunk: HoldFunds(payment_ids=chunk))
    return len(ids)


def _resume_holds(work: UnitOfWork, scan: Round) -> int:
    due = store.next_due_window(work.connection, rows=_LIMIT)
    ids = store.find_overdue_holds(work.connection, grace_seconds=scan.grace_seconds, limit=_LIMIT, due=due)
    if ids := leave_out_deferred(work.connection, ReleaseHold.NAME, ids):
        ids = try_mark_rescheduled(work.connection, ids, now=work.now)
        work.command_for_each(ESCROW_RELEASE, ids, lambda chunk: ReleaseHold(hold_ids=chunk))
    return len(ids)


def _are_releases_under_way(connection: Connection, scan: Round, scanned_at: datetime) -> bool:
    return store.are_releases_under_way(connection, now=scanned_at, grace_seconds=scan.grace_seconds)


def _resume_holds_within_limit(work: UnitOfWork, _scan: Round) -> None:
    """Retry holds that now fit their shop's limit on releases without a credit; these are not overdue."""
    ids = leave_out_deferred(work.connection, ReleaseHold.NAME, find_fitting_again(work.connection))
    work.command_for_each(ESCROW_RELEASE, ids[:_LIMIT], lambda chunk: ReleaseHold(hold_ids=chunk))


def _resume_holds_awaiting_fee(work: UnitOfWork, scan: Round) -> None:
    """Retry due holds whose commission could pay their provider's fee; these are not overdue."""
    tried_before = work.now - timedelta(seconds=scan.grace_seconds)
    ids = find_to_retry(work.connection, now=work.now, tried_before=tried_before, limit=_LIMIT)
    if ids := leave_out_deferred(work.connection, ReleaseHold.NAME, ids):
        ids = try_mark_rescheduled(work.connection, ids, now=work.now)
        work.command_for_each(ESCROW_RELEASE, ids, lambda chunk: ReleaseHold(hold_ids=chunk))


def _resume_credits(work: UnitOfWork, scan: Round) -> int:
    arrived = overdue_store.next_suspense_window(work.connection, rows=_LIMIT)
    ids = overdue_store.find_matchable_credits(
        work.connection, grace_seconds=scan.grace_seconds, limit=_LIMIT, arrived=arrived
    )
    ids += overdue_store.find_credits_of_open_debits(
        work.connection, grace_seconds=scan.grace_seconds, limit=_LIMIT
    )
    # These are not overdue: an order that arrives after its credit looks only for its `bank_reference`.
    early = overdue_store.find_paid_by_other_references(work.connection, arrived=arrived)
    work.command_for_each(PAYMENT_MATCH, ids + early, lambda chunk: MatchCredits(credit_ids=chunk))
    return len(ids)


def _resume_lines(work: UnitOfWork, scan: Round) -> int:
    ids = overdue_store.find_unreconciled_lines(
        work.connection, grace_seconds=scan.grace_seconds, limit=_LIMIT
    )
    work.command_for_each(PAYOUT_BANK, ids, lambda chunk: ReconcileEntries(line_ids=chunk))
    return len(ids)


def _resume_attempts(work: UnitOfWork, scan: Round) -> int:
    ids = store.find_stuck_attempts(work.connection, grace_seconds=scan.grace_seconds, limit=_LIMIT)
    ids = leave_out_deferred(work.connection, CheckPassword.NAME, ids)
    work.command_for_each(PAYOUT_PASSWORD, ids, lambda chunk: CheckPassword(attempt_ids=chunk))
    return len(ids)


def _resume_transfers(work: UnitOfWork, scan: Round) -> int:
    stuck = store.find_stuck_transfers(
        work.connection,
        grace_seconds=scan.grace_seconds,
        submitted_grace_seconds=scan.grace_seconds + scan.bank_seconds,
        limit=_LIMIT,
    )
    _send_again(
        work,
        stuck,
        TRANSFERS,
        submit=lambda ids: SubmitTransfer(payout_ids=ids),
        check=lambda ids, tries: CheckTransfer(payout_ids=ids, tries=tries),
    )
    return len(stuck)


def _resume_cooled_off(work: UnitOfWork, scan: Round) -> int:
    ids = store.find_cooled_off(
        work.connection, now=work.certain_now, grace_seconds=scan.grace_seconds, limit=_LIMIT
    )
    ids = leave_out_deferred(work.connection, ResumeWithdrawal.NAME, ids)
    work.command_for_each(PAYOUT_BANK, ids, lambda chunk: ResumeWithdrawal(payout_ids=chunk))
    return len(ids)


def _resume_runs(work: UnitOfWork, scan: Round) -> int:
    ids = store.find_stuck_runs(work.connection, grace_seconds=scan.grace_seconds, limit=_LIMIT)
    ids = leave_out_deferred(work.connection, DecideScheduledPayouts.NAME, ids)
    work.command_for_each(PAYOUT_BANK, ids, lambda chunk: DecideScheduledPayouts(payout_ids=chunk))
    return len(ids)


def _resume_clawbacks(work: UnitOfWork, scan: Round) -> int:
    ids = store.find_unsettled_clawbacks(work.connection, grace_seconds=scan.grace_seconds, limit=_LIMIT)
    work.command_for_each(ESCROW_RELEASE, ids, lambda chunk: SettleClawbacks(payment_ids=chunk))
    return len(ids)


def _resume_card_orders(work: UnitOfWork, _scan: Round) -> None:
    """Retry the losses that wait for a shop's platform balance; they are not overdue."""
    ids = store.find_orders_to_rebook(work.connection, limit=_LIMIT)
    work.command_for_each(ESCROW_RELEASE, ids, lambda chunk: SettleClawbacks(payment_ids=chunk))


def _resume_cases(work: UnitOfWork, _scan: Round) -> None:
    """Apply the notices that waited for their order or shop, or for the upgrade to 0.10."""
    ids = find_orders_to_update(work.connection, limit=_LIMIT)
    work.command_for_each(ESCROW_RELEASE, ids, lambda chunk: UpdateCases(payment_ids=chunk))


def _resume_shortages(work: UnitOfWork, _scan: Round) -> None:
    """Match the short credits that later refunds cover; the escrow worker cannot ask for that itself."""
    ids = overdue_store.find_refunded_shortages(work.connection, limit=_LIMIT)
    work.command_for_each(PAYMENT_MATCH, ids, lambda chunk: MatchCredits(credit_ids=chunk))


def _resume_refunds(work: UnitOfWork, scan: Round) -> int:
    stuck = store.find_stuck_refunds(
        work.connection,
        grace_seconds=scan.grace_seconds,
        submitted_grace_seconds=scan.grace_seconds + scan.bank_seconds,
        limit=_LIMIT,
    )
    keys = set(leave_out_deferred(work.connection, SubmitRefund.NAME, [refund.key for refund in stuck]))
    stuck = [refund for refund in stuck if refund.key in keys]
    _send_again(
        work,
        stuck,
        REFUNDS,
        submit=lambda ids: SubmitRefund(refund_keys=ids),
        check=lambda ids, tries: CheckRefund(refund_keys=ids, tries=tries),
    )
    # Nothing announces the end of a proposal, so the refunds that it holds are retried; they are not overdue.
    return len(stuck) - correction_store.count_proposed(work.connection, keys) if stuck else 0


def _resume_corrections(work: UnitOfWork, scan: Round) -> int:
    ids = correction_store.find_overdue_payments(
        work.connection, grace_seconds=scan.grace_seconds, limit=_LIMIT
    )
    work.command_for_each(ESCROW_RELEASE, ids, lambda chunk: SettleClawbacks(payment_ids=chunk))
    return len(ids)


def _resume_returns(work: UnitOfWork, scan: Round) -> int:
    stuck = store.find_stuck_returns(
        work.connection,
        grace_seconds=scan.grace_seconds,
        submitted_grace_seconds=scan.grace_seconds + scan.bank_seconds,
        limit=_LIMIT,
    )
    _send_again(
        work,
        stuck,
        CREDIT_RETURNS,
        submit=lambda ids: SubmitCreditReturn(return_ids=ids),
        check=lambda ids, tries: CheckCreditReturn(return_ids=ids, tries=tries),
    )
    return len(stuck)


def _ask_about_ended(work: UnitOfWork, _scan: Round) -> None:
    """Poll the bank about instructions that operators resolved manually; these are not overdue."""
    due = take_resolved_to_check(
        work.connection, every_seconds=_ASK_ENDED_EVERY_SECONDS, for_days=_ASK_ENDED_FOR_DAYS, limit=_LIMIT
    )
    checks: dict[str, Callable[[tuple[UUID, ...]], InternalCommand]] = {
        "payout": lambda ids: CheckTransfer(payout_ids=ids),
        "refund": lambda ids: CheckRefund(refund_keys=ids),
        "return": lambda ids: CheckCreditReturn(return_ids=ids),
    }
    for kind, check in checks.items():
        work.command_for_each(
            PAYOUT_BANK, [instruction.key for instruction in due if instruction.kind == kind], check
        )


def _answer_again(work: UnitOfWork, _scan: Round) -> None:
    """Publish answers for repeated requests that arrived before the answer existed."""
    for shop_id, event_id, answer_ids in take_answered(work.connection, limit=_LIMIT):
        work.answer_again(answer_ids, shop_id=shop_id, event_id=event_id)


def _send_again(
    work: UnitOfWork,
    stuck: Sequence[store.StuckInstruction],
    table: InstructionTable,
    *,
    submit: Callable[[tuple[UUID, ...]], InternalCommand],
    check: Callable[..., InternalCommand],
) -> None:
    """Submit the instructions that were never sent, and poll the bank about the others."""
    if not stuck:
        return
    table.touch(work.connection, [instruction.key for instruction in stuck], now=work.now)
    work.command_for_each(
        PAYOUT_BANK, [instruction.key for instruction in stuck if not instruction.sent], submit
    )
    for tries in sorted({instruction.tries for instruction in stuck if instruction.sent}):
        keys = [instruction.key for instruction in stuck if instruction.sent and instruction.tries == tries]
        work.command_for_each(PAYOUT_BANK, keys, partial(check, tries=tries))


def _resume_settlements(work: UnitOfWork, _scan: Round) -> None:
    """Retry the lines that wait for fees, which a release may have earned; they are not overdue."""
    resume_settlements(work, with_lines=True, cancelled=store.next_cancelled_window(work.connection))


def _report_overdue_deliveries(work: UnitOfWork, _scan: Round) -> None:
    report_overdue_deliveries(work, rows=_LIMIT)


def _close_statements(work: UnitOfWork, _scan: Round) -> None:
    close_statements(work.connection)


def _pause_for_expired_keys(work: UnitOfWork, _scan: Round) -> None:
    pause_for_expired_keys(work.connection)


JOBS: Final = (
    ScanPart("expired_keys", None, open_work.EXPIRED_KEYS, _pause_for_expired_keys),
    ScanPart("payments", ESCROW_HOLD, open_work.UNCHECKED_PAYMENTS, _resume_payments, "unheld_payments"),
    ScanPart(
        "holds",
        ESCROW_RELEASE,
        open_work.DUE_HOLDS,
        _resume_holds,
        "overdue_holds",
        is_under_way=_are_releases_under_way,
    ),
    ScanPart("holds_within_limit", ESCROW_RELEASE, open_work.HOLDS_OVER_LIMIT, _resume_holds_within_limit),
    ScanPart("holds_awaiting_fee", ESCROW_RELEASE, open_work.OPEN_LINES, _resume_holds_awaiting_fee),
    ScanPart("clawbacks", ESCROW_RELEASE, open_work.CHARGEBACKS, _resume_clawbacks, "unsettled_claims"),
    ScanPart(
        "corrections", ESCROW_RELEASE, open_work.FAILED_REFUNDS, _resume_corrections, "unsettled_claims"
    ),
    ScanPart("card_orders", ESCROW_RELEASE, open_work.LOSSES_OR_REFUNDS, _resume_card_orders),
    ScanPart("card_cases", ESCROW_RELEASE, open_work.OPEN_CARD_CASES, _resume_cases),
    ScanPart("credits", PAYMENT_MATCH, open_work.CREDITS_OR_REVERSALS, _resume_credits, "matchable_credits"),
    ScanPart("shortages", PAYMENT_MATCH, open_work.OPEN_REFUNDS, _resume_shortages),
    ScanPart("settlements", PAYMENT_MATCH, open_work.OPEN_SETTLEMENTS, _resume_settlements),
    ScanPart("deposits", PAYMENT_MATCH, open_work.POSSIBLE_DEPOSITS, lambda work, _: request_deposits(work)),
    ScanPart(
        "password_attempts", PAYOUT_PASSWORD, open_work.OPEN_ATTEMPTS, _resume_attempts, "resting_attempts"
    ),
    ScanPart("transfers", PAYOUT_BANK, open_work.OPEN_TRANSFERS, _resume_transfers, "resting_transfers"),
    ScanPart("shop_payouts", PAYOUT_BANK, open_work.OPEN_TRANSFERS, lambda work, _: check_after_losses(work)),
    ScanPart(
        "withdrawals",
        PAYOUT_BANK,
        open_work.PENDING_WITHDRAWALS,
        _resume_cooled_off,
        "cooled_off_withdrawals",
    ),
    ScanPart("scheduled_payouts", PAYOUT_BANK, open_work.UNDECIDED_RUNS, _resume_runs, "undecided_runs"),
    ScanPart("refunds", PAYOUT_BANK, open_work.OPEN_REFUNDS, _resume_refunds, "resting_refunds"),
    ScanPart("credit_returns", PAYOUT_BANK, open_work.OPEN_RETURNS, _resume_returns, "resting_refunds"),
    ScanPart("statement_entries", PAYOUT_BANK, open_work.UNMATCHED_ENTRIES, _resume_lines, "unjudged_lines"),
    ScanPart("resolved_transfers", PAYOUT_BANK, open_work.RESOLVED_TRANSFERS, _ask_about_ended),
    ScanPart("repeated_requests", None, open_work.REPEATED_REQUESTS, _answer_again),
    ScanPart("deliveries", None, open_work.UNDELIVERED_HOLDS, _report_overdue_deliveries),
    ScanPart("statements", None, open_work.OPEN_STATEMENTS, _close_statements),
    ScanPart(
        "standing_rules",
        None,
        open_work.UNPAID_ORDERS_OR_CREDITS,
        lambda work, scan: apply_standing_rules(work, scan.is_empty),
    ),
)

begin_at_zero(SWEPT, [job.counts for job in JOBS if job.counts])
