"""
Pause releases when no replay can repeat all that a data loss has taken.

A restore loses the dispute of an order of 100.00, and the broker is empty. Released now, the seller would
have the money before the shop resends that dispute. So every unreleased hold waits for `releases resume`,
even one that the lost database had released. `recover resume` does not end the pause: it comes later, because
lost withdrawals need those releases first.

An operator's pause is weaker. A hold that the lost database had released is released again despite it,
because its seller may have been paid. A lost pause counts as an interruption that has just ended. After a
lost resumption, only the releases that were already made are repeated. Both are known from the broker's
checkpoints, which cover about twenty minutes; after an older resumption, all those holds wait.
"""

from datetime import timedelta
from typing import Final

from sqlalchemy import Connection

from workers.escrow.interruptions.reminders import remind_of_pause
from workers.escrow.interruptions.store import pause_for_data_loss
from workers.recovery.high_water_store import find_newest

_UNTIL: Final = "shops have resent their events"
# A checkpoint is published after its commit, so a new installation's stream may lack the first few.
_PUBLISHED_WITHIN: Final = timedelta(minutes=1)


def pause_for_incomplete_replay(connection: Connection, replay_id: int) -> None:
    pause_for_data_loss(connection, why=f"replay {replay_id} may lack disputes and refunds")


def pause_for_lost_broker(connection: Connection) -> None:
    """Pause releases if an empty stream should have had checkpoints: the broker has lost its queues too."""
    newest = find_newest(connection)
    if newest is not None and find_newest(connection, before=newest.at - _PUBLISHED_WITHIN) is not None:
        pause_for_data_loss(connection, why="the broker has lost its data, and may have held disputes")


def remind_of_releases(connection: Connection) -> list[str]:
    """Return a line for a recovery command's output if all shops' releases are paused."""
    return remind_of_pause(connection, None, until=_UNTIL)
