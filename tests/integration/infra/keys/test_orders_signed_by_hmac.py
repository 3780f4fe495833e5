"""Orders signed with HMAC-SHA256."""

import secrets
import time
from collections.abc import Callable

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from msgspec.structs import replace
from sqlalchemy import text

from infra.crypto.signatures import sign_v1
from infra.rabbitmq import topology
from infra.rabbitmq.messages import Delivery
from schemas.envelope import ID_HEADER, SIGNATURE_HEADER, TIMESTAMP_HEADER
from tests.integration.infra.keys.gates import Gate, order_from

SECRET = secrets.token_bytes(32)
MANY = 300


@pytest.fixture
def shop(gate: Gate) -> str:
    shop_id = gate.a_shop()
    gate.add_key(shop_id, SECRET)
    return shop_id


def with_header(order: Delivery, name: str, value: object) -> Delivery:
    return replace(order, headers={**order.headers, name: value})


def resigned(order: Delivery, *, webhook_id: str = "", timestamp: object = None) -> Delivery:
    webhook_id = webhook_id or str(order.headers[ID_HEADER])
    signed_at = timestamp or int(time.time())
    return replace(order, headers=sign_v1(SECRET, webhook_id, signed_at, order.body))  # type: ignore[arg-type]


def test_batch_mixing_hmac_and_ed25519_signatures_is_admitted_in_original_sequence(
    gate: Gate, shop: str
) -> None:
    other = gate.a_shop()
    key = Ed25519PrivateKey.generate()
    gate.add_key(other, key)
    honest = [
        order_from(other, key),
        order_from(shop, SECRET),
        order_from(other, key),
        order_from(shop, SECRET),
    ]
    events = gate.ingress.admit([*honest[:2], order_from(other, SECRET), *honest[2:]])
    assert [event.envelope.id for event in events] == [order.headers[ID_HEADER] for order in honest]


_FAULTS: dict[str, Callable[[Delivery], Delivery]] = {
    "another body": lambda order: replace(order, body=order.body.replace(b"b-1", b"b-2")),
    "another id in the header": lambda order: with_header(order, ID_HEADER, "other"),
    "signed under another id": lambda order: resigned(order, webhook_id="other"),
    "another timestamp": lambda order: with_header(order, TIMESTAMP_HEADER, str(int(time.time()) - 99)),
    "stale": lambda order: resigned(order, timestamp=int(time.time()) - 3_700),
    "ahead": lambda order: resigned(order, timestamp=int(time.time()) + 400),
    "a timestamp with a sign": lambda order: resigned(order, timestamp=f"+{int(time.time())}"),
    "a timestamp that is too long": lambda order: resigned(order, timestamp=f"000{int(time.time())}"),
    "a timestamp in other digits": lambda order: resigned(order, timestamp=f"\u0660{int(time.time())}"),
    "a signature that is not ASCII": lambda order: with_header(order, SIGNATURE_HEADER, "v1,\u00e4"),
    "an empty signature": lambda order: with_header(order, SIGNATURE_HEADER, "v1,"),
    "another routing key": lambda order: replace(order, routing_key="dispute.opened"),
    "another queue": lambda order: replace(order, queue_name=topology.ESCROW_DISPUTE),
    "another content type": lambda order: replace(order, content_type="text/plain"),
}


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("fault", _FAULTS)
def test_invalid_order_is_refused_without_affecting_its_batch(gate: Gate, shop: str, fault: str) -> None:
    first, invalid, last = (order_from(shop, SECRET) for _ in range(3))
    events = gate.ingress.admit([first, _FAULTS[fault](invalid), last])
    assert [event.envelope.id for event in events] == [first.headers[ID_HEADER], last.headers[ID_HEADER]]


def test_secret_is_valid_only_for_its_own_shop_and_scope(gate: Gate, shop: str) -> None:
    other = gate.a_shop()
    of_sellers = secrets.token_bytes(32)
    gate.add_key(other, of_sellers, "sellers")
    forged = [order_from(other, SECRET), order_from(other, of_sellers), order_from("nobody", SECRET)]
    assert [event.sender_id for event in gate.ingress.admit([*forged, order_from(shop, SECRET)])] == [shop]


def test_unknown_senders_cost_one_query_per_batch(gate: Gate, shop: str) -> None:
    assert gate.admits(order_from(shop, SECRET)) == 1
    before = gate.queries
    assert gate.admits(*(order_from(f"nobody-{number}", SECRET) for number in range(MANY))) == 0
    assert gate.queries - before == 1


def test_order_signed_with_a_public_key_as_hmac_secret_is_refused(gate: Gate) -> None:
    shop = gate.a_shop()
    key = Ed25519PrivateKey.generate()
    gate.add_key(shop, key)
    assert gate.admits(order_from(shop, key.public_key().public_bytes_raw())) == 0


def test_shop_with_two_hmac_secrets_can_sign_orders_with_either(gate: Gate, shop: str) -> None:
    newer = secrets.token_bytes(32)
    gate.add_key(shop, newer)
    for _ in range(2):
        assert gate.admits(order_from(shop, SECRET), order_from(shop, newer)) == 2


def test_order_of_a_suspended_shop_is_flagged_as_from_an_inactive_sender(gate: Gate, shop: str) -> None:
    with gate.engine.begin() as connection:
        connection.execute(text("UPDATE shops SET state = 'suspended' WHERE shop_id = :id"), {"id": shop})
    assert [event.sender_active for event in gate.ingress.admit([order_from(shop, SECRET)])] == [False]
