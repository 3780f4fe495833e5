"""SQL for withdrawals that a lost database may have decided; see `workers.recovery.undecided_withdrawals`."""

from collections.abc import Collection
from dataclasses import dataclass
from datetime import datetime
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.facts import is_open_hold_sql, left_of_hold_sql
from accounting.journal.balances import IS_SELLERS_POSTING
from accounting.journal.postings import SellerCurrency
from infra.postgres.arrays import uuid_array
from ledger.states import RecoveryState
from workers.ordering.recovery_store import follows_refund_sql, is_in_recovery_sql, restore_point_sql
from workers.payout.withdrawals.decisions import DataLossImpact


def _is_same_balance_sql(row: str) -> str:
    return f"({row}.shop_id, {row}.seller_id, {row}.currency) = (w.shop_id, w.seller_id, w.currency)"


def find_impacts(connection: Connection, payout_ids: Collection[UUID]) -> dict[UUID, DataLossImpact]:
    """Return what a data loss means for these withdrawals. Their sellers and balances must be locked."""
    if not payout_ids:
        return {}
    # The subquery hides the array's length, which would make PostgreSQL plan again for each call.
    rows = connection.execute(
        text(f"""
            SELECT w.payout_id, w.recovery_state,
                   restored_to IS NOT NULL
                       OR EXISTS (SELECT FROM replays WHERE state <> 'finished') AS may_be_decided,
                   CASE WHEN restored_to IS NOT NULL THEN (
                       SELECT sum({left_of_hold_sql("h")} - h.fee_minor) FROM holds AS h
                       WHERE hold_id = ANY(ARRAY(
                           SELECT cause_id FROM postings AS p
                           WHERE {_is_same_balance_sql("p")} AND {IS_SELLERS_POSTING}
                             AND booked_at > restored_to AND kind IN ('released', 'fee_taken')))
                   ) END AS released_minor,
                   {follows_refund_sql("w")} OR EXISTS (
                       SELECT FROM withdrawals AS other
                       WHERE {is_in_recovery_sql("other")} AND {_is_same_balance_sql("other")}
                         AND other.recovery_state NOT IN ('cleared', 'short')) AS has_rival
            FROM unnest((SELECT CAST(:ids AS uuid[]))) AS given(id)
            CROSS JOIN LATERAL (
                SELECT *, {restore_point_sql("requested_at")} AS restored_to FROM withdrawals
                WHERE payout_id = given.id LIMIT 1) AS w
        """),
        {"ids": uuid_array(payout_ids)},
    )
    return {
        row.payout_id: DataLossImpact(
            state=RecoveryState(row.recovery_state) if row.recovery_state else None,
            may_be_decided=row.may_be_decided,
            released_minor=int(row.released_minor or 0),
            has_rival=row.has_rival,
        )
        for row in rows
    }


def find_replayed(connection: Connection, payout_ids: Collection[UUID]) -> set[UUID]:
    """Return those of these undecided withdrawals that a replay has brought."""
    if not payout_ids:
        return set()
    query = text("""
        SELECT payout_id FROM withdrawals AS w
        WHERE payout_id = ANY(CAST(:ids AS uuid[])) AND (is_replayed OR EXISTS (
            SELECT FROM password_attempts AS a
            WHERE (a.shop_id, a.seller_id, a.payout_id) = (w.shop_id, w.seller_id, w.payout_id)
              AND a.state IN ('waiting', 'counted') AND a.is_replayed))
    """)
    return set(connection.scalars(query, {"ids": uuid_array(payout_ids)}))


def change_state(
    connection: Connection, payout_id: UUID, *, old: RecoveryState | None, new: RecoveryState
) -> None:
    """Change a withdrawal's recovery state, unless another process has changed it first."""
    connection.execute(
        text("""
            UPDATE withdrawals SET recovery_state = :new
            WHERE payout_id = :id AND state = 'checking' AND recovery_state IS NOT DISTINCT FROM :old
        """),
        {"id": payout_id, "old": old and old.value, "new": new.value},
    )


@dataclass(frozen=True, slots=True)
class Undecided:
    """A withdrawal that was set aside. `restored_to` is None unless it was booked before a data loss."""

    payout_id: UUID
    key: SellerCurrency
    amount_minor: int
    state: RecoveryState
    restored_to: datetime | None
    available_minor: int
    held_minor: int
    follows_refund: bool


def has_undecided(connection: Connection) -> bool:
    query = text(f"SELECT EXISTS (SELECT FROM withdrawals AS w WHERE {is_in_recovery_sql('w')})")
    return bool(connection.scalar(query))


def find_undecided(connection: Connection) -> list[Undecided]:
    """Return the withdrawals that were set aside and are not decided yet, oldest first."""
    rows = connection.execute(
        text(f"""
            SELECT w.*, {restore_point_sql("w.requested_at")} AS restored_to,
                   {follows_refund_sql("w")} AS follows_refund,
                   (SELECT available_minor FROM available_balances AS b WHERE {_is_same_balance_sql("b")}),
                   (SELECT sum({left_of_hold_sql("h")}) FROM holds AS h
                    WHERE {_is_same_balance_sql("h")} AND {is_open_hold_sql("h")}) AS held_minor
            FROM withdrawals AS w WHERE {is_in_recovery_sql("w")} ORDER BY w.requested_at
        """)
    )
    return [
        Undecided(
            payout_id=row.payout_id,
            key=SellerCurrency(row.shop_id, row.seller_id, row.currency),
            amount_minor=row.amount_minor,
            state=RecoveryState(row.recovery_state),
            restored_to=row.restored_to,
            available_minor=int(row.available_minor or 0),
            held_minor=int(row.held_minor or 0),
            follows_refund=row.follows_refund,
        )
        for row in rows
    ]


def find_later_requests(connection: Connection, payout_id: UUID, *, after: datetime) -> list[UUID]:
    """Return the withdrawals from the same balance that were booked after this one, and after that time."""
    query = text(f"""
        SELECT later.payout_id FROM withdrawals AS w
        JOIN withdrawals AS later ON {_is_same_balance_sql("later")}
        WHERE w.payout_id = :id AND later.requested_at > greatest(w.requested_at, :after)
        ORDER BY later.requested_at
    """)
    return list(connection.scalars(query, {"id": payout_id, "after": after}))
