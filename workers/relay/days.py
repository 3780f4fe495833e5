"""
End-of-day reconciliation: once a statement has closed, evaluate the day and record the result.

A shortfall pauses payouts, as `holdfast payouts pause` does, until operators resume them.
"""

from collections.abc import Sequence
from dataclasses import replace
from time import monotonic
from typing import Final

import structlog
from sqlalchemy import Connection, Engine

from accounting.amounts import money
from accounting.day_close.checks import DayOutcome, check_day
from accounting.day_close.store import (
    DayRecord,
    DayRecordKind,
    as_records,
    find_day_records,
    find_due_days,
    find_newest_records,
    try_begin_day_close,
    write_record,
)
from infra.postgres.engine import lift_time_outs
from infra.settings import PausePayoutsOn
from workers.payout.pauses.store import pause_all
from workers.shops.bank_files.awaited_debits import leave_out_waiting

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

    def record(self) -> bool:
        """Evaluate and record the days that are due; always return False (no more work)."""
        look_again = monotonic() > self._looked_again_at + _LOOK_AGAIN_SECONDS
        with self._engine.begin() as connection:
            if not try_begin_day_close(connection):
                return False
            lift_time_outs(connection)
            due = find_due_days(connection, settled_seconds=self._settled_seconds, look_again=look_again)
            for currency, day in leave_out_waiting(connection, due):
                self._keep(as_records(connection, *check_day(connection, currency, day)))
        if look_again:
            self._looked_again_at = monotonic()
        return False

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
