"""
Data lost in a restore: one row for each detected loss, tracked until it is resolved.

While a loss is open or being replayed, nothing new is submitted to a bank (the view `stopped_payouts`).
`holdfast recover replay` starts from the open loss's `since`. Payouts resume when the loss is ended.
"""

from collections.abc import Collection
from dataclasses import asdict, dataclass
from datetime import datetime
from typing import Any, Final
from uuid import UUID, uuid4

import msgspec
from sqlalchemy import Connection, Row, func, select, text, update

from infra.postgres.states import LossState
from infra.postgres.tables import forgotten
from workers.escrow.interruptions.store import pause_for_data_loss
from workers.recovery.high_water_store import (
    HighWaterMark,
    Identity,
    ListedAction,
    Server,
    adopt_marks,
    encode_mark,
    find_forgotten_actions,
    find_newest,
)
from workers.recovery.stream_gaps import NO_GAP, Gap, span_unprocessed

_LOSS: Final = forgotten.c


@dataclass(frozen=True, slots=True)
class Loss:
    """
    A period for which the database has lost committed data.

    Attributes:
        since: the time up to which the database is intact; None if it has nothing at all.
        until: the time of the newest missing high-water mark; work at that time may be lost too.
        mark: that mark's content; None if the broker has lost the marks too.
        messages: the number of lost outbox messages, each of one or more events; None if unknown.
        links: the number of lost hash chain links.
        wal_bytes: how much of the old server's log was never received.
        actions: the operator actions of that period that the marks list; None if unknown.
        gap: the period whose lost events the stream may lack, so that senders must republish them.
    """

    forgotten_id: UUID
    found_at: datetime
    since: datetime | None
    until: datetime
    mark: dict[str, Any] | None
    server: dict[str, Any]
    messages: int | None
    links: int | None
    wal_bytes: int | None
    state: LossState
    actions: tuple[ListedAction, ...] | None
    gap: Gap | None = None

    def __str__(self) -> str:
        since = f"{self.since:%Y-%m-%d %H:%M:%S.%f}" if self.since else "the beginning"
        return f"what was booked from {since} to {self.until:%Y-%m-%d %H:%M:%S.%f} UTC ({self.extent})"

    @property
    def extent(self) -> str:
        """Describe how much was lost, as far as is known."""
        if self.server.get("is_declared"):
            return "extent unknown: declared by an operator"
        if self.mark is None:
            return "extent unknown: the broker has lost the high-water marks as well"
        known = [
            f"at least {self.messages} messages" if self.messages is not None else "",
            f"{self.links} links of the hash chain" if self.links else "",
            f"{self.wal_bytes:,} bytes of WAL" if self.wal_bytes is not None else "",
            f"{len(self.actions)} operator actions" if self.actions else "",
        ]
        return ", ".join(filter(None, known)) or "extent unknown"


# The first finding of a loss sets its start; later findings extend its end.
_RECORD_LOSS: Final = text("""
    INSERT INTO forgotten (forgotten_id, forgotten_from, forgotten_until, mark, server, messages,
                           links, actions, processed_until, wal_bytes)
    VALUES (:id, :since, greatest(CAST(:until AS timestamptz), CAST(:since AS timestamptz)),
            CAST(:mark AS jsonb), CAST(:server AS jsonb), :messages, :links,
            CAST(:actions AS jsonb),
            (SELECT processed_until FROM high_water_marks WHERE mark_id = CAST(:kept AS uuid)),
            CASE WHEN CAST(:lsn AS pg_lsn) > CAST(:replayed_to AS pg_lsn)
                THEN CAST(:lsn AS pg_lsn) - CAST(:replayed_to AS pg_lsn) END)
    ON CONFLICT (state) WHERE state = 'open' DO UPDATE
    SET forgotten_until = greatest(forgotten.forgotten_until, excluded.forgotten_until),
        mark = coalesce(excluded.mark, forgotten.mark),
        messages = greatest(forgotten.messages, excluded.messages),
        links = greatest(forgotten.links, excluded.links),
        actions = forgotten.actions || excluded.actions,
        wal_bytes = greatest(forgotten.wal_bytes, excluded.wal_bytes)
    RETURNING *
""")


