"""Requests to a bank and its responses about one transfer: plain values, no I/O."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum


class BankStatus(StrEnum):
    """The status that the bank reports for a transfer, or UNKNOWN if there was no answer."""

    PENDING = "pending"  # accepted, not settled yet
    SETTLED = "settled"
    REJECTED = "rejected"  # final: the money never left
    RETURNED = "returned"  # settled once, and came back
    NEVER_SEEN = "never_seen"  # asked for; the bank knows no such id
    REFUSED = "refused"  # submission refused; nothing was paid if the bank later knows no such id
    UNKNOWN = "unknown"  # time-out, broken connection, unreadable answer: never a failure


@dataclass(frozen=True, slots=True)
class TransferInstruction:
    """One transfer; `end_to_end_id` is its idempotency key at the bank. Minor units."""

    end_to_end_id: str
    amount_minor: int
    currency: str
    destination_id: str
    # Readable bank details: never logged, never in `repr`.
    destination: Mapping[str, str | int] = field(repr=False)
    # The operating account to debit, if accounts are registered.
    from_account: str | None = None
    # The payee's postal address, if the destination has one: the fields of `PostalAddress`.
    creditor_address: Mapping[str, str] | None = field(default=None, repr=False)


@dataclass(frozen=True, slots=True)
class TransferAnswer:
    """
    The bank's response; amounts are in minor units.

    `reason` is the bank's code for a rejection, refusal or return. `amount_minor` and `currency` are the
    values that the bank reports, if any. `returned_minor` is the amount of a partial return. `detail`
    describes a refusal or an unusable response, truncated and with account details redacted.
    """

    status: BankStatus
    reason: str | None = None
    amount_minor: int | None = None
    currency: str | None = None
    returned_minor: int | None = None
    detail: str | None = field(default=None, compare=False)
    # True if this answers a submission rather than a status query.
    posted: bool = field(default=False, compare=False)


@dataclass(frozen=True, slots=True)
class ReturnedTransfer:
    """One entry of the bank's list of returns; `position` grows, so a reader can resume from it."""

    position: int
    end_to_end_id: str
    reason: str
    # The amount of a partial return, in minor units.
    returned_minor: int | None = None


@dataclass(frozen=True, slots=True)
class ListedTransfer:
    """One entry of the bank's list of all transfers; minor units."""

    position: int
    end_to_end_id: str
    status: BankStatus
    amount_minor: int
    currency: str
