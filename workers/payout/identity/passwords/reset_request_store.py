"""SQL for sellers' requests to have their password reset."""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime
from typing import Final

from sqlalchemy import Connection, func, select, update
from sqlalchemy.dialects.postgresql import insert

from infra.postgres.advisory_locks import lock_names
from infra.postgres.tables import reset_requests
from ledger.ids import SellerId, ShopId
from workers.payout.identity.passwords.decisions import (
    REQUEST_MAX_AGE,
    SELLER_REQUESTS,
    SHOP_REQUESTS,
    RecentRequests,
)

_R: Final = reset_requests.c
_WAS_ACCEPTED: Final = _R.ended_at.is_distinct_from(_R.requested_at)


def is_refused_sql(request: str) -> str:
    """Return the SQL condition that a request was refused on arrival: it ended at the time it was made."""
    return f"{request}.ended_at IS NOT DISTINCT FROM {request}.requested_at"


def is_open_sql(request: str) -> str:
    """Return the SQL condition that a request waits for operators."""
    return f"""{request}.ended_at IS NULL
        AND {request}.requested_at > statement_timestamp() - make_interval(days => {REQUEST_MAX_AGE.days})"""


@dataclass(frozen=True, slots=True)
class StoredResetRequest:
    """A request ends when operators approve or decline it, or when the password is changed."""

    event_id: str
    requested_at: datetime
    ended_at: datetime | None
    is_declined: bool

    @property
    def expires_at(self) -> datetime:
        return self.requested_at + REQUEST_MAX_AGE

    def is_open(self, now: datetime) -> bool:
        return self.ended_at is None and now < self.expires_at


def lock_shops(connection: Connection, shop_ids: Iterable[str]) -> None:
    """Serialise these shops' requests until the transaction ends, so that each counts the earlier ones."""
    lock_names(connection, "reset requests", shop_ids)


def find_latest(connection: Connection, shop_id: ShopId, seller_id: SellerId) -> StoredResetRequest | None:
    """Return a seller's latest request that was not refused on arrival."""
    query = select(_R.event_id, _R.requested_at, _R.ended_at, _R.is_declined).where(_WAS_ACCEPTED)
    query = query.filter_by(shop_id=shop_id, seller_id=seller_id).order_by(_R.requested_at.desc()).limit(1)
    row = connection.execute(query).first()
    return None if row is None else StoredResetRequest(**row._asdict())


def count_recent(
    connection: Connection, shop_id: ShopId, seller_id: SellerId, *, now: datetime
) -> RecentRequests:
    def count(since: datetime, **whose: str) -> int:
        query = select(func.count()).select_from(reset_requests).filter_by(shop_id=shop_id, **whose)
        return connection.execute(query.where(_R.requested_at > since, _WAS_ACCEPTED)).scalar_one()

    latest = find_latest(connection, shop_id, seller_id)
    return RecentRequests(
        has_open=latest is not None and latest.is_open(now),
        of_seller=count(now - SELLER_REQUESTS.period, seller_id=seller_id),
        of_shop=count(now - SHOP_REQUESTS.period),
    )


def insert_request(
    connection: Connection, shop_id: ShopId, seller_id: SellerId, event_id: str, *, now: datetime
) -> None:
    row = {"shop_id": shop_id, "event_id": event_id, "seller_id": seller_id, "requested_at": now}
    connection.execute(insert(reset_requests).values(row))


def insert_refused(
    connection: Connection, shop_id: ShopId, seller_id: SellerId, event_id: str, *, now: datetime
) -> None:
    """Store a refused request, which only warns reviewers. It is never open, and counts towards no limit."""
    row = {"shop_id": shop_id, "event_id": event_id, "seller_id": seller_id, "requested_at": now}
    connection.execute(insert(reset_requests).values(**row, ended_at=now).on_conflict_do_nothing())


def decline_request(
    connection: Connection, shop_id: ShopId, seller_id: SellerId, event_id: str, *, now: datetime
) -> None:
    """Decline one request of a locked seller, whether or not it has ended."""
    statement = update(reset_requests).filter_by(shop_id=shop_id, seller_id=seller_id, event_id=event_id)
    connection.execute(statement.values(ended_at=func.coalesce(_R.ended_at, now), is_declined=True))


def end_requests(
    connection: Connection, shop_id: ShopId, seller_id: SellerId, *, now: datetime, is_declined: bool = False
) -> int:
    """End a locked seller's open request, if any; return how many were ended."""
    statement = update(reset_requests).filter_by(shop_id=shop_id, seller_id=seller_id, ended_at=None)
    statement = statement.where(_R.requested_at > now - REQUEST_MAX_AGE)
    return connection.execute(statement.values(ended_at=now, is_declined=is_declined)).rowcount
