"""Check the broker: reachability, version, topology, and queues without a consumer."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import Final

from sqlalchemy import Connection
from sqlalchemy.exc import SQLAlchemyError

from accounting.actions.policy import Resource
from holdfast.broker_failures import diagnose_broker_error
from holdfast.doctor.diagnosis import Diagnosis, broker_connection, engine_of, settings_of
from infra.postgres.deployment import find_day_length
from infra.rabbitmq.amqp import CONNECTION_ERRORS
from infra.rabbitmq.connection import BrokerConnection
from infra.rabbitmq.drift import PRUNE
from infra.rabbitmq.kept_inbound import kept_inbound
from infra.rabbitmq.management import ManagementUnavailable
from infra.rabbitmq.queue_depth import Missing, NotAllowed, Seen, look_at_queues
from infra.rabbitmq.topology import PAYMENT_BANK, PAYMENT_MATCH, WORK_QUEUES, Drift, Finding
from infra.rabbitmq.verification import TopologyReport, verify_broker
from infra.settings import Settings
from ledger.ids import ShopId
from workers.shops.store import find_shop_ids

# Definitions without passwords would remove those of all processes.
RESTORE_PERMISSIONS: Final = (
    "restore the broker users' permissions: run `holdfast init` again, or import the output of"
    " `holdfast topology definitions --passwords-file FILE` with every user's present password"
)


def check_broker() -> Iterator[Diagnosis]:
    settings = settings_of(Resource.BROKER)
    if settings is None:
        return
    try:
        with broker_connection(settings) as connection:
            properties = connection.server_properties
            version = f"{properties.get('product', 'AMQP')} {properties.get('version', 'unknown')}"
            yield Diagnosis("broker", True, f"{version} at {settings.broker_place}")
            yield _workers(connection)
    except CONNECTION_ERRORS as error:
        detail, remedy = diagnose_broker_error(error, settings)
        yield Diagnosis("broker", False, detail, remedy)


def probe_broker() -> Iterator[Diagnosis]:
    """Ask the broker about one queue, on a new connection. Any answer will do; an error is raised."""
    settings = settings_of(Resource.BROKER)
    if settings is not None:
        with broker_connection(settings) as connection:
            next(look_at_queues(connection, [PAYMENT_BANK]))
    yield Diagnosis("broker", settings is not None, "probed")


def check_topology() -> Iterator[Diagnosis]:
    settings = settings_of(Resource.BROKER)
    if settings is None:
        return
    management = settings.broker_management_url
    try:
        report = verify_broker(
            str(settings.broker_url),
            str(management) if management is not None else None,
            settings.protection_day_seconds,
            kept=kept_inbound(settings),
            streams=settings.broker_streams,
            shop_ids=registered_shops() or (),
            requeue_seconds=settings.broker_requeue_seconds,
        )
    except ManagementUnavailable as error:
        detail, _, remedy = str(error).rpartition(": ")
        yield Diagnosis("broker management", False, detail, remedy)
    except CONNECTION_ERRORS as error:
        yield not_checked("topology", error, settings)
    else:
        sizes = [finding for finding in report.findings if finding.drift is Drift.MAX_MESSAGE_SIZE]
        yield _topology(
            replace(report, findings=tuple(finding for finding in report.findings if finding not in sizes))
        )
        for finding in sizes:
            # Only a warning: everything works until a message of that size arrives.
            detail, _, remedy = finding.detail.partition(": ")
            yield Diagnosis("message size", True, detail, remedy)
    if not settings.broker_streams:
        yield Diagnosis("streams", True, "off: after a data loss, shops and banks must resend their events")


def registered_shops() -> list[ShopId] | None:
    """Return the shops that need an event queue; None if the database is not configured or not readable."""
    return _read_database(find_shop_ids)


def stored_day_length() -> int | None:
    """Return the installation's day in seconds; None if the database is not configured or not readable."""
    return _read_database(find_day_length)


