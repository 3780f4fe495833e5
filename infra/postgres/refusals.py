"""Detects connection errors caused by configuration, for which retrying cannot help."""

import os
import re
from collections.abc import Mapping

from sqlalchemy.exc import DBAPIError

from infra.database_hosts import conninfo_of
from infra.postgres.session import UnfitDatabase

# libpq reports no SQLSTATE for a refused connection, so these patterns match the messages of PostgreSQL,
# PgBouncer and libpq. A message in another language is logged as it is and retried. A wrong password or user
# is retried too: the server may be under repair.
_UNKNOWN_DATABASE = re.compile(r'database "[^"]*" does not exist|no such database')
_REFUSED_OPTION = re.compile(
    r"unsupported startup parameter|unrecognized configuration parameter|invalid value for parameter"
    r"|permission denied to set parameter|parameter \"[^\"]*\" cannot be (changed|set)"
    r"|invalid command-line argument"
)
_WRONG_VALUE = re.compile(
    r'invalid [a-z_ ]+value|invalid connection option|(root )?certificate file "|private key file "'
)
# psycopg's prefix for each host's error when there are several hosts.
_EACH_HOST = re.compile(r"^- host", re.MULTILINE)


def configuration_error(error: BaseException, database_url: str) -> str | None:
    """Return the configuration error that prevents connecting; None if a retry may succeed."""
    cause = error.orig if isinstance(error, DBAPIError) else None
    if isinstance(cause, UnfitDatabase):
        return str(cause)
    if cause is None or getattr(cause, "sqlstate", None) is not None:
        return None
    # A client-side error applies to every host, even if another host was unreachable, as on IPv6.
    if _WRONG_VALUE.search(str(cause)):
        return f"libpq rejects HOLDFAST_DATABASE_URL ({_reason(str(cause))}): fix it"
    _, *by_host = _EACH_HOST.split(str(cause))
    reasons = {_why(error_text, conninfo_of(database_url)) for error_text in by_host or [str(cause)]}
    return reasons.pop() if len(reasons) == 1 else None


def _why(error_text: str, fields: Mapping[str, str]) -> str | None:
    if _UNKNOWN_DATABASE.search(error_text):
        return f"there is no database `{fields.get('dbname', '')}`: create it, or fix HOLDFAST_DATABASE_URL"
    if _REFUSED_OPTION.search(error_text) and ("options" in fields or os.environ.get("PGOPTIONS")):
        return (
            f"the startup parameter `options` is refused ({_reason(error_text)}): remove it from"
            " HOLDFAST_DATABASE_URL (or unset PGOPTIONS) and set it on the role with ALTER ROLE … SET;"
            " Holdfast applies its own settings itself"
        )
    return None


def _reason(error_text: str) -> str:
    """Extract the reason from a connection error, without the host or user."""
    line = next(
        line for line in error_text.splitlines() if _REFUSED_OPTION.search(line) or _WRONG_VALUE.search(line)
    )
    return line.rpartition("FATAL:")[2].rpartition(" failed: ")[2].strip()
