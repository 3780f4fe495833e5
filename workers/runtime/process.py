"""The parts of every worker process (settings, database, publisher, broker), its startup and shutdown."""

import gc
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any

import structlog
from sqlalchemy import Connection, Engine, text

from accounting.journal.unit_of_work import Transactions
from infra.crypto.encryption import Vault
from infra.keys.own import encryption_key_problem
from infra.keys.senders import KeyStore
from infra.keys.vault import open_vault
from infra.messaging.commands import InternalCommand, decode_command
from infra.messaging.ingress import InboundEvent, Ingress
from infra.messaging.outbox_publisher import OutboxPublisher
from infra.messaging.queue_progress import ProbeReporter, new_lease
from infra.observability.health import Check, first_problem
from infra.observability.metrics import CLOCK_AGREES, CLOCK_OFFSET_SECONDS, QUARANTINED, begin_at_zero
from infra.postgres.citus import citus_problem
from infra.postgres.clock import DatabaseClock
from infra.postgres.fitness import find_risks
from infra.postgres.namespace import schema_of
from infra.postgres.prepared_statements import keep_prepared_statements
from infra.postgres.revisions import schema_problem
from infra.postgres.rights_check import find_surplus_rights
from infra.postgres.roles import role_name
from infra.postgres.rollup_horizon import foreign_ledger_problem
from infra.rabbitmq import supervisor
from infra.rabbitmq.amqp import parse_broker_url
from infra.rabbitmq.batches import BatchHandler, MessagesDeferred
from infra.rabbitmq.broker import HoldfastBroker
from infra.rabbitmq.messages import DEFERRED_HEADER, Delivery
from infra.rabbitmq.pika_internals import version_problem
from infra.rabbitmq.publisher import Publisher
from infra.rabbitmq.session import SUSPECT_DELIVERY_COUNT, delivery_count
from infra.runner import Runner, run_process
from infra.settings import Environment, Settings, load_settings
from infra.startup import WrongDeployment, refusing_wrong_database, retry_start
from schemas.reasons import QuarantineReason
from workers.ordering.handlers import AWAITED_QUEUES, Deferral, leave_out_answered
from workers.ordering.messages import earliest_arrivals, keep_deferred, keep_failed, keep_pending
from workers.runtime.actors import BatchActor
from workers.runtime.database_watch import DatabaseWatch, overdue
from workers.runtime.failures import classify_failure, describe_failure, wait_for_database
from workers.runtime.log_context import command_ids, event_ids
from workers.runtime.readiness import watch_readiness
from workers.runtime.rounds import in_transactions

if TYPE_CHECKING:
    # OpenTelemetry is imported only where tracing is on.
    from workers.runtime.tracing import Tracing

log = structlog.get_logger(__name__)

_READY_POLL_SECONDS = 0.1
# After this long only `/readyz` reports an unmet need, so that a launcher starts what can work without it.
_NEEDS_SECONDS = 15.0


@dataclass(frozen=True, slots=True)
class WorkerProcess:
    """
    The parts of one process.

    A worker's `declare_actors` function may add readiness checks to `needs`, and background threads that run
    until shutdown to `beside`.
    """

    settings: Settings
    engine: Engine
    vault: Vault
    keys: KeyStore
    publisher: Publisher
    outbox: OutboxPublisher
    transactions: Transactions
    ingress: Ingress
    broker: HoldfastBroker
    clock: DatabaseClock
    tracing: Tracing | None = None
    needs: list[Check] = field(default_factory=list)
    beside: list[threading.Thread] = field(default_factory=list)

    def declare[Context, **Options](
        self,
        actor: BatchActor[Context, Any, Options, Any],
        context: Context,
        /,
        *args: Options.args,
        **kwargs: Options.kwargs,
    ) -> None:
        """Consume an actor's messages; each batch is passed to it together with these arguments."""
        is_command = issubclass(actor.message, InternalCommand)
        adapt = _for_commands if is_command else _for_events
        self.broker.declare_batch_actor(
            queue_name=actor.queue,
            actor_name=actor.name,
            handle=adapt(self, actor, lambda messages: actor(context, messages, *args, **kwargs)),
            external=not is_command,
            low_priority=actor.low_priority,
        )


