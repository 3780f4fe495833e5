"""Tells a defect of a file from a failure of the connector, and words the reason for refusing the file."""

from sqlalchemy.exc import DataError, IntegrityError, SQLAlchemyError

from banks.iso20022.formats.messages import Unreadable
from banks.startup_errors import CannotStart

# The SQLSTATE class "program limit exceeded", such as a value too long for an index.
_TOO_LARGE = "54"


def sqlstate_of(error: Exception) -> str:
    return getattr(getattr(error, "orig", None), "sqlstate", None) or ""


def is_own_failure(error: Exception) -> bool:
    """Whether an error is the connector's own failure (database, disk) rather than a defect of the file."""
    of_content = isinstance(error, DataError | IntegrityError) or sqlstate_of(error).startswith(_TOO_LARGE)
    return isinstance(error, OSError | SQLAlchemyError | CannotStart) and not of_content


def as_unreadable(error: Exception) -> Unreadable:
    """Return a file's defect without the message of any other error, which may quote the file's content."""
    if isinstance(error, Unreadable):
        return error
    return Unreadable(f"can't be booked ({type(error).__name__})", upload_remedy="export it again")


def storable(reason: str) -> str:
    """Blank what is not printable: a reason may quote the file, and PostgreSQL stores no NUL."""
    return "".join(character if character.isprintable() else " " for character in reason)
