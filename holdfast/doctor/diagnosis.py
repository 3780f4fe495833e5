"""The result type of `holdfast doctor`, and the settings and short-timeout connections that checks share."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from sqlalchemy import Engine

from accounting.actions.policy import Resource
from holdfast.environment import Environment
from infra.postgres.engine import create_database_engine
from infra.rabbitmq.amqp import connection_parameters
from infra.rabbitmq.connection import BrokerConnection
from infra.settings import Settings, SettingsError

# Far longer than a healthy server takes, and shorter than the whole command's deadline.
STATEMENT_MS: Final = 4_000
_BROKER_SECONDS: Final = 4.0


class Level(StrEnum):
    """The severity of a check's result. Only an error changes the exit code."""

    OK = "ok"
    WARNING = "warning"
    ERROR = "error"


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """One check's result. A result that is `ok` but has a `remedy` is a warning."""

    name: str
    ok: bool
    detail: str
    remedy: str = ""

    @property
    def level(self) -> Level:
        if not self.ok:
            return Level.ERROR
        return Level.WARNING if self.remedy else Level.OK


def merge_by_name(found: Iterable[Diagnosis]) -> list[Diagnosis]:
    """Return one result per check, with all its details and remedies and its worst level."""
    by_name: dict[str, list[Diagnosis]] = {}
    for diagnosis in found:
        by_name.setdefault(diagnosis.name, []).append(diagnosis)
    merged = []
    for name, results in by_name.items():
        ok = all(diagnosis.ok for diagnosis in results)
        details = dict.fromkeys(diagnosis.detail for diagnosis in results)
        remedies = dict.fromkeys(diagnosis.remedy for diagnosis in results if diagnosis.remedy)
        merged.append(Diagnosis(name, ok, "; ".join(details), "; ".join(remedies)))
    return merged


def settings_of(resources: Resource) -> Settings | None:
    """Return the settings of some resources, or None if they are invalid; the settings check reports why."""
    try:
        return Environment(resources).settings
    except SettingsError:
        return None


@contextmanager
def engine_of(settings: Settings) -> Iterator[Engine]:
    """Open the database with timeouts of a few seconds for statements and locks."""
    hurried = settings.model_copy(
        update={
            "statement_timeout_ms": min(settings.statement_timeout_ms, STATEMENT_MS),
            "lock_timeout_ms": min(settings.lock_timeout_ms, STATEMENT_MS),
        }
    )
    engine = create_database_engine(hurried, application_name="holdfast-doctor")
    try:
        yield engine
    finally:
        engine.dispose()


def broker_connection(settings: Settings) -> BrokerConnection:
    """
    Open a broker connection; closing it does not wait for a broker that blocks it.

    Raises:
        pika.exceptions.AMQPError, OSError: the broker is unavailable, refuses, or does not answer within
            seconds.
    """
    parameters = connection_parameters(str(settings.broker_url), name="doctor")
    parameters.socket_timeout = parameters.stack_timeout = _BROKER_SECONDS
    parameters.blocked_connection_timeout = _BROKER_SECONDS
    return BrokerConnection(parameters)
