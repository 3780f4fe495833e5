"""
Classification of PostgreSQL's SQLSTATEs: by code, else by class (the first two characters).

A test checks the table against all error classes that psycopg knows.
"""

from enum import Enum
from typing import Final, NamedTuple

from psycopg import errors


class Place(Enum):
    """The scope of a failure: the server, this transaction, or this message."""

    SERVER = "server"
    """The server cannot serve any request now: an outage."""
    TRANSACTION = "transaction"
    """The server works, and a retry may succeed."""
    MESSAGE = "message"
    """The statement is invalid; a retry fails the same way."""


class Treatment(NamedTuple):
    """How to treat a SQLSTATE; with `ends_sessions`, this and all older pooled sessions are discarded."""

    place: Place
    meaning: str = ""
    ends_sessions: bool = False


def _server(meaning: str, *, ends_sessions: bool = True) -> Treatment:
    return Treatment(Place.SERVER, meaning, ends_sessions)


_TRANSACTION: Final = Treatment(Place.TRANSACTION)
_MESSAGE: Final = Treatment(Place.MESSAGE)
# A prepared statement that this session lost, or that another client of a pooler has made.
_SPOILED_SESSION: Final = Treatment(Place.TRANSACTION, "the session's prepared statements are gone", True)
_SCHEMA: Final = _server("a required object is missing from the schema", ends_sessions=False)
_DAMAGED: Final = _server("data or an index is damaged", ends_sessions=False)

_TREATMENTS: Final[dict[str, Treatment]] = {
    # Outages of the server.
    "08": _server("the connection is lost or was refused"),
    "25006": _server("the server is read-only"),
    "25P03": _server("the server ended a session that was idle in a transaction for too long"),
    "28": _server("the login or its password is refused"),
    "3D": _server("the database does not exist"),
    "3F": _SCHEMA,
    "42501": _server("this login lacks a required privilege", ends_sessions=False),
    "42703": _SCHEMA,
    "42704": _SCHEMA,
    "42883": _SCHEMA,
    "42P01": _SCHEMA,
    "53": _server("the server is out of a resource"),
    "53100": _server("the server's disk is full"),
    "53200": _server("the server is out of memory"),
    "53300": _server("the server accepts no more connections"),
    "57": _server("the server is shutting down, or an administrator ended the session"),
    "57P02": _server("another of the server's processes crashed"),
    "57P03": _server("the server is starting up"),
    "57P04": _server("the database was dropped"),
    "58": _server("the server can't read or write a file", ends_sessions=False),
    "F0": _server("the server's configuration is wrong"),
    "XX001": _DAMAGED,
    "XX002": _DAMAGED,
    # Transient failures of a transaction.
    "0A": _TRANSACTION,  # a plan that was prepared before a migration
    "25": _TRANSACTION,
    "26": _SPOILED_SESSION,
    "2D": _TRANSACTION,
    "40": _TRANSACTION,
    "42P05": _SPOILED_SESSION,
    "55": _TRANSACTION,
    "57014": _TRANSACTION,
    "72": _TRANSACTION,
    "XX": _TRANSACTION,
    # Permanent failures of a message.
    **dict.fromkeys(
        (
            "02", "03", "09", "0B", "0F", "0L", "0P", "0Z", "10", "20", "21", "22", "23", "24", "27",
            "2B", "2F", "34", "38", "39", "3B", "42", "44", "54", "HV", "P0",
        ),
        _MESSAGE,
    ),
}  # fmt: skip


def entry_of(sqlstate: str) -> Treatment | None:
    """Return the classification of a SQLSTATE; None if the table lacks it."""
    return _TREATMENTS.get(sqlstate) or _TREATMENTS.get(sqlstate[:2])


def describe(sqlstate: str) -> str:
    """Describe a SQLSTATE in one line: its code, PostgreSQL's name and, if there is one, our description."""
    try:
        name = errors.lookup(sqlstate).__name__
    except KeyError:
        name = "unknown"
    entry = entry_of(sqlstate)
    meaning = f": {entry.meaning}" if entry is not None and entry.meaning else ""
    return f"{sqlstate} {name}{meaning}"
