"""SQL for the stops that workers start too: pauses, each with its causes, and data losses."""

from collections.abc import Collection
from datetime import datetime
from enum import StrEnum
from typing import NamedTuple

from sqlalchemy import Connection, select, tuple_

from infra.postgres.tables import forgotten, pause_causes


class PauseKind(StrEnum):
    """The kind of a row in `pause_causes`, as the trigger of each table of pauses names it."""

    PAYOUTS = "payouts"
    SHORTFALL = "shortfall"
    RELEASES = "releases"

    @property
    def as_event(self) -> str:
        return "paused payouts for a shortfall" if self is PauseKind.SHORTFALL else f"paused {self}"


class PauseCause(NamedTuple):
    kind: PauseKind
    paused_at: datetime
    paused_by: str
    reason: str


def find_later_pauses(
    connection: Connection, pauses: Collection[tuple[PauseKind, str]], *, since: datetime
) -> list[PauseCause]:
    """Return each start or repeat, after a time, of these pauses, which are given by kind and shop."""
    cause = pause_causes.c
    query = select(pause_causes).where(
        tuple_(cause.kind, cause.shop_id).in_([(kind.value, shop) for kind, shop in pauses]),
        cause.paused_at > since,
    )
    return [
        PauseCause(PauseKind(row.kind), row.paused_at, row.paused_by, row.reason)
        for row in connection.execute(query)
    ]


def find_later_data_losses(connection: Connection, *, since: datetime) -> list[datetime]:
    """Return when each data loss after a time was found."""
    return list(connection.scalars(select(forgotten.c.found_at).where(forgotten.c.found_at > since)))


def with_later_causes_sql(kind: PauseKind, pause: str) -> str:
    """SQL for a pause's reason, with those of the pauses that it absorbed: "upgrade; then sam: a theft"."""
    return f"""{pause}.reason || coalesce((
        SELECT string_agg('; then ' || later.paused_by || ': ' || later.reason, '' ORDER BY later.paused_at)
        FROM pause_causes AS later
        WHERE (later.kind, later.shop_id) = ('{kind}', {pause}.shop_id) AND later.is_repeat
          AND later.paused_at >= {pause}.paused_at), '')"""
