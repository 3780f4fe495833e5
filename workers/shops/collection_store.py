"""SQL for collection accounts and reference prefixes, which attribute a credit to a shop."""

from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import NamedTuple, TypedDict, cast

from sqlalchemy import Connection, Table, exists, func, or_, select, text, union_all, update
from sqlalchemy.dialects.postgresql import insert

from accounting.facts import is_unpaid_sql
from infra.postgres.advisory_locks import AdvisoryLock, lock_key
from infra.postgres.references import comparable_sql
from infra.postgres.tables import bank_accounts, collection_accounts, reference_prefixes, shops
from ledger.ids import ShopId


@dataclass(frozen=True, slots=True)
class Owned:
    """The shop that owns a reference prefix or collection account, and whether its use has ended."""

    shop_id: ShopId
    ended: bool


def lock_ownership(connection: Connection) -> None:
    """Serialise the registration of accounts and prefixes until the transaction ends."""
    connection.execute(
        text("SELECT pg_advisory_xact_lock(:key)"), {"key": lock_key(connection, AdvisoryLock.WHOSE_MONEY)}
    )


def find_shops_with_neither(connection: Connection) -> list[str]:
    """Return the shops that have neither an account nor a prefix."""
    unidentified = select(shops.c.shop_id).where(shops.c.identified_since.is_(None))
    return list(connection.scalars(unidentified.order_by(shops.c.shop_id)))


# --- prefixes ---


class OwnedPrefix(NamedTuple):
    prefix: str
    shop_id: ShopId


def find_overlapping_prefix(connection: Connection, prefix: str, *, but_of: str) -> OwnedPrefix | None:
    """Return another shop's prefix that overlaps this one (either starts with the other), and that shop."""
    c = reference_prefixes.c
    overlaps = or_(func.starts_with(c.prefix, prefix), func.starts_with(prefix, c.prefix))
    row = connection.execute(
        select(c.prefix, c.shop_id).where(c.shop_id != but_of, overlaps).order_by(c.prefix).limit(1)
    ).one_or_none()
    return None if row is None else OwnedPrefix(row.prefix, row.shop_id)


def find_open_orders_of_others(connection: Connection, prefix: str, *, but_of: str) -> tuple[int, str]:
    """Count other shops' unfunded orders whose reference starts with `prefix`; also return one example."""
    reference = f"coalesce(reference_key, {comparable_sql('bank_reference')})"
    row = connection.execute(
        text(f"""
            SELECT count(*) AS orders, min(shop_id || '/' || order_id) AS example FROM payments
            WHERE state = 'received' AND {is_unpaid_sql("payments")} AND shop_id <> :shop
              AND starts_with(CASE WHEN {reference} ~ '^RF[0-9]{{2}}' THEN substr({reference}, 5)
                              ELSE {reference} END, :prefix)
        """),
        {"prefix": prefix, "shop": but_of},
    ).one()
    return int(row.orders), row.example or ""


def find_prefix(connection: Connection, prefix: str) -> Owned | None:
    return _find_owner(connection, reference_prefixes, prefix=prefix)


def put_prefix(connection: Connection, prefix: str, shop_id: ShopId) -> None:
    """Assign a prefix to a shop, or reactivate one that it had before."""
    new = insert(reference_prefixes).values(prefix=prefix, shop_id=shop_id)
    connection.execute(new.on_conflict_do_update(index_elements=["prefix"], set_={"ended_at": None}))


def end_prefix(connection: Connection, prefix: str) -> None:
    ended = update(reference_prefixes).filter_by(prefix=prefix)
    connection.execute(ended.values(ended_at=func.clock_timestamp()))


# --- collection accounts ---


def find_collection_account(connection: Connection, bank_id: str, account_key: str) -> Owned | None:
    return _find_owner(connection, collection_accounts, bank_id=bank_id, account_key=account_key)


def find_other_bank_of_iban(connection: Connection, bank_id: str, account_key: str) -> str | None:
    """Return the other bank at which an IBAN is registered, if any."""
    others = (
        select(table.c.bank_id).where(table.c.account_key == account_key, table.c.bank_id != bank_id)
        for table in (bank_accounts, collection_accounts)
    )
    return connection.execute(union_all(*others).limit(1)).scalar_one_or_none()


