"""Check that the relay may inspect the queues that its overdue scan covers."""

from collections.abc import Iterator

from sqlalchemy import Connection

from holdfast.doctor.broker import RESTORE_PERMISSIONS
from holdfast.doctor.diagnosis import Diagnosis
from infra.postgres.sweep_marks import find_refused

_SLOW_ROUND_SECONDS = 30.0


def check_reconciler(connection: Connection, *, sweep_seconds: float) -> Iterator[Diagnosis]:
    """Report the queues that the broker recently refused to let the relay inspect, if any."""
    refused = find_refused(connection, within_seconds=sweep_seconds + _SLOW_ROUND_SECONDS)
    if refused:
        yield Diagnosis(
            "sweep",
            False,
            f"the broker denies the relay access to {', '.join(refused)}: messages lost there are"
            " not detected",
            f"{RESTORE_PERMISSIONS}; check again in a minute",
        )
