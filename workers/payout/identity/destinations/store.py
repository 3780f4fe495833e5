"""SQL for sellers' and shops' destinations; `sellers` itself is written by passwords/."""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final, NamedTuple
from uuid import UUID

from sqlalchemy import Connection, Row, select, text, update

from infra.crypto.destinations import ERASED_MASK
from infra.postgres.bulk import insert_rows
from infra.postgres.tables import destinations
from ledger.ids import SellerId, ShopId

# The third part is the destination's id.
DestinationKey = tuple[ShopId, SellerId, str]

_IS_GIVEN: Final = "(shop_id, seller_id, destination_id) = (:shop_id, :seller_id, :destination_id)"


@dataclass(frozen=True, slots=True)
class StoredDestination:
    details_encrypted: bytes
    is_removed: bool
    is_closed: bool
    is_by_operators: bool
    masked: str


def find_destinations(
    connection: Connection, keys: Iterable[DestinationKey]
) -> dict[DestinationKey, StoredDestination]:
    """Return the known destinations among these, including removed ones."""
    ordered = sorted(set(keys))
    return {
        (row.shop_id, row.seller_id, row.destination_id): StoredDestination(
            details_encrypted=bytes(row.details_encrypted),
            is_removed=row.removed_at is not None,
            is_closed=row.closed_at is not None,
            is_by_operators=row.is_by_operators,
            masked=row.masked,
        )
        for row in connection.execute(
            text("""
                SELECT shop_id, seller_id, destination_id, details_encrypted, removed_at, closed_at,
                       is_by_operators, masked
                FROM destinations
                WHERE (shop_id, seller_id, destination_id) IN (
                    SELECT * FROM unnest(
                        CAST(:shops AS text[]), CAST(:sellers AS text[]), CAST(:destinations AS text[])
                    )
                )
            """),
            {
                "shops": [shop_id for shop_id, _, _ in ordered],
                "sellers": [seller_id for _, seller_id, _ in ordered],
                "destinations": [destination_id for _, _, destination_id in ordered],
            },
        )
    }


def insert_destination(
    connection: Connection,
    key: DestinationKey,
    *,
    details_encrypted: bytes,
    masked: str,
    now: datetime,
    is_by_operators: bool = False,
) -> bool:
    """Add a destination; False if its id is known. A shop's own destination has `NO_SELLER`."""
    row = {**_columns(key), "details_encrypted": details_encrypted, "masked": masked, "added_at": now}
    row["is_by_operators"] = is_by_operators
    return bool(
        insert_rows(connection, destinations, [row], skip_existing=True, returning=("destination_id",))
    )


def mark_destination_removed(connection: Connection, key: DestinationKey, *, now: datetime) -> None:
    connection.execute(update(destinations).filter_by(**_columns(key)).values(removed_at=now))


def mark_closed(connection: Connection, key: DestinationKey, *, now: datetime) -> None:
    """
    Record that the bank reports an account as closed.

    The caller has locked transfers, for which a removal waits while it holds this row. A locked row is
    therefore skipped; if it stays in use, the next payout that comes back marks it.
    """
    connection.execute(
        text(f"""
            UPDATE destinations SET closed_at = :now
            WHERE {_IS_GIVEN} AND closed_at IS NULL
              AND EXISTS (SELECT FROM destinations WHERE {_IS_GIVEN} FOR NO KEY UPDATE SKIP LOCKED)
        """),
        {**_columns(key), "now": now},
    )


def mark_refused(connection: Connection, key: DestinationKey, payout_id: UUID) -> None:
    """
    Mark a locked seller's destination as refused because of a payout; an earlier refusal stays.

    Operators' commands may lack the encryption key, so the seller's other destinations are compared by their
    masks here. `accounts.find_refused` compares the whole numbers for each new withdrawal.
    """
    connection.execute(
        text(f"""
            UPDATE destinations AS d SET refused_payout_id = coalesce(given.refused_payout_id, :payout_id)
            FROM (SELECT masked, refused_payout_id FROM destinations WHERE {_IS_GIVEN}) AS given
            WHERE (d.shop_id, d.seller_id, d.masked) = (:shop_id, :seller_id, given.masked)
              AND d.refused_payout_id IS NULL
        """),
        {**_columns(key), "payout_id": payout_id},
    )


def lift_refusal(connection: Connection, key: DestinationKey) -> None:
    """End any refusal of a locked seller's account number, because operators have approved a payout to it."""
    connection.execute(
        text(f"""
            UPDATE destinations SET refused_payout_id = NULL
            WHERE (shop_id, seller_id) = (:shop_id, :seller_id)
              AND refused_payout_id = (SELECT refused_payout_id FROM destinations WHERE {_IS_GIVEN})
        """),
        _columns(key),
    )


