"""
End-of-day reconciliation: once a statement has closed, evaluate the day and record the result.

A shortfall on the latest day pauses all payouts, until operators run `holdfast payouts resume --shortfall`.
One that a later day has made good pauses nothing.
"""

from collections import Counter
from collections.abc import Collection, Sequence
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
    find_later_days,
    subject_of,
    try_begin_day_close,
    write_record,
)
from accounting.reconciliation.store import OperatingAccount
from infra.postgres.engine import lift_time_outs
from infra.settings import PausePayoutsOn
from workers.banking.awaited_debits import leave_out_waiting
from workers.banking.statement_gaps import sum_awaited_payments
from workers.payout.pauses.store import pause_all

log = structlog.get_logger(__name__)

# Long enough to process a statement's lines: match orders and reconcile payouts.
_SETTLED_SECONDS: Final = 60.0
_LOOK_AGAIN_SECONDS: Final = 600.0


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
            days = _with_later_days(connection, due)
            unchecked = set(days)
            for currency, day in leave_out_waiting(connection, days):
                if found := self._check(connection, currency, day):
                    unchecked.remove((currency, day))
                    self._keep(found, unchecked)
        if look_again:
            self._looked_again_at = monotonic()
        return False

    def _check(self, connection: Connection, currency: str, day: date) -> list[DayRecord]:
        """Return a day's results; none if an awaited statement can explain all that is missing."""
        sum_awaited = partial(
            sum_awaited_payments, connection, currency, day, settled_seconds=self._settled_seconds
        )
        if (currency, day) in self._waiting and self._waiting[currency, day] == sum_awaited():
            return []
        self._waiting.pop((currency, day), None)
        found = as_records(connection, *check_day(connection, currency, day))
        alarming = [
            record
            for record in found
            if record.verdict is DayOutcome.SHORTFALL or _is_alarming(self._pause_on, record)
        ]
        awaited_minor = sum_awaited() if alarming else Counter()
        if alarming and all(_is_explained(record, awaited_minor) for record in alarming):
            self._waiting[currency, day] = awaited_minor
            return []
        return found

    def _keep(self, found: Sequence[DayRecord], unchecked: Collection[tuple[str, date]]) -> None:
        """
        Store new or changed end-of-day results, and pause payouts if the policy requires it.

        Only a subject's latest day can pause. The records of days that are `unchecked`, because they wait
        for something, do not count as later ones: they predate the statement that has just arrived.
        """
        with self._engine.begin() as connection:
            written = []
            for result in found:
                stored = [
                    kept
                    for kept in find_day_records(connection, result.kind, result.day)
                    if (kept.subject, kept.currency) == (result.subject, result.currency)
                ]
                before = [kept for kept in stored if kept.day == result.day]
                if before and not result.differs_from(before[0]):
                    continue
                is_last = all(
                    (kept.currency, kept.day) in unchecked for kept in stored if kept.day > result.day
                )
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
    Return the days that are due, and the later ones that their statements may correct, the latest first.

    A day stays due until it is recorded, so in this order a crash skips no correction. And when a day's
    shortfall is found, the later days already say whether it was made good.
    """
    later = {
        (found.currency, day)
        for found in due
        if found.has_new_statement
        for day in find_later_days(connection, found.currency, after=found.day)
    }
    return sorted(later | {(found.currency, found.day) for found in due}, reverse=True)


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

    `before` has the day's earlier records, the newest first. Operators who resumed payouts with 0.50 missing
    have seen that, so the day pauses them again only if more is missing than in its last record.
    """
    if not _is_alarming(pause_on, found):
        return False
    if not any(record.paused_payouts for record in before):
        return True
    last = before[0]
    has_same_sign = (found.difference_minor < 0) == (last.difference_minor < 0)
    has_grown = abs(found.difference_minor) > abs(last.difference_minor)
    return has_grown or not has_same_sign or not _is_alarming(pause_on, last)


def _is_alarming(pause_on: PausePayoutsOn, found: DayRecord) -> bool:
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
    pause_all(connection, why=f"money is missing: {reasons}", is_shortfall=True)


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
