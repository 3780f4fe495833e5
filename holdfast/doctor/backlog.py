"""Check whether a pool is behind with its work."""

from collections.abc import Iterator
from typing import Final

from psycopg.errors import QueryCanceled
from sqlalchemy.exc import SQLAlchemyError

from accounting.actions.policy import Resource
from holdfast.doctor.diagnosis import Diagnosis, engine_of, settings_of
from holdfast.monitoring.backlog import read_backlogs

_NAME: Final = "backlog"
_REMEDY: Final = "add processes to that pool; if the number does not fall, read its logs"


def check_backlog() -> Iterator[Diagnosis]:
    """Warn of each pool that is behind, the longest wait first."""
    settings = settings_of(Resource.DATABASE)
    if settings is None:
        return
    try:
        with engine_of(settings) as engine, engine.connect() as connection:
            behind = [backlog for backlog in read_backlogs(connection) if backlog.is_behind]
    except SQLAlchemyError as error:
        if isinstance(getattr(error, "orig", None), QueryCanceled):
            remedy = "read `holdfast_backlog_oldest_seconds` from the exporter, which waits longer"
            yield Diagnosis(_NAME, True, "not counted in time", remedy)
        # The database check reports any other failure.
        return
    if not behind:
        yield Diagnosis(_NAME, True, "no pool is behind")
    for backlog in sorted(behind, key=lambda backlog: backlog.oldest_seconds, reverse=True):
        detail = (
            f"{backlog.pool} is behind with {backlog.work.replace('_', ' ')}:"
            f" {backlog.items:,} waiting, the oldest for {backlog.oldest_seconds:.0f} s"
        )
        yield Diagnosis(_NAME, True, detail, _REMEDY)
