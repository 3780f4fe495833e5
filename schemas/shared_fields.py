"""
Fields that mean the same in many messages, each with its description.

A `Strict…` type checks inbound values. The others are for what Holdfast sends, and check only the type.
A docstring below a field replaces its type's description; see `schemas.descriptions`.
"""

from typing import Annotated, Final

from pydantic import Field

from schemas.fields import CurrencyCode, ExternalId, Moment, OwnerId

_ORDER_ID: Final = Field(description="The shop's id of the order.")
_BUYER_ID: Final = Field(description="The shop's id of the buyer.")
_SELLER_ID: Final = Field(description="The shop's id of the seller.")
_WITHDRAWAL_ID: Final = Field(description="The withdrawal's id, unique in the shop.")
_DISPUTE_ID: Final = Field(description="The dispute's id, unique in the shop.")
_REFUND_ID: Final = Field(description="The refund's id, unique in the shop.")
_CREDIT_ID: Final = Field(description="The id of the credit to a seller, unique in the shop.")
_LOSS_ID: Final = Field(description="The id of the assignment of a card loss, unique in the order.")
_CASE_ID: Final = Field(description="The provider's id of the card refund, inquiry or dispute.")
_DESTINATION_ID: Final = Field(description="The id of one of the seller's bank accounts.")
_SCHEDULE_ID: Final = Field(description="The id of one of the seller's payout schedules.")
_REQUEST_ID: Final = Field(description="An id that the query chooses and its answer repeats.")
_SHOP_ID: Final = Field(description="The shop's id, as operators registered it.")
_CURRENCY: Final = Field(description="An ISO 4217 code. Amounts are integers in this currency's minor unit.")

StrictOrderId = Annotated[ExternalId, _ORDER_ID]
StrictBuyerId = Annotated[ExternalId, _BUYER_ID]
StrictSellerId = Annotated[ExternalId, _SELLER_ID]
StrictWithdrawalId = Annotated[ExternalId, _WITHDRAWAL_ID]
StrictDisputeId = Annotated[ExternalId, _DISPUTE_ID]
StrictRefundId = Annotated[ExternalId, _REFUND_ID]
StrictCreditId = Annotated[ExternalId, _CREDIT_ID]
StrictLossId = Annotated[ExternalId, _LOSS_ID]
StrictCaseId = Annotated[ExternalId, _CASE_ID]
StrictDestinationId = Annotated[ExternalId, _DESTINATION_ID]
StrictScheduleId = Annotated[ExternalId, _SCHEDULE_ID]
StrictRequestId = Annotated[ExternalId, _REQUEST_ID]
StrictShopId = Annotated[OwnerId, _SHOP_ID]
StrictCurrency = Annotated[CurrencyCode, _CURRENCY]
SealingEventId = Annotated[ExternalId, Field(description="The `id` of the event that carries this content.")]

OrderId = Annotated[str, _ORDER_ID]
BuyerId = Annotated[str, _BUYER_ID]
SellerId = Annotated[str, _SELLER_ID]
WithdrawalId = Annotated[str, _WITHDRAWAL_ID]
DisputeId = Annotated[str, _DISPUTE_ID]
RefundId = Annotated[str, _REFUND_ID]
CreditId = Annotated[str, _CREDIT_ID]
LossId = Annotated[str, _LOSS_ID]
CaseId = Annotated[str, _CASE_ID]
DestinationId = Annotated[str, _DESTINATION_ID]
ScheduleId = Annotated[str, _SCHEDULE_ID]
RequestId = Annotated[str, _REQUEST_ID]
ShopId = Annotated[str, _SHOP_ID]
Currency = Annotated[str, _CURRENCY]
HoldId = Annotated[
    str, Field(description="Holdfast's id of the hold, which is one seller's share of an order.")
]
EndToEndId = Annotated[str, Field(description="The id under which the bank gets the transfer.")]
AnsweredEventId = Annotated[str, Field(description="The `id` of the event that this one answers.")]
AskedAgainBy = Annotated[
    str, Field(description="In a copy of an answer, the `id` of the later event that repeated the request.")
]
ReplyOnly = Annotated[
    bool, Field(description="True if the event answers a request but reports no change. Books skip it.")
]
SequenceNumber = Annotated[
    int,
    Field(
        description="Orders the events of one object, such as a withdrawal: a later one has a greater number."
    ),
]
RejectionReason = Annotated[
    str, Field(description="Why the request was rejected, waits or has failed. Releases may add codes.")
]
RejectionDetail = Annotated[str, Field(description="The reason in words, which may change.")]
ReleaseAt = Annotated[Moment, Field(description="When the protection period ends, as far as is known.")]
Funded = Annotated[
    bool, Field(description="Whether a bank credit or a provider's settlement has paid for the order.")
]
Owed = Annotated[
    int, Field(description="The seller's total debt in this currency, after any change that is reported.")
]
ProviderRefund = Annotated[
    bool,
    Field(
        description="True if the deduction is a card refund that the shop has not declared."
        " Sellers' totals count it under `refunds`."
    ),
]
