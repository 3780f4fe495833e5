"""SQL for what operators who bank by hand see: the payments that wait, and a taken file as it is now."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import date, datetime

from sqlalchemy import Connection, text

from banks.iso20022.payments.fitting_debits import UnexplainedDebit
from banks.iso20022.payments.gate_store import is_stopped_sql, verdict_sql
from banks.iso20022.payments.upload_store import pending_files_sql

# Archived, started and submitted.
_STEPS_OF_A_TAKE = 3


@dataclass(frozen=True, slots=True)
class WaitingPayments:
    """The payments that the next take gets."""

    count: int
    # Minor units, by currency.
    sums: Mapping[str, int]
    since: datetime


def find_waiting_payments(connection: Connection) -> WaitingPayments | None:
    """Return the payments that may leave, and are in no file or in one that nobody has; None if none is."""
    rows = connection.execute(
        text(f"""
            SELECT currency, count(*) AS payments, CAST(sum(amount_minor) AS bigint) AS amount_minor,
                   min(since) AS since
            FROM (
                SELECT currency, amount_minor, accepted_at AS since FROM connector.transfers AS t
                WHERE message_id IS NULL AND state = 'pending' AND {verdict_sql("t")} = 'send'
                UNION ALL
                SELECT t.currency, t.amount_minor, f.upload_changed_at FROM connector.payment_files AS f
                JOIN connector.transfers AS t ON t.message_id = f.message_id AND t.state = 'pending'
                WHERE f.upload_stage = 'not_started' AND f.lost_at IS NULL AND NOT {is_stopped_sql("f")}
            ) AS waiting GROUP BY currency ORDER BY currency
        """)
    ).all()
    if not rows:
        return None
    return WaitingPayments(
        count=sum(row.payments for row in rows),
        sums={row.currency: row.amount_minor for row in rows},
        since=min(row.since for row in rows),
    )


@dataclass(frozen=True, slots=True)
class TakenFile:
    """A file that an operator took, with what its signer must know."""

    file: str
    taken_by: str
    account: str
    currency: str
    execution_day: date
    created_at: datetime
    # Whether it has been resent, or its outcome has been unknown.
    was_resolved: bool
    upload_stage: str
    resolution: str | None
    payments: int
    amount_minor: int
    # Numbers of payments. The stopped ones are pending too.
    pending: int
    stopped: int
    failed: int
    debited: int
    # The oldest debit in suspense that names it, or equals its sum or one of its payments.
    open_debit: UnexplainedDebit | None = None
    # The added statements that may have its debit, and that await approval or reading.
    awaited_statements: Sequence[str] = ()
    # Whether its execution day has passed, and nothing else speaks against signing it.
    is_late: bool = False

    @property
    def is_finished(self) -> bool:
        """Whether the bank has executed it, and none of its payments is pending."""
        return bool(self.debited) and not self.pending

    @property
    def objections(self) -> list[str]:
        """Every reason for which the file must not be uploaded or signed now."""
        is_cancelled = self.upload_stage in ("cancelled", "discarded") or self.resolution == "cancel"
        is_withdrawn = self.upload_stage == "not_started" or self.resolution == "resend"
        objections = []
        if is_cancelled:
            objections.append("it is cancelled")
        elif is_withdrawn:
            objections.append("it waits to be taken again, and every earlier download is void")
        elif self.upload_stage != "submitted":
            objections.append("its take was interrupted, so two operators must resolve it")
        if self.debited:
            objections.append(f"the bank has already debited {self._name(self.debited)}")
        if self.open_debit is not None:
            objections.append("a debit in suspense fits it, so the bank may have paid it already")
        if self.awaited_statements:
            names = ", ".join(self.awaited_statements)
            objections.append(f"a statement that awaits approval or reading may show it as paid: {names}")
        if self.failed and not is_cancelled:
            objections.append(
                f"operators have cancelled, or the bank has rejected, {self._name(self.failed)}"
            )
        if self.stopped:
            objections.append(f"Holdfast has stopped {self._name(self.stopped)} since the take")
        return objections

    def _name(self, count: int) -> str:
        return "its payment" if self.payments == 1 else f"{count} of its {self.payments} payments"


def find_taken_file(connection: Connection, file: str) -> TakenFile | None:
    """Return a payment file; None unless an operator took it."""
    row = connection.execute(
        text(f"""
            SELECT message_id AS file, taken_by, account, currency, execution_day, upload_stage, resolution,
                   created_at, upload_step > {_STEPS_OF_A_TAKE} AS was_resolved, totals.*
            FROM connector.payment_files AS f, LATERAL (
                SELECT count(*) AS payments, CAST(coalesce(sum(amount_minor), 0) AS bigint) AS amount_minor,
                       count(*) FILTER (WHERE state = 'pending') AS pending,
                       count(*) FILTER (WHERE state = 'pending' AND {verdict_sql("t")} <> 'send') AS stopped,
                       count(*) FILTER (WHERE state = 'rejected') AS failed,
                       count(*) FILTER (WHERE state IN ('settled', 'returned')) AS debited
                FROM connector.transfers AS t WHERE message_id = f.message_id
            ) AS totals
            WHERE message_id = :file AND taken_by IS NOT NULL
        """),
        {"file": file},
    ).one_or_none()
    return None if row is None else TakenFile(**row._asdict())


def find_stopped_takes(connection: Connection, end_to_end_ids: Collection[str] | None = None) -> list[str]:
    """Return the taken files that may be unsigned, and have a stopped payment; optionally among these ids."""
    files = connection.scalars(
        text(f"""
            SELECT message_id FROM ({pending_files_sql("*")}) AS f
            WHERE CASE WHEN taken_by IS NOT NULL AND upload_stage <> 'not_started' THEN EXISTS (
                SELECT FROM connector.transfers AS t
                WHERE t.message_id = f.message_id AND t.state = 'pending' AND {verdict_sql("t")} <> 'send'
                  AND coalesce(t.end_to_end_id = ANY(CAST(:ids AS text[])), true)) END
            ORDER BY created_at, message_id
        """),
        {"ids": None if end_to_end_ids is None else [*end_to_end_ids]},
    )
    return [*files]
