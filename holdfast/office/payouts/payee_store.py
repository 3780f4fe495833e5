"""SQL for the enrolments and accounts of the many sellers that a batch or a carry-over pays."""

from collections.abc import Collection
from datetime import datetime
from typing import NamedTuple

from sqlalchemy import Connection, text

from infra.postgres.arrays import text_array
from infra.postgres.lookups import FENCE
from ledger.ids import SellerId, ShopId


class Enrolment(NamedTuple):
    seller_id: SellerId
    enrolled_at: datetime
    is_erased: bool


def find_enrolments(
    connection: Connection, shop_id: ShopId, seller_ids: Collection[SellerId]
) -> list[Enrolment]:
    """Return those of these sellers who are enrolled or erased, the latest enrolment first."""
    rows = connection.execute(
        text(f"""
            SELECT found.* FROM unnest(CAST(:sellers AS text[])) AS id, LATERAL (
                SELECT seller_id, enrolled_at, erased_at IS NOT NULL FROM sellers
                WHERE (shop_id, seller_id) = (:shop, id) {FENCE}
            ) AS found ORDER BY enrolled_at DESC, seller_id
        """),
        {"shop": shop_id, "sellers": text_array([*seller_ids])},
    )
    return [
        Enrolment(seller_id=seller_id, enrolled_at=enrolled_at, is_erased=is_erased)
        for seller_id, enrolled_at, is_erased in rows
    ]


def find_enrolment_times(
    connection: Connection, shop_id: ShopId, seller_ids: Collection[SellerId]
) -> dict[SellerId, datetime]:
    found = find_enrolments(connection, shop_id, seller_ids)
    return {enrolment.seller_id: enrolment.enrolled_at for enrolment in found if not enrolment.is_erased}


class Account(NamedTuple):
    seller: SellerId
    destination: str
    masked: str
    added_at: datetime
    is_removed: bool


def find_accounts(connection: Connection, shop_id: ShopId, seller_ids: Collection[SellerId]) -> list[Account]:
    """Return these sellers' accounts, the oldest first."""
    rows = connection.execute(
        text(f"""
            SELECT found.* FROM unnest(CAST(:sellers AS text[])) AS id, LATERAL (
                SELECT seller_id, destination_id, masked, added_at, removed_at IS NOT NULL FROM destinations
                WHERE (shop_id, seller_id) = (:shop, id) {FENCE}
            ) AS found ORDER BY added_at, destination_id
        """),
        {"shop": shop_id, "sellers": text_array([*seller_ids])},
    )
    return [
        Account(
            seller=seller_id,
            destination=destination_id,
            masked=masked,
            added_at=added_at,
            is_removed=is_removed,
        )
        for seller_id, destination_id, masked, added_at, is_removed in rows
    ]
