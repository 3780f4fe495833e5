"""Verifies Stripe's and Adyen's webhooks, and recognizes a payment that is cancelled or not captured."""

import base64
import hmac
from typing import Any

import stripe


def is_from_stripe(body: bytes, signature: str | None, secret: str) -> bool:
    """Check only the signature: `construct_event` also raises for a thin event that Stripe has signed."""
    try:
        stripe.WebhookSignature.verify_header(
            body.decode(), signature, secret, stripe.Webhook.DEFAULT_TOLERANCE
        )
    except stripe.SignatureVerificationError, UnicodeDecodeError:
        return False
    return True


def is_from_adyen(item: dict[str, Any], hex_key: str) -> bool:
    fields = item | item["amount"]
    names = ("pspReference", "originalReference", "merchantAccountCode", "merchantReference")
    signed = ":".join(
        str(fields.get(name, "")) for name in (*names, "value", "currency", "eventCode", "success")
    )
    expected = base64.b64encode(hmac.digest(bytes.fromhex(hex_key), signed.encode(), "sha256"))
    return hmac.compare_digest(expected, item.get("additionalData", {}).get("hmacSignature", "").encode())


def cancelled_at_stripe(event: dict[str, Any]) -> str | None:
    return event["data"]["object"]["id"] if event["type"] == "payment_intent.canceled" else None


def cancelled_at_adyen(item: dict[str, Any]) -> str | None:
    """`EXPIRE` is no cancellation: it can concern only the rest of a partial capture."""
    code = item["eventCode"]
    action = item.get("additionalData", {}).get("modification.action")
    cancels = code in {"CANCELLATION", "TECHNICAL_CANCEL"} or (code, action) == ("CANCEL_OR_REFUND", "cancel")
    return item.get("originalReference") if cancels and item["success"] == "true" else None


def not_captured_at_adyen(item: dict[str, Any]) -> str | None:
    has_failed = item["eventCode"] == "CAPTURE_FAILED" or (
        item["eventCode"] == "CAPTURE" and item["success"] != "true"
    )
    return item.get("originalReference") if has_failed else None
