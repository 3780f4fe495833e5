"""A worker's signature verification on real services, and helpers that send it a shop's messages."""

import base64
import json
import secrets
import time
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from sqlalchemy import Engine, text

from infra.crypto.encryption import Vault
from infra.crypto.signatures import Scheme, sign_v1, sign_v1a
from infra.keys.senders import KeyStore, add_sender_key
from infra.messaging.ingress import Ingress
from infra.postgres.clock import DatabaseClock
from infra.rabbitmq import topology
from infra.rabbitmq.messages import Delivery
from workers.ordering.messages import earliest_arrivals

VAULT = Vault(base64.b64encode(bytes(range(32))).decode())
HOUR = 3_600


@dataclass
class Gate:
    """A worker's signature verification, with a key cache that does not expire during a test."""

    ingress: Ingress
    engine: Engine
    queries: int = 0

    def admits(self, *deliveries: Delivery) -> int:
        return len(self.ingress.admit(deliveries))

    def a_shop(self) -> str:
        shop = f"shop-{secrets.token_hex(6)}"
        with self.engine.begin() as connection:
            connection.execute(
                text(
                    "INSERT INTO shops (shop_id, protection_days, funding, fee_bps)"
                    " VALUES (:id, 3, 'confirmed', 0)"
                ),
                {"id": shop},
            )
        return shop

    def add_key(self, shop: str, key: Ed25519PrivateKey | bytes, scope: str = "orders") -> None:
        """Register a shop's Ed25519 key, or its HMAC secret."""
        with self.engine.begin() as connection:
            add_sender_key(
                connection,
                VAULT,
                kind="shop",
                sender_id=shop,
                scheme=Scheme.HMAC_SHA256 if isinstance(key, bytes) else Scheme.ED25519,
                material=key if isinstance(key, bytes) else key.public_key().public_bytes_raw(),
                scopes=(scope,),
            )


def order_from(
    shop: str, key: Ed25519PrivateKey | bytes, *, signed_seconds_ago: int = 0, attempt: int = 0
) -> Delivery:
    """Return an order as it comes out of the intake queue."""
    event_id = secrets.token_hex(8)
    now = datetime.now(UTC).isoformat()
    order = {
        "order_id": f"o-{event_id}",
        "buyer_id": "b-1",
        "amount": 1_000,
        "currency": "CNY",
        "paid_at": now,
        "bank_reference": f"RF{event_id}",
        "splits": [{"seller_id": "s-1", "amount": 1_000}],
    }
    envelope = {
        "specversion": "1.0",
        "id": event_id,
        "source": f"/shops/{shop}",
        "type": "order.paid",
        "time": now,
        "datacontenttype": "application/json",
        "data": order,
    }
    body = json.dumps(envelope).encode()
    signed = event_id, int(time.time()) - signed_seconds_ago, body
    return Delivery(
        queue_name=topology.PAYMENT_INTAKE,
        exchange="holdfast.inbound",
        routing_key="order.paid",
        body=body,
        content_type="application/cloudevents+json",
        headers=sign_v1(key, *signed) if isinstance(key, bytes) else sign_v1a(key, *signed),
        attempt=attempt,
    )


@pytest.fixture
def ingress(engine):
    """An `Ingress` that only authenticates, and so needs no publisher."""
    return Ingress(
        KeyStore(engine, VAULT, cache_seconds=0),
        None,
        now=DatabaseClock(engine, max_offset_seconds=30).now,
        max_age_seconds=24 * HOUR,
        max_ahead_seconds=300,
        publish_timeout_seconds=1,
        earliest_arrivals=partial(earliest_arrivals, engine),
    )
