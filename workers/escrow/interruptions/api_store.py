"""SQL for the relays' checks of the HTTP API. The table `api_check` has at most one row."""

from dataclasses import asdict
from datetime import datetime
from typing import Any, Final

from sqlalchemy import Connection, Row, func, select, text, update
from sqlalchemy.dialects.postgresql import insert

from infra.postgres.tables import api_check
from workers.escrow.interruptions.api_decisions import (
    CHECK_EXPIRY,
    ApiCheck,
    ApiState,
    ApiVerdict,
    CheckStatus,
    evaluate_check,
    may_delay_releases,
)
from workers.escrow.interruptions.store import record_outage
from workers.ordering.outage_store import LOST_UNTIL_SQL

_IS_ON: Final = api_check.c.decided_until.is_not(None)
_READ: Final = select(api_check)
_LOCK: Final = _READ.with_for_update()
_NOW_AND_LOST_UNTIL: Final = text(f"SELECT clock_timestamp(), ({LOST_UNTIL_SQL})")
CHECK_STATUS_SQL: Final = f"""
    SELECT CASE WHEN decided_until IS NOT NULL THEN '{CheckStatus.ON}'
                WHEN new_url_problem IS NOT NULL THEN '{CheckStatus.NEVER_PASSED}'
                WHEN is_switched_off THEN '{CheckStatus.SWITCHED_OFF}'
                ELSE '{CheckStatus.UNSET}' END AS status,
           new_url_problem
    FROM (SELECT) AS always LEFT JOIN api_check ON true
"""


def record_check(
    connection: Connection, *, url: str, started_at: datetime, problem: str | None
) -> ApiVerdict | None:
    """Record a check that has just ended, and the outage that it shows; None if it does not count."""
    row = connection.execute(_LOCK).one_or_none()
    if row is None:
        connection.execute(insert(api_check).values(checked_at=started_at).on_conflict_do_nothing())
        row = connection.execute(_LOCK).one()
    passed_urls = row.passed_urls
    last = _to_state(row)
    if problem is not None and not may_delay_releases(url, passed_urls, last):
        connection.execute(update(api_check).values(new_url_problem=problem, is_switched_off=False))
        return None
    if problem is None and url not in passed_urls:
        connection.execute(update(api_check).values(passed_urls=[*passed_urls, url]))
    now, lost_until = connection.execute(_NOW_AND_LOST_UNTIL).one()
    verdict = evaluate_check(last, ApiCheck(min(started_at, now), now, problem), lost_until=lost_until)
    for outage in verdict.outages:
        record_outage(connection, outage.started_at, outage.ended_at)
    connection.execute(
        update(api_check).values(**asdict(verdict.state), new_url_problem=None, is_switched_off=False)
    )
    return verdict


def record_missing_url(connection: Connection, *, is_switched_off: bool) -> None:
    """Record that a relay has no address to check. It writes only a change."""
    c = api_check.c
    if is_switched_off:
        connection.execute(insert(api_check).values(checked_at=func.now()).on_conflict_do_nothing())
    connection.execute(
        update(api_check)
        .where(c.new_url_problem.is_not(None) | (c.is_switched_off != is_switched_off))
        .values(new_url_problem=None, is_switched_off=is_switched_off)
    )


def read_check_status(connection: Connection) -> tuple[CheckStatus, str | None]:
    """Return the status of the checks, and the problem of an address that has never passed."""
    status, problem = connection.execute(text(CHECK_STATUS_SQL)).one()
    return CheckStatus(status), problem


def find_api_state(connection: Connection) -> ApiState | None:
    """Return what the checks have shown; None if no relay checks the API."""
    row = connection.execute(_READ).one_or_none()
    return None if row is None else _to_state(row)


def _to_state(row: Row[Any]) -> ApiState | None:
    if row.decided_until is None:
        return None
    return ApiState(
        checked_at=row.checked_at,
        decided_until=row.decided_until,
        outage_started_at=row.outage_started_at,
        problem=row.problem,
        passed_at=row.passed_at,
    )


def end_abandoned_check(connection: Connection) -> bool:
    """Let releases go on without the check if no relay makes it any more; return whether that changed."""
    now = func.clock_timestamp()
    ended = connection.execute(
        update(api_check)
        .where(_IS_ON, ~api_check.c.checked_at.between(now - CHECK_EXPIRY, now))
        .values(decided_until=None, outage_started_at=None, problem=None)
    )
    return bool(ended.rowcount)
