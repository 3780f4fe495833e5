"""SQL for the withdrawals that a batch examines, and for its approvals."""

from collections.abc import Iterable
from datetime import datetime
from typing import Final, NamedTuple
from uuid import UUID

from sqlalchemy import Connection, text

from infra.postgres.arrays import uuid_array
from infra.postgres.bulk import insert_rows
from infra.postgres.tables import withdrawal_reviews
from ledger.ids import SellerId, ShopId
from workers.payout.withdrawals.decisions import ReviewVerdict

_IS_IN_REVIEW: Final = "w.state = 'pending' AND w.pending_reason = 'over_limit' AND w.over_limit IS NOT NULL"


class Listed(NamedTuple):
    """A withdrawal as a batch's proposal and output list it; the amount is in minor units."""

    withdrawal: str
    seller: SellerId
    destination: str
    amount: int


def find_in_review(connection: Connection, shop_id: ShopId, currency: str, *, limit: int) -> list[Listed]:
    """Return each seller's oldest withdrawal in review, then the second, so that no seller fills the list."""
    rows = connection.execute(
        text(f"""
            SELECT withdrawal_id, seller_id, destination_id, amount_minor FROM withdrawals AS w
            WHERE (shop_id, currency) = (:shop, :currency) AND {_IS_IN_REVIEW}
            ORDER BY row_number() OVER (PARTITION BY seller_id ORDER BY reserved_at, payout_id),
                     reserved_at, payout_id
            LIMIT :limit
        """),
        {"shop": shop_id, "currency": currency, "limit": limit},
    )
    return [
        Listed(
            withdrawal=row.withdrawal_id,
            seller=row.seller_id,
            destination=row.destination_id,
            amount=row.amount_minor,
        )
        for row in rows
    ]


def awaits_replay(connection: Connection) -> bool:
    """Return whether messages may be lost and not replayed yet. Operators repeat lost actions after that."""
    query = """
        SELECT EXISTS (
            SELECT FROM open_data_losses
            WHERE state = 'unchecked' OR EXISTS (SELECT FROM forgotten WHERE state = 'open')
               OR EXISTS (SELECT FROM replays WHERE state <> 'finished'))
    """
    return bool(connection.scalar(text(query)))


def keep_in_review(connection: Connection, payout_ids: Iterable[UUID]) -> list[UUID]:
    """Return those of these locked withdrawals that are in review."""
    query = f"""
        SELECT w.payout_id FROM unnest(CAST(:ids AS uuid[])) AS given(id)
        CROSS JOIN LATERAL (SELECT * FROM withdrawals WHERE payout_id = given.id LIMIT 1) AS w
        WHERE {_IS_IN_REVIEW}
    """
    return list(connection.scalars(text(query), {"ids": uuid_array(payout_ids)}))


def insert_approvals(
    connection: Connection,
    payout_ids: Iterable[UUID],
    *,
    proposed_by: str,
    proposed_at: datetime,
    approved_by: str | None,
    why: str,
    now: datetime,
) -> None:
    """Record a finished review for locked withdrawals that have none. The database requires two operators."""
    review = {
        "verdict": ReviewVerdict.APPROVE.value,
        "proposed_by": proposed_by,
        "proposed_why": why,
        "proposed_at": proposed_at,
        "decided_by": approved_by,
        "decided_why": why,
        "decided_at": now,
    }
    insert_rows(connection, withdrawal_reviews, [{"payout_id": id_, **review} for id_ in sorted(payout_ids)])