def record_loss(
    connection: Connection,
    server: Server,
    identity: Identity,
    lacking: list[HighWaterMark],
    gap: Gap | None = None,
) -> Loss:
    """
    Record a data loss, or extend the open one; `lacking` are the missing high-water marks, oldest first.

    An empty `lacking` means that the broker has no marks and another server wrote the last one. Releases
    are then paused, as for any loss that a replay may not repeat in full; see `release_pauses`.
    """
    earlier = find_open_loss(connection)
    gap = span_unprocessed([gap, earlier.gap if earlier else None], processed_until=NO_GAP.until)
    # The stored mark carries the gap of the whole loss.
    newest = msgspec.structs.replace(lacking[-1], gap=gap) if lacking else None
    kept = find_newest(connection, before=lacking[0].at if lacking else None)
    same_system = (
        newest is not None
        and identity.system_identifier is not None
        and newest.system_identifier == identity.system_identifier
    )
    actions = find_forgotten_actions(connection, kept, lacking) if lacking else None
    values = {
        "id": uuid4(),
        "actions": None if actions is None else msgspec.json.encode(actions).decode(),
        "since": _last_moment(kept, identity, same_system=same_system),
        "until": newest.at if newest else server.now,
        "mark": None if newest is None else encode_mark(newest).decode(),
        "server": msgspec.json.encode(asdict(server) | asdict(identity)).decode(),
        "messages": None if newest is None else max(0, newest.outbox_id - (kept.outbox_id if kept else 0)),
        "links": None if newest is None else max(0, newest.link_id - (kept.link_id if kept else 0)),
        "lsn": newest.lsn if newest is not None and same_system else None,
        "replayed_to": identity.replayed_to,
        "kept": kept and kept.mark_id,
    }
    row = connection.execute(_RECORD_LOSS, values).one()
    if lacking:
        adopt_marks(connection, lacking, row.forgotten_id)
    loss = _loss(row)
    if not lacking or loss.since is None or loss.gap is not None:
        pause_for_data_loss(connection, why="a data loss may have taken disputes and refunds")
    return loss


def declare_loss(connection: Connection, server: Server, *, since: datetime) -> Loss:
    """Record a loss from `since` until now that no high-water mark shows, or extend the open one."""
    loss = record_loss(connection, server, Identity(), [])
    row = connection.execute(
        update(forgotten)
        .where(_LOSS.forgotten_id == loss.forgotten_id)
        .values(forgotten_from=min(since, loss.since or since), server=loss.server | {"is_declared": True})
        # The newest mark may be from after the restore, so the replay searches the whole stream.
        .values(processed_until=None)
        .returning(forgotten)
    ).one()
    return _loss(row)


def _last_moment(kept: HighWaterMark | None, identity: Identity, *, same_system: bool) -> datetime | None:
    """
    Return the time up to which the restored database still has its data; None if it has no high-water mark.

    A server that replayed WAL knows the time of its last transaction to the microsecond. Otherwise use the
    time of the last mark, which is about a second earlier.
    """
    if kept is None:
        return None
    if same_system and identity.replayed_at is not None:
        return max(kept.at, identity.replayed_at)
    return kept.at


def find_losses(connection: Connection) -> list[Loss]:
    """Return the losses that are not ended, oldest first: at most one of them is open."""
    query = select(forgotten).where(_LOSS.state != "ended").order_by(_LOSS.found_at, _LOSS.forgotten_id)
    return [_loss(row) for row in connection.execute(query)]


def find_lost_actions(connection: Connection) -> list[ListedAction]:
    """Return the operator actions that are known to be lost, also those of ended losses."""
    return [action for row in connection.execute(select(forgotten)) for action in _loss(row).actions or ()]


def is_quiet(connection: Connection, *, seconds: float) -> bool:
    """
    Return whether every unresolved loss was replayed over `seconds` ago and no new loss has appeared.

    With two writable servers (split brain), a new loss is detected every second.
    """
    return bool(
        connection.execute(
            text("""
                SELECT coalesce(bool_and(replayed_at < clock_timestamp() - make_interval(secs => :quiet)
                                         AND state = 'replayed'), false)
                FROM forgotten WHERE state <> 'ended'
            """),
            {"quiet": seconds},
        ).scalar_one()
    )


def find_open_loss(connection: Connection) -> Loss | None:
    """Lock and return the loss whose replay has not begun."""
    row = connection.execute(select(forgotten).where(_LOSS.state == "open").with_for_update()).one_or_none()
    return None if row is None else _loss(row)


def mark_replayed(connection: Connection, forgotten_id: UUID, *, by: str) -> None:
    """Record that the messages received since the start of the loss were re-published."""
    connection.execute(
        update(forgotten)
        .where(_LOSS.forgotten_id == forgotten_id, _LOSS.state == "open")
        .values(state="replayed", replayed_at=func.clock_timestamp(), replayed_by=by)
    )


def end_losses(
    connection: Connection, *, by: str, second: str | None, why: str, only: Collection[UUID] | None = None
) -> int:
    """End all losses, or the replayed ones in `only`, so that payouts resume; return how many ended."""
    query = update(forgotten).where(_LOSS.state != "ended")
    if only is not None:
        query = query.where(_LOSS.state == "replayed", _LOSS.forgotten_id.in_(only))
    return connection.execute(
        query.values(
            state="ended", ended_at=func.clock_timestamp(), ended_by=by, ended_by_second=second, ended_why=why
        )
    ).rowcount


def _loss(row: Row[Any]) -> Loss:
    actions = None
    if row.actions is not None:
        actions = tuple(dict.fromkeys(msgspec.convert(row.actions, list[ListedAction])))
    return Loss(
        forgotten_id=row.forgotten_id,
        found_at=row.found_at,
        since=row.forgotten_from,
        until=row.forgotten_until,
        mark=row.mark,
        server=row.server,
        messages=row.messages,
        links=row.links,
        wal_bytes=row.wal_bytes,
        state=LossState(row.state),
        actions=actions,
        gap=msgspec.convert((row.mark or {}).get("gap"), Gap | None),
    )
