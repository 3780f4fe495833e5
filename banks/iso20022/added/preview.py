"""
What an approver compares with their own login at the bank: the result of the reader's dry run of an upload.

A `MemberPreview` is stored for ever with its proposal, so it has nothing that a payer wrote. A `ShownEntry`
has, and is only ever disclosed. Amounts are minor units.
"""

from dataclasses import dataclass, field
from datetime import date, datetime
from enum import StrEnum
from typing import Final

from banks.iso20022.formats.entries import EntryFormat
from banks.iso20022.formats.messages import MessageKind

# How long a dry run may take, and how long after its request an answer still counts.
DRY_RUN_SECONDS: Final = 100
PATIENCE_SECONDS: Final = 120


class Change(StrEnum):
    """What a file does to a payment."""

    SETTLES = "settles"
    # The bank has refused it, so its money can be withdrawn again.
    FAILS = "fails"
    # The money has come back, and can be withdrawn again.
    RETURNS = "returns"
    # The bank holds it, so operators may cancel it.
    HOLDS = "holds"


@dataclass(frozen=True, slots=True)
class PaymentChange:
    """A change of one payment; `reason` is the bank's code."""

    change: Change
    end_to_end_id: str
    amount: int
    currency: str
    reason: str = ""


@dataclass(frozen=True, slots=True)
class Totals:
    """The number and sum of some credits and debits."""

    credits: int
    credited: int
    debits: int
    debited: int


@dataclass(slots=True)
class StatementPreview:
    """One statement or page; `is_booked` if entries are booked from it."""

    account: str
    currency: str
    format: EntryFormat
    is_booked: bool
    first_day: date
    last_day: date
    page: int | None
    opening: int | None
    closing: int | None
    # All of its entries, and those of them that are not booked yet.
    credits: int
    credited: int
    debits: int
    debited: int
    new: Totals
    warnings: list[str]
    # The first and last day of a gap that would remain just before it.
    missing: tuple[date, date] | None = None


@dataclass(slots=True)
class MemberPreview:
    """One file of an upload; `payment_files` are those of ours that a status report is about."""

    file: str
    sha256: str
    kind: MessageKind
    statements: list[StatementPreview] = field(default_factory=list)
    payment_files: list[str] = field(default_factory=list)
    payments: list[PaymentChange] = field(default_factory=list)
    # The payments whose debit names another account than their payment file.
    other_accounts: list[str] = field(default_factory=list)
    # The number of lines that it books for earlier files: parts of their batches, and entries in doubt.
    earlier_lines: int = 0


@dataclass(frozen=True, slots=True)
class ShownEntry:
    """A new entry, or one transaction of it, as it would be booked; `amount` is signed."""

    file: str
    # Counted through the file's new entries. The transactions of a batch share it.
    number: int
    day: date
    amount: int
    currency: str
    kind: str
    name: str = field(repr=False)
    account: str = field(repr=False)
    references: list[str] = field(repr=False)
    text: str = field(repr=False)


@dataclass(frozen=True, slots=True)
class Upload:
    """What a dry run is asked for. With `added_at`, days that had not ended by then are refused."""

    name: str
    content: bytes = field(repr=False)
    added_at: datetime | None = None
    # If set, the answer has the entries, encrypted to this key.
    reply_key: str | None = None


@dataclass(frozen=True, slots=True)
class Answer:
    """The result of a dry run. If it has a refusal, it has nothing else."""

    refusal: str | None = None
    # Whether the refusal is the connector's own failure, and says nothing about the upload.
    is_temporary: bool = False
    terms_digest: str = ""
    # The members that were not added before, and the content of each, encrypted to the connector.
    members: list[MemberPreview] = field(default_factory=list)
    sealed: list[bytes] = field(default_factory=list, repr=False)
    added_before: int = 0
    entries: dict[str, str] | None = field(default=None, repr=False)


def describe_other_account(end_to_end_id: str) -> str:
    return f"the debit of payment {end_to_end_id} names another account than its payment file"