def _for_events(
    process: WorkerProcess,
    actor: BatchActor[Any, Any, ..., Any],
    handle: Callable[[Sequence[InboundEvent]], Sequence[Deferral] | None],
) -> BatchHandler:
    """Return a handler of deliveries that passes authentic events to `handle` and quarantines the rest."""
    queue = actor.queue
    max_events = actor.max_events or process.settings.batch_bound
    begin_at_zero(QUARANTINED, QuarantineReason)

    def admit(deliveries: Sequence[Delivery]) -> list[InboundEvent]:
        returned = [delivery for delivery in deliveries if DEFERRED_HEADER in delivery.headers]
        if not returned:
            return process.ingress.admit(deliveries)
        events = process.ingress.admit(returned)
        with process.engine.connect() as connection:
            events = leave_out_answered(connection, events)
        return events + process.ingress.admit(
            [delivery for delivery in deliveries if DEFERRED_HEADER not in delivery.headers]
        )

    def handle_events(events: Sequence[InboundEvent]) -> Sequence[Deferral] | None:
        with structlog.contextvars.bound_contextvars(queue=queue, **event_ids(events)):
            groups = in_transactions(events, max_events=max_events)
            return [deferral for group in groups for deferral in handle(group) or ()]

    def untraced(deliveries: Sequence[Delivery]) -> Sequence[Deferral] | None:
        events = admit(deliveries)
        return handle_events(events) if events else None

    run = process.tracing.around_events(queue, admit, handle_events) if process.tracing else untraced

    def handle_deliveries(deliveries: Sequence[Delivery]) -> None:
        first = deliveries[0]
        if first.redelivered and delivery_count(first.headers) >= SUSPECT_DELIVERY_COUNT:
            # It may kill this process too, and in the end RabbitMQ dead-letters it without asking.
            keep_pending(process.engine, process.ingress, deliveries)
        if deferrals := run(deliveries):
            delays_ms = _delays_ms(deliveries, deferrals)
            keep_deferred(
                process.engine,
                [
                    (deliveries[position], timedelta(milliseconds=delay_ms))
                    for position, delay_ms in delays_ms.items()
                ],
            )
            raise MessagesDeferred(delays_ms)

    return handle_deliveries


def _delays_ms(deliveries: Sequence[Delivery], deferrals: Sequence[Deferral]) -> dict[int, int]:
    """Return the delay of each message that carries a deferred event, by its position."""
    pauses = {
        deferral.event.message.body: deferral.pause
        for deferral in deferrals
        if deferral.event.message is not None
    }
    return {
        position: pauses[delivery.body] // timedelta(milliseconds=1)
        for position, delivery in enumerate(deliveries)
        if delivery.body in pauses
    }


def _for_commands(
    process: WorkerProcess,
    actor: BatchActor[Any, Any, ..., Any],
    handle: Callable[[Sequence[InternalCommand]], None],
) -> BatchHandler:
    """Return a handler of deliveries that decodes them for `handle`; a malformed body is a poison message."""
    queue = actor.queue

    def handle_commands(commands: Sequence[InternalCommand]) -> None:
        with structlog.contextvars.bound_contextvars(queue=queue, **command_ids(commands)):
            handle(commands)

    traced = process.tracing.around_commands(queue, handle_commands) if process.tracing else None

    def handle_deliveries(deliveries: Sequence[Delivery]) -> None:
        commands = [decode_command(actor.message, delivery.body) for delivery in deliveries]
        if traced is None:
            handle_commands(commands)
        else:
            traced(deliveries, commands)

    return handle_deliveries


def run_worker(
    name: str,
    declare: Callable[[WorkerProcess], None],
    *,
    loops: Callable[[WorkerProcess, threading.Event], Sequence[threading.Thread]] | None = None,
    probes_disk: bool = False,
) -> int:
    """Run one worker process until shutdown; return its exit code. See `DatabaseWatch` for `probes_disk`."""

    def main(runner: Runner) -> None:
        process = _open(runner)
        settings = process.settings
        engine = process.engine
        broker = process.broker
        declare(process)
        watch = DatabaseWatch(
            engine, broker.availability, broker.stopping, clock=process.clock, probes_disk=probes_disk
        )
        live = partial(_liveness_problem, broker)
        if settings.metrics_port:
            runner.serve_health(settings, live=live, ready=_readiness(runner, process, watch))
        await_deployment(engine, settings, process=name)
        threads = [*process.beside, *(loops(process, broker.stopping) if loops else [])]
        threads.append(threading.Thread(target=watch.run, name="database-watch", daemon=True))
        for thread in threads:
            thread.start()
        runner.start("ready", partial(_announce_ready, runner, process))
        gc.freeze()
        supervisor.run(runner, broker, threads=settings.worker_threads, live=live)

    return run_process(name, main)


