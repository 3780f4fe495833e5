"""Copies of a database that stand in for its backups."""

from datetime import datetime
from typing import Any

from sqlalchemy import Engine

from infra.rabbitmq import declaring, topology
from infra.rabbitmq.mark_stream import MarkStream
from tests.workflow_support.harness import database_engine
from workers.recovery.data_loss_detection import HighWater
from workers.recovery.data_loss_store import Loss, find_losses
from workers.recovery.high_water_store import find_newest


def declare_marks(broker_url: str) -> None:
    """Declare only the stream of high-water marks; the other queues would take longer than the test."""
    declaring.declare(broker_url, topology._marks(streams=True))


class Copies:
    """Databases, each a copy of another as it was at some moment."""

    def __init__(self, databases: Any, first: str, broker_url: str) -> None:
        self._databases = databases
        self._broker_url = broker_url
        self._streams: list[MarkStream] = []
        self.names = [first]

    def copy(self, name: str) -> str:
        self.names.append(self._databases.create(template=name))
        return self.names[-1]

    def engine(self, name: str) -> Any:
        return database_engine(self._databases.url(name))

    def relay(self, engine: Engine) -> HighWater:
        self._streams.append(MarkStream(self._broker_url))
        return HighWater(engine, self._streams[-1])

    def close(self) -> None:
        for stream in self._streams:
            stream.close()
        for name in self.names:
            self._databases.drop(name)


def losses(engine: Engine) -> list[Loss]:
    with engine.connect() as connection:
        return find_losses(connection)


def newest(engine: Engine) -> datetime:
    with engine.connect() as connection:
        mark = find_newest(connection)
    assert mark is not None
    return mark.at
