"""SQL for operators' commands on the connector's bank files: list, retry, cancel, resolve and give up."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime
from typing import Any, Final, NamedTuple, NotRequired, TypedDict, cast

from sqlalchemy import Connection, Row, text

from banks.iso20022.payments.gate_store import is_stopped_sql
from banks.iso20022.payments.upload_store import is_answered_sql, is_unknown_sql, waits_in_out_sql
from banks.iso20022.transport.upload_stages import DISCARD, Resolution
from banks.settlements.store import ReportedSettlement, find_settlements

WAITS_IN_OUT: Final = "it still waits in the folder `out`, uncollected"

# Incoming and outgoing files in one list. Payment files in stage `decided` have no bytes yet and are omitted.
_INCOMING = """
    SELECT file, 'in' AS direction, CASE state WHEN 'retry' THEN 'refused' ELSE state END AS state,
           CASE state WHEN 'retry' THEN 'waits to be read again' ELSE coalesce(sentence, '') END AS sentence,
           statements, entries, received_at AS at
    FROM connector.received_files
"""
# For a taken file `f` with a debit and no pending payment: `paid` or `partly_paid`. Otherwise null.
_PAID = """(
    SELECT CASE WHEN bool_or(state = 'pending') THEN NULL WHEN bool_and(state <> 'rejected') THEN 'paid'
                WHEN bool_or(state <> 'rejected') THEN 'partly_paid' END
    FROM connector.transfers WHERE message_id = f.message_id AND f.taken_by IS NOT NULL)"""
_OUTGOING = f"""
    SELECT f.message_id AS file, 'out',
           CASE WHEN f.upload_stage IN ('unknown', 'cancelled', 'discarded') THEN f.upload_stage
                WHEN {is_stopped_sql("f")} THEN 'stopped'
                WHEN {_PAID} IS NOT NULL THEN {_PAID}
                WHEN f.answered_at IS NOT NULL THEN 'answered'
                WHEN f.taken_by IS NOT NULL AND f.upload_stage = 'submitted' THEN 'taken' ELSE 'written' END,
           CASE WHEN f.lost_at IS NOT NULL THEN 'its bytes are lost, two operators said'
                WHEN f.missing_since IS NOT NULL THEN 'its bytes are missing from the folder of kept files'
                WHEN f.resolution IS NOT NULL THEN 'resolved; waits for the connector'
                WHEN f.upload_stage = 'not_started' THEN 'not uploaded yet'
                WHEN f.upload_stage IN ('started', 'uploaded') THEN 'its upload is not complete'
                WHEN {waits_in_out_sql("f")} THEN concat_ws('; ', f.upload_problem, '{WAITS_IN_OUT}')
                WHEN f.answered_at IS NULL THEN coalesce(f.upload_problem, 'taken by ' || f.taken_by, '')
                ELSE coalesce(f.sentence, '') END,
           0, (SELECT count(*) FROM connector.transfers AS t WHERE t.message_id = f.message_id),
           f.created_at AS at
    FROM connector.payment_files AS f WHERE f.stage <> 'decided'