class EncryptedDestination(NamedTuple):
    destination_id: str
    details_encrypted: bytes
    refused_payout_id: UUID | None


def find_with_refused(connection: Connection, key: DestinationKey) -> list[EncryptedDestination]:
    """Return a destination and its seller's refused ones, except those that an erasure has overwritten."""
    rows = connection.execute(
        text("""
            SELECT destination_id, details_encrypted, refused_payout_id FROM destinations
            WHERE (shop_id, seller_id) = (:shop_id, :seller_id) AND details_encrypted <> ''
              AND (destination_id = :destination_id OR refused_payout_id IS NOT NULL)
            ORDER BY destination_id
        """),
        _columns(key),
    )
    return [EncryptedDestination(**row._asdict()) for row in rows]


def list_encrypted(
    connection: Connection, shop_id: ShopId, seller_id: SellerId
) -> list[EncryptedDestination]:
    """Return a seller's destinations that no erasure has overwritten; removed ones come last."""
    query = (
        select(*destinations.c[EncryptedDestination._fields])
        .filter_by(shop_id=shop_id, seller_id=seller_id)
        .where(destinations.c.details_encrypted != b"")
        .order_by(destinations.c.removed_at.desc().nulls_first(), destinations.c.added_at)
    )
    return [EncryptedDestination(**row._asdict()) for row in connection.execute(query)]


def find_with_same_masks(
    connection: Connection, shop_id: ShopId, given: Collection[tuple[SellerId, str]], *, by_ending: bool
) -> list[tuple[SellerId, str, bytes]]:
    """Return seller, id and ciphertext of each destination, even a removed one, with a given one's mask."""
    mask = "right(masked, 2)" if by_ending else "masked"
    rows = connection.execute(
        text(f"""
            SELECT seller_id, destination_id, details_encrypted FROM destinations
            WHERE shop_id = :shop AND seller_id <> '' AND details_encrypted <> '' AND ({mask} IN (
                SELECT (SELECT {mask} FROM destinations
                        WHERE (shop_id, seller_id, destination_id) = (:shop, given.seller, given.id))
                FROM unnest(CAST(:sellers AS text[]), CAST(:ids AS text[])) AS given(seller, id)
            )) IS TRUE  -- A hashed subplan: with stale statistics, a join could be quadratic.
            ORDER BY seller_id, destination_id
        """),
        {"shop": shop_id, "sellers": [seller for seller, _ in given], "ids": [id_ for _, id_ in given]},
    )
    return [(row.seller_id, row.destination_id, row.details_encrypted) for row in rows]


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


@dataclass(frozen=True, slots=True)
class ListedDestination:
    """A destination that is not removed; `destination` is its masked account number."""

    destination_id: str
    destination: str
    added_at: datetime


@dataclass(frozen=True, slots=True)
class DestinationStatus(ListedDestination):
    """A destination as its seller and the shop see it; `closed_at` is when the bank reported it closed."""

    closed_at: datetime | None
    is_by_operators: bool


@dataclass(frozen=True, slots=True)
class DestinationDetails(ListedDestination):
    """A destination as operators see it; `refused_payout_id` is a payout to it that they rejected."""

    refused_payout_id: UUID | None
    closed_at: datetime | None
    is_by_operators: bool


def list_destinations(
    connection: Connection, shop_id: ShopId, seller_id: SellerId
) -> list[ListedDestination]:
    """Return the destinations that are not removed, the oldest first; `NO_SELLER` is the shop."""
    return [ListedDestination(**row._asdict()) for row in _read_destinations(connection, shop_id, seller_id)]


def list_destination_statuses(
    connection: Connection, shop_id: ShopId, seller_id: SellerId
) -> list[DestinationStatus]:
    """Return the destinations that are not removed, the oldest first, with what their seller may know."""
    rows = _read_destinations(connection, shop_id, seller_id, "closed_at", "is_by_operators")
    return [DestinationStatus(**row._asdict()) for row in rows]


def list_usable_destination_ids(connection: Connection, shop_id: ShopId, seller_id: SellerId) -> list[str]:
    """Return the destinations that are not removed or closed, and have no rejected payout."""
    rows = _read_destinations(connection, shop_id, seller_id, "closed_at", "refused_payout_id")
    return [row.destination_id for row in rows if not (row.closed_at or row.refused_payout_id)]


