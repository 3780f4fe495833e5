"""Check for data loss, and that its detection is running."""

from collections.abc import Iterator
from typing import Final

from sqlalchemy import Connection

from holdfast.doctor.diagnosis import Diagnosis
from holdfast.monitoring import health
from infra.postgres.states import LossState
from workers.payout.pauses.decisions import AFTER_REPLAY
from workers.recovery.data_loss_store import find_losses
from workers.recovery.stream_gaps import REPUBLISH

# The relay writes a high-water mark every second.
_MAX_MARK_AGE_SECONDS: Final = 60.0


def check_data_loss(connection: Connection) -> Iterator[Diagnosis]:
    losses = find_losses(connection)
    if not losses:
        yield Diagnosis("memory", True, "none detected")
    for loss in losses:
        yield Diagnosis(
            "memory",
            False,
            f"the database has lost {loss}; payouts are stopped",
            f"run `holdfast recover replay`; {AFTER_REPLAY}"
            if loss.state == LossState.OPEN
            else f"the replay is done: {AFTER_REPLAY}",
        )
        if loss.gap is not None:
            yield Diagnosis("memory", False, loss.gap.warning, f"before resuming, {REPUBLISH}")
    age = health.read_high_water_mark_age_seconds(connection)
    if age is not None and age > _MAX_MARK_AGE_SECONDS:
        yield Diagnosis(
            "marks",
            False,
            f"the last check for data loss was {age:.0f} s ago",
            "check that a relay is running and the topology is applied; search its log for"
            " `marks_unavailable`",
        )
