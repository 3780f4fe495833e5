"""Webhooks of Stripe and Adyen, with only the fields that the client and the example read."""

import base64
import hmac
import json
import time
from dataclasses import dataclass
from datetime import UTC, datetime

DAY_SECONDS = 86_400
SECRET = "c0ffee"


@dataclass(frozen=True)
class Stripe:
    type: str
    status: str
    amount: int = 6_000
    case: str = "1"
    id: str | None = None

    def body(self, payment, day):
        subject = {"id": self.id or f"{payment}-{self.case}", "payment_intent": payment}
        subject |= {"status": self.status, "amount": self.amount, "currency": "eur"}
        if self.type.startswith("payment_intent."):
            subject["id"] = subject.pop("payment_intent")
        return {
            "object": "event",
            "type": self.type,
            "created": day * DAY_SECONDS,
            "data": {"object": subject},
        }

    def signed(self, payment, day=1, secret=SECRET, age_seconds=0):
        """Return the request's body and its `Stripe-Signature`."""
        body = json.dumps(self.body(payment, day))
        signed_at = int(time.time()) - age_seconds
        mac = hmac.digest(secret.encode(), f"{signed_at}.{body}".encode(), "sha256").hex()
        return body, f"t={signed_at},v1={mac}"

    def post(self, http, payment, day=1, secret=SECRET, age_seconds=0):
        body, signature = self.signed(payment, day, secret, age_seconds)
        return http.post("/webhooks/stripe", content=body, headers={"Stripe-Signature": signature})


@dataclass(frozen=True)
class ThinStripe(Stripe):
    status: None = None

    def body(self, payment, day):
        return {
            "id": "evt_1",
            "object": "v2.core.event",
            "type": self.type,
            "created": datetime.fromtimestamp(day * DAY_SECONDS, UTC).isoformat(),
            "related_object": {"id": f"{payment}-{self.case}", "type": "dispute", "url": "/v1/disputes/1"},
        }


@dataclass(frozen=True)
class Adyen:
    code: str
    status: str | None = None
    amount: int = 6_000
    action: str | None = None
    success: str = "true"

    def body(self, payment, day):
        more = {"disputeStatus": self.status, "modification.action": self.action}
        return {
            "additionalData": {name: value for name, value in more.items() if value},
            "amount": {"currency": "EUR", "value": self.amount},
            "eventCode": self.code,
            "eventDate": datetime.fromtimestamp(day * DAY_SECONDS, UTC).isoformat(),
            "merchantAccountCode": "Acme",
            "merchantReference": "order",
            "originalReference": payment,
            "pspReference": f"{payment}-1",
            "success": self.success,
        }

    def post(self, http, payment, day=1, secret=SECRET):
        item = self.body(payment, day)
        signed = f"{payment}-1:{payment}:Acme:order:{self.amount}:EUR:{self.code}:{self.success}"
        mac = hmac.digest(bytes.fromhex(secret), signed.encode(), "sha256")
        item["additionalData"]["hmacSignature"] = base64.b64encode(mac).decode()
        return http.post("/webhooks/adyen", json={"notificationItems": [{"NotificationRequestItem": item}]})