def _open(runner: Runner) -> WorkerProcess:
    settings = load_settings()
    parse_broker_url(str(settings.broker_url))
    runner.configure(settings)
    if (problem := version_problem()) is not None:
        raise WrongDeployment(problem)
    engine = runner.open_database(settings)
    keep_prepared_statements(engine)
    tracing = _start_tracing(engine, runner.name) if settings.tracing else None
    if tracing is not None:
        runner.resources.callback(tracing.close)
    publisher = Publisher(str(settings.broker_url), name=f"holdfast-{runner.name}")
    runner.resources.callback(publisher.close)
    return assemble(settings, engine, publisher, tracing=tracing)


def _start_tracing(engine: Engine, name: str) -> Tracing:
    try:
        from workers.runtime.tracing import start_tracing  # noqa: PLC0415 - costs nothing while it is off
    except ModuleNotFoundError as error:
        raise WrongDeployment(
            f"HOLDFAST_TRACING is on, and {error.name} is not installed:"
            ' run `pip install ".[tracing]"` in a checkout of Holdfast'
        ) from error
    return start_tracing(engine, process=name)


def _liveness_problem(broker: HoldfastBroker) -> str | None:
    return broker.fatal_error or broker.stalled or overdue()


def _readiness(runner: Runner, process: WorkerProcess, watch: DatabaseWatch) -> Check:
    broker = process.broker
    looked_at = watch_readiness(process.engine, process.vault, process.publisher, broker, broker.stopping)
    return lambda: (
        looked_at()
        or runner.schema_problem()
        or watch.problem
        or process.clock.problem
        or first_problem(process.needs)
    )


def await_deployment(
    engine: Engine, settings: Settings, *, process: str | None = None, has_key: bool = True
) -> None:
    """
    Wait for the database and check the deployment; retry if the database becomes unreachable meanwhile.

    Raises:
        WrongDeployment: the database does not match this process's configuration.
    """
    check = partial(check_deployment, engine, settings, process=process, has_key=has_key)
    retry_start(check, settings.database_url)


def check_deployment(
    engine: Engine, settings: Settings, *, process: str | None = None, has_key: bool = True
) -> None:
    """
    Refuse a database with a different schema, day length or encryption key, or a copied ledger.

    In production, also refuse a login with more privileges than `process`, a Procfile worker, needs.
    `has_key` is False for a process without the encryption key.

    Raises:
        WrongDeployment: the message gives the remedy.
        SQLAlchemyError: the database is unreachable, so nothing is known about the deployment.
    """
    with refusing_wrong_database(settings.database_url), engine.connect() as connection:
        problem = (
            citus_problem(connection) or schema_problem(connection) or foreign_ledger_problem(connection)
        )
        if problem is not None:
            raise WrongDeployment(problem)
        found = connection.execute(
            text("SELECT protection_day_seconds, production IS NOT TRUE AS open FROM deployment")
        ).one_or_none()
        day_seconds = found and found.protection_day_seconds
        if found and found.open and settings.environment is Environment.PRODUCTION:
            raise WrongDeployment(
                "dual control is off in this database, so one operator can change shops, keys and"
                " accounts: run `holdfast operator production on`"
            )
        warn_of_risks(connection, settings)
        if process is not None and settings.environment is Environment.PRODUCTION:
            must_have_own_login(connection, process)
        if has_key and (problem := encryption_key_problem(connection, open_vault(settings))) is not None:
            raise WrongDeployment(problem)
    if day_seconds != settings.protection_day_seconds:
        raise WrongDeployment(
            f"the database was created with a day of {day_seconds} seconds, but"
            f" HOLDFAST_PROTECTION_DAY_SECONDS is {settings.protection_day_seconds}: set it to {day_seconds}"
        )


