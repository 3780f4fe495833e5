"""`python -m workers.exporter.worker`: exports ledger gauges, read from PostgreSQL."""

import sys
import threading
import time
from collections.abc import Iterable

import structlog
from prometheus_client import REGISTRY
from prometheus_client.metrics_core import Metric
from prometheus_client.registry import Collector
from sqlalchemy import Engine
from sqlalchemy.exc import SQLAlchemyError

from infra.observability.health import serve_health
from infra.observability.log_lines import write_exit_message
from infra.observability.logs import configure_logs
from infra.postgres.engine import create_database_engine
from infra.postgres.probe import ReadOnlyServer, must_be_the_primary
from infra.postgres.refusals import configuration_error
from infra.settings import Settings, SettingsError, load_settings
from infra.stop_signals import on_stop_signal
from workers.exporter.snapshot import Snapshot
from workers.exporter.todo import REQUIRED_PROCESSES, read_todo_gauges
from workers.query.gauges import read_gauges
from workers.query.tasks import Overdue
from workers.runtime.database_watch import overdue
from workers.runtime.failures import describe_failure
from workers.runtime.process import WrongDeployment, announce_ready_file

log = structlog.get_logger(__name__)

# The exporter is not ready once its last reading is older than this many intervals.
_OLD_ROUNDS = 4
_NAME = "exporter"


class _Books(Collector):
    def __init__(self, snapshot: Snapshot) -> None:
        self._snapshot = snapshot

    def collect(self) -> Iterable[Metric]:
        return self._snapshot.collect()


def main() -> int:
    """Read every few seconds and answer scrapes from the last reading, until shutdown."""
    try:
        settings = load_settings()
    except SettingsError as error:
        write_exit_message(f"holdfast {_NAME}: {error}")
        return 2
    configure_logs(format_=settings.log_format, process=_NAME, sample_lines=settings.log_sample_lines)
    stopping = threading.Event()
    on_stop_signal(lambda _number: stopping.set())
    engine = create_database_engine(settings, application_name=f"holdfast-{_NAME}")
    snapshot = Snapshot(time.monotonic)
    REGISTRY.register(_Books(snapshot))

    def ready() -> str | None:
        if snapshot.empty or snapshot.age_seconds > _OLD_ROUNDS * settings.exporter_seconds:
            return f"the last reading of the database is {snapshot.age_seconds:.0f} s old"
        return None

    try:
        server = serve_health(settings.metrics_address, settings.metrics_port, live=overdue, ready=ready)
    except OSError as error:
        log.critical(
            "cannot_listen",
            address=settings.metrics_address,
            port=settings.metrics_port,
            problem=error.strerror,
            remedy="give each process on a host its own HOLDFAST_METRICS_PORT",
        )
        return 2
    log.info("exporter_listening", port=server.server_address[1])
    try:
        _read_on(engine, snapshot, stopping, settings)
    except WrongDeployment as error:
        log.critical("wrong_deployment", problem=str(error))
        return 2
    finally:
        server.shutdown()
        engine.dispose()
    log.info("worker_stopped")
    return 0


def _read_on(engine: Engine, snapshot: Snapshot, stopping: threading.Event, settings: Settings) -> None:
    failing, has_read = False, False
    overdue_after = Overdue(
        settings.end_unknown_after_seconds, settings.dispute_alarm_seconds, [*REQUIRED_PROCESSES]
    )
    while not stopping.is_set():
        try:
            with engine.connect() as connection:
                must_be_the_primary(connection)
                snapshot.take(read_gauges(connection) + read_todo_gauges(connection, overdue_after))
        except (SQLAlchemyError, ReadOnlyServer) as error:
            snapshot.fail()
            problem = None if has_read else configuration_error(error, settings.database_url)
            if problem is not None:
                raise WrongDeployment(problem) from error
            # Log once per change of state, not once per reading.
            if not failing:
                log.warning("books_not_read", error=type(error).__name__, because=describe_failure(error))
            failing = True
        else:
            if failing:
                log.info("books_read_again")
            failing, has_read = False, True
            announce_ready_file()
        stopping.wait(settings.exporter_seconds)


if __name__ == "__main__":
    sys.exit(main())
