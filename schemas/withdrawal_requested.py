"""`withdrawal.requested`: a seller takes money out, with the withdrawal password."""

from typing import ClassVar

from schemas.event_data import EventData, Strict
from schemas.fields import AmountMinor, CurrencyCode, ExternalId, OwnerId, Password, SealedToken
from schemas.handling import Handling, ReplayKind


class WithdrawalRequested(EventData):
    TYPE: ClassVar[str] = "withdrawal.requested"
    SCOPE: ClassVar[str | None] = "sellers"
    AGENT: ClassVar[bool] = True
    SUBJECT: ClassVar[str] = "withdrawal_id"
    REJECTED: ClassVar[str | None] = "withdrawal.rejected"
    HANDLING: ClassVar[Handling] = Handling(
        queue="payout.withdrawal",
        answers=("withdrawal.accepted", "withdrawal.pending"),
        # A withdrawal is the money that leaves: it waits for other events, and none waits for it.
        reduces=(),
        blocks=(),
        replay=ReplayKind.WITHDRAWAL,
    )

    withdrawal_id: ExternalId
    seller_id: ExternalId
    amount: AmountMinor
    currency: CurrencyCode
    destination_id: ExternalId
    sealed: SealedToken


class SealedWithdrawal(Strict):
    """Inside `sealed`: a copy of the whole request, so that the password is valid only for it."""

    shop_id: OwnerId
    event_id: ExternalId
    withdrawal_id: ExternalId
    seller_id: ExternalId
    amount: AmountMinor
    currency: CurrencyCode
    destination_id: ExternalId
    password: Password
