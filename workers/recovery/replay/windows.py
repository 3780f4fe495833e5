"""
Pure rules that split replayed messages into stages, and each stage into windows.

A window costs one round trip through the workers, which process its messages concurrently and in any order.
A stage is a run of consecutive messages that may be regrouped into few windows without changing an outcome.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import TypeGuard

from infra.messaging.inbox import inbox_source
from infra.rabbitmq.kept_inbound import KeptMessage
from infra.rabbitmq.topology import PAYOUT_SELLER, PAYOUT_WITHDRAWAL
from ledger.ids import SellerId, ShopId
from schemas.disputes import RefundRequested
from schemas.envelope import TIMESTAMP_HEADER, Envelope, MalformedMessage, parse_message
from schemas.fields import EXTERNAL_ID_PATTERN, unanchored
from schemas.handling import ReplayKind
from schemas.inbound import INBOUND, validate_data
from schemas.losses import LossAssigned
from schemas.notices import NoticeReported
from schemas.withdrawal_requested import WithdrawalRequested
from workers.business_keys import SellerKey
from workers.recovery.replay.decisions import business_keys

_EXTERNAL_ID = re.compile(unanchored(EXTERNAL_ID_PATTERN) + r"\Z")
# The end of the year 9999, the latest representable time.
_MOST_SECONDS = 253_402_300_799


# The field that lists the sellers whose balances an event can lower.
_SELLERS_IN = {RefundRequested.TYPE: "refunds", LossAssigned.TYPE: "shares", NoticeReported.TYPE: "shares"}
# The events that a seller's password guards, and those that such requests depend on.
_OF_SELLERS = frozenset(
    type_ for type_, model in INBOUND.items() if model.HANDLING.queue in {PAYOUT_SELLER, PAYOUT_WITHDRAWAL}
)
_KINDS = {type_: model.HANDLING.replay for type_, model in INBOUND.items()}
# For each kind, the kinds that may follow it in the same stage.
_MAY_FOLLOW: dict[ReplayKind, set[ReplayKind]] = {
    ReplayKind.INFLOW: {ReplayKind.INFLOW, ReplayKind.FACT, ReplayKind.WITHDRAWAL},
    ReplayKind.FACT: {ReplayKind.INFLOW, ReplayKind.FACT, ReplayKind.WITHDRAWAL},
    ReplayKind.WITHDRAWAL: {ReplayKind.INFLOW, ReplayKind.WITHDRAWAL},
    ReplayKind.DEBIT_OR_SETTLEMENT: {ReplayKind.DEBIT_OR_SETTLEMENT},
    ReplayKind.DISPUTE_OR_REFUND: set(),
}


@dataclass(frozen=True, slots=True)
class RequestedWithdrawal:
    """A withdrawal request from a message that is not yet validated; amounts are minor units."""

    shop_id: ShopId
    seller_id: SellerId
    currency: str
    amount_minor: int
    signed_at: datetime | None = None


@dataclass(frozen=True, slots=True)
class RetainedMessage:
    """
    A message from the inbound stream, with the fields that determine its order; empty if unreadable.

    `requesters` has shop and seller of each withdrawal or other event that the payout worker books.
    `card_payments` has provider and reference of each notice, which names no order.
    """

    message: KeptMessage
    kind: ReplayKind
    events: tuple[tuple[str, str], ...]
    subjects: frozenset[tuple[str, ...]]
    withdrawals: tuple[RequestedWithdrawal, ...]
    signed_at: datetime | None
    requesters: frozenset[SellerKey] = frozenset()
    card_payments: frozenset[tuple[str, str]] = frozenset()


def parse_retained(message: KeptMessage) -> RetainedMessage:
    """Extract a message's kind and subjects, without trusting its content."""
    delivery = message.delivery
    try:
        envelopes = parse_message(delivery.body, delivery.content_type)
    except MalformedMessage:
        return RetainedMessage(
            message=message,
            kind=ReplayKind.INFLOW,
            events=(),
            subjects=frozenset(),
            withdrawals=(),
            signed_at=None,
        )
    signed_at = _signed_at(delivery.headers.get(TIMESTAMP_HEADER))
    return RetainedMessage(
        message=message,
        # An unknown type will be quarantined, and a query changes nothing.
        kind=_KINDS.get(envelopes[0].type) or ReplayKind.FACT,
        events=tuple((inbox_source(envelope.source, envelope.type), envelope.id) for envelope in envelopes),
        subjects=frozenset(subject for envelope in envelopes for subject in _subjects(envelope)),
        withdrawals=tuple(
            withdrawal for envelope in envelopes for withdrawal in _withdrawals(envelope, signed_at)
        ),
        signed_at=signed_at,
        requesters=frozenset(requester for envelope in envelopes for requester in _requesters(envelope)),
        card_payments=frozenset(payment for envelope in envelopes for payment in _card_payments(envelope)),
    )


