"""A flood of unauthenticated messages is reported and fills neither the disk nor other senders' quotas."""

import json
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

import pytest
from sqlalchemy import Engine, text
from structlog.testing import capture_logs

from accounting.journal.unit_of_work import Transactions
from infra.messaging.quarantine import quarantine_message
from infra.messaging.recorded_messages import Quotas, record_refused_event
from infra.rabbitmq.exchange_names import DELIVER_EXCHANGE
from infra.rabbitmq.messages import Delivery, delivery_from_wire, retry_message
from infra.rabbitmq.topology import QUARANTINE_QUEUE
from schemas.envelope import Envelope
from tests.workflow_support.events import fresh
from tests.workflow_support.harness import database_engine
from workers.relay.recorder import record

BOUNDS = Quotas(records=5, bytes=100_000, records_per_sender=3, bytes_per_sender=50_000)


@pytest.fixture
def quarantine_engine(database_url: str) -> Iterator[Engine]:
    with database_engine(database_url) as engine:
        with engine.begin() as connection:
            connection.execute(text("DELETE FROM recorded_messages"))
            connection.execute(text("DELETE FROM quarantine_overflow"))
            for shop in ("acme", "other"):
                connection.execute(
                    text("""
                        INSERT INTO shops (shop_id, protection_days, funding, fee_bps)
                        VALUES (:shop, 3, 'confirmed', 0) ON CONFLICT DO NOTHING
                    """),
                    {"shop": shop},
                )
        yield engine


def a_delivery(
    claims: str, *, signed_by: str = "", user_id: str | None = None, padding: int = 0, retried: bool = False
) -> Delivery:
    """Return a message that claims to be a sender's, as the recorder reads it from quarantine."""
    body = json.dumps({"source": f"/{claims}", "id": fresh("e"), "padding": "x" * padding}).encode()
    came = delivery_from_wire(
        "payment.intake",
        "holdfast.inbound",
        "order.paid",
        body,
        content_type="application/json",
        type_=None,
        # Internal headers that an external sender sets are dropped.
        headers={"holdfast-signed-by": claims, "holdfast-user": "shop.acme"},
        message_id=None,
        redelivered=False,
        user_id=user_id,
    )
    if retried:
        again = retry_message(came, delay_ms=1_000)
        came = delivery_from_wire(
            "payment.intake",
            DELIVER_EXCHANGE,
            "payment.intake",
            again.body,
            content_type=again.content_type,
            type_=again.type,
            headers=again.headers,
            message_id=again.message_id,
            redelivered=False,
        )
    copy = quarantine_message(came, "bad_signature", "no signature matches an active key", signed_by)
    return delivery_from_wire(
        QUARANTINE_QUEUE,
        copy.exchange,
        copy.routing_key,
        copy.body,
        content_type=copy.content_type,
        type_=copy.type,
        headers=copy.headers,
        message_id=copy.message_id,
        redelivered=False,
    )


def signed(shop: str, *, padding: int = 0) -> Delivery:
    return a_delivery(shop, signed_by=shop, padding=padding)


def record_deliveries(engine: Engine, *deliveries: Delivery) -> list[Any]:
    transactions = Transactions(engine, after_commit=lambda _rows: None, grace_seconds=1.0)
    with capture_logs() as logged:
        record(transactions, deliveries, BOUNDS)
    return [line for line in logged if line["event"] == "quarantine_full"]


def stored_by_sender(engine: Engine) -> dict[str, int]:
    with engine.connect() as connection:
        return {
            row.sender: row.records
            for row in connection.execute(
                text("SELECT sender, count(*) AS records FROM recorded_messages GROUP BY sender")
            )
        }


def overflow_by_sender(engine: Engine) -> dict[str, int]:
    with engine.connect() as connection:
        return {
            row.sender: row.messages
            for row in connection.execute(text("SELECT sender, messages FROM quarantine_overflow"))
        }


def test_unauthenticated_flood_leaves_quota_for_shops(quarantine_engine: Engine) -> None:
    alarms = record_deliveries(
        quarantine_engine, *[a_delivery(f"shops/made-up-{number}") for number in range(50)]
    )
    assert record_deliveries(quarantine_engine, signed("shops/acme"), signed("shops/other")) == []
    assert stored_by_sender(quarantine_engine) == {"": 3, "shops/acme": 1, "shops/other": 1}
    assert overflow_by_sender(quarantine_engine) == {"": 47}
    assert [(line["log_level"], line["bound"], line["counted"]) for line in alarms] == [
        ("error", "sender", 47)
    ]


