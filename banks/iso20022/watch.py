"""Monitors for missing statements and bank responses, and reports them in metrics and the log."""

import math
from collections.abc import Mapping, Sequence
from datetime import UTC, date, datetime, timedelta
from itertools import groupby
from pathlib import Path
from typing import Any

import structlog
from sqlalchemy import Connection, text

from banks.calendars import BankDays
from banks.iso20022.payments.gate_store import is_stopped_sql
from banks.iso20022.payments.upload_store import is_unknown_sql, pending_files_sql
from banks.iso20022.profile import Profile
from banks.iso20022.statements import reading_store
from banks.iso20022.statements.continuity import Break, Problem, ReadStatement, find_problems
from banks.settlements.fetching import find_last_successes
from infra.observability.metrics import (
    BANK_FILES_REFUSED,
    BANK_FILES_STOPPED,
    BANK_FILES_UNANSWERED,
    BANK_FILES_UNKNOWN,
    BANK_HOLIDAYS_REMAINING_SECONDS,
    BANK_PAYMENTS_HELD,
    BANK_PGP_KEY_REMAINING_SECONDS,
    BANK_REJECTIONS_UNMATCHED,
    BANK_STATEMENT_BREAKS,
    PROVIDER_FETCH_AGE_SECONDS,
)

log = structlog.get_logger(__name__)

_CHECKED_DAYS = 60
# A day's statement arrives overnight or the next morning.
_EXPECTED_AFTER = timedelta(hours=36)
# Business days after a file's execution day: one for a late signature, and one to add the export.
_ANSWERED_BY_HAND_WITHIN = timedelta(days=2)
# Banks take weeks to exchange a key.
_KEY_WARNING = timedelta(days=30)


def report_problems(connection: Connection, profile: Profile, now: datetime) -> None:
    """Report breaks between statements, refused files, and payments that the bank has not accepted."""
    problems = statement_problems(reading_store.find_statements(connection, days=_CHECKED_DAYS), profile, now)
    for what in Break:
        BANK_STATEMENT_BREAKS.labels(what=what).set(sum(problem.what is what for problem in problems))
    for problem in problems:
        log.warning("bank_statement_break", what=problem.what, sentence=problem.message)
    counts = connection.execute(
        text(f"""
            WITH pending_files AS ({pending_files_sql("*")})
            SELECT (SELECT count(*) FROM connector.received_files WHERE state = 'refused') AS refused,
                   (SELECT count(*) FROM connector.payment_files AS f WHERE {is_unknown_sql("f")}) AS unknown,
                   (SELECT count(*) FROM connector.payment_files AS f WHERE {is_stopped_sql("f")}) AS stopped,
                   (SELECT count(*) FROM pending_files
                    WHERE stage = 'handed_over' AND answered_at IS NULL AND lost_at IS NULL
                        AND handed_over_at < clock_timestamp() - interval '1 day'
                        AND NOT :by_hand) AS unanswered,
                   (SELECT coalesce(sum(held), 0) FROM pending_files WHERE answer = 'held') AS held,
                   -- After a day the rejected file, if it is ours, counts as unanswered.
                   (SELECT count(*) FROM connector.received_files WHERE has_unmatched_rejection
                        AND received_at > statement_timestamp() - interval '1 day') AS unmatched
        """),
        {"by_hand": profile.bank.by_hand},
    ).one()
    BANK_FILES_REFUSED.set(counts.refused)
    BANK_FILES_UNANSWERED.set(
        _count_unanswered_by_hand(connection, profile.days, now)
        if profile.bank.by_hand
        else counts.unanswered
    )
    BANK_FILES_UNKNOWN.set(counts.unknown)
    BANK_FILES_STOPPED.set(counts.stopped)
    BANK_PAYMENTS_HELD.set(counts.held)
    BANK_REJECTIONS_UNMATCHED.set(counts.unmatched)


def _count_unanswered_by_hand(connection: Connection, days: BankDays, now: datetime) -> int:
    """Count the files that no export mentions, although there was time to sign them and to add one."""
    files = connection.execute(
        text(f"""
            SELECT execution_day, handed_over_at FROM ({pending_files_sql("*")}) AS f
            WHERE handed_over_at IS NOT NULL AND answered_at IS NULL AND lost_at IS NULL
        """)
    )
    # A file that was resent keeps its old execution day.
    last_days = [max(file.execution_day, days.execution_day(file.handed_over_at)) for file in files]
    waits = [days.business_seconds(days.end_of(day), now) for day in last_days]
    return sum(seconds > _ANSWERED_BY_HAND_WITHIN.total_seconds() for seconds in waits)


def report_key_expiry(expires_at: Mapping[str, float], now: datetime) -> None:
    """Report how long each PGP key lasts, given by fingerprint with its expiry as a Unix time."""
    for fingerprint, expiry in expires_at.items():
        remaining_seconds = expiry - now.timestamp()
        BANK_PGP_KEY_REMAINING_SECONDS.labels(fingerprint=fingerprint).set(remaining_seconds)
        if remaining_seconds < _KEY_WARNING.total_seconds():
            at = datetime.fromtimestamp(expiry, UTC).isoformat()
            log.warning("pgp_key_expires", fingerprint=fingerprint, expires_at=at)


def report_holidays(profile: Profile, now: datetime) -> None:
    """Report how long the profile's list of holidays lasts."""
    remaining = profile.bank.holidays_remaining(now.date())
    seconds = math.inf if remaining is None else remaining.total_seconds()
    BANK_HOLIDAYS_REMAINING_SECONDS.labels(bank=profile.bank.id).set(seconds)


def report_fetches(incoming: Path, now: datetime) -> None:
    """Report how long ago each provider's reports were fetched, which also reveals a stopped timer."""
    successes = find_last_successes(incoming)
    PROVIDER_FETCH_AGE_SECONDS.clear()
    for provider, at in successes.items():
        PROVIDER_FETCH_AGE_SECONDS.labels(provider=provider).set(now.timestamp() - at)


def statement_problems(rows: Sequence[Mapping[str, Any]], profile: Profile, now: datetime) -> list[Problem]:
    """Return every break between the statements of each account."""
    until = (now - _EXPECTED_AFTER).astimezone(profile.days.zone).date() + timedelta(days=1)
    if profile.bank.by_hand:
        # The days after the last export are not a break; `holdfast_by_hand_wait_seconds` reports them.
        until = date.min
    problems: list[Problem] = []
    for _, of_account in groupby(rows, key=lambda row: row["account"]):
        statements = [
            ReadStatement(
                statement_id=row["statement_id"],
                currency=row["currency"],
                first_day=row["first_day"],
                last_day=row["last_day"],
                sequence=row["sequence"],
                page=row["page"],
                opening_minor=row["opening_minor"],
                closing_minor=row["closing_minor"],
                entries_minor=int(row["net_minor"]),
            )
            for row in of_account
        ]
        problems += find_problems(
            statements, profile.days, every_business_day=profile.statements.every_business_day, until=until
        )
    return problems