"""
_FILES = f"{_INCOMING} UNION ALL {_OUTGOING}"


class Exchange(NamedTuple):
    """The latest files to and from the bank, and what has not reached it."""

    sent_at: datetime | None
    received_at: datetime | None
    unfiled_payments: int
    waiting_files: list[str]
    unknown_files: list[str]


def find_exchange(connection: Connection) -> Exchange | None:
    """Return the state of the exchange of files; None if no connector has used this database."""
    row = connection.execute(
        text(f"""
            SELECT (SELECT max(handed_over_at) FROM (
                        SELECT handed_over_at FROM connector.payment_files
                        WHERE handed_over_at IS NOT NULL ORDER BY created_at DESC LIMIT 100) AS latest),
                   (SELECT max(received_at) FROM connector.received_files),
                   (SELECT count(*) FROM connector.transfers WHERE state = 'pending' AND message_id IS NULL),
                   ARRAY(SELECT message_id FROM connector.payment_files
                         WHERE upload_stage IN ('not_started', 'started', 'uploaded') AND lost_at IS NULL
                         ORDER BY created_at),
                   ARRAY(SELECT message_id FROM connector.payment_files AS f
                         WHERE {is_unknown_sql("f")} ORDER BY created_at)
            FROM connector.journal
        """)
    ).one_or_none()
    if row is None:
        return None
    sent_at, received_at, unfiled_payments, waiting_files, unknown_files = row
    return Exchange(
        sent_at=sent_at,
        received_at=received_at,
        unfiled_payments=unfiled_payments,
        waiting_files=waiting_files,
        unknown_files=unknown_files,
    )


class BankFileRow(TypedDict):
    """A file to or from the bank, as `bank files list --json` prints it."""

    file: str
    # `in` or `out`.
    direction: str
    state: str
    sentence: str
    statements: int
    # For a payment file, the number of its payments.
    entries: int
    at: datetime


def find_bank_files(connection: Connection, *, limit: int, after: str | None = None) -> list[BankFileRow]:
    """Return the newest files, outgoing and incoming; `after` names the last file of the previous page."""
    last = f"(SELECT at FROM ({_FILES}) AS named WHERE file = :after LIMIT 1)"
    is_next = "true" if after is None else f"at <= {last} AND (at < {last} OR file > :after)"
    page = "ORDER BY at DESC, file LIMIT :limit"
    pages = (f"(SELECT * FROM ({query}) AS files WHERE {is_next} {page})" for query in (_INCOMING, _OUTGOING))
    rows = connection.execute(text(f"{' UNION ALL '.join(pages)} {page}"), {"limit": limit, "after": after})
    return [_to_bank_file_row(row) for row in rows]


def _to_bank_file_row(row: Row[Any]) -> BankFileRow:
    return BankFileRow(
        file=row.file,
        direction=row.direction,
        state=row.state,
        sentence=row.sentence,
        statements=row.statements,
        entries=row.entries,
        at=row.at,
    )


class FilePayment(TypedDict):
    """A payment in an outgoing file; `amount` is in minor units."""

    end_to_end_id: str
    amount: int
    currency: str
    state: str
    reason: str | None
    bank_status: str | None
    hold_reason: str | None
    # The bank's file whose debit names another account, until an operator has reviewed that.
    other_account_in: str | None


# A statement in an incoming file, with its balances in minor units. A class cannot have the key `from`.
FileStatement = TypedDict(
    "FileStatement",
    {
        "account": str,
        "statement_id": str,
        "from": date,
        "to": date,
        "currency": str,
        "opening": int | None,
        "closing": int | None,
        "entries": int,
    },
)


class BankFile(BankFileRow):
    """A file with its contents, as `bank files show --json` prints it."""

    # Only in an outgoing file.
    payments: NotRequired[list[FilePayment]]
    # Only in a provider's report.
    settlements: NotRequired[list[ReportedSettlement]]
    # The statements. Every incoming file has this key.
    told: NotRequired[list[FileStatement]]


def find_bank_file(connection: Connection, file: str) -> BankFile | None:
    """Return one file with its payments (outgoing) or its statements or settlements (incoming)."""
    query = text(f"SELECT * FROM ({_FILES}) AS files WHERE file = :file")
    row = connection.execute(query, {"file": file}).first()
    if row is None:
        return None
    bank_file = cast(BankFile, _to_bank_file_row(row))
    if bank_file["direction"] == "out":
        bank_file["payments"] = find_file_payments(connection, file)
        return bank_file
    if settlements := find_settlements(connection, file):
        bank_file["settlements"] = settlements
    bank_file["told"] = _find_file_statements(connection, file)
    return bank_file


def find_file_payments(connection: Connection, file: str) -> list[FilePayment]:
    rows = connection.execute(
        text("""
            SELECT end_to_end_id, amount_minor AS amount, currency, state, reason, bank_status,
                   CASE state WHEN 'pending' THEN hold_reason END AS hold_reason,
                   (SELECT file FROM connector.payee_mismatches
                    WHERE end_to_end_id = t.end_to_end_id AND reviewed_at IS NULL) AS other_account_in
            FROM connector.transfers AS t WHERE message_id = :file ORDER BY seq
        """),
        {"file": file},
    )
    return [
        FilePayment(
            end_to_end_id=row.end_to_end_id,
            amount=row.amount,
            currency=row.currency,
            state=row.state,
            reason=row.reason,
            bank_status=row.bank_status,
            hold_reason=row.hold_reason,
            other_account_in=row.other_account_in,
        )
        for row in rows
    ]


def _find_file_statements(connection: Connection, file: str) -> list[FileStatement]:
    rows = connection.execute(
        text("""
            SELECT account, statement_id, first_day AS "from", last_day AS "to", currency,
                   opening_minor AS opening, closing_minor AS closing, entries
            FROM connector.statements WHERE file = :file ORDER BY account, last_day, page
        """),
        {"file": file},
    )
    return [
        {
            "account": row["account"],
            "statement_id": row["statement_id"],
            "from": row["from"],
            "to": row["to"],
            "currency": row["currency"],
            "opening": row["opening"],
            "closing": row["closing"],
            "entries": row["entries"],
        }
        for row in rows.mappings()
    ]


def find_origin(connection: Connection, bank_id: str, statement_line: str) -> tuple[str, str | None] | None:
    """Return the file that reported an entry, and its payer's masked account if that is kept."""
    query = """SELECT file, payer_masked FROM connector.lines WHERE statement_line = :line
               AND NOT EXISTS (SELECT FROM connector.journal WHERE bank_id <> :bank)"""
    row = connection.execute(text(query), {"bank": bank_id, "line": statement_line}).one_or_none()
    return None if row is None else (row.file, row.payer_masked)