def put_collection_account(
    connection: Connection, bank_id: str, account_key: str, *, account: str, is_iban: bool, shop_id: ShopId
) -> None:
    """Assign a collection account to a shop, or reactivate one that it had before."""
    key = {"bank_id": bank_id, "account_key": account_key}
    new = insert(collection_accounts).values(**key, account=account, is_iban=is_iban, shop_id=shop_id)
    connection.execute(new.on_conflict_do_update(index_elements=[*key], set_={"ended_at": None}))


def end_collection_account(connection: Connection, bank_id: str, account_key: str) -> None:
    ended = update(collection_accounts).filter_by(bank_id=bank_id, account_key=account_key)
    connection.execute(ended.values(ended_at=func.clock_timestamp()))


# --- both ---


def _find_owner(connection: Connection, table: Table, **key: str) -> Owned | None:
    row = connection.execute(select(table.c.shop_id, table.c.ended_at).filter_by(**key)).one_or_none()
    return None if row is None else Owned(row.shop_id, row.ended_at is not None)


def has_prefix_or_account(connection: Connection, shop_id: ShopId) -> bool:
    """Return whether a shop has a prefix or an account that has not ended."""
    current = (
        exists().where(table.c.shop_id == shop_id, table.c.ended_at.is_(None))
        for table in (reference_prefixes, collection_accounts)
    )
    return bool(connection.scalar(select(or_(*current))))


def mark_identified(connection: Connection, shop_id: ShopId, *, grace: timedelta) -> None:
    """Record when a shop gets its first prefix or collection account, and start the grace period."""
    shop = update(shops).where(shops.c.shop_id == shop_id, shops.c.identified_since.is_(None))
    now = func.clock_timestamp()
    connection.execute(shop.values(identified_since=now, grace_until=now + grace))


def change_grace(connection: Connection, shop_id: ShopId, *, grace: timedelta) -> None:
    """Set the length of the grace period, counted from the shop's first prefix or collection account."""
    shop = update(shops).where(shops.c.shop_id == shop_id, shops.c.identified_since.is_not(None))
    connection.execute(shop.values(grace_until=shops.c.identified_since + grace))


def mark_unidentified(connection: Connection, shop_id: ShopId) -> None:
    shop = update(shops).filter_by(shop_id=shop_id)
    connection.execute(shop.values(identified_since=None, grace_until=None))


class ListedPrefix(TypedDict):
    prefix: str
    since: datetime
    ended_at: datetime | None


class ListedCollectionAccount(TypedDict):
    bank: str
    account: str
    since: datetime
    ended_at: datetime | None


class Ownership(TypedDict):
    """What identifies a shop's incoming transfers, as the JSON output has it."""

    shop: ShopId
    reference_prefixes: list[ListedPrefix]
    collection_accounts: list[ListedCollectionAccount]
    # Until when orders and credits may omit them.
    grace_until: datetime | None


def find_ownership(connection: Connection, shop_id: ShopId) -> Ownership:
    """Return a shop's current and ended prefixes and collection accounts, oldest first."""
    prefix = reference_prefixes.c
    prefixes = (
        select(prefix.prefix, prefix.since, prefix.ended_at)
        .filter_by(shop_id=shop_id)
        .order_by(prefix.since, prefix.prefix)
    )
    account = collection_accounts.c
    accounts = (
        select(account.bank_id.label("bank"), account.account, account.since, account.ended_at)
        .filter_by(shop_id=shop_id)
        .order_by(account.since, account.account)
    )
    return Ownership(
        shop=shop_id,
        reference_prefixes=[
            cast("ListedPrefix", dict(row)) for row in connection.execute(prefixes).mappings()
        ],
        collection_accounts=[
            cast("ListedCollectionAccount", dict(row)) for row in connection.execute(accounts).mappings()
        ],
        grace_until=connection.scalar(select(shops.c.grace_until).filter_by(shop_id=shop_id)),
    )
