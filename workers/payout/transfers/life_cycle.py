"""
Life cycle of a bank instruction, shared by payouts and refunds: submit, query, book, flag conflicts.

The bank is called between two transactions, never inside one: the instruction and its id are committed before
submission. `decide_transfer` evaluates the response, or its absence, and the result is booked.
"""

import threading
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from enum import StrEnum
from uuid import UUID

import structlog
from prometheus_client import Counter
from sqlalchemy import Connection

from accounting.journal.safeguard_log import CANCELLED_IN_FILE
from accounting.journal.unit_of_work import UnitOfWork
from infra.crypto.encryption import Vault
from infra.messaging.commands import InternalCommand
from infra.observability.metrics import BANK_DISCREPANCIES, begin_at_zero
from infra.rabbitmq.topology import PAYOUT_BANK
from ledger.postings import PostingKind
from ledger.states import OPEN_STATES, SENT_STATES, EndVerdict, TransferState
from workers.payout.bank import Bank
from workers.payout.gate.decisions import GateAnswer, GateReason, GateVerdict, TransferStage
from workers.payout.gate.store import pass_gate
from workers.payout.instructions import BankStatus, TransferAnswer, TransferInstruction
from workers.payout.transfers.decisions import (
    AfterRefusal,
    InstructionUpdate,
    NotResolvable,
    TransferChange,
    check_delay_ms,
    contradicts,
    decide_late,
    decide_never_seen,
    decide_resolution,
    decide_transfer,
    decide_unusable_response,
    mismatches_transfer,
)
from workers.payout.transfers.instruction_store import (
    BankInstruction,
    InstructionTable,
    find_paid_after_cancellation,
    insert_resolution,
)
from workers.payout.transfers.payee_store import PayeeCheck, find_payee_checks
from workers.payout.transfers.store import Transfer

log = structlog.get_logger(__name__)

_PAID = frozenset({BankStatus.SETTLED, BankStatus.RETURNED})
_ACCEPTED = _PAID | {BankStatus.PENDING}
# The metric label of each final status, by the posting kind that a payout books for it.
RESULTS = {
    PostingKind.PAYOUT_SETTLED: "settled",
    PostingKind.PAYOUT_FAILED: "failed",
    PostingKind.PAYOUT_RETURNED: "returned",
    PostingKind.PAYOUT_PAID_LATE: "settled",
}


@dataclass(frozen=True, slots=True)
class TransferTools:
    """What the handlers need to call the bank; the worker shares one among them."""

    bank: Bank
    vault: Vault
    pool: ThreadPoolExecutor
    # How long after a submission ends a copy of the request may still reach the bank.
    arrival_seconds: float = 60.0
    # Set while the bank is unreachable, so that an outage and its end are each logged once.
    bank_is_unavailable: threading.Event = field(default_factory=threading.Event)


@dataclass(frozen=True, slots=True)
class Booked[RowT: BankInstruction]:
    """A booked outcome: the instruction's prior row, the bank's response, and the state change."""

    row: RowT
    answer: TransferAnswer
    change: TransferChange

    @property
    def came_back_minor(self) -> int:
        """The amount recovered from a returned or failed instruction; less for a partial return."""
        part = self.answer.returned_minor
        return self.row.amount_minor if part is None else part


@dataclass(frozen=True, slots=True)
class LifeCycle[RowT: BankInstruction]:
    """
    The parts of the life cycle that differ between payouts and refunds.

    `lock` locks and reads rows by key; `instruct` builds the request to the bank; `follow` adds postings and
    events to the unit of work; `check` builds a status check from keys and the number of earlier checks.
    """

    table: InstructionTable
    lock: Callable[[Connection, Iterable[UUID]], list[RowT]]
    instruct: Callable[[RowT, TransferTools], TransferInstruction]
    follow: Callable[[UnitOfWork, Sequence[Booked[RowT]]], None]
    check: Callable[[tuple[UUID, ...], int], InternalCommand]
    counter: Counter
    # The log event for when the bank denies knowing an instruction that it had accepted.
    denial_event: str
    # The log event for a failure that needs manual resolution.
    failure_event: str | None = None


