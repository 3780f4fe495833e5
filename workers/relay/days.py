"""
End-of-day reconciliation: once a statement has closed, evaluate the day and record the result.

A shortfall pauses payouts, as `holdfast payouts pause` does, until operators resume them.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from datetime import date
from functools import partial
from time import monotonic
from typing import Final

import structlog
from sqlalchemy import Connection, Engine

from accounting.amounts import money
from accounting.day_close.checks import DayOutcome, check_day
from accounting.day_close.store import (
    DayRecord,
    DayRecordKind,
    DueDay,
    as_records,
    find_day_records,
    find_due_days,
    find_failed_days,
    find_newest_records,
    subject_of,
    try_begin_day_close,
    write_record,
)
from accounting.reconciliation.store import OperatingAccount
from infra.postgres.engine import lift_time_outs
from infra.settings import PausePayoutsOn
from workers.banking.files.awaited_debits import leave_out_waiting
from workers.banking.files.statement_gaps import sum_awaited_payments
from workers.payout.pauses.store import pause_all

log = structlog.get_logger(__name__)

# Long enough to process a statement's lines: match orders and reconcile payouts.
_SETTLED_SECONDS: Final = 60.0
_LOOK_AGAIN_SECONDS: Final = 600.0
_BY: Final = "holdfast"


class Days:
    """Evaluates days that have ended, one relay at a time."""

    def __init__(
        self, engine: Engine, pause_on: PausePayoutsOn, *, settled_seconds: float = _SETTLED_SECONDS
    ) -> None:
        self._engine = engine
        self._pause_on = pause_on
        self._settled_seconds = settled_seconds
        self._looked_again_at = monotonic()
        # The days that wait for a statement, with what it may explain. Checking a day reads all postings.
        self._waiting: dict[tuple[str, date], Counter[OperatingAccount]] = {}

    def record(self) -> bool:
        """Evaluate and record the days that are due; always return False (no more work)."""
        look_again = monotonic() > self._looked_again_at + _LOOK_AGAIN_SECONDS
        with self._engine.begin() as connection:
            if not try_begin_day_close(connection):
                return False
            lift_time_outs(connection)
            if look_again:
                self._waiting.clear()
            due = find_due_days(connection, settled_seconds=self._settled_seconds, look_again=look_again)
            for currency, day in leave_out_waiting(connection, _with_later_days(connection, due)):
                self._check(connection, currency, day)
        if look_again:
            self._looked_again_at = monotonic()
        return False

    def _check(self, connection: Connection, currency: str, day: date) -> None:
        """Record a day, unless a statement that is still awaited can explain all that it finds missing."""
        sum_awaited = partial(
            sum_awaited_payments, connection, currency, day, settled_seconds=self._settled_seconds
        )
        if (currency, day) in self._waiting and self._waiting[currency, day] == sum_awaited():
            return
        self._waiting.pop((currency, day), None)
        found = as_records(connection, *check_day(connection, currency, day))
        alarming = [
            record
            for record in found
            if record.verdict is DayOutcome.SHORTFALL or must_pause(self._pause_on, record, ())
        ]
        awaited_minor = sum_awaited() if alarming else Counter()
        if alarming and all(_is_explained(record, awaited_minor) for record in alarming):
            self._waiting[currency, day] = awaited_minor
            return
        self._keep(found)

    def _keep(self, found: Sequence[DayRecord]) -> None:
        """Store new or changed end-of-day results, and pause payouts if the policy requires it."""
        with self._engine.begin() as connection:
            newest = {
                (stored.kind, stored.subject, stored.currency): stored.day
                for stored in find_newest_records(connection)
            }
            written = []
            for result in found:
                before = [
                    kept
                    for kept in find_day_records(connection, result.kind, result.day, result.day)
                    if (kept.subject, kept.currency) == (result.subject, result.currency)
                ]
                if before and not result.differs_from(before[0]):
                    continue
                is_last = result.day >= newest.get((result.kind, result.subject, result.currency), result.day)
                record = replace(
                    result,
                    number=before[0].number + 1 if before else 1,
                    paused_payouts=is_last and must_pause(self._pause_on, result, before),
                )
                if write_record(connection, record):
                    written.append(record)
            if any(record.paused_payouts for record in written):
                _pause(connection, [record for record in written if record.paused_payouts])
        for record in written:
            _log_record(record)


def _with_later_days(connection: Connection, due: Sequence[DueDay]) -> list[tuple[str, date]]:
    """
    Return the days to check: those that are due, after the later ones that their statements may correct.

    A day stays due until it is recorded, so in this order a crash skips no correction.
    """
    later = {
        (found.currency, day)
        for found in due
        if found.has_new_statement
        for day in find_failed_days(connection, found.currency, after=found.day)
    }
    return [*dict.fromkeys([*sorted(later), *((found.currency, found.day) for found in due)])]


def _is_explained(record: DayRecord, awaited_minor: Counter[OperatingAccount]) -> bool:
    """Whether the payments that accounts' gaps may hold are enough for a record's missing money."""
    is_of_clients = record.kind is DayRecordKind.SAFEGUARDING
    explained_minor = sum(
        amount_minor
        for account, amount_minor in awaited_minor.items()
        if (account.purpose == "clients" if is_of_clients else subject_of(account) == record.subject)
    )
    return 0 < -record.difference_minor <= explained_minor


def must_pause(pause_on: PausePayoutsOn, found: DayRecord, before: Sequence[DayRecord]) -> bool:
    """
    Return whether a day's finding pauses payouts.

    A day pauses payouts only once: operators who resumed them have seen the finding.
    """
    if any(record.paused_payouts for record in before):
        return False
    match pause_on:
        case PausePayoutsOn.NEVER:
            return False
        case PausePayoutsOn.SHORTFALL:
            return found.verdict is DayOutcome.SHORTFALL
        case PausePayoutsOn.DIFFERENCE:
            return found.verdict is DayOutcome.SHORTFALL or (
                found.kind is DayRecordKind.RECONCILIATION and found.difference_minor != 0
            )


def _pause(connection: Connection, records: Sequence[DayRecord]) -> None:
    """Pause all payouts; after the commit, no worker starts a new submission to a bank."""
    reasons = "; ".join(
        f"{record.subject or 'client accounts'}: {money(record.difference_minor, record.currency)} on"
        f" {record.day}"
        for record in records
    )
    pause_all(connection, by=_BY, why=f"money is missing: {reasons}")


def _log_record(record: DayRecord) -> None:
    """Log a committed day record."""
    level, name = {
        DayOutcome.OK: (log.info, "day_recorded"),
        DayOutcome.NO_ACCOUNT: (log.warning, "cash_without_account"),
        DayOutcome.UNEXPLAINED: (log.error, "day_not_explained"),
        DayOutcome.SHORTFALL: (log.critical, "money_is_missing"),
    }[record.verdict]
    level(
        name,
        kind=record.kind,
        subject=record.subject,
        day=record.day.isoformat(),
        currency=record.currency,
        difference_minor=record.difference_minor,
        payouts_paused=record.paused_payouts,
    )
