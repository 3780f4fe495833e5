"""
`python -m workers.webhooks.worker`: delivers shops' events to their HTTP endpoints.

Any number of copies can run. Undelivered events wait in the database, and those that the broker loses are
queued again. Retention keeps events that are undelivered or may still be queued, so it waits while this
process is stopped. Answers to queries expire after a week in the shop's queue, also if `shop webhook remove`
has put them back there.
"""

import resource
import sys
from contextlib import suppress
from typing import Final

import structlog

from infra.keys.vault import open_vault
from infra.postgres.prepared_statements import keep_prepared_statements
from infra.rabbitmq.amqp import parse_broker_url
from infra.runner import Runner, run_process
from infra.settings import Environment, load_settings
from workers.runtime.database_watch import overdue
from workers.runtime.process import await_deployment
from workers.webhooks.intake import Intake
from workers.webhooks.sender import Sender

log = structlog.get_logger(__name__)

_READY_POLL_SECONDS: Final = 0.1


def main() -> int:
    """Deliver events until SIGTERM or SIGINT; return the exit code."""
    return run_process("webhooks", _run)


def _run(runner: Runner) -> None:
    settings = load_settings()
    parse_broker_url(str(settings.broker_url))
    runner.configure(settings)
    # Endpoints that hang keep their sockets, and must not use up those of other shops.
    with suppress(ValueError, OSError):
        _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    engine = runner.open_database(settings)
    keep_prepared_statements(engine)
    is_production = settings.environment is Environment.PRODUCTION
    sender = Sender(engine, open_vault(settings), runner.stopping, is_production=is_production)
    intake = Intake(engine, str(settings.broker_url), sender.wake)

    def problem() -> str | None:
        return sender.problem or intake.problem

    runner.serve_health(settings, live=overdue, ready=problem)
    await_deployment(engine, settings, process=runner.name)
    runner.drain_on_signal()
    runner.start("sender", lambda _stopping: sender.run(), failure_event="webhook_thread_failed")
    runner.start("intake", intake.run, failure_event="webhook_thread_failed")
    while not runner.stopping.wait(_READY_POLL_SECONDS):
        if problem() is None:
            runner.announce_ready()
            log.info("worker_ready")
            break
    runner.wait(live=overdue)


if __name__ == "__main__":
    sys.exit(main())
