"""What waits for operators who bank by hand. Nobody works on a weekend, so waits count business days only."""

from dataclasses import dataclass
from datetime import datetime

from sqlalchemy import Connection, text

from accounting.reconciliation.open_transfers import is_open_transfer_sql
from banks.iso20022.calendar_store import find_days_by_hand
from banks.iso20022.calendars import BankDays
from banks.iso20022.payments.take_store import WaitingPayments, find_waiting_payments
from banks.iso20022.payments.upload_store import pending_files_sql
from infra.postgres.engine import read_now
from infra.postgres.references import comparable_sql
from workers.query.operators.proposal_bank_files import ADD_BANK_FILES


@dataclass(frozen=True, slots=True)
class PaymentsToTake:
    """The waiting payments, and the bank's next cut-off in its time zone."""

    waiting: WaitingPayments
    cut_off: datetime


def find_payments_to_take(connection: Connection) -> PaymentsToTake | None:
    """Return what the next take gets; None if that is nothing, or operators do not bank by hand."""
    days = find_days_by_hand(connection)
    if days is None or (waiting := find_waiting_payments(connection)) is None:
        return None
    return PaymentsToTake(waiting, days.next_cut_off(read_now(connection)))


def find_oldest_proposal(connection: Connection, *, adds_statements: bool) -> datetime | None:
    """Return the time of the oldest open proposal to add a bank's export, or of the oldest other one."""
    proposed_at: datetime | None = connection.scalar(
        text("""
            SELECT min(proposed_at) FROM proposals
            WHERE state = 'proposed' AND expires_at > statement_timestamp() AND (command = :command) = :is_it
        """),
        {"command": ADD_BANK_FILES, "is_it": adds_statements},
    )
    return proposed_at


def find_export_due_since(connection: Connection, days: BankDays) -> datetime | None:
    """
    Return the end of the first business day that no statement of some client account covers.

    A bank that leaves out quiet days may have nothing to export, so there only a day with a payment counts.
    """
    rows = connection.execute(
        text(f"""
            SELECT CASE WHEN c.every_business_day THEN covered.day + 1 ELSE (
                SELECT min(execution_day)
                FROM ({pending_files_sql("account, execution_day, upload_stage")}) AS f
                WHERE {comparable_sql("f.account")} = a.account_key AND f.upload_stage = 'submitted'
                  AND f.execution_day > covered.day) END
            FROM bank_accounts AS a JOIN connector.calendars AS c ON c.bank_id = a.bank_id
            CROSS JOIN LATERAL (
                SELECT coalesce(max(last_day), CAST(a.added_at AS date) - 1) AS day FROM bank_statements
                WHERE (bank_id, account_key) = (a.bank_id, a.account_key)
            ) AS covered
            WHERE a.ended_at IS NULL AND a.purpose = 'clients' AND c.by_hand IS NOT NULL
        """)
    )
    first_day = min(filter(None, rows.scalars()), default=None)
    return None if first_day is None else days.end_of(days.next_business_day(first_day))


def find_oldest_transfer(connection: Connection) -> datetime | None:
    """Return when the oldest transfer without a final bank status was created."""
    query = text(f"SELECT min(created_at) FROM transfers WHERE {is_open_transfer_sql('transfers')}")
    created_at: datetime | None = connection.scalar(query)
    return created_at