@dataclass(frozen=True, slots=True)
class BankCalls[RowT: BankInstruction]:
    """Instructions to submit or query; those in `unsent` have certainly never been sent."""

    rows: Sequence[RowT]
    unsent: Collection[UUID]
    # The gate's verdicts, by end-to-end id.
    gate: Mapping[str, GateAnswer]
    asked_at: datetime


class Discrepancy(StrEnum):
    """Anomalies that operators must raise with the bank; nothing is booked unless noted below."""

    FINAL_STATUS_REVERSED = "last_word"  # the bank reverses a final status
    AMOUNT_MISMATCH = "other_money"  # the bank reports another amount, currency or account than instructed
    DENIAL = "denial"  # the bank denies knowing an instruction that it had accepted
    LINE = "line"  # a statement line matches no instruction, or contradicts one
    LATE = "late"  # the bank contradicts a manual resolution; the bank's status is booked


begin_at_zero(BANK_DISCREPANCIES, Discrepancy)


@dataclass(frozen=True, slots=True)
class _Evaluation[RowT: BankInstruction]:
    """What a response means for an instruction: its state change, its row's update, and any discrepancy."""

    row: RowT
    answer: TransferAnswer
    change: TransferChange | None = None
    mark: InstructionUpdate | None = None
    discrepancy: Discrepancy | None = None

    @property
    def is_open(self) -> bool:
        """Whether the instruction still has no final status."""
        return (self.change.state if self.change else self.row.state) in OPEN_STATES


@dataclass(frozen=True, slots=True)
class BookingResult[RowT: BankInstruction]:
    """The result of booking the bank's responses; call `report` after the commit."""

    life: LifeCycle[RowT]
    still_open: Sequence[UUID]
    booked: Sequence[Booked[RowT]]
    discrepancies: Sequence[_Evaluation[RowT]]

    def report(self) -> None:
        """Update metrics and log; work that was rolled back or booked earlier is not reported again."""
        life = self.life
        for booking in self.booked:
            for kind in booking.change.postings:
                life.counter.labels(result=RESULTS[kind]).inc()
            if life.failure_event and booking.change.state in {TransferState.FAILED, TransferState.RETURNED}:
                log.error(
                    life.failure_event, end_to_end_id=booking.row.end_to_end_id, reason=booking.answer.reason
                )
        for evaluation in self.discrepancies:
            discrepancy = evaluation.discrepancy
            row = evaluation.row
            answer = evaluation.answer
            BANK_DISCREPANCIES.labels(what=discrepancy).inc()
            match discrepancy:
                case Discrepancy.FINAL_STATUS_REVERSED:
                    log.error(
                        "bank_contradicts_itself",
                        end_to_end_id=row.end_to_end_id,
                        state=row.state,
                        word=answer.status,
                    )
                case Discrepancy.AMOUNT_MISMATCH:
                    log.error(
                        "bank_names_other_money",
                        end_to_end_id=row.end_to_end_id,
                        amount_minor=row.amount_minor,
                        currency=row.currency,
                        said=describe_money(answer),
                    )
                case Discrepancy.LATE:
                    log.error(
                        "bank_says_otherwise_than_people",
                        end_to_end_id=row.end_to_end_id,
                        verdict=row.verdict,
                        word=answer.status,
                    )
                case Discrepancy.DENIAL:
                    log.error(life.denial_event, end_to_end_id=row.end_to_end_id)


def describe_money(answer: TransferAnswer) -> str:
    """Format the status and amounts that the bank reports, for operators."""
    came_back = "" if answer.returned_minor is None else f", {answer.returned_minor} of it returned"
    return f"{answer.status} {answer.amount_minor} {answer.currency}{came_back} (minor units)"


