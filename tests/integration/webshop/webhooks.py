"""Webhooks of Stripe and Adyen, with only the fields that the example reads."""

import base64
import hmac
import json
import time
from dataclasses import dataclass
from datetime import UTC, datetime

from examples.webshop import providers

DAY_SECONDS = 86_400


@dataclass(frozen=True)
class Stripe:
    type: str
    status: str
    amount: int = 6_000
    case: str = "1"

    def body(self, payment, day):
        subject = {"id": f"{payment}-{self.case}", "payment_intent": payment, "status": self.status}
        subject |= {"amount": self.amount, "currency": "eur"}
        if self.type.startswith("payment_intent."):
            subject["id"] = subject.pop("payment_intent")
        return {
            "object": "event",
            "type": self.type,
            "created": day * DAY_SECONDS,
            "data": {"object": subject},
        }

    def notice(self, payment, day):
        return providers.read_stripe(self.body(payment, day))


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

    def notice(self, payment, day):
        return providers.read_adyen(self.body(payment, day))


def post_stripe(http, payment, secret):
    body, now = json.dumps(Stripe("charge.dispute.closed", "lost").body(payment, 1)), int(time.time())
    mac = hmac.digest(secret.encode(), f"{now}.{body}".encode(), "sha256").hex()
    return http.post("/webhooks/stripe", content=body, headers={"Stripe-Signature": f"t={now},v1={mac}"})


def post_adyen(http, payment, secret):
    item = Adyen("CHARGEBACK", "Lost").body(payment, 1)
    signed = f"{payment}-1:{payment}:Acme:order:6000:EUR:CHARGEBACK:true"
    mac = hmac.digest(bytes.fromhex(secret), signed.encode(), "sha256")
    item["additionalData"]["hmacSignature"] = base64.b64encode(mac).decode()
    return http.post("/webhooks/adyen", json={"notificationItems": [{"NotificationRequestItem": item}]})
