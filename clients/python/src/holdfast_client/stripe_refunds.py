"""
Makes an order's `hold.refunded` events at Stripe, so that the buyer gets their sum once.

Each call first reads what the buyer already has. For an order of 100.00 with one event of 40.00:

    100.00 is captured: it refunds 40.00, and marks that refund with the event's id
    a refund has that mark: nothing, even after the 24 hours for which Stripe keeps an idempotency key
    70.00 is captured: it refunds 10.00
    a refund or chargeback has no known cause: nothing, until a person says whether it is the same money
"""

import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from fractions import Fraction
from typing import TYPE_CHECKING, Any, Final

from holdfast_client.errors import RefundBlocked
from holdfast_client.notices import STRIPE_EXTRA_DIGITS, STRIPE_FAILED_REFUNDS

if TYPE_CHECKING:
    from stripe import StripeClient

# The key in a refund's metadata whose value is the id of its `hold.refunded`.
_MARK: Final = "holdfast_event_id"
# A closed card fails every refund.
_MAX_ATTEMPTS: Final = 3
_PAGE_SIZE: Final = 100
_REPAID_DISPUTES: Final = frozenset({"lost", "prevented"})

_Data = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class _Refund:
    """One of Stripe's refunds; its amount is in Stripe's units."""

    id: str
    amount: int
    event_id: str | None
    has_failed: bool


@dataclass(frozen=True, slots=True)
class _Payment:
    """A PaymentIntent whose capture is final. Amounts are in Stripe's units."""

    id: str
    # Stripe's units in one of Holdfast's minor units.
    scale: Fraction
    uncaptured: Fraction
    # By id, the newest first.
    refunds: dict[str, _Refund]
    # The status of each dispute, by id. Inquiries take no money, and are left out.
    disputes: dict[str, str]


def refund_at_stripe(
    stripe: StripeClient, order: _Data, refunds: Mapping[str, _Data], *, separate: Collection[str] = ()
) -> dict[str, str]:
    """
    Refund what a card order's buyer still lacks. It is safe to repeat at any time, and to run twice at once.

    Call it after each `hold.refunded` of the order, and after a webhook says that a refund has failed.

    Args:
        stripe: your client, which can read PaymentIntents and disputes, and write refunds.
        order: the data of the order's `order.paid`.
        refunds: the data of every `hold.refunded` of the order so far, by event id. Add `made_as` to one
            that must not be made: Stripe's id of the refund or dispute that has repaid it, or other text.
        separate: the ids of Stripe's refunds and disputes that repay none of these events. Before API
            version 2025-03-31, a partial capture created a refund of the rest, which belongs here.

    Returns:
        The `made_as` of each event. That is the PaymentIntent's id if the money was never captured.

    Raises:
        RefundBlocked: a refund must wait or needs a decision; the message says which.
        stripe.StripeError: call it again later.
    """
    payment = _read_payment(stripe, order)
    made: dict[str, str] = {}
    for event_id, data in refunds.items():
        if made_as := _find_repayment(payment, event_id, data):
            made[event_id] = made_as
    due = _find_due(payment, refunds, made)
    if due:
        _refuse_unexplained(payment, refunds, explained_ids={*made.values(), *separate})
    for event_id, amount in due.items():
        made[event_id] = _create_refund(stripe, payment, event_id, refunds[event_id], amount)
    return dict.fromkeys(refunds, payment.id) | made


def _read_payment(stripe: StripeClient, order: _Data) -> _Payment:
    payment_id = order["provider_reference"]
    currency = order["currency"].upper()
    intent = stripe.v1.payment_intents.retrieve(payment_id)
    if intent.currency.upper() != currency:
        raise RefundBlocked(
            f"payment {payment_id} is in {intent.currency.upper()}, and its order in {currency}: check the"
            " order's provider_reference, and refund it in Stripe's dashboard"
        )
    if intent.status not in {"succeeded", "canceled"}:
        raise RefundBlocked(
            f"payment {payment_id} has the status {intent.status}: try again once it is captured or cancelled"
        )
    refunds = {}
    listed = stripe.v1.refunds.list({"payment_intent": payment_id, "limit": _PAGE_SIZE})
    for refund in listed.auto_paging_iter():
        metadata = refund.to_dict().get("metadata") or {}
        has_failed = refund.status in STRIPE_FAILED_REFUNDS
        refunds[refund.id] = _Refund(refund.id, refund.amount, metadata.get(_MARK), has_failed)
    disputes = stripe.v1.disputes.list({"payment_intent": payment_id, "limit": _PAGE_SIZE})
    scale = Fraction(10) ** STRIPE_EXTRA_DIGITS.get(currency, 0)
    return _Payment(
        id=payment_id,
        scale=scale,
        uncaptured=max(Fraction(0), int(order["amount"]) * scale - intent.amount_received),
        refunds=refunds,
        disputes={
            dispute.id: dispute.status
            for dispute in disputes.auto_paging_iter()
            if not dispute.status.startswith("warning_")
        },
    )


