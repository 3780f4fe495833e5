"""A shop's client for Holdfast. A `Publisher` sends events, and a `Consumer` receives."""

from holdfast_client.consumer import Consumer
from holdfast_client.errors import (
    BadKey,
    BadSignature,
    HoldfastError,
    InvalidData,
    NoAnswer,
    RefundBlocked,
    Refused,
    Rejected,
    Unavailable,
)
from holdfast_client.event_types import AnyEvent
from holdfast_client.events import Event, SellerLink
from holdfast_client.keys import SigningKey, generate_key
from holdfast_client.notices import adyen_notice, stripe_notice
from holdfast_client.publisher import Publisher
from holdfast_client.references import creditor_reference
from holdfast_client.stripe_refunds import refund_at_stripe

__all__ = [
    "AnyEvent",
    "BadKey",
    "BadSignature",
    "Consumer",
    "Event",
    "HoldfastError",
    "InvalidData",
    "NoAnswer",
    "Publisher",
    "RefundBlocked",
    "Refused",
    "Rejected",
    "SellerLink",
    "SigningKey",
    "Unavailable",
    "adyen_notice",
    "creditor_reference",
    "generate_key",
    "refund_at_stripe",
    "stripe_notice",
]
