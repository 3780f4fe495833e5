"""Verifies Stripe's and Adyen's webhooks, and reduces each to a `Notice`."""

import base64
import hashlib
import hmac
import re
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Literal

import stripe

# "lost": the buyer has the money. "won": the shop keeps it, as when a refund fails.
# "ended": the dispute is over, and only the provider's report will show whether money was taken.
Outcome = Literal["open", "lost", "won", "ended"]

STRIPE_OUTCOMES: dict[str, Outcome] = {
    "lost": "lost",
    "won": "won",
    "warning_closed": "won",
    "prevented": "ended",
}
ADYEN_OUTCOMES: dict[str, Outcome] = {"Lost": "lost", "Accepted": "lost", "Won": "won"}
# What each event means if its `disputeStatus` is not final, or is missing, as it is in Brazil.
ADYEN_DISPUTE_EVENTS: dict[str, Outcome] = {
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
ADYEN_REFUND_EVENTS: dict[str, Outcome] = {
    "REFUND": "lost",
    "CANCEL_OR_REFUND": "lost",
    "REFUND_FAILED": "won",
    "REFUNDED_REVERSED": "won",
}


@dataclass(frozen=True)
class Notice:
    """What a webhook says about a payment. `amount` is in cents, and `at` is the provider's Unix time."""

    kind: Literal["inquiry", "dispute", "refund", "cancellation"]
    case_id: str
    provider_reference: str
    amount: int
    currency: str
    outcome: Outcome
    at: float


def _case_id(id_: str) -> str:
    """Return the provider's id, or a hash if it would not fit into Holdfast's ids with a suffix."""
    return id_ if re.fullmatch(r"[ -~]{1,40}", id_) else hashlib.sha256(id_.encode()).hexdigest()[:40]


def is_from_stripe(body: bytes, signature: str | None, secret: str) -> bool:
    try:
        stripe.Webhook.construct_event(body, signature, secret)
    except (stripe.SignatureVerificationError, ValueError):
        return False
    return True


def read_stripe(event: dict[str, Any]) -> Notice | None:
    """Go by the object's status, so that it does not matter which event carries it."""
    subject = event["data"]["object"]
    payment = subject.get("payment_intent")
    if event["type"] == "payment_intent.canceled":
        kind, outcome, payment = "cancellation", "lost", subject["id"]
    elif not payment:
        return None
    elif event["type"].startswith("charge.dispute."):
        kind = "inquiry" if subject["status"].startswith("warning_") else "dispute"
        outcome = STRIPE_OUTCOMES.get(subject["status"], "open")
    elif event["type"].startswith("refund."):
        kind, outcome = "refund", "won" if subject["status"] in {"failed", "canceled"} else "lost"
    else:
        return None
    money = subject["amount"], subject["currency"].upper()
    return Notice(kind, _case_id(subject["id"]), payment, *money, outcome, event["created"])


def is_from_adyen(item: dict[str, Any], hex_key: str) -> bool:
    fields = item | item["amount"]
    names = ("pspReference", "originalReference", "merchantAccountCode", "merchantReference")
    signed = ":".join(
        str(fields.get(name, "")) for name in (*names, "value", "currency", "eventCode", "success")
    )
    expected = base64.b64encode(hmac.digest(bytes.fromhex(hex_key), signed.encode(), "sha256"))
    return hmac.compare_digest(expected, item.get("additionalData", {}).get("hmacSignature", "").encode())


def read_adyen(item: dict[str, Any]) -> Notice | None:
    """Read one `NotificationRequestItem`."""
    code, more = item["eventCode"], item.get("additionalData", {})
    if item["success"] != "true":
        return None
    is_uncaptured = code == "CANCEL_OR_REFUND" and more.get("modification.action") == "cancel"
    if code in {"CANCELLATION", "TECHNICAL_CANCEL"} or is_uncaptured:
        kind, outcome = "cancellation", "lost"
    elif code in ADYEN_REFUND_EVENTS:
        kind, outcome = "refund", ADYEN_REFUND_EVENTS[code]
    elif code in ADYEN_DISPUTE_EVENTS:
        kind, outcome = "dispute", ADYEN_OUTCOMES.get(more.get("disputeStatus"), ADYEN_DISPUTE_EVENTS[code])
    else:
        return None
    money = item["amount"]["value"], item["amount"]["currency"]
    at = datetime.fromisoformat(item["eventDate"]).timestamp()
    return Notice(
        kind, _case_id(item["pspReference"]), item.get("originalReference", ""), *money, outcome, at
    )
