"""Builders for already authenticated events from shops, sellers' platforms and banks."""

import itertools
import json
import secrets
import time
from typing import Any
from uuid import UUID

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from msgspec import structs
from sqlalchemy import Connection, text

from infra.crypto.sealed import seal
from infra.crypto.signatures import sign_v1a
from infra.messaging.ingress import InboundEvent
from infra.messaging.signed_messages import SignedMessage
from ledger.ids import new_id
from schemas.envelope import SIGNATURE_HEADER, Envelope
from schemas.inbound import InvalidData, hash_of_raw, validate_data

PAID_AT = "2026-11-23T08:00:00Z"
PASSWORD = "correct horse battery"
WRONG_PASSWORD = "incorrect horse"
# A valid IBAN that belongs to nobody.
DESTINATION = {"type": "iban", "iban": "DE89370400440532013000", "holder_name": "Ada Seller"}

# By source, the id and the key by which it signs.
_signers: dict[str, tuple[UUID, Ed25519PrivateKey]] = {}
_run = secrets.token_hex(3)
_numbers = itertools.count(1)


def fresh(prefix: str) -> str:
    """Return an id that no other test has."""
    return f"{prefix}-{_run}-{next(_numbers)}"


def order_data(**changes: Any) -> dict[str, Any]:
    """`order.paid` of 100.00 CNY for one seller; `splits` as {seller: amount} also sets the amount."""
    splits: dict[str, int] = changes.pop("splits", {"s-1": 10_000})
    data: dict[str, Any] = {
        "order_id": fresh("o"),
        "buyer_id": "b-1",
        "amount": sum(splits.values()),
        "currency": "CNY",
        "paid_at": PAID_AT,
        "bank_reference": fresh("REF"),
        "splits": [{"seller_id": seller, "amount": amount} for seller, amount in splits.items()],
    }
    return data | changes


def credit_data(order: dict[str, Any], **changes: Any) -> dict[str, Any]:
    """Return the bank's `bank.credited` that confirms this order."""
    data = {name: order[name] for name in ("bank_reference", "amount", "currency")}
    return data | {"booked_at": PAID_AT, "statement_line": fresh("line")} | changes


def an_event(
    source: str, type_: str, data: object, *, event_id: str | None = None, active: bool = True
) -> InboundEvent:
    """Build an authentic event as the ingress hands it to a handler."""
    parsed = validate_data(type_, data)
    envelope = Envelope(event_id or fresh("e"), source, type_, data)
    _, sender_id = envelope.sender
    content = hash_of_raw(type_, data) if isinstance(parsed, InvalidData) else parsed.content_hash()
    return InboundEvent(
        sender_id=sender_id,
        sender_active=active,
        envelope=envelope,
        data=parsed,
        content_hash=content,
        message=_signed(envelope),
    )


def _signed(envelope: Envelope) -> SignedMessage | None:
    """Sign an event as its sender does; data that JSON cannot represent gets no message."""
    key_id, key = _signers.get(envelope.source) or _signers.setdefault(
        envelope.source, (new_id(), Ed25519PrivateKey.generate())
    )
    event = {"specversion": "1.0", "id": envelope.id, "source": envelope.source, "type": envelope.type}
    try:
        body = json.dumps(event | {"data": envelope.data}, allow_nan=False).encode()
    except TypeError, ValueError, RecursionError:
        return None
    timestamp = int(time.time())
    headers = sign_v1a(key, envelope.id, timestamp, body)
    return SignedMessage(
        webhook_id=envelope.id,
        timestamp=timestamp,
        signature=headers[SIGNATURE_HEADER],
        key_id=str(key_id),
        body=body,
    )


def in_one_message(*events: InboundEvent) -> list[InboundEvent]:
    """Put a sender's events into one batch under one signature."""
    source = events[0].envelope.source
    key_id, key = _signers[source]
    body = json.dumps(
        [
            {
                "specversion": "1.0",
                "id": event.envelope.id,
                "source": source,
                "type": event.envelope.type,
                "data": event.envelope.data,
            }
            for event in events
        ]
    ).encode()
    webhook_id = fresh("batch")
    timestamp = int(time.time())
    headers = sign_v1a(key, webhook_id, timestamp, body)
    message = SignedMessage(
        webhook_id=webhook_id,
        timestamp=timestamp,
        signature=headers[SIGNATURE_HEADER],
        key_id=str(key_id),
        body=body,
    )
    return [structs.replace(event, message=message) for event in events]


