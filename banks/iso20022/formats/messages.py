"""The kinds of message in bank files, and the error for a file that can't be read."""

from dataclasses import dataclass
from enum import StrEnum


class MessageKind(StrEnum):
    """The kinds of file that are read."""

    STATEMENT = "camt.053"
    REPORT = "camt.052"
    NOTIFICATION = "camt.054"
    MT940 = "mt940"
    STATUS = "pain.002"
    RETURN = "pacs.004"


# The message kinds that report account entries.
ACCOUNT_MESSAGES = frozenset(
    {MessageKind.STATEMENT, MessageKind.REPORT, MessageKind.NOTIFICATION, MessageKind.MT940}
)


class Unreadable(Exception):
    """A file lacks or contradicts data needed for booking; the message names the line and element."""

    def __init__(self, message: str, *, line: int | None = None) -> None:
        super().__init__(f"line {line}: {message}" if line else message)


@dataclass(frozen=True, slots=True)
class AnnouncedReturn:
    """A return that the bank announces before booking it."""

    end_to_end_id: str
    reason: str
