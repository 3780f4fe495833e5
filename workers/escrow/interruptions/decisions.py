"""
Pure rules for interruptions: outages and operators' pauses, during which a shop cannot object to a release.

Holds that come due in an interruption, or in the wait after it, are released when that wait ends.
"""

from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final, Literal

_SHORTEST_WAIT: Final = timedelta(minutes=1)
# As in the alert `HoldfastReleasesDelayed`.
_LONG_DELAY_SECONDS: Final = 900
_MANY_OUTAGES: Final = 5

Cause = Literal["outage", "pause"]
# Why a hold is due after its `release_at`.
DelayCause = Cause | Literal["refund_proposal"]


@dataclass(frozen=True, slots=True)
class Interruption:
    """An interruption of one shop or of `ALL_SHOPS`; `ended_at` is None for a pause that is still open."""

    shop_id: str
    started_at: datetime
    ended_at: datetime | None


@dataclass(frozen=True, slots=True)
class OutageDelay:
    """Outages of which each began in the wait after another; a hold due at `since` waits for `seconds`."""

    since: datetime
    seconds: int
    outages: int

    @property
    def needs_attention(self) -> bool:
        return self.seconds > _LONG_DELAY_SECONDS or self.outages >= _MANY_OUTAGES

    def __str__(self) -> str:
        return (
            f"total delay {timedelta(seconds=self.seconds)}, by {self.outages}"
            f" {'outage' if self.outages == 1 else 'outages'} since {self.since:%Y-%m-%d %H:%M:%S} UTC"
        )


def end_of_wait(started_at: datetime, ended_at: datetime, *, day_seconds: int) -> datetime:
    """
    Return when releases continue after an interruption.

    They wait as long again as it lasted, because senders back off: their retries must arrive first.
    """
    wait = max(ended_at - started_at, _SHORTEST_WAIT)
    return ended_at + min(wait, timedelta(seconds=day_seconds))
