"""
Turns a card provider's webhook into the data of `notice.reported`. The caller has verified its signature.

The data depends only on the webhook, and Holdfast recognizes a notice by its content. So publish it with the
default event id: a repeat changes nothing, and two webhooks of one case cannot conflict.
"""

import hashlib
import re
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any, Protocol

from holdfast_client.outages import log

# How many more decimals the provider gives a currency than ISO 4217 does.
STRIPE_EXTRA_DIGITS = {"ISK": 2, "UGX": 2, "MGA": -2}
_ADYEN_EXTRA_DIGITS = {"CLP": 2, "ISK": 2, "CVE": -2, "IDR": -2}

STRIPE_FAILED_REFUNDS = frozenset({"failed", "canceled"})
# Thin events name a refund or dispute, but have neither its amount nor its status.
_STRIPE_THIN_EVENTS = ("v1.refund.", "v1.charge.refund", "v1.charge.dispute")
# Any other status of a dispute is open.
_STRIPE_OUTCOMES = {
    "lost": "lost",
    "won": "won",
    "prevented": "ended",
    "warning_closed": "ended",
    # Only in older API versions. The refund has webhooks of its own.
    "charge_refunded": "ended",
}
_ADYEN_FINAL_STATUSES = {"Lost": "lost", "Accepted": "lost", "Won": "won"}
# What each event means if its `disputeStatus` is not final, or is missing, as it is in Brazil.
_ADYEN_DISPUTE_EVENTS = {
    "NOTIFICATION_OF_CHARGEBACK": "open",
    "CHARGEBACK": "open",
    "CHARGEBACK_REVERSED": "open",
    "PREARBITRATION_ISSUER_WITHDRAWN": "open",
    "DISPUTE_DEFENSE_PERIOD_ENDED": "ended",
    "SECOND_CHARGEBACK": "lost",
    "PREARBITRATION_LOST": "lost",
    "SCHEME_ARBITRATION_LOST": "lost",
    "PREARBITRATION_WON": "won",
    "SCHEME_ARBITRATION_WON": "won",
    "ISSUER_RESPONSE_TIMEFRAME_EXPIRED": "won",
}
_ADYEN_REFUND_EVENTS = {
    "REFUND": "refunded",
    "CANCEL_OR_REFUND": "refunded",
    "REFUND_FAILED": "failed",
    "REFUNDED_REVERSED": "failed",
}


class _StripeEvent(Protocol):
    """A mapping, or an object of Stripe's library, which has no `get`."""

    def __getitem__(self, key: str, /) -> Any: ...  # noqa: ANN401


def stripe_notice(event: _StripeEvent, *, provider: str) -> dict[str, Any] | None:
    """
    Return the notice for a Stripe event, or None if it concerns no refund or dispute of a PaymentIntent.

    Args:
        event: what `stripe.Webhook.construct_event` returns, or the webhook's parsed JSON body.
        provider: the provider's name in Holdfast, as in the order.

    Raises:
        ValueError: it is a thin event of a refund or dispute.
    """
    # The library's object for a thin event has only attributes.
    event_type = event.type if hasattr(event, "type") else event["type"]
    if event_type.startswith(_STRIPE_THIN_EVENTS):
        raise ValueError(
            f"Stripe's {event_type} gives no notice: it is a thin event, which has no amount or status."
            " Choose snapshot events for this endpoint at Stripe, with all of refund.* and charge.dispute.*"
        )
    is_refund = event_type.startswith(("refund.", "charge.refund."))
    if not (is_refund or event_type.startswith("charge.dispute.")):
        return None
    # The object's status decides, so it does not matter which event carries it. For `prevented` that is
    # unconfirmed, which is why shops subscribe to all of these events.
    case = event["data"]["object"]
    if "payment_intent" not in case or not case["payment_intent"]:
        return None
    if is_refund:
        kind = "refund"
        outcome = "failed" if case["status"] in STRIPE_FAILED_REFUNDS else "refunded"
    else:
        kind = "inquiry" if case["status"].startswith("warning_") else "dispute"
        outcome = _STRIPE_OUTCOMES.get(case["status"], "open")
    return {
        "provider": provider,
        "provider_reference": case["payment_intent"],
        "case_id": _fit_id(case["id"]),
        "kind": kind,
        "outcome": outcome,
        **_to_iso_money(case["amount"], case["currency"], STRIPE_EXTRA_DIGITS),
        "occurred_at": datetime.fromtimestamp(event["created"], UTC).isoformat(),
    }


def adyen_notice(item: Mapping[str, Any], *, provider: str) -> dict[str, Any] | None:
    """
    Return the notice for an item of an Adyen webhook, or None if it reports no refund or dispute.

    An item without `originalReference` names no payment. It also gives None, and is logged as an error.

    Args:
        item: one `NotificationRequestItem` of a standard webhook's parsed JSON body.
        provider: the provider's name in Holdfast, as in the order.
    """
    code = item["eventCode"]
    additional_data = item.get("additionalData") or {}
    is_cancellation = code == "CANCEL_OR_REFUND" and additional_data.get("modification.action") == "cancel"
    if item["success"] not in {"true", True} or is_cancellation:
        return None
    if code in _ADYEN_REFUND_EVENTS:
        kind = "refund"
        outcome = _ADYEN_REFUND_EVENTS[code]
    elif code in _ADYEN_DISPUTE_EVENTS:
        kind = "dispute"
        outcome = _ADYEN_FINAL_STATUSES.get(
            additional_data.get("disputeStatus", ""), _ADYEN_DISPUTE_EVENTS[code]
        )
    else:
        return None
    if not item.get("originalReference"):
        # Raising would make Adyen repeat this webhook, and hold back later ones.
        log.error(
            "Adyen's %s %r has no originalReference, so it gives no notice. Enable that field at Adyen",
            code,
            item["pspReference"],
        )
        return None
    return {
        "provider": provider,
        "provider_reference": item["originalReference"],
        "case_id": _fit_id(item["pspReference"]),
        "kind": kind,
        "outcome": outcome,
        **_to_iso_money(item["amount"]["value"], item["amount"]["currency"], _ADYEN_EXTRA_DIGITS),
        "occurred_at": item["eventDate"],
    }


def _fit_id(id_: str) -> str:
    """Return the provider's id, or its SHA-256 in hex if Holdfast would not accept it."""
    return id_ if re.fullmatch(r"[ -~]{1,64}", id_) else hashlib.sha256(id_.encode()).hexdigest()


def _to_iso_money(amount: int, currency: str, extra_digits: Mapping[str, int]) -> dict[str, Any]:
    """Return `amount` and `currency` by ISO 4217. A fraction of its minor unit is dropped, down to 1."""
    currency = currency.upper()
    extra = extra_digits.get(currency, 0)
    amount_minor = max(1, amount // 10**extra) if extra > 0 else amount * 10**-extra
    return {"amount": amount_minor, "currency": currency}
