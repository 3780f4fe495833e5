"""What a starting process waits for, and what it refuses because no restart would cure it."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import structlog
from sqlalchemy.exc import DataError, IntegrityError, NotSupportedError, ProgrammingError, SQLAlchemyError

from infra.backoff import backoff_seconds
from infra.outages import Outage, cause_of
from infra.postgres.refusals import configuration_error

log = structlog.get_logger(__name__)


class WrongDeployment(Exception):
    """The process is not set up for this database or host; the message says what to do."""


class LockTaken(Exception):
    """Another process holds a lock that this one needs; the message says which."""


@contextmanager
def refusing_wrong_database(database_url: str) -> Iterator[None]:
    """Turn the database errors that waiting cannot cure into `WrongDeployment`."""
    try:
        yield
    except SQLAlchemyError as error:
        if (problem := configuration_error(error, database_url)) is not None:
            raise WrongDeployment(problem) from error
        if isinstance(error, ProgrammingError | DataError | IntegrityError | NotSupportedError):
            raise WrongDeployment(f"the database cannot be read ({type(error).__name__})") from error
        raise


def retry_start[Result](step: Callable[[], Result], database_url: str) -> Result:
    """
    Repeat a step of the start while the database is unavailable or a lock is taken; return its result.

    A stop signal ends a starting process at once, and with it this wait.

    Raises:
        WrongDeployment: the database refuses the step permanently.
    """
    database = Outage("database")
    lock = Outage("lock")
    failures = 0
    while True:
        try:
            with refusing_wrong_database(database_url):
                result = step()
        except SQLAlchemyError as error:
            lock.end()
            if database.record(cause_of(error)):
                log.warning("database_awaited", because=database.cause)
        except LockTaken as error:
            if database.end():
                log.info("database_reached")
            if lock.record(str(error)):
                log.warning("lock_awaited", because=lock.cause)
        else:
            if database.end():
                log.info("database_reached")
            return result
        time.sleep(backoff_seconds(failures, first=0.2, most=5.0))
        failures += 1
