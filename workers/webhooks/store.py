"""
SQL for shops' webhook endpoints and their secrets; `delivery_store` has the events that wait for them.

Whoever writes any of a shop's rows calls `lock_shop` first, so writers take turns and cannot deadlock.
"""

from collections.abc import Collection
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final
from uuid import UUID, uuid4

from sqlalchemy import Connection, text

from infra.crypto.encryption import Vault
from infra.keys.reencryption import webhook_context
from infra.postgres.arrays import text_array
from ledger.ids import ShopId

# A process that has not reported for this long counts as dead, and another takes over its shops. The upper
# bound covers a clock that was set back.
_IS_LIVE: Final = "abs(extract(epoch FROM statement_timestamp() - seen_at)) < 8"
# In the order of the index, so that no plan reads the table to find none.
HAS_UNDELIVERED: Final = """
    SELECT (SELECT true FROM webhook_deliveries WHERE ended_at IS NULL
            ORDER BY shop_id, next_attempt_at LIMIT 1) IS NOT NULL
"""


@dataclass(frozen=True, slots=True)
class Endpoint:
    """Where a shop's events go. Without a `url` they are discarded; empty `types` means all types."""

    url: str | None
    types: tuple[str, ...] = ()
    facts_only: bool = False


@dataclass(frozen=True, slots=True)
class State:
    """A locked shop's endpoint and delivery state, and the database's time."""

    shop_id: ShopId
    endpoint: Endpoint
    sender_id: UUID | None
    failure_score: int
    probe_at: datetime | None
    checked_until: datetime
    now: datetime


def lock_shop(connection: Connection, shop_id: ShopId) -> State | None:
    """Lock a shop's webhook rows until the transaction ends; None if it has no endpoint."""
    values = {"shop": shop_id}
    locked = connection.execute(text("SELECT 1 FROM webhook_states WHERE shop_id = :shop FOR UPDATE"), values)
    if locked.first() is None:
        return None
    row = connection.execute(
        text("""
            SELECT url, types, facts_only, sender_id, failure_score, probe_at, checked_until,
                   clock_timestamp()
            FROM webhook_endpoints JOIN webhook_states USING (shop_id) WHERE shop_id = :shop
        """),
        values,
    ).first()
    if row is None:
        return None
    return State(
        shop_id=shop_id,
        endpoint=Endpoint(row.url, tuple(row.types), row.facts_only),
        sender_id=row.sender_id,
        failure_score=row.failure_score,
        probe_at=row.probe_at,
        checked_until=row.checked_until,
        now=row.clock_timestamp,
    )


def find_endpoints(connection: Connection) -> dict[ShopId, Endpoint]:
    """Return the endpoints of all shops whose queues the `webhooks` process consumes."""
    rows = connection.execute(
        text("SELECT shop_id, url, types, facts_only FROM webhook_endpoints ORDER BY shop_id")
    )
    return {row.shop_id: Endpoint(row.url, tuple(row.types), row.facts_only) for row in rows}


def find_shops(connection: Connection) -> tuple[set[ShopId], bool]:
    """Return the shops that have an endpoint, and whether any event is undelivered."""
    query = text(f"SELECT ARRAY(SELECT shop_id FROM webhook_endpoints), ({HAS_UNDELIVERED})")
    shop_ids, has_undelivered = connection.execute(query).one()
    return set(shop_ids), has_undelivered


def write_endpoint(connection: Connection, shop_id: ShopId, endpoint: Endpoint) -> None:
    """Add or change an endpoint."""
    values = {"shop": shop_id, "url": endpoint.url, "types": text_array(list(endpoint.types))}
    connection.execute(
        text("""
            INSERT INTO webhook_endpoints (shop_id, url, types, facts_only)
            VALUES (:shop, :url, CAST(:types AS text[]), :facts_only)
            ON CONFLICT (shop_id) DO UPDATE
            SET url = excluded.url, types = excluded.types, facts_only = excluded.facts_only
        """),
        values | {"facts_only": endpoint.facts_only},
    )


def reset_state(connection: Connection, shop_id: ShopId) -> None:
    """Start a shop's delivery state afresh: of earlier events, only those in its queue will be sent."""
    connection.execute(
        text("""
            INSERT INTO webhook_states (shop_id, checked_until) VALUES (:shop, clock_timestamp())
            ON CONFLICT (shop_id) DO UPDATE
            SET checked_until = excluded.checked_until, drained_at = NULL, failure_score = 0, probe_at = NULL,
                last_status = NULL, last_attempt_at = NULL, last_delivered_at = NULL
        """),
        {"shop": shop_id},
    )


def delete_endpoint(connection: Connection, shop_id: ShopId) -> None:
    """Delete an endpoint with its state."""
    connection.execute(text("DELETE FROM webhook_endpoints WHERE shop_id = :shop"), {"shop": shop_id})
    connection.execute(text("DELETE FROM webhook_states WHERE shop_id = :shop"), {"shop": shop_id})


@dataclass(frozen=True, slots=True)
class StoredSecret:
    """An encrypted signing secret."""

    shop_id: ShopId
    secret_id: UUID
    encrypted: bytes

    def decrypt(self, vault: Vault) -> bytes:
        """Return the secret, or raise `DecryptionFailed`."""
        return vault.decrypt(self.encrypted, webhook_context(self.shop_id, self.secret_id))


