"""The states of money records, shared by the Python code and the tables' check constraints.

Members are in the order of the check constraints, which a test compares with the migrations.
"""

from enum import StrEnum


class ShopState(StrEnum):
    """A shop's stored state. A closing shop is stored as `active`, with `closing_since` set."""

    ACTIVE = "active"
    SUSPENDED = "suspended"


class PaymentState(StrEnum):
    """The validation state of a paid order."""

    RECEIVED = "received"
    REJECTED = "rejected"


class HoldState(StrEnum):
    """The state of a hold, which is one seller's share of an order in escrow."""

    HELD = "held"
    FROZEN = "frozen"  # a dispute is open
    RELEASED = "released"
    REFUNDED = "refunded"  # all of it went back to the buyer
    CANCELLED = "cancelled"  # its order was never paid, or all of the payment was reversed


class DisputeState(StrEnum):
    """The state of a buyer's dispute of an order."""

    OPEN = "open"
    RESOLVED = "resolved"
    REJECTED = "rejected"
    CANCELLED = "cancelled"  # with its order


class TransferState(StrEnum):
    """The state of a payout's single bank instruction; also used for refunds."""

    READY = "ready"
    SENDING = "sending"  # submitted to the bank, or about to be; a crash may have occurred in between
    UNKNOWN = "unknown"  # the bank gave no readable response
    SUBMITTED = "submitted"
    SETTLED = "settled"
    FAILED = "failed"
    RETURNED = "returned"


class RefundState(StrEnum):
    """The state of a refund; `failed` also covers a refund that the bank returned after it had settled."""

    REJECTED = "rejected"
    WAITING = "waiting"  # for the credit of its payment
    READY = "ready"
    SENDING = "sending"
    UNKNOWN = "unknown"
    SUBMITTED = "submitted"
    SETTLED = "settled"
    FAILED = "failed"
    CANCELLED = "cancelled"  # with its order, while it was waiting


class WithdrawalState(StrEnum):
    """The decision on a withdrawal. Once accepted, its transfer's state tracks the bank's progress."""

    CHECKING = "checking"
    PENDING = "pending"
    ACCEPTED = "accepted"
    REJECTED = "rejected"


class RecoveryState(StrEnum):
    """The progress of a withdrawal that was set aside after a data loss. It waits in the first three."""

    UNASKED = "unasked"  # the bank has not been asked yet
    PAID = "paid"  # the bank has it, and its money is not released yet
    UNPAID = "unpaid"  # the bank does not have it
    FUNDED = "funded"  # the bank has it, and its money was there
    CLEARED = "cleared"  # the balance decides it, as usual
    SHORT = "short"  # it was rejected for lack of funds, and is so again


class AttemptState(StrEnum):
    """The state of a password attempt. It is counted as a failure before the password is verified."""

    WAITING = "waiting"
    COUNTED = "counted"
    ACCEPTED = "accepted"
    REFUSED = "refused"


class ShopPayoutState(StrEnum):
    """The approval state of a payout of a shop's own balance, which needs two operators."""

    PROPOSED = "proposed"
    APPROVED = "approved"
    REJECTED = "rejected"


class SellerPayoutState(StrEnum):
    """The approval state of a payout that operators make to a seller of a closing shop."""

    PROPOSED = "proposed"
    APPROVED = "approved"
    REPLACED = "replaced"
    REJECTED = "rejected"


class Freeze(StrEnum):
    """The kind of freeze on a seller. A frozen seller receives no payouts."""

    TOLD = "told"
    SILENT = "silent"  # the shop is not notified


class Verification(StrEnum):
    """The state of a seller's identity check. If the shop requires one, only a verified seller is paid."""

    VERIFIED = "verified"
    UNVERIFIED = "unverified"  # there is no verdict, or a negative one
    EXPIRED = "expired"


class EndVerdict(StrEnum):
    """The outcome that operators record for a transfer whose status the bank never reported."""

    MADE = "made"
    NOT_MADE = "not_made"


# States without a final outcome from the bank.
OPEN_STATES = frozenset(
    {TransferState.READY, TransferState.SENDING, TransferState.UNKNOWN, TransferState.SUBMITTED}
)
# Open states in which the bank may have received the instruction.
SENT_STATES = OPEN_STATES - {TransferState.READY}


class Purpose(StrEnum):
    """What a password attempt is for."""

    ENROLMENT = "enrolment"
    PASSWORD_CHANGE = "password_change"  # noqa: S105 - a purpose, not a secret
    WITHDRAWAL = "withdrawal"
    DESTINATION_REMOVAL = "destination_removal"
    SCHEDULE = "schedule"
    PASSKEY = "passkey"
    # An enrolment, password change or passkey under a known event id; it is only compared with the first.
    REPEAT = "repeat"


class ScheduleEnd(StrEnum):
    """Why a payout schedule ended; part of the public contract."""

    CANCELLED = "cancelled"
    REPLACED = "replaced"  # by a newer one in the same currency
    PASSWORD_CHANGED = "password_changed"  # noqa: S105 - also after an operator's reset
    DESTINATION_REMOVED = "destination_removed"
    DESTINATION_CLOSED = "destination_closed"  # as the bank reported about another payout
    PAYOUT_FAILED = "payout_failed"  # or was returned
    PAYOUT_REJECTED = "payout_rejected"  # by operators
    SELLER_ERASED = "seller_erased"


class ReplayState(StrEnum):
    """The phase of a replay of inbound messages after a database restore."""

    ASKED = "asked"
    IN_ORDER = "in_order"
    """Inbound messages are re-published in their original order."""
    DEFERRED = "deferred"
    """Second pass, for messages that had to wait until money was held again."""
    FINISHED = "finished"


class LineState(StrEnum):
    """Whether the gross amount of a line in a payment provider's settlement report is booked."""

    WAITING = "waiting"  # for its settlement's bank entry, or for the shop to cover fees
    REVIEW = "review"  # it fits no order; tried again when one arrives
    APPLIED = "applied"
