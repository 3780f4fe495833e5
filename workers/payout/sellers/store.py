"""SQL for sellers' and shops' destinations; `sellers` itself is written by passwords/."""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from sqlalchemy import Connection, select, text, update

from infra.crypto.destinations import ERASED_MASK
from infra.postgres.bulk import insert_rows
from infra.postgres.tables import destinations
from ledger.ids import SellerId, ShopId

DestinationKey = tuple[str, str, str]  # shop id, seller id, destination id


@dataclass(frozen=True, slots=True)
class StoredDestination:
    details_encrypted: bytes
    is_removed: bool


def find_destinations(
    connection: Connection, keys: Iterable[DestinationKey]
) -> dict[DestinationKey, StoredDestination]:
    """Return the known destinations among these, including removed ones."""
    ordered = sorted(set(keys))
    return {
        (row.shop_id, row.seller_id, row.destination_id): StoredDestination(
            bytes(row.details_encrypted), row.removed_at is not None
        )
        for row in connection.execute(
            text("""
                SELECT shop_id, seller_id, destination_id, details_encrypted, removed_at FROM destinations
                WHERE (shop_id, seller_id, destination_id) IN (
                    SELECT * FROM unnest(
                        CAST(:shops AS text[]), CAST(:sellers AS text[]), CAST(:destinations AS text[])
                    )
                )
            """),
            {
                "shops": [key[0] for key in ordered],
                "sellers": [key[1] for key in ordered],
                "destinations": [key[2] for key in ordered],
            },
        )
    }


def insert_destination(
    connection: Connection, key: DestinationKey, *, details_encrypted: bytes, masked: str, now: datetime
) -> bool:
    """Add a destination; False if its id is known. A shop's own destination has `NO_SELLER`."""
    row = {**_columns(key), "details_encrypted": details_encrypted, "masked": masked, "added_at": now}
    return bool(
        insert_rows(connection, destinations, [row], skip_existing=True, returning=("destination_id",))
    )


def mark_destination_removed(connection: Connection, key: DestinationKey, *, now: datetime) -> None:
    connection.execute(update(destinations).filter_by(**_columns(key)).values(removed_at=now))


def mark_destinations_erased(
    connection: Connection, shop_id: ShopId, seller_id: SellerId, *, now: datetime
) -> dict[str, bool]:
    """
    Mark a locked seller's destinations as erased, and overwrite those that no bank was asked to pay.

    Return whether each is overwritten, by id; those of an earlier erasure are left out.
    """
    rows = connection.execute(
        text("""
            WITH paid AS (
                SELECT destination_id FROM withdrawals JOIN transfers USING (payout_id)
                WHERE (shop_id, seller_id) = (:shop, :seller) AND reserved_at IS NOT NULL
                  AND coalesce(sent_at, settled_at) IS NOT NULL
            )
            UPDATE destinations SET erased_at = :now,
                details_encrypted = CASE WHEN destination_id IN (TABLE paid) THEN details_encrypted
                                         ELSE '' END,
                masked = CASE WHEN destination_id IN (TABLE paid) THEN masked ELSE :mask END
            WHERE (shop_id, seller_id) = (:shop, :seller) AND erased_at IS NULL
            RETURNING destination_id, details_encrypted = '' AS is_overwritten
        """),
        {"shop": shop_id, "seller": seller_id, "now": now, "mask": ERASED_MASK},
    )
    return {row.destination_id: row.is_overwritten for row in rows}


def _columns(key: DestinationKey) -> dict[str, str]:
    return dict(zip(("shop_id", "seller_id", "destination_id"), key, strict=True))


def list_destinations(connection: Connection, shop_id: ShopId, seller_id: SellerId) -> list[dict[str, Any]]:
    """Return the destinations that are not removed, masked; with `NO_SELLER`, the shop's own."""
    d = destinations.c
    query = (
        select(d.destination_id, d.masked.label("destination"), d.added_at)
        .filter_by(shop_id=shop_id, seller_id=seller_id, removed_at=None)
        .order_by(d.added_at, d.destination_id)
    )
    return [row._asdict() for row in connection.execute(query)]


def find_active_shops(connection: Connection, shop_ids: Iterable[str]) -> set[str]:
    """Return the shops whose sellers may make requests; this includes shops that are closing."""
    return {
        row.shop_id
        for row in connection.execute(
            text("SELECT shop_id FROM shops WHERE state = 'active' AND shop_id = ANY(CAST(:ids AS text[]))"),
            {"ids": sorted(set(shop_ids))},
        )
    }


def find_seller(connection: Connection, shop_id: ShopId, seller_id: SellerId) -> dict[str, Any] | None:
    """
    Return a seller's details for display, without the password hash or full account numbers.

    Return None if the seller has not enrolled, appeared in an order or had a verdict.

    `enrolled_at` is None for a seller who has never enrolled.
    """
    row = (
        connection.execute(
            text("""
                SELECT shop_id AS shop, seller_id AS seller, enrolled_at, password_changed_at, erased_at,
                       coalesce(failed_attempts, 0) AS failed_attempts,
                       coalesce(locked_by_failures OR locked_until > clock_timestamp(), false) AS locked,
                       CASE WHEN NOT locked_by_failures THEN locked_until END AS locked_until,
                       CASE WHEN password_reset_until > clock_timestamp() THEN password_reset_until
                       END AS password_reset_until
                FROM (VALUES (CAST(:shop AS text), CAST(:seller AS text))) AS wanted(shop_id, seller_id)
                LEFT JOIN sellers USING (shop_id, seller_id)
                WHERE enrolled_at IS NOT NULL
                   OR EXISTS (SELECT FROM balance_lines WHERE (shop_id, seller_id) = (:shop, :seller))
                   OR EXISTS (SELECT FROM seller_verifications WHERE (shop_id, seller_id) = (:shop, :seller))
            """),
            {"shop": shop_id, "seller": seller_id},
        )
        .mappings()
        .one_or_none()
    )
    if row is None:
        return None
    return {**row, "destinations": list_destinations(connection, shop_id, seller_id)}