def _list_named_ids(data: _Data) -> list[str]:
    """Return the words of an event's own id. A `dispute_id` of `dp_1-2` records Stripe's dispute `dp_1`."""
    return re.findall(r"\w+", data.get("refund_id") or data.get("dispute_id") or "")


def _list_attempts(payment: _Payment, event_id: str, data: _Data) -> list[_Refund]:
    """Return Stripe's refunds for an event, the newest first."""
    known_ids = {data.get("made_as"), *_list_named_ids(data)}
    return [
        refund for refund in payment.refunds.values() if refund.event_id == event_id or refund.id in known_ids
    ]


def _find_repayment(payment: _Payment, event_id: str, data: _Data) -> str | None:
    """Return how the buyer has got an event's money, unless that is only by a short capture."""
    recorded: str | None = data.get("made_as")
    if recorded and recorded != payment.id and recorded not in payment.refunds:
        return recorded
    for refund in _list_attempts(payment, event_id, data):
        if not refund.has_failed:
            return refund.id
    return next((id_ for id_ in _list_named_ids(data) if payment.disputes.get(id_) in _REPAID_DISPUTES), None)


def _find_due(
    payment: _Payment, refunds: Mapping[str, _Data], made: Mapping[str, str]
) -> dict[str, Fraction]:
    """
    Return what to refund for each event, in Stripe's units. What was never captured counts once.

    It goes first to the events that were refunded in part, and then by id. So a call that knows one more
    event refunds no less for any other, and two calls at once cannot exceed the sum. The next call adds
    what they may have left.
    """
    uncaptured = payment.uncaptured
    lacking: dict[str, Fraction] = {}
    for event_id, data in refunds.items():
        standing = [refund for refund in _list_attempts(payment, event_id, data) if not refund.has_failed]
        rest = max(Fraction(0), data["amount"] * payment.scale - sum(refund.amount for refund in standing))
        if event_id not in made:
            lacking[event_id] = rest
        elif repayment := payment.refunds.get(made[event_id]):
            if repayment.event_id == event_id:
                lacking[event_id] = rest
            else:
                # A person has recorded it as made, so it gets nothing more.
                uncaptured -= min(rest, uncaptured)
    due = {}
    for event_id in sorted(lacking, key=lambda id_: (id_ not in made, id_)):
        covered = min(lacking[event_id], uncaptured)
        uncaptured -= covered
        if lacking[event_id] > covered:
            due[event_id] = lacking[event_id] - covered
    return due


def _refuse_unexplained(payment: _Payment, refunds: Mapping[str, _Data], explained_ids: set[str]) -> None:
    """Raise if the buyer may have the money already, or may yet get it by a dispute."""
    unexplained_ids = [
        refund.id
        for refund in payment.refunds.values()
        if not refund.has_failed and refund.event_id not in refunds
    ]
    named_ids = {id_ for data in refunds.values() for id_ in _list_named_ids(data)}
    for dispute_id, status in payment.disputes.items():
        if status.endswith(("needs_response", "under_review")):
            raise RefundBlocked(
                f"payment {payment.id} has the open dispute {dispute_id}, so Stripe refuses a refund: try"
                " again after its outcome"
            )
        # A resolution that has recorded a chargeback is no refund to make when an appeal is won.
        if status != "won" or dispute_id in named_ids:
            unexplained_ids.append(dispute_id)
    if case_ids := sorted(set(unexplained_ids) - explained_ids):
        raise RefundBlocked(
            f"payment {payment.id} has {', '.join(case_ids)} at Stripe, which may have repaid this refund"
            " already. If so, record that id as the event's made_as; otherwise list it as separate"
        )


def _create_refund(
    stripe: StripeClient, payment: _Payment, event_id: str, data: _Data, amount: Fraction
) -> str:
    attempts = _list_attempts(payment, event_id, data)
    failed = [attempt for attempt in attempts if attempt.has_failed]
    by_hand = "repay the buyer another way, and record that as the event's made_as"
    if len(failed) >= _MAX_ATTEMPTS:
        raise RefundBlocked(f"{len(failed)} refunds of payment {payment.id} have failed: {by_hand}")
    if not amount.is_integer():
        raise RefundBlocked(f"Stripe refunds payment {payment.id} only in whole units: {by_hand}")
    refund = stripe.v1.refunds.create(
        {"payment_intent": payment.id, "amount": int(amount), "metadata": {_MARK: event_id}},
        # The key stops a concurrent call. Under an earlier attempt's key, Stripe would return that refund.
        {"idempotency_key": f"{event_id}-after-{attempts[0].id}" if attempts else event_id},
    )
    if refund.status in STRIPE_FAILED_REFUNDS:
        raise RefundBlocked(f"refund {refund.id} of payment {payment.id} has failed: try again")
    return refund.id
