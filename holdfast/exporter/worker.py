"""`python -m holdfast.exporter.worker`: exports ledger gauges, read from PostgreSQL."""

import sys
import time
from collections.abc import Iterable

import structlog
from prometheus_client import REGISTRY
from prometheus_client.metrics_core import Metric
from prometheus_client.registry import Collector
from sqlalchemy import Engine
from sqlalchemy.exc import SQLAlchemyError

from holdfast.exporter.backlog import read_backlog_gauges
from holdfast.exporter.snapshot import Snapshot
from holdfast.exporter.todo import REQUIRED_PROCESSES, read_todo_gauges
from holdfast.monitoring.gauges import read_gauges
from holdfast.office.todo_list import Overdue
from infra.outages import Outage, cause_of
from infra.postgres.prepared_statements import keep_prepared_statements
from infra.postgres.probe import ReadOnlyServer, must_be_the_primary
from infra.postgres.refusals import configuration_error
from infra.runner import Runner, run_process
from infra.settings import Settings, load_settings
from infra.startup import WrongDeployment
from workers.runtime.database_watch import overdue
from workers.runtime.failures import describe_failure

log = structlog.get_logger(__name__)

# The exporter is not ready once its last reading is older than this many intervals.
_OLD_ROUNDS = 4


class _Books(Collector):
    def __init__(self, snapshot: Snapshot) -> None:
        self._snapshot = snapshot

    def collect(self) -> Iterable[Metric]:
        return self._snapshot.collect()


def main() -> int:
    """Read every few seconds and answer scrapes from the last reading, until shutdown."""
    return run_process("exporter", _run)


def _run(runner: Runner) -> None:
    settings = load_settings()
    runner.configure(settings)
    snapshot = Snapshot(time.monotonic)
    REGISTRY.register(_Books(snapshot))

    def ready() -> str | None:
        if snapshot.empty or snapshot.age_seconds > _OLD_ROUNDS * settings.exporter_seconds:
            return f"the last reading of the database is {snapshot.age_seconds:.0f} s old"
        return None

    log.info("exporter_listening", port=runner.serve_health(settings, live=overdue, ready=ready, always=True))
    runner.drain_on_signal()
    engine = runner.open_database(settings)
    keep_prepared_statements(engine)
    _read_on(runner, engine, snapshot, settings)


def _read_on(runner: Runner, engine: Engine, snapshot: Snapshot, settings: Settings) -> None:
    outage = Outage("database")
    has_read = False
    overdue_after = Overdue(
        settings.end_unknown_after_seconds, settings.dispute_alarm_seconds, [*REQUIRED_PROCESSES]
    )
    while not runner.stopping.is_set():
        try:
            with engine.connect() as connection:
                must_be_the_primary(connection)
                families = read_gauges(connection)
                families += read_todo_gauges(connection, overdue_after)
                families += read_backlog_gauges(connection)
                snapshot.take(families)
        except (SQLAlchemyError, ReadOnlyServer) as error:
            snapshot.fail()
            problem = None if has_read else configuration_error(error, settings.database_url)
            if problem is not None:
                raise WrongDeployment(problem) from error
            if outage.record(cause_of(error)):
                log.warning("books_not_read", error=type(error).__name__, because=describe_failure(error))
        else:
            if outage.end():
                log.info("books_read_again")
            has_read = True
            runner.announce_ready()
        runner.stopping.wait(settings.exporter_seconds)


if __name__ == "__main__":
    sys.exit(main())
