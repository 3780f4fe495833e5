"""Put messages into quarantine, and read their rows."""

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any

from sqlalchemy import Engine, text

from infra.messaging.recorded_messages import RecordedMessage, record_messages
from tests.workflow_support.events import fresh

HEADERS = {"webhook-id": "e-1", "webhook-timestamp": "1", "webhook-signature": "v1a,AAAA"}


def a_message(**changes: Any) -> RecordedMessage:
    values: dict[str, Any] = {
        "kind": "quarantine",
        "queue": "payment.intake",
        "exchange": "",
        "routing_key": "order.paid",
        "body": fresh("body").encode(),
        "reason": fresh("reason"),
        "detail": "no signature matches an active key",
        "content_type": "application/cloudevents+json",
        "headers": dict(HEADERS),
    }
    return RecordedMessage(**values | changes)


def record(engine: Engine, *messages: RecordedMessage) -> None:
    with engine.begin() as connection:
        record_messages(connection, messages, now=datetime.now(UTC))


def rows(engine: Engine, reason: str) -> Sequence[Any]:
    with engine.connect() as connection:
        return connection.execute(
            text("""
                SELECT record_id, state, times_seen, closed_at IS NOT NULL AS closed FROM recorded_messages
                WHERE reason = :reason ORDER BY record_id
            """),
            {"reason": reason},
        ).all()