def begin_submission[RowT: BankInstruction](
    work: UnitOfWork, life: LifeCycle[RowT], keys: Iterable[UUID]
) -> BankCalls[RowT]:
    """
    Take ready instructions through the gate; those that may have been submitted before are queried instead.

    Each is marked as sending, stays ready or is cancelled. One that the bank may have received before a
    restore is cancelled like one that the bank refused: it fails only if the bank does not know it.
    """
    rows = [row for row in life.lock(work.connection, keys) if row.state in OPEN_STATES]
    gate = pass_gate(work.connection, [row.end_to_end_id for row in rows])
    # Other cancellations fail their instruction when they are made, unless the bank may have it.
    for_debts = {id_: answer for id_, answer in gate.items() if answer.reason is GateReason.DEBT}
    failed = fail_cancelled(work, life, rows, for_debts)
    to_query = [row for row in rows if row.state is not TransferState.READY]
    # These states were read before marking: only these rows have certainly never been sent.
    unsent: list[RowT] = []
    marks: list[InstructionUpdate] = []
    for row in rows:
        decision = gate[row.end_to_end_id]
        if row.state is not TransferState.READY or decision.verdict is GateVerdict.WAIT or row.key in failed:
            continue
        mark = InstructionUpdate(row.key, TransferState.SENDING, cash_account=row.cash_account)
        if decision.verdict is GateVerdict.SEND:
            unsent.append(row)
        else:
            mark = replace(mark, reason=decision.reason, refused=True)
            to_query.append(replace(row, refused_at=work.now))
        marks.append(mark)
    if marks:
        life.table.mark(work.connection, marks, work.now)
    return BankCalls(
        rows=[*unsent, *to_query], unsent=frozenset(row.key for row in unsent), gate=gate, asked_at=work.now
    )


def fail_cancelled[RowT: BankInstruction](
    work: UnitOfWork, life: LifeCycle[RowT], locked: Sequence[RowT], gate: Mapping[str, GateAnswer]
) -> set[UUID]:
    """Fail the instructions that the gate cancels and that were certainly never sent; return their keys."""
    answers = {
        id_: TransferAnswer(BankStatus.REJECTED, answer.reason)
        for id_, answer in gate.items()
        if answer.verdict is GateVerdict.CANCEL and answer.stage is TransferStage.HOLDFAST
    }
    keys = {row.key for row in locked if row.end_to_end_id in answers}
    if keys:
        book(work, life, keys, answers, asked_at=work.now)
    return keys


def begin_status_check[RowT: BankInstruction](
    work: UnitOfWork, life: LifeCycle[RowT], keys: Iterable[UUID]
) -> BankCalls[RowT]:
    """
    Record that the bank is being queried, so that the overdue scan skips these rows for a while.

    Ready rows are left to `begin_submission`, which marks them first. A status check for the previous attempt
    may still be in flight, and must not submit a new attempt that a chargeback could still block.
    """
    locked = life.lock(work.connection, keys)
    rows = [row for row in locked if row.state in SENT_STATES]
    if rows:
        life.table.mark(work.connection, [InstructionUpdate(row.key, row.state) for row in rows], work.now)
    # Manually resolved instructions are still queried, but their rows are not marked.
    rows += [row for row in locked if row.verdict is not None and row.state not in OPEN_STATES]
    gate = pass_gate(work.connection, [row.end_to_end_id for row in rows])
    return BankCalls(rows=rows, unsent=frozenset(), gate=gate, asked_at=work.now)


def call_bank[RowT: BankInstruction](
    life: LifeCycle[RowT], calls: BankCalls[RowT], tools: TransferTools
) -> dict[str, TransferAnswer]:
    """Submit or query outside any transaction; return the responses by end-to-end id."""

    def call(row: RowT) -> TransferAnswer:
        decision = calls.gate[row.end_to_end_id]
        if row.key in calls.unsent:
            return _submit(life, row, decision, tools)
        answer = tools.bank.find(row.end_to_end_id)
        if answer.status is BankStatus.NEVER_SEEN and _may_resubmit(row, decision):
            return _submit(life, row, decision, tools)
        return answer

    answers = list(tools.pool.map(call, calls.rows))
    return {row.end_to_end_id: answer for row, answer in zip(calls.rows, answers, strict=True)}


