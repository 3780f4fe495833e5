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

    def post(self, http, payment, day=1, secret=SECRET):
        body, now = json.dumps(self.body(payment, day)), int(time.time())
        mac = hmac.digest(secret.encode(), f"{now}.{body}".encode(), "sha256").hex()
        return http.post("/webhooks/stripe", content=body, headers={"Stripe-Signature": f"t={now},v1={mac}"})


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
