"""Every PostgreSQL error code is classified, and an unknown one does not pass unnoticed."""

import psycopg
import pytest
from psycopg import errors
from sqlalchemy.exc import DBAPIError
from structlog.testing import capture_logs

from infra.observability.metrics import UNCLASSIFIED_DATABASE_ERRORS
from infra.postgres.client_deadlines import ServerSilent
from infra.postgres.sqlstates import Place, describe, entry_of
from infra.rabbitmq.messages import Failure
from workers.runtime.failures import classify_failure, describe_failure, is_unavailable

KNOWN = {
    error.sqlstate: error
    for error in vars(errors).values()
    if isinstance(error, type) and issubclass(error, psycopg.Error) and error.sqlstate is not None
}

SERVER = {
    *(sqlstate for sqlstate in KNOWN if sqlstate[:2] in {"08", "28", "3D", "3F", "53", "58", "F0"}),
    "25006",
    "25P03",
    "42501",
    "42703",
    "42704",
    "42883",
    "42P01",
    "57000",
    "57P01",
    "57P02",
    "57P03",
    "57P04",
    "57P05",
    "XX001",
    "XX002",
}
TRANSACTION = {
    *(sqlstate for sqlstate in KNOWN if sqlstate[:2] in {"0A", "25", "26", "2D", "40", "55", "72"}),
    "42P05",
    "57014",
    "XX000",
} - {"25006", "25P03"}


def raised(sqlstate: str, *, connection_invalidated: bool = False) -> DBAPIError:
    """Return the exception that SQLAlchemy raises for this SQLSTATE."""
    error = KNOWN.get(sqlstate, psycopg.DatabaseError)("a sentence")
    error.sqlstate = sqlstate
    return DBAPIError.instance(
        "SELECT 1",
        {},
        error,
        psycopg.Error,
        connection_invalidated=connection_invalidated,
        dialect=None,
    )


def test_every_psycopg_error_class_is_classified() -> None:
    for sqlstate in sorted(KNOWN):
        entry = entry_of(sqlstate)
        assert entry is not None, f"PostgreSQL has a new one: say what {sqlstate} calls for"
        expected = (
            Place.SERVER
            if sqlstate in SERVER
            else Place.TRANSACTION
            if sqlstate in TRANSACTION
            else Place.MESSAGE
        )
        assert entry.place is expected, sqlstate
        assert bool(entry.meaning) == (entry.place is Place.SERVER or entry.ends_sessions), sqlstate
        outage = entry.place is Place.SERVER
        failure = classify_failure(raised(sqlstate))
        assert failure is (Failure.UNAVAILABLE if outage else Failure.RETRY), sqlstate


@pytest.mark.parametrize("sqlstate", ["25006", "08006", "57P01", "53100", "53300", "26000", "42P05"])
def test_server_failure_codes_discard_the_session(sqlstate: str) -> None:
    entry = entry_of(sqlstate)
    assert entry is not None
    assert entry.ends_sessions


@pytest.mark.parametrize("sqlstate", ["42501", "42P01", "42703", "42883", "XX001"])
def test_missing_privilege_or_object_is_an_outage_that_keeps_the_session(sqlstate: str) -> None:
    """
    The connection is kept because a new one would get the same error, and the rest of the schema
    is still usable.
    """
    error = raised(sqlstate)
    assert classify_failure(error) is Failure.UNAVAILABLE
    assert not is_unavailable(error)


def test_unknown_sqlstate_is_retried_and_counted() -> None:
    before = UNCLASSIFIED_DATABASE_ERRORS._value.get()
    with capture_logs() as lines:
        assert classify_failure(raised("ZZ999")) is Failure.RETRY
    assert UNCLASSIFIED_DATABASE_ERRORS._value.get() == before + 1
    assert [(line["event"], line["sqlstate"]) for line in lines] == [("sqlstate_unplaced", "ZZ999")]


def test_dropped_session_is_distinguished_from_an_unavailable_server() -> None:
    lost = DBAPIError.instance(
        "SELECT 1", {}, psycopg.OperationalError("gone"), psycopg.Error, connection_invalidated=True
    )
    assert classify_failure(lost) is Failure.BROKEN
    silent = DBAPIError.instance(
        "SELECT 1", {}, ServerSilent("no answer"), psycopg.Error, connection_invalidated=True
    )
    assert classify_failure(silent) is Failure.UNAVAILABLE, "a server that lives ends its statements itself"
    away = DBAPIError.instance("SELECT 1", {}, psycopg.OperationalError("refused"), psycopg.Error)
    assert classify_failure(away) is Failure.UNAVAILABLE


def test_outage_is_reported_with_code_name_and_meaning() -> None:
    assert describe_failure(raised("25006")) == "25006 ReadOnlySqlTransaction: the server is read-only"
    refused = psycopg.OperationalError(
        "connection to server at 10.0.0.1, port 1 failed: session is read-only"
    )
    no_host = DBAPIError.instance("", {}, refused, psycopg.Error)
    assert describe_failure(no_host) == "25006 ReadOnlySqlTransaction: the server is read-only"
    assert describe("53100") == "53100 DiskFull: the server's disk is full"
    assert describe("ZZ999") == "ZZ999 unknown"
