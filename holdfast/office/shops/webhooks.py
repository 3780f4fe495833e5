"""The state of a shop's webhook endpoint, for operators. It reads no secret."""

from dataclasses import dataclass
from datetime import datetime
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, text

from ledger.ids import ShopId

_FAILED_SHOWN: Final = 20


@dataclass(frozen=True, slots=True)
class FailedDelivery:
    """An event whose delivery has failed and will be retried."""

    event_id: UUID
    type: str
    attempts: int
    last_status: str | None
    next_attempt_at: datetime


@dataclass(frozen=True, slots=True)
class WebhookStatus:
    """A shop's endpoint and its backlog, as `holdfast shop webhook show --json` prints them."""

    shop: ShopId
    url: str | None
    types: list[str]
    facts_only: bool
    discard: bool
    is_down: bool
    next_probe_at: datetime | None
    last_status: str | None
    last_attempt_at: datetime | None
    last_delivered_at: datetime | None
    undelivered: int
    oldest_queued_at: datetime | None
    old_secret_until: datetime | None
    failed: list[FailedDelivery]


def find_webhook(connection: Connection, shop_id: ShopId) -> WebhookStatus | None:
    """Return a shop's endpoint with its backlog and the oldest failed events; None if it has none."""
    found = connection.execute(
        text("""
            SELECT e.shop_id AS shop, url, types, facts_only, url IS NULL AS discard,
                   probe_at IS NOT NULL AS is_down, probe_at AS next_probe_at,
                   last_status, last_attempt_at, last_delivered_at, undelivered, oldest_queued_at,
                   (SELECT max(not_after) FROM webhook_secrets AS k
                    WHERE k.shop_id = e.shop_id AND not_after > statement_timestamp()) AS old_secret_until
            FROM webhook_endpoints AS e JOIN webhook_states USING (shop_id) CROSS JOIN LATERAL (
                SELECT count(*) AS undelivered, min(queued_at) AS oldest_queued_at
                FROM webhook_deliveries AS d WHERE d.shop_id = e.shop_id AND ended_at IS NULL) AS waiting
            WHERE e.shop_id = :shop
        """),
        {"shop": shop_id},
    )
    endpoint = found.first()
    if endpoint is None:
        return None
    failed = connection.execute(
        text("""
            SELECT event_id, type, attempts, last_status, next_attempt_at FROM webhook_deliveries
            WHERE shop_id = :shop AND ended_at IS NULL AND attempts > 0 ORDER BY queued_at LIMIT :limit
        """),
        {"shop": shop_id, "limit": _FAILED_SHOWN},
    )
    return WebhookStatus(**endpoint._asdict(), failed=[FailedDelivery(**row._asdict()) for row in failed])


def find_final_status(connection: Connection, shop_id: ShopId, event_id: UUID) -> str | None:
    """Return the status with which a delivery ended; None until it has."""
    status: str | None = connection.scalar(
        text("""
            SELECT last_status FROM webhook_deliveries
            WHERE shop_id = :shop AND event_id = :id AND ended_at IS NOT NULL
        """),
        {"shop": shop_id, "id": event_id},
    )
    return status


def find_failing_shops(connection: Connection) -> list[ShopId]:
    """Return the shops with an undelivered event whose attempt has failed."""
    return list(
        connection.scalars(
            text("""
                SELECT shop_id FROM webhook_endpoints AS e WHERE EXISTS (
                    SELECT FROM webhook_deliveries AS d
                    WHERE d.shop_id = e.shop_id AND ended_at IS NULL AND attempts > 0)
                ORDER BY shop_id
            """)
        )
    )
