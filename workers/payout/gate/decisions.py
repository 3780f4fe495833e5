"""The values of the view `transfer_gate`."""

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
