"""Applies a bank's status reports to the payments in the journal, in the caller's transaction."""

from collections.abc import Sequence
from dataclasses import dataclass

import structlog
from sqlalchemy import Connection

from banks.iso20022.formats import answers
from banks.iso20022.formats.answers import NO_REASON, PaymentOutcome, SentPayment, StatusReport
from banks.iso20022.formats.own_ids import spellings
from banks.iso20022.payments import store
from banks.iso20022.statements import reading_store

log = structlog.get_logger(__name__)

_NAMED_AT_MOST = 5


@dataclass(frozen=True, slots=True)
class Applied:
    """What a file of status reports has changed."""

    entries: int
    summary: str
    # Whether it rejects or holds something that matches none of our payment files.
    has_unmatched_rejection: bool


def find_reported_files(connection: Connection, reports: Sequence[StatusReport]) -> set[str]:
    """Return the ids of our payment files that these reports name."""
    quoted_ids = {report.message_id for report in reports}
    quoted_ids |= {batch.batch_id for report in reports for batch in report.batches}
    return store.find_file_ids(connection, {spelling for name in quoted_ids for spelling in spellings(name)})


def apply_reports(connection: Connection, reports: Sequence[StatusReport]) -> Applied:
    """Apply each report to the payment file that it names."""
    our_files = find_reported_files(connection, reports)
    unmatched: list[str] = []
    others: list[str] = []
    for report in (part for whole in reports for part in answers.by_file(whole, our_files)):
        if report.message_id in our_files:
            others.append(f"{report.message_id}: {_apply(connection, report)}")
            continue
        name = report.message_id or "no file"
        status = next(
            (reported for reported in report.statuses() if reported.outcome is not PaymentOutcome.ACCEPTED),
            None,
        )
        if status is None:
            others.append(f"refers to {name}, which is not one of our payment files")
        else:
            unmatched.append(
                f"the bank has not accepted a file that it calls {name} ({_with_reason(report)})"
            )
            log.error("bank_rejection_unmatched", message_id=name, status=status.code, reason=status.reason)
    summaries = [*unmatched, *others]
    more = f"; and {len(summaries) - _NAMED_AT_MOST} more" if len(summaries) > _NAMED_AT_MOST else ""
    return Applied(
        entries=sum(len(batch.payments) for report in reports for batch in report.batches),
        summary="; ".join(summaries[:_NAMED_AT_MOST]) + more,
        has_unmatched_rejection=bool(unmatched),
    )


def refresh_held_files(connection: Connection) -> None:
    """Update the summary of files with held payments, which a statement may have settled."""
    for message_id in store.find_held_files(connection):
        store.update_summary(connection, message_id, *answers.summary(_payments(connection, message_id)))


def _apply(connection: Connection, report: StatusReport) -> str:
    message_id = report.message_id
    payments = {payment.end_to_end_id: payment for payment in _payments(connection, message_id)}
    statuses = answers.payment_statuses(report, payments)
    if not statuses:
        return "no status for any of its payments"
    rejected = {
        name: status.reason or NO_REASON
        for name, status in statuses.items()
        if status.outcome is PaymentOutcome.REJECTED
    }
    newly_rejected = reading_store.reject(connection, rejected) if rejected else 0
    store.record_statuses(
        connection,
        [
            (name, status.code, status.hold_reason)
            for name, status in statuses.items()
            if name not in rejected and answers.supersedes(status, report.created_at, payments[name])
        ],
        report.created_at,
    )
    answer, summary = answers.summary(_payments(connection, message_id), report.remark)
    reading_store.note_answer(connection, message_id, answer, summary)
    if rejected:
        log.error("bank_refuses_payments", message_id=message_id, answer=answer, payments=newly_rejected)
    if answer == "held":
        log.error("bank_holds_payments", message_id=message_id, sentence=summary)
    return summary


def _payments(connection: Connection, message_id: str) -> list[SentPayment]:
    return [SentPayment(**row) for row in store.find_statuses(connection, message_id)]


def _with_reason(report: StatusReport) -> str:
    """Describe the report's first status that is not an acceptance, preferring one with a reason."""
    negative = [status for status in report.statuses() if status.outcome is not PaymentOutcome.ACCEPTED]
    return str(next((status for status in negative if status.remark), negative[0]))
