"""Tracks a task that keeps failing, so that the log has each cause once instead of each attempt."""

import structlog
from sqlalchemy.exc import OperationalError

from infra.postgres import sqlstates

log = structlog.get_logger(__name__)


class Outage:
    """Why a task fails at present. One thread updates it; any may read `cause`."""

    def __init__(self, what: str) -> None:
        self._what = what
        self.cause: str | None = None

    def record(self, cause: str) -> bool:
        """Record a failure, and log a change of cause; return True for the first, which the caller logs."""
        before = self.cause
        self.cause = cause
        if before not in (None, cause):
            log.warning("failure_cause_changed", what=self._what, because=cause)
        return before is None

    def end(self) -> bool:
        """Record a success; return whether the task was failing."""
        before = self.cause
        self.cause = None
        return before is not None


def cause_of(error: BaseException) -> str:
    """Describe a failure in one line, without the database's message, which may quote a row."""
    if sqlstate := getattr(getattr(error, "orig", None), "sqlstate", None):
        return sqlstates.describe(sqlstate)
    if isinstance(error, OperationalError):
        # Only the driver's text distinguishes a server that is down from a wrong password.
        return str(error.orig).partition("\n")[0]
    return (isinstance(error, OSError) and str(error)) or type(error).__name__
