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
from workers.payout.withdrawals.decisions import Verdict
from workers.payout.withdrawals.limit_store import counts_towards_limits_sql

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
    return [Listed(*row) for row in rows]


def awaits_replay(connection: Connection) -> bool:
    """Return whether messages may be lost and not replayed yet. Operators repeat lost actions after that."""
    query = """
        SELECT EXISTS (
            SELECT FROM open_data_losses
            WHERE state = 'unchecked' OR EXISTS (SELECT FROM forgotten WHERE state = 'open')
               OR EXISTS (SELECT FROM replays WHERE state <> 'finished'))
    """
    return bool(connection.scalar(text(query)))


class History(NamedTuple):
    """What has happened to a withdrawal in review, and what else its seller has withdrawn."""

    stored_cause: str
    had_name_mismatch: bool
    is_password_replaced: bool
    has_review: bool
    """It has a review of its own, or another withdrawal of its seller has an undecided one."""
    is_rejection_proposed: bool
    day_minor: int
    """The seller's other withdrawals on its UTC day, where limits will count it however late it is paid."""
    hour_count: int
    """Those within an hour before or after it."""


def read_histories(connection: Connection, payout_ids: Iterable[UUID]) -> dict[UUID, History]:
    """Return the histories of those locked withdrawals that are in review, the oldest first."""
    rows = connection.execute(
        text(f"""
            WITH open_reviews AS (
                SELECT shop_id, seller_id, r.verdict FROM withdrawals
                JOIN withdrawal_reviews AS r USING (payout_id)
                WHERE state = 'pending' AND r.decided_at IS NULL
                UNION
                SELECT shop_id, seller_id, r.verdict FROM withdrawals
                JOIN transfer_reviews AS r USING (payout_id) JOIN transfers AS t USING (payout_id)
                WHERE t.ended_at IS NULL AND r.decided_at IS NULL
            )
            SELECT w.payout_id, w.over_limit, w.mismatched_verdict IS NOT NULL,
                   (SELECT password_changed_at > w.reserved_at FROM sellers
                    WHERE (shop_id, seller_id) = (w.shop_id, w.seller_id))
                   OR EXISTS (SELECT FROM password_resets
                              WHERE (shop_id, seller_id) = (w.shop_id, w.seller_id)
                                AND decided_at > w.requested_at),
                   EXISTS (SELECT FROM withdrawal_reviews WHERE payout_id = w.payout_id)
                   OR (w.shop_id, w.seller_id) IN (SELECT shop_id, seller_id FROM open_reviews),
                   (w.shop_id, w.seller_id) IN (
                       SELECT shop_id, seller_id FROM open_reviews WHERE verdict = 'reject'),
                   used.day_minor, used.hour_count
            FROM unnest(CAST(:ids AS uuid[])) AS given(id)
            CROSS JOIN LATERAL (SELECT * FROM withdrawals WHERE payout_id = given.id LIMIT 1) AS w
            CROSS JOIN LATERAL (
                SELECT CAST(coalesce(sum(other.amount_minor) FILTER (
                           WHERE date_trunc('day', other.reserved_at, 'UTC')
                                 = date_trunc('day', w.reserved_at, 'UTC')), 0) AS bigint) AS day_minor,
                       count(*) FILTER (
                           WHERE other.reserved_at - w.reserved_at BETWEEN '-1 hour' AND '1 hour'
                       ) AS hour_count
                FROM withdrawals AS other
                WHERE (other.shop_id, other.seller_id, other.currency) = (w.shop_id, w.seller_id, w.currency)
                  AND other.reserved_at BETWEEN w.reserved_at - interval '24 hours'
                                            AND w.reserved_at + interval '24 hours'
                  AND {counts_towards_limits_sql("other")}
            ) AS used
            WHERE {_IS_IN_REVIEW} ORDER BY w.reserved_at, w.payout_id
        """),
        {"ids": uuid_array(payout_ids)},
    )
    return {payout_id: History(*history) for payout_id, *history in rows}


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
        "verdict": Verdict.APPROVE.value,
        "proposed_by": proposed_by,
        "proposed_why": why,
        "proposed_at": proposed_at,
        "decided_by": approved_by,
        "decided_why": why,
        "decided_at": now,
    }
    insert_rows(connection, withdrawal_reviews, [{"payout_id": id_, **review} for id_ in sorted(payout_ids)])