def test_message_impersonating_a_shop_does_not_use_its_quota(quarantine_engine: Engine) -> None:
    """A shop's signed message is stored, however many forged ones carry its name."""
    record_deliveries(quarantine_engine, *[a_delivery("shops/acme") for _ in range(5)])
    assert record_deliveries(quarantine_engine, signed("shops/acme")) == []
    assert stored_by_sender(quarantine_engine) == {"": 3, "shops/acme": 1}
    assert overflow_by_sender(quarantine_engine) == {"": 2}


@pytest.mark.parametrize("retried", [False, True], ids=["at once", "after a retry"])
def test_unsigned_messages_use_the_quota_of_their_broker_user(
    quarantine_engine: Engine, *, retried: bool
) -> None:
    record_deliveries(quarantine_engine, *[a_delivery("shops/acme") for _ in range(5)])
    assert (
        record_deliveries(quarantine_engine, a_delivery("shops/acme", user_id="shop.acme", retried=retried))
        == []
    )
    assert stored_by_sender(quarantine_engine) == {"": 3, "users/shop.acme": 1}


def test_unroutable_message_counts_against_its_broker_user_not_its_claimed_sender(
    quarantine_engine: Engine,
) -> None:
    unrouted = delivery_from_wire(
        QUARANTINE_QUEUE,
        "holdfast.inbound",
        "no.such.type",
        b"{}",
        content_type=None,
        type_=None,
        headers={"holdfast-signed-by": "shops/acme", "holdfast-user": "shop.acme"},
        message_id=None,
        redelivered=False,
        user_id="shop.other",
    )
    record_deliveries(quarantine_engine, unrouted)
    assert stored_by_sender(quarantine_engine) == {"users/shop.other": 1}


def test_authentic_unrouted_event_is_stored_beyond_the_quotas(quarantine_engine: Engine) -> None:
    labels = {"holdfast-queue": "escrow.dispute", "holdfast-signed-by": "shops/acme"}
    unrouted = [
        Delivery(QUARANTINE_QUEUE, "holdfast.inbound", "dispute.opened", fresh("d").encode(), headers=headers)
        for headers in (labels, {})
        for _ in range(BOUNDS.records + 1)
    ]
    record_deliveries(quarantine_engine, *unrouted)
    assert stored_by_sender(quarantine_engine) == {
        "shops/acme": BOUNDS.records + 1,
        "": BOUNDS.records_per_sender,
    }


def test_bank_signed_messages_do_not_use_the_unauthenticated_quota(quarantine_engine: Engine) -> None:
    envelope = Envelope(fresh("e"), "/banks/sim", "bank.credited", {})
    with quarantine_engine.begin() as connection:
        record_refused_event(
            connection, envelope, reason="conflicting_duplicate", detail="", now=datetime.now(UTC)
        )
    assert stored_by_sender(quarantine_engine) == {"banks/sim": 1}


def test_overflow_of_a_full_quarantine_is_counted_by_sender(quarantine_engine: Engine) -> None:
    for shop in ("shops/acme", "shops/other"):
        record_deliveries(quarantine_engine, *[signed(shop) for _ in range(3)])
    assert sum(stored_by_sender(quarantine_engine).values()) == 5
    [alarm] = record_deliveries(quarantine_engine, a_delivery("banks/none"))
    assert (alarm["bound"], alarm["sender"]) == ("all", "")
    assert overflow_by_sender(quarantine_engine) == {"shops/other": 1, "": 1}


def test_quota_limits_bytes_as_well_as_records(quarantine_engine: Engine) -> None:
    record_deliveries(
        quarantine_engine, signed("shops/acme", padding=40_000), signed("shops/acme", padding=40_000)
    )
    assert stored_by_sender(quarantine_engine) == {"shops/acme": 1}
    assert overflow_by_sender(quarantine_engine) == {"shops/acme": 1}


def test_duplicate_uses_no_quota_and_discarding_frees_quota(quarantine_engine: Engine) -> None:
    same = signed("shops/acme")
    for _ in range(5):
        assert record_deliveries(quarantine_engine, same) == []
    record_deliveries(quarantine_engine, *[signed("shops/acme") for _ in range(2)])
    assert record_deliveries(quarantine_engine, signed("shops/acme"))
    with quarantine_engine.begin() as connection:
        connection.execute(
            text("UPDATE recorded_messages SET state = 'discarded', closed_at = clock_timestamp()")
        )
    assert record_deliveries(quarantine_engine, signed("shops/acme")) == []


def test_dead_letters_are_stored_regardless_of_quotas(quarantine_engine: Engine) -> None:
    """
    Dead letters are authenticated events or Holdfast's own commands, so dropping one could lose
    money.
    """
    letters = [
        Delivery("payment.intake.XQ", "holdfast.inbound", "order.paid", f"{number}".encode())
        for number in range(20)
    ]
    assert record_deliveries(quarantine_engine, *letters) == []
    assert stored_by_sender(quarantine_engine) == {"": 20}
