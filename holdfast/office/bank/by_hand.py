"""
What waits for operators who bank by hand. Nobody works on a weekend, so waits count business days only.

`HoldfastBankingByHandWaits` fires after one business day. A payment waits from when the connector got it, so
Friday's at 16:00 fires on Monday at 16:00. A statement waits from the end of its day, and an added one from
its proposal. With `statements.every_business_day = false`, the answer that a day had no entries also ends
that day's wait, and lets a file be resent.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import date, datetime
from typing import Final

from sqlalchemy import Connection, text

from accounting.reconciliation.open_transfers import is_open_transfer_sql
from banks.iso20022.calendar_store import find_days_by_hand
from banks.iso20022.payments.take_store import WaitingPayments, find_waiting_payments
from holdfast.console.formats import counted, money
from holdfast.office.bank.files.proposed import ADD_BANK_FILES
from infra.postgres.engine import read_now
from infra.postgres.references import comparable_sql
from workers.banking.account_store import QUIET_DAYS_CONFIRMED
from workers.payout.gate.decisions import UNSENT, GateVerdict, TransferStage
from workers.payout.gate.store import find_open_transfers


@dataclass(frozen=True, slots=True)
class PaymentsToTake:
    """The waiting payments, and the bank's next cut-off in its time zone."""

    waiting: WaitingPayments
    cut_off: datetime

    @property
    def summary(self) -> str:
        sums = " and ".join(money(sum_minor, currency) for currency, sum_minor in self.waiting.sums.items())
        return (
            f"{counted(self.waiting.count, 'payment')}, in all {sums}."
            f" The bank's next cut-off is {self.cut_off:%A, %Y-%m-%d %H:%M} ({self.cut_off.tzinfo})."
        )


def find_payments_to_take(connection: Connection) -> PaymentsToTake | None:
    """Return what the next take gets; None if that is nothing, or operators do not bank by hand."""
    days = find_days_by_hand(connection)
    if days is None or (waiting := find_waiting_payments(connection)) is None:
        return None
    return PaymentsToTake(waiting, days.next_cut_off(read_now(connection)))


@dataclass(frozen=True, slots=True)
class NotTakeable:
    """The unsent payments that a take would not get now, as amounts in minor units by currency."""

    stopped: Mapping[str, Sequence[int]]
    # The connector gets these within seconds.
    arriving: Mapping[str, Sequence[int]]


def find_not_takeable(connection: Connection) -> NotTakeable:
    """Return the payments that a stop holds, and those that have not reached the connector."""
    stopped = defaultdict(list)
    arriving = defaultdict(list)
    for transfer in find_open_transfers(connection, None):
        if transfer.stage in UNSENT and transfer.verdict is GateVerdict.WAIT:
            stopped[transfer.currency].append(transfer.amount)
        elif transfer.stage is TransferStage.HOLDFAST and transfer.verdict is GateVerdict.SEND:
            arriving[transfer.currency].append(transfer.amount)
    return NotTakeable(stopped, arriving)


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


@dataclass(frozen=True, slots=True)
class DueStatement:
    """A client account's business days that have ended, and of which Holdfast knows nothing."""

    bank_id: str
    account: str
    currency: str
    first_day: date
    last_day: date
    # The end of the first day, from which it can be exported.
    since: datetime
    # Whether the bank exports nothing for a day without entries.
    skips_quiet_days: bool


_COVERED: Final = f"""
    SELECT a.bank_id, a.account, a.currency, NOT c.every_business_day AS skips_quiet_days, greatest(
        coalesce((SELECT max(last_day) FROM bank_statements
                  WHERE (bank_id, account_key) = (a.bank_id, a.account_key)),
                 a.opening_day, CAST(a.added_at AS date) - 1),
        a.opening_day,
        (SELECT max(CAST(details ->> 'through' AS date)) FROM operator_actions
         WHERE (subject, action) = (a.bank_id, '{QUIET_DAYS_CONFIRMED}') AND NOT c.every_business_day
           AND {comparable_sql("(details ->> 'account')")} = a.account_key)) AS day
    FROM bank_accounts AS a JOIN connector.calendars AS c ON c.bank_id = a.bank_id
    WHERE a.ended_at IS NULL AND a.purpose = 'clients' AND c.by_hand IS NOT NULL
    ORDER BY day, a.account_key
"""


def find_due_statements(connection: Connection, now: datetime) -> list[DueStatement]:
    """
    Return the accounts whose statement operators are to add, the longest due first.

    Buyers' transfers are known only from statements, so a bank that leaves out quiet days is asked about too.
    """
    days = find_days_by_hand(connection)
    if days is None:
        return []
    today = now.astimezone(days.zone).date()
    due = []
    for row in connection.execute(text(_COVERED)):
        lacking = [*days.business_days(after=row.day, before=today)]
        if lacking:
            due.append(
                DueStatement(
                    bank_id=row.bank_id,
                    account=row.account,
                    currency=row.currency,
                    first_day=lacking[0],
                    last_day=lacking[-1],
                    since=days.end_of(lacking[0]),
                    skips_quiet_days=row.skips_quiet_days,
                )
            )
    return due


def find_oldest_transfer(connection: Connection) -> datetime | None:
    """Return when the oldest transfer without a final bank status was created."""
    query = text(f"SELECT min(created_at) FROM transfers WHERE {is_open_transfer_sql('transfers')}")
    created_at: datetime | None = connection.scalar(query)
    return created_at
