"""The kinds of message in bank files, and the error for a file that can't be read."""

from dataclasses import dataclass
from enum import StrEnum

# For text that names no encoding. The last has a character for each byte that Windows-1252 leaves undefined.
USUAL_ENCODINGS = ("utf-8", "windows-1252", "latin-1")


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
    """
    A file lacks or contradicts data needed for booking.

    The cause names the line and element. `upload_remedy` replaces the remedy for an operator's upload, which
    is in none of the connector's folders, and which the operator can export again.
    """

    def __init__(
        self, cause: str, remedy: str = "", *, upload_remedy: str = "", line: int | None = None
    ) -> None:
        self.cause = f"line {line}: {cause}" if line else cause
        self.remedy = remedy
        self.upload_remedy = upload_remedy or remedy
        super().__init__(f"{self.cause}: {remedy}" if remedy else self.cause)


@dataclass(frozen=True, slots=True)
class AnnouncedReturn:
    """A return that the bank announces before booking it."""

    end_to_end_id: str
    reason: str
