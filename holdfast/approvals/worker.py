"""
`python -m holdfast.approvals.worker`: executes operators' requests, with approval where it is required.

Only the process that holds the advisory lock works; a standby takes over when that session ends.
"""

import selectors
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final, cast

import psycopg
import structlog
from sqlalchemy import Connection, Engine
from sqlalchemy.exc import SQLAlchemyError

from accounting.errors import Deferred
from accounting.retention.personal_store import clear_expired_proposals
from holdfast.approvals import store
from holdfast.approvals.closing import close_outdated
from holdfast.approvals.executor import Executor
from infra.outages import Outage, cause_of
from infra.runner import Runner, run_process
from infra.settings import Settings, load_settings
from workers.runtime.database_watch import overdue
from workers.runtime.failures import describe_failure, is_unavailable, wait_for_database
from workers.runtime.process import await_deployment

log = structlog.get_logger(__name__)

# Commands notify this process. Polling retries the requests that wait for another process.
_POLL_SECONDS: Final = 1.0
_STOP_SECONDS: Final = 0.2
_AFTER_ERROR_SECONDS: Final = 0.1
_TAKE_OVER_SECONDS: Final = 2.0
# How often the files of expired proposals are deleted. A statement names payers.
_CLEAR_SECONDS: Final = 3600.0
# How soon a worker's pause closes the proposals that it outdates. Operators' stops notify this process.
_CLOSE_SECONDS: Final = 60.0


def main() -> int:
    """Execute operators' requests until SIGTERM or SIGINT; return the exit code."""
    return run_process("approvals", _run)


def _run(runner: Runner) -> None:
    settings = load_settings()
    runner.configure(settings)
    engine = runner.open_database(settings)
    runner.serve_health(settings, live=overdue)
    await_deployment(engine, settings)
    runner.drain_on_signal()
    runner.start("executor", lambda stopping: execute_all(engine, settings, stopping))
    runner.announce_ready()
    log.info("worker_ready")
    runner.wait(live=overdue)


def execute_all(engine: Engine, settings: Settings, stopping: threading.Event) -> None:
    """Process requests one at a time and wait for more; wait while the database is unreachable."""
    executor = Executor(engine, settings)
    while not stopping.is_set():
        try:
            _work(engine, executor, stopping)
        except SQLAlchemyError as error:
            log.warning("database_awaited", because=describe_failure(error))
            outage = Outage("database")
            outage.record(cause_of(error))
            wait_for_database(engine, stopping, outage)
            stopping.wait(_AFTER_ERROR_SECONDS)


def _work(engine: Engine, executor: Executor, stopping: threading.Event) -> None:
    passed_over: list[int] = []
    # Requests that wait for another process, until the next poll.
    deferred: list[int] = []
    clear_at = 0.0
    close_at = 0.0
    with engine.connect() as session:
        session = session.execution_options(isolation_level="AUTOCOMMIT")  # noqa: PLW2901 - the same connection
        while not (stopping.is_set() or store.try_lock_executor(session)):
            stopping.wait(_TAKE_OVER_SECONDS)
        try:
            with _listening(session, stopping) as wait:
                while not stopping.is_set():
                    proposal = store.find_next(session, [*passed_over, *deferred])
                    # Also before each request, which must not count as a repeat of an outdated proposal.
                    if proposal is not None or time.monotonic() >= close_at:
                        close_outdated(session)
                        close_at = time.monotonic() + _CLOSE_SECONDS
                    if proposal is None:
                        if time.monotonic() >= clear_at:
                            clear_expired_proposals(session)
                            clear_at = time.monotonic() + _CLEAR_SECONDS
                        if wait():
                            close_at = 0.0
                        deferred.clear()
                        continue
                    close_at = 0.0
                    try:
                        executor.take(proposal)
                    except Deferred:
                        deferred.append(proposal.proposal_id)
                    except Exception as error:
                        if isinstance(error, SQLAlchemyError) and is_unavailable(error):
                            raise
                        # Skip the failed request so that it does not block the others.
                        log.exception("instruction_failed", proposal=proposal.proposal_id)
                        passed_over.append(proposal.proposal_id)
        finally:
            with suppress(SQLAlchemyError):
                store.unlock_executor(session)


@contextmanager
def _listening(session: Connection, stopping: threading.Event) -> Iterator[Callable[[], bool]]:
    """Yield a function that blocks until a notification arrives (True), a poll is due or the process ends."""
    driver = cast("psycopg.Connection", session.connection.driver_connection)
    # The driver reads notifications only during statements; a readable socket shows those in between.
    notified = threading.Event()

    def note(_notification: psycopg.Notify) -> None:
        notified.set()

    def wait() -> bool:
        poll_at = time.monotonic() + _POLL_SECONDS
        while not (notified.is_set() or stopping.is_set()) and time.monotonic() < poll_at:
            if socket.select(_STOP_SECONDS):
                notified.set()
        was_notified = notified.is_set()
        notified.clear()
        return was_notified

    store.listen(session)
    driver.add_notify_handler(note)
    try:
        with selectors.DefaultSelector() as socket:
            socket.register(driver.fileno(), selectors.EVENT_READ)
            yield wait
    finally:
        driver.remove_notify_handler(note)
        with suppress(SQLAlchemyError):
            store.stop_listening(session)


if __name__ == "__main__":
    sys.exit(main())