def _submit[RowT: BankInstruction](
    life: LifeCycle[RowT], row: RowT, decision: GateAnswer, tools: TransferTools
) -> TransferAnswer:
    if decision.verdict is GateVerdict.CANCEL:
        # Handled like the bank's refusal: it fails once the bank confirms that no earlier request arrived.
        return TransferAnswer(BankStatus.REFUSED, decision.reason, posted=True)
    return replace(tools.bank.submit(life.instruct(row, tools)), posted=True)


def _may_resubmit(row: BankInstruction, decision: GateAnswer) -> bool:
    """Allow resubmission, under the same id, only if the bank has certainly never seen or refused it."""
    return (
        row.state is not TransferState.SUBMITTED
        and not row.is_doubted
        and row.refused_at is None
        and row.may_be_sent
        and decision.verdict is not GateVerdict.WAIT
    )


def book[RowT: BankInstruction](
    work: UnitOfWork,
    life: LifeCycle[RowT],
    keys: Iterable[UUID],
    answers: Mapping[str, TransferAnswer],
    *,
    asked_at: datetime,
    arrival_seconds: float = 0.0,
) -> BookingResult[RowT]:
    """
    Book the bank's responses for these rows, matched by end-to-end id.

    A response about a superseded attempt does not apply to the new attempt and changes nothing. Nor does one
    that may be about a lost transfer with the same id; the bank has compared only a submission's content.
    """
    evaluations: list[_Evaluation[RowT]] = []
    rows = _resolve_cancelled(work, life.lock(work.connection, keys), answers)
    by_id_alone = {id_ for id_, answer in answers.items() if answer.status in _ACCEPTED and not answer.posted}
    checks = find_payee_checks(work.connection, by_id_alone & {row.end_to_end_id for row in rows})
    for row in rows:
        # Match again: an operator may have started another attempt before the lock was acquired.
        answer = answers.get(row.end_to_end_id)
        check = checks.get(row.end_to_end_id)
        is_paid = answer is not None and answer.status in _PAID and row.state in OPEN_STATES
        if answer is not None and check and (is_paid or check is PayeeCheck.DIFFERS):
            evaluations.append(_Evaluation(row, answer))
        elif answer is not None:
            evaluations.append(_evaluate(row, answer, asked_at, timedelta(seconds=arrival_seconds)))
    marks = [evaluation.mark for evaluation in evaluations if evaluation.mark is not None]
    booked = [
        Booked(evaluation.row, evaluation.answer, evaluation.change)
        for evaluation in evaluations
        if evaluation.change is not None
    ]
    if marks:
        life.table.mark(work.connection, marks, work.now)
    if booked:
        life.follow(work, booked)
    return BookingResult(
        life,
        still_open=[evaluation.row.key for evaluation in evaluations if evaluation.is_open],
        booked=booked,
        discrepancies=[evaluation for evaluation in evaluations if evaluation.discrepancy is not None],
    )


def _resolve_cancelled[RowT: BankInstruction](
    work: UnitOfWork, rows: Sequence[RowT], answers: Mapping[str, TransferAnswer]
) -> list[RowT]:
    """
    Treat a failed instruction that the bank has paid as resolved by operators, if they had cancelled it.

    They did that in its payment file, so Holdfast saw only a rejection. It is then booked as paid late.
    """
    contradicted = [
        row.end_to_end_id
        for row in rows
        if row.state is TransferState.FAILED
        and row.verdict is None
        and row.end_to_end_id in answers
        and answers[row.end_to_end_id].status in _PAID
    ]
    cancelled = find_paid_after_cancellation(work.connection, contradicted) if contradicted else set()
    for row in rows:
        if row.end_to_end_id in cancelled:
            insert_resolution(
                work.connection,
                row.end_to_end_id,
                EndVerdict.NOT_MADE,
                key=row.key,
                is_payout=isinstance(row, Transfer),
                evidence=CANCELLED_IN_FILE,
                now=work.now,
            )
    return [
        replace(row, verdict=EndVerdict.NOT_MADE) if row.end_to_end_id in cancelled else row for row in rows
    ]


