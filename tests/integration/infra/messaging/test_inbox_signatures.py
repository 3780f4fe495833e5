"""Each stored event can be verified with the senders' public keys; sealed data is not retained."""

import pytest
from sqlalchemy import Connection, Engine, text

from accounting.audit.inbox_signatures import prove_inbox
from infra.crypto.own_keys import KeyUse
from infra.keys.own import rotate_own_key
from tests.workflow_support.events import (
    bank_credited,
    credit_data,
    in_one_message,
    order_data,
    order_paid,
    refund_requested,
    register_signers,
)
from tests.workflow_support.harness import Harness
from workers.relay import sealed_messages
from workers.relay.sealed_messages import drop_what_is_sealed


@pytest.fixture(scope="module")
def shop(engine: Engine) -> str:
    """A shop whose order, and whose seller's enrolment, were signed."""
    harness = Harness(engine)
    shop = harness.a_shop()
    first = order_paid(shop, order_data(order_id="o-1"))
    again = order_data(order_id="o-2")
    harness.send_orders(first, order_paid(shop, again))
    harness.send_orders(first)
    harness.send_bank_events(bank_credited(credit_data(again)))
    harness.a_seller(harness.platform(shop))
    with engine.begin() as connection:
        register_signers(connection)
    harness.close()
    return shop


def _faults(connection: Connection) -> str:
    return " | ".join(prove_inbox(connection).broken)


def test_duplicate_stores_no_second_message_and_all_inbox_rows_verify(engine: Engine, shop: str) -> None:
    with engine.connect() as connection:
        proof = prove_inbox(connection)
        assert (proof.messages, proof.by_secret, proof.broken) == (4, 0, ())


@pytest.mark.parametrize(
    ("forgery", "fault"),
    [
        (
            """
                UPDATE signed_messages
                SET messages = convert_to(replace(convert_from(messages, 'UTF8'), 'o-2', 'o-3'), 'UTF8')
            """,
            "no signature matches an active key",
        ),
        (
            """
                UPDATE signed_messages
                SET messages = convert_to(replace(convert_from(messages, 'UTF8'), '.paid', '.said'), 'UTF8')
            """,
            "unknown type order.said",
        ),
        ("UPDATE inbox SET content_hash = '' WHERE type = 'order.paid'", "differs from its signed message"),
        (
            "UPDATE inbox SET type = 'bank.debited' WHERE type = 'bank.credited'",
            "differs from its signed message",
        ),
        ("DELETE FROM sender_keys WHERE sender_kind = 'bank'", "its key was never registered"),
        ("UPDATE sender_keys SET sender_id = 'another'", "its key belongs to"),
        ("UPDATE sender_keys SET scopes = '{}'", "the key lacks the scope"),
        (
            "UPDATE sender_keys SET revoked_at = now() - interval '1 day'",
            "its key was not valid at that time",
        ),
        ("UPDATE signed_messages SET messages = substr(messages, 9)", "can't be read"),
        ("DELETE FROM inbox WHERE type = 'bank.credited'", "differs from its signed message"),
    ],
)
def test_audit_detects_tampering_with_messages_inbox_or_keys(
    engine: Engine, shop: str, forgery: str, fault: str
) -> None:
    with engine.connect() as connection:
        connection.execute(text(forgery))
        assert fault in _faults(connection)
        connection.rollback()


def test_encrypted_request_data_is_deleted_only_after_its_signature_is_verified(
    engine: Engine, shop: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    sealed = text(
        "SELECT count(*) FROM signed_messages WHERE position('sealed' IN encode(messages, 'escape')) > 0"
    )
    with engine.begin() as connection:
        assert connection.execute(sealed).scalar_one() == 1
        connection.execute(
            text("UPDATE sender_keys SET revoked_at = '2001-01-01' WHERE sender_kind = 'shop'")
        )
    monkeypatch.setattr(sealed_messages, "_ROWS_AT_ONCE", 1)
    after = drop_what_is_sealed(engine)
    assert after is not None
    assert drop_what_is_sealed(engine, after) is None, "it holds up none behind it"
    with engine.begin() as connection:
        assert connection.execute(sealed).scalar_one() == 1, "it can't be proven, so it stays"
        connection.execute(text("UPDATE sender_keys SET revoked_at = NULL"))
    drop_what_is_sealed(engine)
    with engine.begin() as connection:
        assert connection.execute(sealed).scalar_one() == 0
        assert prove_inbox(connection).broken == ()


def test_duplicate_event_id_in_one_message_passes_the_audit(engine: Engine, shop: str) -> None:
    """
    Otherwise a message that repeats an event id would fail every audit, and its encrypted data
    would never be deleted.
    """
    harness = Harness(engine)
    events = [order_paid(shop, order_data(order_id=id_), event_id="twice") for id_ in ("o-7", "o-8")]
    harness.send_orders(*in_one_message(*events))
    with engine.begin() as connection:
        assert prove_inbox(connection).broken == ()
    harness.close()


def test_expired_sealing_key_is_destroyed_once_no_request_needs_it(engine: Engine, shop: str) -> None:
    """A backup taken afterwards must contain no key that can decrypt earlier seller requests."""
    harness = Harness(engine)
    platform = harness.platform(shop)
    harness.book_seller_requests(platform.enrols("waits"))
    destroyed = "SELECT count(*) FROM holdfast_keys WHERE private_encrypted = ''"
    with engine.begin() as connection:
        rotate_own_key(connection, harness.vault, KeyUse.SEAL, overlap_seconds=0)
    drop_what_is_sealed(engine)
    assert harness.value(destroyed) == 0
    harness.run()
    drop_what_is_sealed(engine)
    assert harness.value(destroyed) == 1
    harness.close()


def test_audit_accepts_a_partly_booked_batch_but_detects_a_deleted_event(engine):
    harness = Harness(engine)
    shop = harness.a_shop()
    order = order_data()
    harness.send_orders(order_paid(shop, order))
    first, _waiting = in_one_message(*(refund_requested(shop, order, {"s-1": 100}) for _ in range(2)))
    harness.send_buyer_requests(first)
    harness.close()
    with engine.begin() as connection:
        register_signers(connection)
    with engine.connect() as connection:
        assert shop not in _faults(connection)
        connection.execute(text("DELETE FROM inbox WHERE event_id = :id"), {"id": first.envelope.id})
        assert f"{first.envelope.id} differs" in _faults(connection)
