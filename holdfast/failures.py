"""Translates database errors into one-line messages with a next step."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Final

from psycopg import errors as postgres_errors
from sqlalchemy.exc import DBAPIError, InterfaceError, OperationalError, ProgrammingError, SQLAlchemyError

from accounting.actions.policy import Resource
from accounting.errors import CommandFailed, one_line
from infra import database_hosts
from infra.postgres.refusals import configuration_error
from infra.settings import Settings
lazy from holdfast.broker_failures import broker_failures

# The old server of a move is closed in these two ways, and must stay so.
_IF_MOVED: Final = "if it has moved, put the new address into HOLDFAST_DATABASE_URL"
# Connection errors have no SQLSTATE, so they are recognised by the server's or libpq's message.
_NO_SESSION: Final = (
    # PostgreSQL says the same if the user does not exist.
    (
        "password authentication failed",
        "refuses the user or password",
        "check HOLDFAST_DATABASE_URL; after a move by dump, see docs/operate/move.md for the roles",
    ),
    ("not currently accepting connections", "is closed", _IF_MOVED),
    (
        "too many connections for database",
        "accepts no more connections",
        f"{_IF_MOVED}, or else raise the limit",
    ),
    ("does not exist", "refuses", "check HOLDFAST_DATABASE_URL, or create what is missing"),
    ("too many clients", "accepts no more connections", "close unused sessions, or raise max_connections"),
    ("connection slots", "accepts no more connections", "close unused sessions, or raise max_connections"),
    ("too many connections", "accepts no more connections", "close unused sessions, or raise the limit"),
    ("starting up", "is starting", "wait, then try again"),
    ("shutting down", "is stopping", "wait until it has stopped, then start it"),
    ("resolve host", "has a host name that cannot be resolved", "check the host in HOLDFAST_DATABASE_URL"),
    (
        "translate host name",
        "has a host name that cannot be resolved",
        "check the host in HOLDFAST_DATABASE_URL",
    ),
    (
        "timeout expired",
        "does not answer",
        "check its machine, the network and HOLDFAST_DATABASE_URL",
    ),
)


@contextmanager
def database_failures(settings: Settings) -> Iterator[None]:
    """
    Translate database errors into `CommandFailed`.

    Raises:
        CommandFailed: the database is unavailable, lacks the schema, or refuses.
    """
    try:
        yield
    except SQLAlchemyError as error:
        raise CommandFailed(describe_database_error(error, settings)) from error


@contextmanager
def command_failures(settings: Settings, resources: Resource) -> Iterator[None]:
    """Translate the errors of the database, and of the broker if it is used, into `CommandFailed`."""
    with database_failures(settings), ExitStack() as stack:
        if Resource.BROKER in resources:
            stack.enter_context(broker_failures(settings))
        yield


def describe_database_error(error: SQLAlchemyError, settings: Settings) -> str:
    """Describe a database error and its remedy in one line, without the password."""
    return ": ".join(part for part in diagnose_database_error(error, settings) if part)


def diagnose_database_error(error: SQLAlchemyError, settings: Settings) -> tuple[str, str]:
    """Return the problem, quoting the database's message if there is one, and the remedy."""
    at = f"the database at {database_place(settings)}"
    vain = configuration_error(error, settings.database_url)
    if vain is not None:
        what, _, remedy = vain.rpartition(": ")
        return (f"{at}: {what}", remedy) if what else (f"{at}: {vain}", "")
    what, remedy = _refusal_of_database(error, error.orig if isinstance(error, DBAPIError) else None)
    return f"{at} {what}", remedy


def _refusal_of_database(error: SQLAlchemyError, cause: BaseException | None) -> tuple[str, str]:
    said = one_line(cause or error)
    no_schema = (
        "lacks all or part of Holdfast's schema",
        "check HOLDFAST_DATABASE_SCHEMA, or run `holdfast migrate`",
    )
    match cause:
        case postgres_errors.UndefinedTable() | postgres_errors.UndefinedColumn():
            found = no_schema
        case postgres_errors.UndefinedFunction() if isinstance(error, ProgrammingError):
            found = no_schema
        case postgres_errors.LockNotAvailable():
            found = (
                f"took too long, because another transaction holds a lock ({said})",
                "repeat the command when that transaction has ended",
            )
        case postgres_errors.QueryCanceled():
            found = f"took too long ({said})", "raise HOLDFAST_STATEMENT_TIMEOUT_MS"
        case postgres_errors.ReadOnlySqlTransaction():
            found = (
                "is read-only (25006)",
                (
                    "point HOLDFAST_DATABASE_URL at the primary, or list all hosts with"
                    " target_session_attrs=read-write"
                ),
            )
        case postgres_errors.ProgramLimitExceeded():
            found = "cannot store a value of that size", "shorten the command's longest name or text"
        case postgres_errors.DiskFull():
            found = f"is out of disk space ({said})", "add disk space"
        case postgres_errors.InsufficientPrivilege():
            found = (
                f"refused ({said})",
                (
                    "use an authorised login in HOLDFAST_DATABASE_URL; `migrate` and `recover` need the"
                    " database owner"
                ),
            )
        case _ if isinstance(error, OperationalError | InterfaceError):
            away = ("can't be reached", "start it, or check HOLDFAST_DATABASE_URL")
            what, remedy = next(
                ((what, remedy) for words, what, remedy in _NO_SESSION if words in str(cause)), away
            )
            found = f"{what} ({said})", remedy
        case _:
            found = "refused", said
    return found


def database_place(settings: Settings) -> str:
    """Return the database's hosts and name, without credentials."""
    return database_hosts.database_place(settings.database_url)