def find_missing_files(connection: Connection) -> list[str]:
    """Return the payment files that are missing from the connector's archive, and not yet declared lost."""
    query = """SELECT message_id FROM connector.payment_files
               WHERE missing_since IS NOT NULL AND lost_at IS NULL ORDER BY message_id"""
    return list(connection.scalars(text(query)))


class Refusal(NamedTuple):
    """Which content the connector has refused, and why."""

    sha256: str
    reason: str


def lock_refusal(connection: Connection, file: str) -> Refusal | None:
    """Lock an incoming file's row, unless the file has been read."""
    query = """SELECT sha256, coalesce(sentence, '') FROM connector.received_files
               WHERE file = :file AND state <> 'read' FOR UPDATE"""
    row = connection.execute(text(query), {"file": file}).first()
    return None if row is None else Refusal(*row)


def retry_bank_file(connection: Connection, file: str, *, reads_anyway: bool = False) -> bool:
    """Queue a refused file to be read again; return whether there is such a file."""
    asked = connection.execute(
        text("""
            UPDATE connector.received_files SET state = 'retry', reads_anyway = :reads_anyway
            WHERE file = :file AND state <> 'read'
        """),
        {"file": file, "reads_anyway": reads_anyway},
    )
    return asked.rowcount > 0


def dismiss_bank_file(connection: Connection, file: str) -> bool:
    """Mark a refused file as needing nothing more; return whether there is such a file."""
    dismissed = connection.execute(
        text("""
            UPDATE connector.received_files SET state = 'dismissed'
            WHERE file = :file AND state IN ('refused', 'retry')
        """),
        {"file": file},
    )
    return dismissed.rowcount > 0


def cancel_payments(connection: Connection, file: str, end_to_end_ids: Sequence[str]) -> None:
    """Fail those of a file's payments that are pending, as operators have decided."""
    connection.execute(
        text("""
            UPDATE connector.transfers
            SET state = 'rejected', reason = 'CANC', is_cancelled = true, changed_at = clock_timestamp()
            WHERE message_id = :file AND state = 'pending'
              AND end_to_end_id IN (SELECT unnest(CAST(:ids AS text[])))
        """),
        {"file": file, "ids": list(end_to_end_ids)},
    )


@dataclass(frozen=True, slots=True)
class SentFile:
    """A payment file's account and days, and where it is."""

    account: str
    currency: str
    execution_day: date
    created_at: datetime
    # When the bank or its client got it; None unless its upload is complete.
    handed_over_at: datetime | None
    is_in_out: bool
    left_out_at: datetime | None
    # False if the bank provably never had it.
    may_have_left: bool

    @property
    def first_day(self) -> date:
        """The first day on which the bank can have paid it, also under an earlier execution day."""
        return min(self.execution_day, self.created_at.astimezone(UTC).date())


def may_have_left_sql(file: str) -> str:
    """SQL: an upload of this payment file has begun, now or before operators had it sent again."""
    return f"""({file}.stage <> 'decided'
                AND ({file}.upload_stage, {file}.upload_step) IS DISTINCT FROM ('not_started', 1))"""


def lock_sent_file(connection: Connection, file: str) -> SentFile | None:
    """Lock a payment file, so that operators make one decision about it at a time."""
    query = "SELECT FROM connector.payment_files WHERE message_id = :file FOR UPDATE"
    connection.execute(text(query), {"file": file})
    return find_sent_file(connection, file)


def find_sent_file(connection: Connection, file: str) -> SentFile | None:
    rows = connection.execute(
        text(f"""
            SELECT account, currency, execution_day, created_at, left_out_at,
                   out_name IS NOT NULL AS is_in_out,
                   CASE WHEN stage = 'handed_over' THEN greatest(handed_over_at, left_out_at) END
                       AS handed_over_at,
                   {may_have_left_sql("f")} AS may_have_left
            FROM connector.payment_files AS f WHERE message_id = :file AND stage <> 'decided'
        """),
        {"file": file},
    )
    return next((SentFile(**row._asdict()) for row in rows), None)