def register_signers(connection: Connection) -> None:
    """Register the signing key of each sender of this run, without expiry."""
    for source, (key_id, key) in _signers.items():
        kind, sender_id = source.removeprefix("/").split("s/", 1)
        connection.execute(
            text("""
                INSERT INTO sender_keys
                    (key_id, sender_kind, sender_id, scheme, public_key, scopes, not_before)
                VALUES (:id, :kind, :sender, 'v1a', :key, CAST(:scopes AS text[]), '2000-01-01')
                ON CONFLICT DO NOTHING
            """),
            {
                "id": key_id,
                "kind": kind,
                "sender": sender_id,
                "key": key.public_key().public_bytes_raw(),
                "scopes": ["compliance", "orders", "sellers"] if kind == "shop" else [],
            },
        )


def order_paid(shop: str, data: dict[str, Any] | None = None, **event: Any) -> InboundEvent:
    return an_event(f"/shops/{shop}", "order.paid", data if data is not None else order_data(), **event)


def bank_credited(data: dict[str, Any], *, bank: str = "sim", **event: Any) -> InboundEvent:
    return an_event(f"/banks/{bank}", "bank.credited", data, **event)


def bank_debited(data: dict[str, Any], *, bank: str = "sim", **event: Any) -> InboundEvent:
    return an_event(f"/banks/{bank}", "bank.debited", data, **event)


def statement_closed(data: dict[str, Any], *, bank: str = "sim", **event: Any) -> InboundEvent:
    return an_event(f"/banks/{bank}", "bank.statement_closed", data, **event)


def statement_data(account: str, day: str, opening: int, *minor: int, **changes: Any) -> dict[str, Any]:
    """Return a bank's statement of one day with lines of these amounts, debits below 0."""
    data = {"account": account, "statement_id": fresh("st"), "from": day, "to": day, "currency": "CNY"}
    credited = sum(amount for amount in minor if amount > 0)
    sums = {"credits": credited, "debits": credited - sum(minor), "entries": len(minor)}
    return data | {"opening": opening, "closing": opening + sum(minor)} | sums | changes


def debit_data(order: dict[str, Any], **changes: Any) -> dict[str, Any]:
    """Return the `bank.debited` data that reverses this order's credit."""
    return credit_data(order, reason="MD06") | changes


def dispute_opened(
    shop: str, order: dict[str, Any], *, dispute_id: str, reason: str = "it never came", **event: Any
) -> InboundEvent:
    """Build a buyer's dispute; `seller_ids` may limit it to some of the order's sellers."""
    data = {"dispute_id": dispute_id, "order_id": order["order_id"], "reason": reason}
    if (seller_ids := event.pop("seller_ids", None)) is not None:
        data["seller_ids"] = seller_ids
    return an_event(f"/shops/{shop}", "dispute.opened", data, **event)


def dispute_resolved(
    shop: str,
    dispute_id: str,
    refunds: dict[str, int] | None = None,
    *,
    new_period: bool | None = None,
    **event: Any,
) -> InboundEvent:
    """Build the shop's resolution; `refunds`, as {seller: amount}, go back to the buyer."""
    data = {"dispute_id": dispute_id, "refunds": _parts(refunds or {})}
    if new_period is not None:
        data["new_period"] = new_period
    return an_event(f"/shops/{shop}", "dispute.resolved", data, **event)


def refund_requested(
    shop: str,
    order: dict[str, Any],
    refunds: dict[str, int],
    *,
    refund_id: str | None = None,
    **event: Any,
) -> InboundEvent:
    data = {
        "refund_id": refund_id or fresh("r"),
        "order_id": order["order_id"],
        "refunds": _parts(refunds),
    }
    return an_event(f"/shops/{shop}", "refund.requested", data, **event)


def credit_requested(shop, seller, amount, *, credit_id=None, currency="CNY", **event):
    data = {"credit_id": credit_id or fresh("c"), "seller_id": seller, "amount": amount, "currency": currency}
    return an_event(f"/shops/{shop}", "credit.requested", data | {"reason": 'goodwill "für" s'}, **event)


def order_delivered(shop, order, *seller_ids, **event):
    data = {"order_id": order["order_id"]} | ({"seller_ids": list(seller_ids)} if seller_ids else {})
    return an_event(f"/shops/{shop}", "order.delivered", data, **event)


def order_postponed(shop, order, deliver_by, *seller_ids, **event):
    data = {"order_id": order["order_id"], "deliver_by": deliver_by.isoformat()}
    data |= {"seller_ids": list(seller_ids)} if seller_ids else {}
    return an_event(f"/shops/{shop}", "order.postponed", data, **event)


def order_cancelled(shop, order, **event):
    return an_event(f"/shops/{shop}", "order.cancelled", {"order_id": order["order_id"]}, **event)


