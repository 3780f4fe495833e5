"""The stages of a payment file's upload, and the decisions with which operators end an unknown outcome."""

from datetime import date
from enum import StrEnum
from typing import Final

from msgspec import Struct


class UploadStage(StrEnum):
    """How far an archived payment file has got."""

    # The bank provably has nothing.
    NOT_STARTED = "not_started"
    # Bytes may have left.
    STARTED = "started"
    # The file is complete under its temporary name.
    UPLOADED = "uploaded"
    # The bank has it under its final name, or has answered it.
    SUBMITTED = "submitted"
    # The bank may or may not have it. Only its answer or two operators end this.
    UNKNOWN = "unknown"
    # Operators have established that the bank will not execute it; its payments fail.
    CANCELLED = "cancelled"
    # A stop caught it before its upload, and operators gave it up; its payments pass the gate again.
    DISCARDED = "discarded"


# The stored `resolution` of a file that operators want discarded.
DISCARD: Final = "discard"


class Resolution(StrEnum):
    """What two operators decide after asking the bank about a file."""

    RECEIVED = "received"
    RESEND = "resend"
    CANCEL = "cancel"


class Upload(Struct, frozen=True):
    """The record of a payment file's upload, as stored in the folder `kept`."""

    stage: UploadStage
    # Increases with each change, which shows whether the archive or the journal is the older copy.
    step: int = 1
    # The mode and size of the latest attempt.
    is_direct: bool = False
    size_bytes: int = 0
    # Why the outcome is unknown.
    problem: str | None = None
    # False for a file that was archived without a record.
    may_resend: bool = True
    # The operator who got the file in the latest attempt; None if that was an upload.
    taken_by: str | None = None
    # Whether operators have resent it after its execution day, so that the next take gives it a fresh one.
    renews_day: bool = False
    # The day that it has left with since then. The archived file keeps its first.
    execution_day: date | None = None
