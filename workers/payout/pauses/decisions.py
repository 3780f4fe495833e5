"""The stops of all payouts that `payouts resume` does not lift."""

from dataclasses import dataclass
from datetime import datetime
from typing import Final

AFTER_REPLAY: Final = "resolve what `holdfast recover report` lists, then run `holdfast recover resume`"


@dataclass(frozen=True, slots=True)
class DataLossStop:
    """A detected data loss, or else a database that no relay has checked for one since its server started."""

    is_detected: bool
    since: datetime

    @property
    def cause(self) -> str:
        if self.is_detected:
            return "the database has lost data"
        return "no relay has checked the database for data loss since it started"

    @property
    def remedy(self) -> str:
        if self.is_detected:
            return AFTER_REPLAY
        return "if this lasts, start a relay, or search its log for `marks_unavailable`"

    def __str__(self) -> str:
        return f"{self.cause}: {self.remedy}"
