"""
Periods in which the stream of inbound messages may lack events that the broker confirmed; pure rules.

After a restart of all its nodes, RabbitMQ confirms messages before its streams are back. AMQP does not tell
whether a broker has restarted, but a restart ends every connection. So each period in which no relay was
connected counts as a gap. It matters until every inbound queue is processed past it: from then on the
database has its events, and no replay needs them.

RabbitMQ 3.10 does that for about two seconds. With two relays, restarting one causes no gap. Gaps are
reported only for a detected loss, and one that begins after the last checkpoint is noticed only by a relay
that keeps running through the failover.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Final

# The stream of inbound messages may come back later than the one that the relay connects to.
RECOVERY: Final = timedelta(seconds=30)
REPUBLISH: Final = "have shops and banks republish those events with the same ids"


@dataclass(frozen=True, slots=True)
class Gap:
    """A period, by the database's clock."""

    since: datetime
    until: datetime

    def __str__(self) -> str:
        # Rounded outwards to whole seconds.
        since = self.since.astimezone(UTC)
        until = self.until.astimezone(UTC) + timedelta(seconds=1)
        return f"from {since:%Y-%m-%d %H:%M:%S} to {until:%Y-%m-%d %H:%M:%S} UTC"

    @property
    def warning(self) -> str:
        return f"the broker may have restarted, so the stream may lack the events sent {self}"


# A relay has been connected since the installation began.
NO_GAP: Final = Gap(datetime.min.replace(tzinfo=UTC), datetime.min.replace(tzinfo=UTC))


def span_unprocessed(gaps: Iterable[Gap | None], *, processed_until: datetime) -> Gap | None:
    """Return one period that covers those of the gaps whose events may not all be processed."""
    unprocessed = [gap for gap in gaps if gap is not None and gap.until > processed_until]
    if not unprocessed:
        return None
    return Gap(min(gap.since for gap in unprocessed), max(gap.until for gap in unprocessed))