def _read_database[T](read: Callable[[Connection], T]) -> T | None:
    settings = settings_of(Resource.DATABASE)
    if settings is None:
        return None
    try:
        with engine_of(settings) as engine, engine.connect() as connection:
            return read(connection)
    except SQLAlchemyError:
        return None


def _topology(verdict: TopologyReport) -> Diagnosis:
    if not verdict.ok:
        detail = "; ".join(_reported(verdict.findings))
        # Missing objects can be declared; only an operator may delete differing or foreign ones.
        only_missing = all(str(finding.drift).startswith("missing_") for finding in verdict.findings)
        remedy = (
            "run `holdfast topology apply`, then `topology verify`"
            if only_missing
            else "run `holdfast topology prune`: it deletes the delay queues of a different day length"
            if all(PRUNE in finding.detail for finding in verdict.findings)
            else "run `holdfast topology verify` for the fix for each difference"
        )
        return Diagnosis("topology", False, detail, remedy)
    if verdict.not_checked:
        detail = f"up to date; not checked: {'; not checked: '.join(verdict.not_checked)}"
        return Diagnosis("topology", True, detail)
    return Diagnosis("topology", True, "up to date")


def _reported(findings: Sequence[Finding]) -> Iterator[str]:
    """Describe each topology difference; one that can affect every queue is reported once."""
    of_many: dict[tuple[Drift, str], list[str]] = {}
    for finding in findings:
        if finding.drift in {Drift.POLICY, Drift.NOT_ALLOWED, Drift.TOO_FEW_REPLICAS}:
            of_many.setdefault((finding.drift, finding.detail), []).append(finding.name)
        elif finding.drift is Drift.BROKER_REFUSED:
            yield f"RabbitMQ {finding.detail}"
        else:
            yield f"{finding.drift} {finding.name}"
    for (drift, detail), names in of_many.items():
        on = f"{names[0]} and {len(names) - 1} more" if len(names) > 1 else names[0]
        yield (
            f"this user may not compare {on}: {detail}" if drift is Drift.NOT_ALLOWED else f"on {on} {detail}"
        )


def _workers(connection: BrokerConnection) -> Diagnosis:
    unattended: list[str] = []
    refused: list[NotAllowed] = []
    missing = 0
    for look in look_at_queues(connection, WORK_QUEUES):
        match look:
            case Seen():
                unattended += [look.queue] if not look.consumers else []
            case NotAllowed():
                refused.append(look)
            case Missing():
                # The topology check reports this.
                missing += 1
    if refused:
        return access_refused("workers", refused)
    if not unattended:
        there = " that exists" if missing else ""
        return Diagnosis("workers", True, f"every work queue{there} has a consumer")
    workers = sorted({worker_of(queue) for queue in unattended})
    return Diagnosis(
        "workers",
        False,
        f"no consumer on {', '.join(unattended)}",
        f"start the workers {', '.join(workers)} (Procfile)",
    )


def worker_of(queue: str) -> str:
    """Return the Procfile entry that consumes a work queue."""
    return "bank-events" if queue in {PAYMENT_BANK, PAYMENT_MATCH} else queue.partition(".")[0]


def access_refused(name: str, refused: Sequence[NotAllowed]) -> Diagnosis:
    """Report that this user may not inspect the queues, so their state is unknown."""
    more = f" and {len(refused) - 1} more queues" if len(refused) > 1 else ""
    return Diagnosis(
        name,
        False,
        f"the broker denies access to {refused[0].queue}{more} ({refused[0].reply_text})",
        f"connect as the user in operators.env or set-up.env; if you do, {RESTORE_PERMISSIONS}",
    )


def not_checked(name: str, error: BaseException, settings: Settings) -> Diagnosis:
    """Report that a check could not run because the broker is unavailable."""
    detail, _ = diagnose_broker_error(error, settings)
    return Diagnosis(
        name, False, f"not checked: {detail}", "fix the broker first, then run `holdfast doctor` again"
    )
