"""The `Check` type, and SQL fragments that several checks share."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

# How long work may be in flight before it counts as stuck: much longer than the overdue scan needs to find
# lost work, and long enough to catch up after an outage.
BOUND: Final = "interval '15 minutes'"
# The bank is polled again within an hour, and by the overdue scan if that poll is lost.
BANK_BOUND: Final = "interval '3 hours'"
# A unit of work reads its timestamp when it begins. It may then wait for a lock and act on rows committed
# with a later timestamp. Lock and statement time-outs limit the skew to this interval.
OVERLAP: Final = "interval '1 minute'"


@dataclass(frozen=True, slots=True)
class Check:
    """
    One invariant check: its name, a description, and the SQL that verifies it.

    Checks with the same `invariant` verify parts of it. The statement returns one row per item checked, with
    the columns `broken` and `example`, which names the item. NULL counts as broken.
    """

    invariant: int
    name: str
    promise: str
    statement: str

    @property
    def title(self) -> str:
        """The check as people read it: its description, then its name."""
        return f"{self.promise} ({self.name})"


def listed(values: Sequence[str]) -> str:
    return ", ".join(f"'{value}'" for value in sorted(values))
