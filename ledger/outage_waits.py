"""How outages prolong a period in which a seller can object."""

from dataclasses import dataclass
from datetime import datetime


@dataclass(frozen=True, slots=True)
class OutageWaits:
    """Separate spans of time, each from the start of an outage to the end of the wait that follows it."""

    spans: tuple[tuple[datetime, datetime], ...] = ()

    def extend(self, ends_at: datetime) -> datetime:
        """
        Return when a period really ends.

        After an outage from 10:00 to 12:00, one that would end at 11:00 or 13:00 ends at 14:00.
        """
        return next((until for since, until in self.spans if since <= ends_at < until), ends_at)
