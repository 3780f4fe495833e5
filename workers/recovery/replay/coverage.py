"""Match replays with data losses: request one for each new loss, and record when it is complete."""

from sqlalchemy import Connection

from infra.postgres.states import LossState
from workers.ordering.recovery_store import is_unchecked
from workers.ordering.replay_store import is_replay_open
from workers.recovery.data_loss_store import Loss, find_losses, find_open_loss, mark_replayed
from workers.recovery.replay import store
from workers.recovery.replay.extent import MARGIN
from workers.recovery.replay.store import Replay
from workers.recovery.stream_gaps import Gap


def request_automatically(connection: Connection) -> None:
    """Request a replay automatically, once per detected data loss."""
    loss = find_open_loss(connection)
    if loss is not None and loss.since is not None and _lacks_replay(connection, loss):
        store.ask_for_replay(
            connection,
            since=loss.since,
            asked_by=store.AUTOMATIC,
            why="a high-water mark shows that the database lost data",
        )


def may_need_replay(connection: Connection) -> bool:
    """Return whether the database may lack events whose automatic replay is not requested yet."""
    # In this order: a relay records a loss together with its check, and requests the replay afterwards.
    is_due = is_unchecked(connection) or any(
        loss.state is LossState.OPEN and loss.since is not None and _lacks_replay(connection, loss)
        for loss in find_losses(connection)
    )
    return is_due and not is_replay_open(connection)


def find_gap(connection: Connection) -> Gap | None:
    """Return the period of the open data loss whose events the stream may lack."""
    return next((loss.gap for loss in find_losses(connection) if loss.state is LossState.OPEN), None)


def end_loss(connection: Connection, done: Replay) -> None:
    """Mark the open data loss as replayed if the replay covered it completely."""
    loss = find_open_loss(connection)
    if loss is not None and done.is_complete and not done.not_taken and _covers(done, loss):
        mark_replayed(connection, loss.forgotten_id, by=done.asked_by)


def _lacks_replay(connection: Connection, loss: Loss) -> bool:
    newest = store.find_newest_replay(connection)
    return newest is None or newest.asked_at < loss.found_at or not _covers(newest, loss)


def _covers(replay: Replay, loss: Loss) -> bool:
    """Return whether a replay covers a whole loss; an open loss grows if more data is lost."""
    return loss.since is not None and replay.since - MARGIN <= loss.since and loss.until <= replay.asked_at
