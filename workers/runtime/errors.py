"""Errors shared by several worker packages."""

from accounting.errors import CommandFailed


class LostRace(Exception):
    """Another transaction took the same key between two statements; the message is tried again."""


class RoundFailed(Exception):
    """A periodic job could not do its work, and has logged why. It runs again after its usual pause."""


class CannotImport(CommandFailed):
    """A payout or refund lost in a restore cannot be imported; the message says why. Roll back."""


class ReplicaLagging(Exception):
    """The read replica lags too far behind; the request waits."""

    def __init__(self, age_seconds: float | None) -> None:
        behind = (
            "has replayed nothing for minutes" if age_seconds is None else f"is {age_seconds:.0f} s behind"
        )
        super().__init__(f"the read replica {behind}")
        self.age_seconds = age_seconds
