"""Check for memory and disk alarms, which block every publisher."""

import queue
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final

from pika.exceptions import ConnectionBlockedTimeout

from accounting.actions.policy import Resource
from holdfast.doctor.broker import not_checked
from holdfast.doctor.diagnosis import Diagnosis, broker_connection, settings_of
from infra.rabbitmq.amqp import CONNECTION_ERRORS
from infra.rabbitmq.connection import BrokerConnection
from infra.rabbitmq.exchange_names import EVENTS_EXCHANGE
from infra.rabbitmq.management import ManagementApi, ManagementUnavailable
from infra.settings import Settings

_NAME: Final = "broker alarms"
_PROBE_SECONDS: Final = 3.0
# No shop id is empty, so no queue is bound to this key and the broker drops the probe.
_PROBE_KEY: Final = ".doctor"

_REMEDIES: Final = {
    "memory": (
        "let consumers drain the queues, or give the node more memory (runbook: The broker is"
        " short of memory)"
    ),
    "disk": "free or add disk space on that node (runbook: The broker is short of disk)",
}


def check_alarms() -> Iterator[Diagnosis]:
    """Ask the management API if it is available; otherwise publish a probe."""
    settings = settings_of(Resource.BROKER)
    if settings is None:
        return
    told = _reported(settings)
    if told is not None:
        yield _by_management(told)
        return
    try:
        with broker_connection(settings) as connection:
            yield _by_probe(connection)
    except CONNECTION_ERRORS as error:
        yield not_checked(_NAME, error, settings)


def _reported(settings: Settings) -> list[dict[str, Any]] | None:
    if settings.broker_management_url is None:
        return None
    try:
        with ManagementApi(str(settings.broker_management_url), str(settings.broker_url)) as api:
            return api.alarms()
    except ManagementUnavailable:
        # The topology check reports this.
        return None


def _by_management(told: list[dict[str, Any]]) -> Diagnosis:
    if not told:
        return Diagnosis(_NAME, True, "no node is short of memory or disk")
    alarms = [(str(alarm.get("node")), str(alarm.get("resource"))) for alarm in told]
    detail = ", ".join(f"{node} is short of {resource}" for node, resource in alarms)
    resources = " ".join(resource for _, resource in alarms)
    return Diagnosis(_NAME, False, f"{detail}: all publishers are blocked", _remedies(resources))


def _by_probe(connection: BrokerConnection) -> Diagnosis:
    """Detect a resource alarm by publishing: RabbitMQ tells only publishing connections that they block."""
    reasons: queue.SimpleQueue[str] = queue.SimpleQueue()
    connection.on_blocked(reasons.put)
    with suppress(ConnectionBlockedTimeout):
        connection.channel().basic_publish(EVENTS_EXCHANGE, _PROBE_KEY, b"")
    try:
        # The broker may confirm the message that makes it block the connection.
        reason = reasons.get(timeout=_PROBE_SECONDS)
    except queue.Empty:
        return Diagnosis(_NAME, True, "the broker accepted a test message")
    return Diagnosis(_NAME, False, f"the broker is {reason}: all publishers are blocked", _remedies(reason))


def _remedies(said: str) -> str:
    """Return the remedies for the resources in a broker alarm: `memory`, `disk` or `disk space`."""
    kinds = [kind for kind in _REMEDIES if kind in said] or list(_REMEDIES)
    return "; ".join(_REMEDIES[kind] for kind in kinds)
