"""
The values of the view `transfer_gate`.

The first reason that applies wins, in this order: `data_loss`, `cancelled`, `corrected`,
`correction_proposed`, `name_mismatch`, `destination_removed`, `charged_back`, `chargeback_check`,
`balance_check`, `not_verified`, `name_check`, `under_review`, `frozen`, `paused`, `insufficient_funds`. A
correction comes before `data_loss` if its transfer was certainly unsent at the approval. For a wait,
`withdrawal.status_reported` says `not_verified`, or else `paused`, even for a review.

- A shop's pause also holds the returns of its automatic matching rule. An operator's return waits only for a
  pause of all shops.
- A debt cancels the newest payouts first, and only as many as it needs. A schedule continues.
- A buyer is not repaid twice. If 30.00 of an order of 100.00 is charged back while the connector has its full
  refund, that fails with `charged_back`, and `refund retry` sends 70.00. A refund of 20.00 still leaves,
  because the 30.00 comes out of the 80.00 in escrow. So does a refund that was requested after the chargeback
  was recovered from a seller. If that fails, its retry deducts the chargeback, and the seller gets that money
  back.
- A shop's loss comes before its payout. If all of its 300.00 is approved and it then loses 100.00, the payout
  fails with `insufficient_funds`, and operators propose 200.00 under a new reference. A debt that the
  seller's own unsent withdrawals cover is no loss. The balance is checked at the submission, after each
  booked loss and at each status check. Only an unfunded release, or a report row that goes to review later,
  waits for that status check, up to an hour.
"""

from dataclasses import dataclass
from datetime import datetime
from enum import StrEnum
from typing import Final
from uuid import UUID


class GateVerdict(StrEnum):
    """What happens to a transfer that has not passed its point of no return."""

    SEND = "send"
    WAIT = "wait"
    CANCEL = "cancel"


class GateReason(StrEnum):
    """Why a transfer may not leave. The reason for a cancellation is published in the failure's event."""

    DATA_LOSS = "data_loss"
    NOT_VERIFIED = "not_verified"
    NAME_CHECK = "name_check"  # a newer verdict's name is not compared with the account's yet
    CHARGEBACK_CHECK = "chargeback_check"  # a partial chargeback of a refund's order is not allocated yet
    BALANCE_CHECK = "balance_check"  # the platform balance is not checked since the shop's last loss
    UNDER_REVIEW = "under_review"
    CORRECTION_PROPOSED = "correction_proposed"  # of a refund
    FROZEN = "frozen"
    PAUSED = "paused"

    CANCELLED = "cancelled"  # by operators
    CORRECTED = "corrected"  # a refund, by operators
    NAME_MISMATCH = "name_mismatch"
    DESTINATION_REMOVED = "destination_removed"
    DEBT = "insufficient_funds"
    CHARGED_BACK = "charged_back"


class TransferStage(StrEnum):
    """Where a transfer is. Only a connector that shares the database shows what it holds."""

    HOLDFAST = "holdfast"
    CONNECTOR = "connector"  # in no payment file yet
    FILE = "file"  # in a payment file whose upload has not started
    UNKNOWN = "unknown"  # submitted without an answer, or possibly submitted before a restore
    BANK = "bank"
    REJECTED = "rejected"  # by the connector or the bank; the next status check books it


# The stages in which a stop certainly wins.
UNSENT: Final = frozenset({TransferStage.HOLDFAST, TransferStage.CONNECTOR, TransferStage.FILE})


@dataclass(frozen=True, slots=True)
class GateAnswer:
    """The gate's answer for one transfer."""

    verdict: GateVerdict
    reason: GateReason | None = None
    stage: TransferStage = TransferStage.UNKNOWN


@dataclass(frozen=True, slots=True)
class OpenTransfer:
    """An outgoing transfer without a final status; `amount` is in minor units."""

    # `withdrawal`, `shop_payout`, `refund` or `credit_return`.
    kind: str
    key: UUID
    end_to_end_id: str
    shop: str
    # Empty unless the payee is a seller.
    seller: str
    # The id of the withdrawal, payout or refund, or of the credit's statement entry.
    reference: str
    destination_id: str | None
    amount: int
    currency: str
    since: datetime
    stage: TransferStage
    verdict: GateVerdict
    reason: GateReason | None
    # Whether it needs two operators' decision, even if another reason comes first.
    in_review: bool