def _parts(refunds: dict[str, Any]) -> list[dict[str, Any]]:
    """Each seller has an amount, or a pair of amount and fee."""
    return [
        {"seller_id": seller}
        | ({"amount": part[0], "fee": part[1]} if isinstance(part, tuple) else {"amount": part})
        for seller, part in refunds.items()
    ]


class SellersPlatform:
    """The platform that acts for one shop's sellers; it seals their secrets to Holdfast's public key."""

    def __init__(self, shop: str, public_jwk: dict[str, str]) -> None:
        self.shop = shop
        self._public_jwk = public_jwk

    def enrols(
        self,
        seller: str,
        *,
        password: str = PASSWORD,
        destination_id: str = "d-1",
        destination: dict[str, str] | None = None,
        **event: Any,
    ) -> InboundEvent:
        return self._asks(
            "seller.enrolled",
            {"seller_id": seller, "destination_id": destination_id},
            {"password": password, "destination": destination or DESTINATION},
            **event,
        )

    def changes_password(self, seller: str, *, old: str, new: str, **event: Any) -> InboundEvent:
        return self._asks(
            "seller.password_changed",
            {"seller_id": seller},
            {"old_password": old, "new_password": new},
            **event,
        )

    def removes_destination(
        self, seller: str, destination_id: str, *, password: str = PASSWORD, **event: Any
    ) -> InboundEvent:
        return self._asks(
            "seller.destination_removed",
            {"seller_id": seller, "destination_id": destination_id},
            {"password": password},
            **event,
        )

    def sets_schedule(
        self, seller, schedule_id="sch-1", *, interval="daily", day=None, password=PASSWORD, **event
    ):
        terms = {"schedule_id": schedule_id, "seller_id": seller, "interval": interval}
        terms |= {
            "destination_id": event.pop("destination_id", "d-1"),
            "currency": event.pop("currency", "CNY"),
        }
        terms |= {} if day is None else {"day": day}
        return self._asks("seller.schedule_set", terms, {"password": password}, **event)

    def cancels_schedule(self, seller, schedule_id="sch-1", **event):
        data = {"schedule_id": schedule_id, "seller_id": seller}
        return an_event(f"/shops/{self.shop}", "seller.schedule_cancelled", data, **event)

    def requests_reset(self, seller, **event):
        return an_event(f"/shops/{self.shop}", "seller.reset_requested", {"seller_id": seller}, **event)

    def sets_password(self, seller, new, **event):
        return self._asks("seller.password_changed", {"seller_id": seller}, {"new_password": new}, **event)

    def sets_passkey(self, seller, device, *, password=PASSWORD, **event):
        outside = {"seller_id": seller}
        secret = {"password": password}
        return self._asks("seller.passkey_set", outside, secret, registers=device, **event)

    def withdraws(
        self,
        seller: str,
        amount: int,
        *,
        password: str = PASSWORD,
        withdrawal_id: str | None = None,
        currency: str = "CNY",
        destination_id: str = "d-1",
        **event: Any,
    ) -> InboundEvent:
        return self._asks(
            "withdrawal.requested",
            {
                "withdrawal_id": withdrawal_id or fresh("w"),
                "seller_id": seller,
                "amount": amount,
                "currency": currency,
                "destination_id": destination_id,
            },
            {"password": password},
            **event,
        )

    def verdict(
        self,
        seller: str,
        status: str = "verified",
        *,
        name: str = DESTINATION["holder_name"],
        decided_at: str = PAID_AT,
        valid_until: str | None = None,
        **event: Any,
    ) -> InboundEvent:
        type_ = "seller.verification_changed"
        data = {"seller_id": seller, "status": status, "decided_at": decided_at, "reference": fresh("case")}
        data |= {"valid_until": valid_until} if valid_until else {}
        if status == "verified":
            return self._asks(type_, data, {"holder_name": name}, **event)
        return an_event(f"/shops/{self.shop}", type_, data, **event)

    def _asks(
        self,
        type_: str,
        outside: dict[str, Any],
        secret: dict[str, Any],
        *,
        event_id: str | None = None,
        sealed: dict[str, Any] | str | None = None,
        registers=None,
        signed_by=None,
        **event: Any,
    ) -> InboundEvent:
        """Seal the outer fields with the secret; `sealed` changes the content or replaces the token."""
        event_id = event_id or fresh("e")
        inside = {"shop_id": self.shop, "event_id": event_id, **outside, **secret}
        inside |= {"new_passkey": registers.register(event_id)} if registers else {}
        token = sealed if isinstance(sealed, str) else seal(inside | (sealed or {}), self._public_jwk)
        data = {**outside, "sealed": token}
        data |= {"passkey_signature": signed_by.sign(token)} if signed_by else {}
        return an_event(f"/shops/{self.shop}", type_, data, event_id=event_id, **event)