def lock_pending_payments(connection: Connection, file: str) -> list[FilePayment]:
    """Lock and return the pending payments of a file."""
    query = """SELECT FROM connector.transfers WHERE message_id = :file AND state = 'pending'
               ORDER BY seq FOR UPDATE"""
    connection.execute(text(query), {"file": file})
    return [payment for payment in find_file_payments(connection, file) if payment["state"] == "pending"]


@dataclass(frozen=True, slots=True)
class UnresolvedFile:
    """A payment file's upload, with the number and the sum of its pending payments."""

    upload_stage: str
    upload_step: str | None
    upload_problem: str | None
    may_resend: bool
    currency: str
    payments: int
    # None if no payment is pending.
    amount_minor: int | None


def lock_unresolved_file(connection: Connection, file: str) -> UnresolvedFile | None:
    """Lock a payment file that is unknown, was taken by an operator, or is unanswered for a day."""
    rows = connection.execute(
        text(f"""
            SELECT upload_stage, upload_step, upload_problem, may_resend, currency, pending.*
            FROM connector.payment_files AS f, LATERAL (
                SELECT count(*) AS payments, CAST(sum(amount_minor) AS bigint) AS amount_minor
                FROM connector.transfers WHERE message_id = f.message_id AND state = 'pending'
            ) AS pending
            WHERE message_id = :file AND lost_at IS NULL AND resolution IS NULL AND NOT {is_answered_sql("f")}
              AND (upload_stage = 'unknown' OR handed_over_at < clock_timestamp() - interval '1 day'
                   OR upload_stage = 'submitted' AND taken_by IS NOT NULL)
            FOR UPDATE OF f
        """),
        {"file": file},
    )
    return next((UnresolvedFile(**row._asdict()) for row in rows), None)


def resolve_file(
    connection: Connection,
    file: str,
    resolution: Resolution,
    *,
    waits_in_out: bool = False,
    renews_day: bool = False,
) -> None:
    """Store operators' decision, which the connector records in its archive and then applies.

    A decision about a file that `waits_in_out` holds only if the connector still finds it there. A resend
    that `renews_day` lets the next take give the file a fresh execution day.
    """
    connection.execute(
        text("""
            UPDATE connector.payment_files
            SET resolution = :resolution, is_resolved_in_out = :waits, renews_day = :renews_day
            WHERE message_id = :file
        """),
        {"file": file, "resolution": resolution.value, "waits": waits_in_out, "renews_day": renews_day},
    )


def mark_payees_reviewed(connection: Connection, file: str, end_to_end_ids: Sequence[str]) -> set[str]:
    """End the review of those of a file's payments whose debit names another account; return their ids."""
    query = """UPDATE connector.payee_mismatches SET reviewed_at = clock_timestamp()
               WHERE message_id = :file AND end_to_end_id = ANY(:ids) AND reviewed_at IS NULL
               RETURNING end_to_end_id"""
    return {*connection.scalars(text(query), {"file": file, "ids": list(end_to_end_ids)})}


class DiscardedTotals(TypedDict):
    """The payments of a discarded file, as the action log records them; `amount` is in minor units."""

    payments: int
    amount: int
    currency: str


def discard_stopped_file(connection: Connection, file: str) -> DiscardedTotals | None:
    """Have the connector discard a file that a stop holds; return its totals, or None if no stop does."""
    rows = connection.execute(
        text(f"""
            UPDATE connector.payment_files AS f SET resolution = :discard
            FROM (SELECT count(*) AS payments, CAST(sum(amount_minor) AS bigint) AS amount
                  FROM connector.transfers WHERE message_id = :file) AS totals
            WHERE message_id = :file AND resolution IS NULL AND {is_stopped_sql("f")}
            RETURNING payments, amount, currency
        """),
        {"file": file, "discard": DISCARD},
    )
    row = rows.first()
    if row is None:
        return None
    return DiscardedTotals(payments=row.payments, amount=row.amount, currency=row.currency)


def give_up_bank_files(connection: Connection) -> list[str]:
    """Record all missing payment files as permanently lost; return their names."""
    return [
        *connection.execute(
            text("""
                UPDATE connector.payment_files SET lost_at = clock_timestamp()
                WHERE missing_since IS NOT NULL AND lost_at IS NULL RETURNING message_id
            """)
        ).scalars()
    ]