def warn_of_risks(connection: Connection, settings: Settings) -> None:
    """
    Log the server's properties that put the books at risk.

    Raises:
        WrongDeployment: a risk is forbidden in production.
    """
    for risk in find_risks(connection, settings):
        if risk.forbidden_in_production and settings.environment is Environment.PRODUCTION:
            raise WrongDeployment(f"{risk.detail}: {risk.remedy}")
        log.warning("database_at_risk", problem=risk.detail, remedy=risk.remedy)


def must_have_own_login(connection: Connection, process: str) -> None:
    """Raise `WrongDeployment` if the database login has more privileges than this process needs."""
    surplus = find_surplus_rights(connection, process.replace("-", "_"))
    if surplus:
        role = role_name(process.replace("-", "_"), schema_of(connection))
        raise WrongDeployment(
            f"the login in HOLDFAST_DATABASE_URL has more privileges than {process} needs ({surplus[0]}):"
            f" use a login that is a member of {role} and of no other role"
        )


def assemble(
    settings: Settings, engine: Engine, publisher: Publisher, *, tracing: Tracing | None = None
) -> WorkerProcess:
    """Assemble the parts of one process; nothing connects before it is used."""
    vault = open_vault(settings)
    keys = KeyStore(engine, vault, cache_seconds=settings.key_cache_seconds)
    clock = DatabaseClock(engine, max_offset_seconds=settings.clock_max_offset_seconds)
    CLOCK_OFFSET_SECONDS.set_function(lambda: clock.offset_seconds)
    CLOCK_AGREES.set_function(lambda: float(clock.problem is None))
    outbox = OutboxPublisher(
        engine,
        publisher,
        keys.signer,
        now=clock.now,
        timeout_seconds=settings.publish_timeout_seconds,
        day_seconds=settings.protection_day_seconds,
        trace=tracing.publishing if tracing else None,
    )
    ingress = Ingress(
        keys,
        publisher,
        now=clock.now,
        max_age_seconds=settings.signature_max_age_seconds,
        max_ahead_seconds=settings.signature_max_ahead_seconds,
        publish_timeout_seconds=settings.publish_timeout_seconds,
        earliest_arrivals=partial(earliest_arrivals, engine),
    )
    broker = _build_broker(settings, engine, publisher, ingress)
    transactions = Transactions(
        engine,
        after_commit=outbox.publish_committed,
        grace_seconds=settings.outbox_grace_seconds,
        clock=clock,
    )
    return WorkerProcess(
        settings=settings,
        engine=engine,
        vault=vault,
        keys=keys,
        publisher=publisher,
        outbox=outbox,
        transactions=transactions,
        ingress=ingress,
        broker=broker,
        clock=clock,
        tracing=tracing,
    )


def _build_broker(
    settings: Settings, engine: Engine, publisher: Publisher, ingress: Ingress
) -> HoldfastBroker:
    return HoldfastBroker(
        str(settings.broker_url),
        publisher=publisher,
        classify=classify_failure,
        describe=describe_failure,
        await_recovery=lambda stopping: wait_for_database(engine, stopping),
        batch_bound=settings.batch_bound,
        batches_ahead=settings.worker_threads + 1,
        max_attempts=settings.max_attempts,
        publish_timeout_s=settings.publish_timeout_seconds,
        report_probe=ProbeReporter(engine),
        before_set_aside=partial(keep_failed, engine, ingress),
        new_lease=lambda queue: (
            new_lease(engine, queue, settings.broker_requeue_seconds) if queue in AWAITED_QUEUES else None
        ),
    )


def _announce_ready(runner: Runner, process: WorkerProcess, stopping: threading.Event) -> None:
    """Announce readiness once every queue is being consumed and the process's own checks pass."""
    broker = process.broker
    deadline = time.monotonic() + _NEEDS_SECONDS
    while not stopping.wait(_READY_POLL_SECONDS):
        if broker.ready and (first_problem(process.needs) is None or time.monotonic() > deadline):
            log.info("worker_ready", queues=sorted(broker.queues))
            runner.announce_ready()
            return
