"""
How Holdfast handles one type of inbound event. Each model declares its own `Handling`.

Queue bindings, broker and database rights, ordering and replay are all derived from it.
"""

from dataclasses import dataclass
from enum import Enum, auto
from typing import Literal

InboundQueue = Literal[
    "payment.intake", "payment.bank", "escrow.dispute", "payout.withdrawal", "payout.seller", "query.question"
]


class Asset(Enum):
    """Something that lets money leave. Before it does, every event that can reduce it must take effect."""

    HOLD = auto()
    """Held money, which a release gives to its seller."""
    BALANCE = auto()
    """A seller's withdrawable balance, or a shop's platform balance."""
    REFUND = auto()
    """An accepted refund that has not been sent to the bank."""
    CREDENTIALS = auto()
    """A seller's password, passkey, destinations and verification."""


class Blocks(Enum):
    """The work that waits while an event is deferred, retrying or dead-lettered."""

    ORDER = auto()
    """The releases and refunds of the order `order_id`."""
    CARD_ORDER = auto()
    """The releases, refunds and sellers' withdrawals of the order with `provider_reference`."""
    POSTPONED_ORDER = auto()
    """The same as `ORDER`, but only if it is released without a delivery, and one may delay that."""
    POSTPONEMENT = auto()
    """The late deliveries of the order `order_id`."""
    PAYMENT = auto()
    """The events that need the order `order_id` to exist, and the debits of its `bank_reference`."""
    DISPUTE = auto()
    """The resolution of the dispute `dispute_id`."""
    SELLER = auto()
    """The requests of the seller `seller_id`."""
    LINK = auto()
    """The requests that the seller page sends for the seller `seller_id`."""
    REFUNDED_SELLERS = auto()
    """The withdrawals of the sellers in `refunds`."""
    ORDER_SELLERS = auto()
    """The withdrawals of all sellers of the order `order_id`."""
    CREDITED_ORDERS = auto()
    """The reversals of a bank credit, and the cancellations and late refunds of the orders it may pay."""
    DEBITED_ORDERS = auto()
    """All work on the orders that a bank debit may reverse, and their sellers' requests."""
    REPORTED_ORDERS = auto()
    """All work on the orders with negative `lines` in a provider's report, and their sellers' requests."""


class ReplayKind(Enum):
    """The past state on which an event's outcome depends when it is replayed after a data loss."""

    INFLOW = "inflow"
    """The outcome does not depend on releases, and the message cannot make a withdrawal fail."""
    FACT = "fact"
    """The outcome does not depend on releases, but the message may affect a withdrawal."""
    DEBIT_OR_SETTLEMENT = "debit_or_settlement"
    """The outcome depends on the orders and credits before it, and later credits' outcomes on it."""
    DISPUTE_OR_REFUND = "recourse"
    """The outcome depends on whether a hold had been released."""
    WITHDRAWAL = "withdrawal"
    """The outcome depends on the withdrawable balance at the time."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Handling:
    """
    No field has a default, so that none can be forgotten.

    Args:
        queue: the queue that receives the event.
        answers: the events that answer it, besides the model's `REJECTED`.
        reduces: what it can take money from, or invalidate.
        blocks: what waits for it while it is pending.
        keys: its business keys: each names the fields that two different events of one sender cannot share.
        replay: None for an event that changes nothing, and is therefore not kept for replay.
    """

    queue: InboundQueue
    answers: tuple[str, ...]
    reduces: tuple[Asset, ...]
    blocks: tuple[Blocks, ...]
    keys: tuple[tuple[str, ...], ...]
    replay: ReplayKind | None

    def __post_init__(self) -> None:
        if self.reduces and not self.blocks:
            raise ValueError("an event that reduces something must block it while it is pending")
        if self.reduces and self.replay in {None, ReplayKind.INFLOW}:
            raise ValueError("an event that reduces something must be replayed before later withdrawals")