def book_answers[RowT: BankInstruction](
    work: UnitOfWork,
    life: LifeCycle[RowT],
    calls: BankCalls[RowT],
    answers: Mapping[str, TransferAnswer],
    tools: TransferTools,
    *,
    tries: int,
) -> BookingResult[RowT]:
    """Book the bank's responses, and schedule a status check with back-off for instructions still open."""
    keys = (row.key for row in calls.rows)
    outcome = book(work, life, keys, answers, asked_at=calls.asked_at, arrival_seconds=tools.arrival_seconds)
    work.command_for_each(
        PAYOUT_BANK, outcome.still_open, lambda ids: life.check(ids, tries), delay_ms=check_delay_ms(tries)
    )
    return outcome


def _evaluate[RowT: BankInstruction](
    row: RowT, answer: TransferAnswer, asked_at: datetime, arrival: timedelta
) -> _Evaluation[RowT]:
    """Decide how the bank's response changes a locked row, and which details to record."""
    if row.state in OPEN_STATES | {TransferState.SETTLED} and mismatches_transfer(
        answer, amount_minor=row.amount_minor, currency=row.currency
    ):
        return _evaluate_mismatch(row, answer)
    late = None if row.verdict is None else decide_late(row.verdict, row.state, answer)
    if late is not None:
        return _evaluate_late(row, answer, late)
    if contradicts(row.state, answer):
        return _Evaluation(row, answer, discrepancy=Discrepancy.FINAL_STATUS_REVERSED)
    mark = _record_response(row, answer)
    discrepancy = None
    if answer.status is BankStatus.NEVER_SEEN and row.state is TransferState.SUBMITTED:
        # The bank accepted the instruction and now denies it; this needs manual resolution.
        mark = replace(mark, doubted=True)
        discrepancy = Discrepancy.DENIAL
    match _evaluate_never_seen(row, answer, asked_at, arrival):
        case AfterRefusal.REPORTED_ONCE:
            mark = replace(mark, never_seen=True)
        case AfterRefusal.NOT_EXECUTED:
            answer = TransferAnswer(BankStatus.REJECTED, row.reason)
    change = decide_transfer(row.state, answer)
    if change is None and mark == InstructionUpdate(row.key, row.state):
        return _Evaluation(row, answer, discrepancy=discrepancy)
    if change is not None:
        returned = answer.returned_minor if change.state is TransferState.RETURNED else None
        mark = replace(mark, state=change.state, reason=answer.reason, returned_minor=returned)
    return _Evaluation(row=row, answer=answer, change=change, mark=mark, discrepancy=discrepancy)


def _evaluate_late[RowT: BankInstruction](
    row: RowT, answer: TransferAnswer, late: TransferChange
) -> _Evaluation[RowT]:
    """Let the bank override a manual resolution; if the funds were reused since, only report it."""
    if row.funds_reused:
        return _Evaluation(row, answer, discrepancy=Discrepancy.LATE)
    returned = answer.returned_minor if late.state is TransferState.RETURNED else None
    mark = InstructionUpdate(row.key, late.state, answer.reason, answer.detail, returned_minor=returned)
    return _Evaluation(row=row, answer=answer, change=late, mark=mark, discrepancy=Discrepancy.LATE)


def _record_response(row: BankInstruction, answer: TransferAnswer) -> InstructionUpdate:
    """Record the text of the bank's response, and whether the bank refused the submission."""
    refused = answer.status is BankStatus.REFUSED
    return InstructionUpdate(
        row.key,
        row.state,
        reason=answer.reason if refused else None,
        detail=answer.detail,
        refused=refused if answer.posted and (refused or row.refused_at is not None) else None,
    )


def _evaluate_never_seen(
    row: BankInstruction, answer: TransferAnswer, asked_at: datetime, arrival: timedelta
) -> AfterRefusal | None:
    if answer.status is not BankStatus.NEVER_SEEN or row.refused_at is None or row.state not in SENT_STATES:
        return None
    return decide_never_seen(
        refused_at=row.refused_at, never_seen_at=row.never_seen_at, asked_at=asked_at, arrival=arrival
    )