def _read_destinations(
    connection: Connection, shop_id: ShopId, seller_id: SellerId, *more: str
) -> Sequence[Row[Any]]:
    """Return the destinations that are not removed, masked, with `more` columns."""
    d = destinations.c
    query = (
        select(d.destination_id, d.masked.label("destination"), d.added_at, *(d[name] for name in more))
        .filter_by(shop_id=shop_id, seller_id=seller_id, removed_at=None)
        .order_by(d.added_at, d.destination_id)
    )
    return connection.execute(query).all()


class AddedAccount(NamedTuple):
    """A seller's destination, masked, with the seller's enrolment."""

    seller: SellerId
    destination_id: str
    destination: str
    added_at: datetime
    removed_at: datetime | None
    enrolled_at: datetime | None
    frozen: bool


def find_added_since(connection: Connection, shop_id: ShopId, since: datetime) -> list[AddedAccount]:
    """Return the accounts that a shop's sellers got from this time on, even removed ones, oldest first."""
    rows = connection.execute(
        text("""
            SELECT seller_id, destination_id, masked, added_at, removed_at, enrolled_at,
                   EXISTS (SELECT FROM seller_freezes
                           WHERE (shop_id, seller_id) = (d.shop_id, d.seller_id) AND ended_at IS NULL)
            FROM destinations AS d LEFT JOIN sellers USING (shop_id, seller_id)
            WHERE shop_id = :shop AND seller_id <> '' AND added_at >= :since
            ORDER BY added_at, seller_id, destination_id
        """),
        {"shop": shop_id, "since": since},
    )
    return [
        AddedAccount(
            seller=seller_id,
            destination_id=destination_id,
            destination=masked,
            added_at=added_at,
            removed_at=removed_at,
            enrolled_at=enrolled_at,
            frozen=is_frozen,
        )
        for seller_id, destination_id, masked, added_at, removed_at, enrolled_at, is_frozen in rows
    ]


def find_active_shops(connection: Connection, shop_ids: Iterable[str]) -> set[str]:
    """Return the shops whose sellers may make requests; this includes shops that are closing."""
    return {
        row.shop_id
        for row in connection.execute(
            text("SELECT shop_id FROM shops WHERE state = 'active' AND shop_id = ANY(CAST(:ids AS text[]))"),
            {"ids": sorted(set(shop_ids))},
        )
    }


@dataclass(frozen=True, slots=True)
class SellerDetails:
    """The first members of `holdfast seller show --json`. The times are None if the seller never enrolled."""

    shop: ShopId
    seller: SellerId
    enrolled_at: datetime | None
    password_changed_at: datetime | None
    erased_at: datetime | None
    passkey_set_at: datetime | None
    failed_attempts: int
    locked: bool
    locked_until: datetime | None
    password_reset_until: datetime | None
    password_reset_lapsed: bool
    destinations: list[DestinationDetails]


def find_seller(connection: Connection, shop_id: ShopId, seller_id: SellerId) -> SellerDetails | None:
    """
    Return a seller's details for display, without the password hash or full account numbers.

    Return None if the seller has not enrolled, appeared in an order or had a verdict.
    """
    row = connection.execute(
        text("""
                SELECT shop_id AS shop, seller_id AS seller, enrolled_at, password_changed_at, erased_at,
                       passkey_set_at, coalesce(failed_attempts, 0) AS failed_attempts,
                       coalesce(locked_by_failures OR locked_until > clock_timestamp(), false) AS locked,
                       CASE WHEN NOT locked_by_failures THEN locked_until END AS locked_until,
                       CASE WHEN password_reset_until > clock_timestamp() THEN password_reset_until
                       END AS password_reset_until,
                       coalesce(password_reset_until <= clock_timestamp(), false) AS password_reset_lapsed
                FROM (VALUES (CAST(:shop AS text), CAST(:seller AS text))) AS wanted(shop_id, seller_id)
                LEFT JOIN sellers USING (shop_id, seller_id)
                WHERE enrolled_at IS NOT NULL
                   OR EXISTS (SELECT FROM balance_lines WHERE (shop_id, seller_id) = (:shop, :seller))
                   OR EXISTS (SELECT FROM seller_verifications WHERE (shop_id, seller_id) = (:shop, :seller))
            """),
        {"shop": shop_id, "seller": seller_id},
    ).one_or_none()
    if row is None:
        return None
    marks = ("refused_payout_id", "closed_at", "is_by_operators")
    accounts = _read_destinations(connection, shop_id, seller_id, *marks)
    return SellerDetails(
        **row._asdict(), destinations=[DestinationDetails(**account._asdict()) for account in accounts]
    )
