"""SQL for shops' credits to sellers (`seller_credits`)."""

from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass, fields
from datetime import date, datetime
from uuid import UUID

from sqlalchemy import Connection, func, select

from accounting.journal.postings import SellerCurrency
from infra.postgres.advisory_locks import lock_names
from infra.postgres.bulk import insert_rows
from infra.postgres.tables import seller_credits, sellers
from ledger.ids import SellerId, ShopId, key_id


def credit_key_of(shop_id: ShopId, credit_id: str) -> UUID:
    """Derive a credit's key, which is also the cause of its postings."""
    return key_id("seller_credit", shop_id, credit_id)


@dataclass(frozen=True, slots=True)
class SellerCredit:
    """A credit to a seller; minor units. An operators' credit has no `event_id` and no `counted_on`."""

    shop_id: ShopId
    credit_id: str
    seller_id: SellerId
    amount_minor: int
    currency: str
    reason: str
    event_id: str | None = None
    counted_on: date | None = None

    @property
    def credit_key(self) -> UUID:
        return credit_key_of(self.shop_id, self.credit_id)

    @property
    def seller(self) -> SellerCurrency:
        return SellerCurrency(self.shop_id, self.seller_id, self.currency)

    @property
    def content(self) -> dict[str, object]:
        """What a repeat must agree on, by the request's field names. The reason may differ."""
        return {"seller_id": self.seller_id, "amount": self.amount_minor, "currency": self.currency}


def find_credit(connection: Connection, shop_id: ShopId, credit_id: str) -> SellerCredit | None:
    query = select(*(seller_credits.c[field.name] for field in fields(SellerCredit)))
    row = connection.execute(query.filter_by(credit_key=credit_key_of(shop_id, credit_id))).one_or_none()
    return None if row is None else SellerCredit(**row._asdict())


def lock_credit_ids(connection: Connection, shop_ids: Iterable[ShopId]) -> None:
    """Keep other transactions from booking credits for these shops."""
    lock_names(connection, "seller credits", set(shop_ids))


def insert_credits(
    connection: Connection, credits_: Sequence[SellerCredit], *, now: datetime, entry_id: UUID | None = None
) -> None:
    """Store credits; `entry_id` is the bank credit from which they are carried over."""
    shared = {"credited_at": now} | ({} if entry_id is None else {"entry_id": entry_id})
    rows = [asdict(credit) | {"credit_key": credit.credit_key, **shared} for credit in credits_]
    insert_rows(connection, seller_credits, rows)


def sum_requested(connection: Connection, credit: SellerCredit) -> int:
    """Return what the shop's requests have credited so far on this request's day; minor units."""
    same_day = {"shop_id": credit.shop_id, "counted_on": credit.counted_on, "currency": credit.currency}
    return int(connection.scalar(select(func.sum(seller_credits.c.amount_minor)).filter_by(**same_day)) or 0)


def is_erased(connection: Connection, shop_id: ShopId, seller_id: SellerId) -> bool:
    query = select(sellers.c.erased_at).filter_by(shop_id=shop_id, seller_id=seller_id)
    return connection.scalar(query) is not None