def _evaluate_mismatch[RowT: BankInstruction](row: RowT, answer: TransferAnswer) -> _Evaluation[RowT]:
    """Record an amount or currency mismatch for operators; an open instruction becomes unknown."""
    change = None if row.state is TransferState.SETTLED else decide_unusable_response(row.state)
    mark = InstructionUpdate(
        row.key, change.state if change else row.state, detail=describe_money(answer), doubted=True
    )
    return _Evaluation(
        row=row, answer=answer, change=change, mark=mark, discrepancy=Discrepancy.AMOUNT_MISMATCH
    )


class CannotResolve(Exception):
    """The instruction cannot be resolved, or not yet; the message says why. Nothing was changed."""


def resolve[RowT: BankInstruction](
    work: UnitOfWork,
    life: LifeCycle[RowT],
    key: UUID,
    verdict: EndVerdict,
    *,
    evidence: str,
    unknown_for: timedelta,
) -> RowT:
    """
    Book the operators' verdict on an instruction that has been unknown for at least `unknown_for`.

    The instruction is never resubmitted. Polling continues: a conflicting status from the bank is booked and
    reported to operators. Returns the instruction's prior state.

    Raises:
        CannotResolve: there is no such instruction, it is already final, or it has not been unknown for long
            enough.
    """
    rows = life.lock(work.connection, [key])
    if not rows:
        raise CannotResolve("the transfer was never submitted to the bank")
    [row] = rows
    if find_payee_checks(work.connection, [row.end_to_end_id]).get(row.end_to_end_id) is PayeeCheck.DIFFERS:
        # The bank will never report on it.
        unknown_for = timedelta()
    _require_resolvable(row, now=work.now, unknown_for=unknown_for)
    status = BankStatus.SETTLED if verdict is EndVerdict.MADE else BankStatus.REJECTED
    answer = TransferAnswer(status, None if verdict is EndVerdict.MADE else verdict.value)
    change = decide_transfer(row.state, answer)
    if change is None:
        raise CannotResolve(f"the transfer is {row.state}")
    life.table.mark(work.connection, [InstructionUpdate(row.key, change.state, answer.reason)], work.now)
    life.follow(work, [Booked(row, answer, change)])
    insert_resolution(
        work.connection,
        row.end_to_end_id,
        verdict,
        key=key,
        is_payout=isinstance(row, Transfer),
        evidence=evidence,
        now=work.now,
    )
    return row


def check_former_attempt(end_to_end_id: str, tools: TransferTools) -> None:
    """
    Alert operators if the bank paid an attempt that was resolved as not made and resent under a new id.

    The money has been paid twice and only operators know who has it, so nothing is booked.
    """
    answer = tools.bank.find(end_to_end_id)
    if answer.status in {BankStatus.PENDING, BankStatus.SETTLED}:
        BANK_DISCREPANCIES.labels(what=Discrepancy.LATE).inc()
        log.error(
            "bank_says_otherwise_than_people",
            end_to_end_id=end_to_end_id,
            verdict=EndVerdict.NOT_MADE,
            word=answer.status,
        )


def _require_resolvable[RowT: BankInstruction](row: RowT, *, now: datetime, unknown_for: timedelta) -> None:
    problem = decide_resolution(
        row.state,
        is_doubted=row.is_doubted,
        waiting_since=row.waiting_since,
        now=now,
        bound=unknown_for,
    )
    match problem:
        case NotResolvable.ENDED:
            raise CannotResolve(f"the transfer is already final: it is {row.state}")
        case NotResolvable.AT_THE_BANK:
            raise CannotResolve(
                f"the transfer is {row.state}: only a transfer with an unknown outcome can be resolved"
                " manually"
            )
        case NotResolvable.TOO_EARLY:
            since = row.waiting_since
            raise CannotResolve(
                f"the outcome has been unknown only since {since:%Y-%m-%d %H:%M:%S} UTC; the bank may still"
                " report it, so try again later"
            )
