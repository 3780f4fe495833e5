"""
Pure rules that decide which work must wait for earlier, unprocessed events.

A subject is a key such as `order/SHOP/ORDER`. An unprocessed (pending) event blocks work on its subjects.
"""

from collections.abc import Collection
from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import Enum, auto
from typing import Final

from schemas.inbound import INBOUND

# The queues that have watermarks: those of all events that change something.
AWAITED_QUEUES: Final = tuple(
    dict.fromkeys(model.HANDLING.queue for model in INBOUND.values() if model.HANDLING.replay is not None)
)
# The queues of the events that the seller page's key may sign.
AGENT_QUEUES: Final = tuple(sorted({model.HANDLING.queue for model in INBOUND.values() if model.AGENT}))

_SHORTEST_PAUSE = timedelta(seconds=1)
_LONGEST_PAUSE = timedelta(seconds=60)


def order_subject(shop_id: str, order_id: str) -> str:
    """Return the key that a pending dispute, refund, cancellation or bank debit blocks for an order."""
    return f"order/{shop_id}/{order_id}"


def payment_subject(shop_id: str, order_id: str) -> str:
    """Return the key that is blocked while an order's `order.paid` or a bank event about it is pending."""
    return f"payment/{shop_id}/{order_id}"


def postponement_subject(shop_id: str, order_id: str) -> str:
    """Return the key that is blocked while an order's `order.postponed` event is pending."""
    return f"postponement/{shop_id}/{order_id}"


def dispute_subject(shop_id: str, dispute_id: str) -> str:
    """Return the key that is blocked while a dispute's `dispute.opened` event is pending."""
    return f"dispute/{shop_id}/{dispute_id}"


def seller_subject(shop_id: str, seller_id: str) -> str:
    """Return the key that pending changes to a seller's password, destinations or balance block."""
    return f"seller/{shop_id}/{seller_id}"


def link_subject(shop_id: str, seller_id: str) -> str:
    """Return the key that is blocked while a request for a link to a seller's page is pending."""
    return f"link/{shop_id}/{seller_id}"


def balance_subject(shop_id: str, seller_id: str) -> str:
    """Return the key that a pending refund blocks for a seller: withdrawals wait, password changes do not."""
    return f"balance/{shop_id}/{seller_id}"


def reference_subject(kind: str, reference: str) -> str:
    """Return the key of a pending event by its normalised bank reference: `paid`, `credited` or `debited`."""
    return f"{kind}/{reference}"


def entry_subject(bank_id: str, currency: str, signed_minor: int) -> str:
    """Return the key of a pending bank entry by its amount, which may be the sum of a provider's report."""
    return f"entry/{bank_id}/{currency}/{signed_minor}"


def card_subject(provider: str, reference: str) -> str:
    """Return the key of a pending report's card payment, whose order may not be booked yet."""
    return f"card/{provider}/{reference}"


@dataclass(frozen=True, slots=True)
class Prerequisite:
    """What deferred work waits for: messages before `since` are processed, and none blocks `subject`."""

    since: datetime
    subject: str


class Readiness(Enum):
    READY = auto()
    AWAITS_QUEUES = auto()
    AWAITS_EVENT = auto()


def decide_readiness(
    prerequisite: Prerequisite, *, processed_until: datetime, pending: Collection[str]
) -> Readiness:
    if processed_until < prerequisite.since:
        return Readiness.AWAITS_QUEUES
    return Readiness.AWAITS_EVENT if prerequisite.subject in pending else Readiness.READY


def retry_pause(waited: timedelta) -> timedelta:
    """Return how long a deferred event waits for its next attempt: a quarter of its wait so far."""
    pause = min(_LONGEST_PAUSE, waited / 4)
    return max(_SHORTEST_PAUSE, pause)
