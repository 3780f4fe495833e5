"""A shop's client for the Holdfast escrow engine. Start with `Client`."""

from holdfast_client.client import Client
from holdfast_client.errors import (
    BadKey,
    BadSignature,
    HoldfastError,
    NoAnswer,
    Refused,
    Rejected,
    Unavailable,
)
from holdfast_client.events import Event, SellerLink
from holdfast_client.keys import SigningKey, generate_key
from holdfast_client.references import creditor_reference
from holdfast_client.store import EventStore, SqliteStore

__all__ = [
    "BadKey",
    "BadSignature",
    "Client",
    "Event",
    "EventStore",
    "HoldfastError",
    "NoAnswer",
    "Refused",
    "Rejected",
    "SellerLink",
    "SigningKey",
    "SqliteStore",
    "Unavailable",
    "creditor_reference",
    "generate_key",
]