def split_into_stages(messages: Iterable[RetainedMessage]) -> Iterator[list[RetainedMessage]]:
    """
    Split messages into consecutive runs whose withdrawals may be processed after their other messages.

    A dispute or refund is a stage of its own, because it must find the holds as they were at its time.
    """
    stage: list[RetainedMessage] = []
    allowed = set(ReplayKind)
    for message in messages:
        if message.kind not in allowed:
            yield stage
            stage = []
            allowed = set(ReplayKind)
        stage.append(message)
        allowed &= _MAY_FOLLOW[message.kind]
    if stage:
        yield stage


def first_window(stage: Sequence[RetainedMessage]) -> list[RetainedMessage]:
    """
    Return the messages of a stage that may be processed next.

    Withdrawals come last, and messages about one subject keep their order.
    """
    window: list[RetainedMessage] = []
    earlier: set[tuple[str, ...]] = set()
    for message in [retained for retained in stage if retained.kind is not ReplayKind.WITHDRAWAL] or stage:
        if earlier.isdisjoint(message.subjects):
            window.append(message)
        earlier |= message.subjects
    return window


def latest(
    messages: Iterable[RetainedMessage], is_authentic: Callable[[RetainedMessage], bool]
) -> datetime | None:
    """Return the latest signing time of the authentic messages, which approximates the last one's arrival."""
    signed = [(message.signed_at, message) for message in messages if message.signed_at is not None]
    signed.sort(key=lambda pair: pair[0], reverse=True)
    return next((signed_at for signed_at, message in signed if is_authentic(message)), None)


def _subjects(envelope: Envelope) -> Iterable[tuple[str, ...]]:
    yield ("event", inbox_source(envelope.source, envelope.type), envelope.id)
    for key in business_keys(envelope.source, envelope.type, envelope.data):
        yield ("key", key.source, key.type, *key.fields, *key.values)
    if isinstance(envelope.data, dict):
        for name in ("order_id", "dispute_id", "refund_id", "seller_id", "withdrawal_id", "statement_line"):
            value = envelope.data.get(name)
            if _is_id(value):
                yield (name, envelope.source, value)
        parts = envelope.data.get(_SELLERS_IN[envelope.type]) if envelope.type in _SELLERS_IN else None
        if isinstance(parts, list):
            for part in parts:
                if isinstance(part, dict) and _is_id(seller_id := part.get("seller_id")):
                    yield ("seller_id", envelope.source, seller_id)


def _requesters(envelope: Envelope) -> Iterable[SellerKey]:
    data = envelope.data
    if envelope.type in _OF_SELLERS and isinstance(data, dict) and _is_id(seller := data.get("seller_id")):
        yield ShopId(envelope.sender[1]), SellerId(seller)


def _card_payments(envelope: Envelope) -> Iterable[tuple[str, str]]:
    if envelope.type == NoticeReported.TYPE:
        notice = validate_data(envelope.type, envelope.data)
        if isinstance(notice, NoticeReported):
            yield notice.provider, notice.provider_reference


def _withdrawals(envelope: Envelope, signed_at: datetime | None) -> Iterable[RequestedWithdrawal]:
    data = envelope.data
    if envelope.type != WithdrawalRequested.TYPE or not isinstance(data, dict):
        return
    seller = data.get("seller_id")
    currency = data.get("currency")
    amount = data.get("amount")
    # A boolean is an int in Python, and no amount.
    if _is_id(seller) and _is_id(currency) and isinstance(amount, int) and not isinstance(amount, bool):
        yield RequestedWithdrawal(
            shop_id=ShopId(envelope.sender[1]),
            seller_id=SellerId(seller),
            currency=currency,
            amount_minor=amount,
            signed_at=signed_at,
        )


def _is_id(value: object) -> TypeGuard[str]:
    """Return whether a value is a valid id; untrusted text may hold characters that the database rejects."""
    return isinstance(value, str) and _EXTERNAL_ID.match(value) is not None


def _signed_at(header: object) -> datetime | None:
    if not isinstance(header, str) or not header.isascii() or not header.isdigit():
        return None
    seconds = int(header[:20])
    return datetime.fromtimestamp(seconds, UTC) if seconds <= _MOST_SECONDS else None
