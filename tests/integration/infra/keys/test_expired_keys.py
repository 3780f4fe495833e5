"""A key that expired, and was not revoked, verifies the messages that may have arrived before its expiry."""

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from msgspec.structs import replace
from sqlalchemy import text

from accounting.audit.inbox_signatures import prove_inbox
from accounting.journal.unit_of_work import Transactions
from tests.integration.infra.keys.gates import HOUR, Gate, ingress, order_from
from workers.ordering.messages import keep_pending
from workers.ordering.store import find_awaited_queues
from workers.payment.orders.handlers import receive_orders

__all__ = ["ingress"]


def sql(engine, statement, **values):
    with engine.begin() as connection:
        connection.execute(text(statement), values)


def processed_until(engine, hours_ago):
    sql(engine, "DELETE FROM queue_progress")
    statement = "INSERT INTO queue_progress VALUES ('payment.intake', now() - :hours * interval '1 hour')"
    sql(engine, statement, hours=hours_ago)


@pytest.fixture
def signed_hours_ago(engine, ingress, shop):
    """Return a function that signs an order with a key that expired two hours ago."""
    gate = Gate(ingress, engine)
    key = Ed25519PrivateKey.generate()
    gate.add_key(shop, key)
    sql(
        engine,
        "UPDATE sender_keys SET not_before = now() - interval '1 day', not_after = now() - interval '2 hours'"
        " WHERE sender_id = :shop",
        shop=shop,
    )
    return lambda hours: order_from(shop, key, signed_seconds_ago=hours * HOUR)


@pytest.mark.parametrize(
    ("watermark", "signed", "is_authentic"),
    [(3, 3, True), (1, 3, False), (3, 1, False)],
    ids=["may have arrived in time", "backdated", "signed after the expiry"],
)
def test_key_verifies_only_if_signing_time_and_queue_watermark_precede_expiry(
    engine, ingress, signed_hours_ago, *, watermark, signed, is_authentic
):
    processed_until(engine, watermark)
    assert bool(ingress.authenticate(signed_hours_ago(signed))) is is_authentic


def test_a_revoked_key_verifies_nothing(engine, ingress, shop, signed_hours_ago):
    processed_until(engine, 3)
    sql(
        engine,
        "UPDATE sender_keys SET revoked_at = now() WHERE sender_id = :shop",
        shop=shop,
    )
    assert ingress.authenticate(signed_hours_ago(3)) == []


def test_expired_key_still_verifies_a_deferred_message_but_no_newly_arrived_one(
    engine, ingress, signed_hours_ago
):
    processed_until(engine, 3)
    failed = signed_hours_ago(3)
    other = signed_hours_ago(3)
    keep_pending(engine, ingress, [failed])
    processed_until(engine, 0)
    assert len(ingress.authenticate(failed)) == 1
    assert ingress.authenticate(other) == []
    assert ingress.authenticate(replace(other, headers={**other.headers, "webhook-signature": b"\0"})) == []


def test_queue_is_probed_only_until_its_watermark_passes_the_key_expiry(engine, signed_hours_ago):
    assert signed_hours_ago
    for hours_ago, is_awaited in ((3, True), (1, False)):
        processed_until(engine, hours_ago)
        with engine.connect() as connection:
            assert ("payment.intake" in find_awaited_queues(connection)) is is_awaited


def test_audit_accepts_an_expired_keys_message_unless_signed_after_expiry(engine, ingress, signed_hours_ago):
    processed_until(engine, 3)
    transactions = Transactions(engine, after_commit=lambda _rows: None, grace_seconds=1)
    receive_orders(transactions, ingress.authenticate(signed_hours_ago(3)))
    with engine.connect() as connection:
        assert prove_inbox(connection).broken == ()
        connection.execute(text("UPDATE sender_keys SET not_after = now() - interval '4 hours'"))
        [fault] = prove_inbox(connection).broken
    assert "its key was not valid at that time" in fault