def find_secrets(connection: Connection, shop_id: ShopId) -> list[StoredSecret]:
    """Return a shop's current secret, and then the earlier ones that still sign."""
    rows = connection.execute(
        text("""
            SELECT secret_id, secret_encrypted FROM webhook_secrets
            WHERE shop_id = :shop AND coalesce(not_after > statement_timestamp(), true)
            ORDER BY not_after DESC NULLS FIRST
        """),
        {"shop": shop_id},
    )
    return [StoredSecret(shop_id, row.secret_id, bytes(row.secret_encrypted)) for row in rows]


def add_secret(
    connection: Connection, vault: Vault, shop_id: ShopId, secret: bytes, *, overlap: timedelta
) -> None:
    """Make a secret the current one; the previous one still signs for `overlap`."""
    secret_id = uuid4()
    connection.execute(
        text("DELETE FROM webhook_secrets WHERE shop_id = :shop AND not_after <= statement_timestamp()"),
        {"shop": shop_id},
    )
    connection.execute(
        text("""
            UPDATE webhook_secrets SET not_after = clock_timestamp() + :overlap
            WHERE shop_id = :shop AND not_after IS NULL
        """),
        {"shop": shop_id, "overlap": overlap},
    )
    connection.execute(
        text("INSERT INTO webhook_secrets (shop_id, secret_id, secret_encrypted) VALUES (:shop, :id, :text)"),
        {
            "shop": shop_id,
            "id": secret_id,
            "text": vault.encrypt(secret, webhook_context(shop_id, secret_id)),
        },
    )


def delete_secrets(connection: Connection, shop_id: ShopId) -> None:
    connection.execute(text("DELETE FROM webhook_secrets WHERE shop_id = :shop"), {"shop": shop_id})


def report_alive(connection: Connection, process_id: UUID) -> None:
    """Renew a process's lease, and delete the rows of dead processes."""
    connection.execute(
        text(f"""
            WITH dead AS (
                DELETE FROM webhook_processes WHERE process_id IN (
                    SELECT process_id FROM webhook_processes WHERE process_id <> :id AND NOT {_IS_LIVE}
                    FOR UPDATE SKIP LOCKED)
            )
            INSERT INTO webhook_processes VALUES (:id, clock_timestamp())
            ON CONFLICT (process_id) DO UPDATE SET seen_at = excluded.seen_at
        """),
        {"id": process_id},
    )


def report_stopped(connection: Connection, process_id: UUID) -> None:
    connection.execute(text("DELETE FROM webhook_processes WHERE process_id = :id"), {"id": process_id})


def count_processes(connection: Connection) -> int:
    """Count the running `webhooks` processes; each is one consumer of every endpoint's queue."""
    return int(connection.scalar(text(f"SELECT count(*) FROM webhook_processes WHERE {_IS_LIVE}")) or 0)


_CLAIMABLE_SHOPS: Final = f"""
    SELECT shop_id FROM webhook_states AS s
    WHERE shop_id <> ALL (CAST(:besides AS text[]))
      AND NOT EXISTS (SELECT FROM webhook_processes
                      WHERE process_id = s.sender_id AND process_id <> :id AND {_IS_LIVE})
      AND (SELECT coalesce(s.probe_at, next_attempt_at) FROM webhook_deliveries AS d
           WHERE d.shop_id = s.shop_id AND ended_at IS NULL
           ORDER BY next_attempt_at LIMIT 1) <= statement_timestamp()
"""


def has_claimable_shop(connection: Connection, process_id: UUID, *, besides: Collection[ShopId]) -> bool:
    """Return whether `claim_shops` would find a shop; writes and locks nothing."""
    values = {"id": process_id, "besides": text_array(list(besides))}
    return bool(connection.scalar(text(f"SELECT EXISTS ({_CLAIMABLE_SHOPS})"), values))


def claim_shops(connection: Connection, process_id: UUID, *, besides: Collection[ShopId]) -> list[ShopId]:
    """Become the sender of the shops that have a request due and no other live sender."""
    return list(
        connection.scalars(
            text(f"""
                UPDATE webhook_states SET sender_id = :id
                WHERE shop_id IN ({_CLAIMABLE_SHOPS} FOR UPDATE SKIP LOCKED)
                RETURNING shop_id
            """),
            {"id": process_id, "besides": text_array(list(besides))},
        )
    )


def release_shop(connection: Connection, shop_id: ShopId) -> None:
    connection.execute(
        text("UPDATE webhook_states SET sender_id = NULL WHERE shop_id = :shop"), {"shop": shop_id}
    )


def write_breaker(connection: Connection, shop_id: ShopId, score: int, probe_at: datetime | None) -> None:
    """Store an endpoint's failure score, and the time of its next probe if it is down."""
    connection.execute(
        text("UPDATE webhook_states SET failure_score = :score, probe_at = :at WHERE shop_id = :shop"),
        {"shop": shop_id, "score": score, "at": probe_at},
    )


def write_last_status(connection: Connection, shop_id: ShopId, status: str, *, has_delivered: bool) -> None:
    connection.execute(
        text("""
            UPDATE webhook_states
            SET last_status = :status, last_attempt_at = clock_timestamp(),
                last_delivered_at = CASE WHEN :delivered THEN clock_timestamp() ELSE last_delivered_at END
            WHERE shop_id = :shop
        """),
        {"shop": shop_id, "status": status, "delivered": has_delivered},
    )


def write_checked(connection: Connection, shop_id: ShopId, until: datetime) -> None:
    """Record that the shop's queue was empty just now, and that no event up to `until` was missed."""
    connection.execute(
        text("""
            UPDATE webhook_states SET checked_until = :until, drained_at = clock_timestamp()
            WHERE shop_id = :shop
        """),
        {"shop": shop_id, "until": until},
    )
