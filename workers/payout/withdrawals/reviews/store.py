"""SQL for the facts behind withdrawals' warnings. It neither locks nor decrypts, so that lists can use it."""

from collections.abc import Collection, Sequence
from datetime import datetime
from typing import Any, Final
from uuid import UUID

from sqlalchemy import Connection, Row, text

from accounting.actions.store import is_agreed_sql
from accounting.journal.postings import SellerCurrency
from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import FENCE
from ledger.ids import ShopId
from ledger.states import Purpose
from workers.payout.earlier_events_store import find_open_attempts
from workers.payout.identity.passwords.reset_store import awaits_first_review_sql, undecided_resets_sql
from workers.payout.identity.verification.store import find_unverified
from workers.payout.ids import payout_id_of
from workers.payout.withdrawals.decisions import Limit, Limits, Usage
from workers.payout.withdrawals.limit_store import (
    counts_towards_limits_sql,
    find_seller_limits,
    find_shop_limits,
)
from workers.payout.withdrawals.reviews.decisions import ReviewFacts, ReviewWarning, find_warnings

_OF_SELLER: Final = "(shop_id, seller_id) = (w.shop_id, w.seller_id)"
_REVOKED_AT: Final = "SELECT max(revoked_at) FROM sender_keys WHERE sender_kind = 'shop' AND sender_id = {}"
_FACTS: Final = text(f"""
    WITH open_reviews AS (
        SELECT shop_id, seller_id, r.verdict FROM withdrawals JOIN withdrawal_reviews AS r USING (payout_id)
        WHERE state = 'pending' AND r.decided_at IS NULL
        UNION
        SELECT shop_id, seller_id, r.verdict FROM withdrawals
        JOIN transfer_reviews AS r USING (payout_id) JOIN transfers AS t USING (payout_id)
        WHERE t.ended_at IS NULL AND r.decided_at IS NULL
    )
    SELECT w.payout_id, w.shop_id, w.seller_id, w.currency, w.amount_minor, w.requested_at,
           CAST(w.reserved_at AT TIME ZONE 'UTC' AS date) AS day, used.day_minor, used.hour_count,
           statement_timestamp() AS now, w.over_limit AS stored_cause,
           w.mismatched_verdict IS NOT NULL AS had_name_mismatch,
           (SELECT max(at) FROM ({undecided_resets_sql("w")}) AS undecided) AS reset_requested_at,
           (SELECT max(decided_at) FROM password_resets
            WHERE {_OF_SELLER} AND cancelled_at IS NULL) AS reset_at,
           {awaits_first_review_sql("w")} AS is_new_after_reset,
           greatest(
               (SELECT password_changed_at FROM sellers
                WHERE {_OF_SELLER} AND password_changed_at > w.reserved_at),
               (SELECT max(decided_at) FROM password_resets
                WHERE {_OF_SELLER} AND decided_at > w.requested_at)
           ) AS password_replaced_at,
           ({_REVOKED_AT.format("w.shop_id")}) AS key_revoked_at,
           d.refused_payout_id IS NOT NULL AS is_refused, d.removed_at IS NOT NULL AS is_removed,
           (w.shop_id, w.seller_id) IN (
               SELECT shop_id, seller_id FROM open_reviews WHERE verdict = 'reject') AS is_rejection_proposed,
           EXISTS (SELECT FROM withdrawal_reviews WHERE payout_id = w.payout_id {FENCE})
           OR (w.shop_id, w.seller_id) IN (SELECT shop_id, seller_id FROM open_reviews) AS has_review,
           EXISTS (SELECT FROM seller_freezes WHERE {_OF_SELLER} AND ended_at IS NULL {FENCE}) AS is_frozen,
           EXISTS (SELECT FROM receivables
                   WHERE {_OF_SELLER} AND currency = w.currency AND owed_minor > 0 {FENCE}) AS has_debt
    FROM unnest(CAST(:ids AS uuid[])) AS given(id)
    CROSS JOIN LATERAL (SELECT * FROM withdrawals WHERE payout_id = given.id LIMIT 1) AS w
    LEFT JOIN LATERAL (
        SELECT refused_payout_id, removed_at FROM destinations
        WHERE {_OF_SELLER} AND destination_id = w.destination_id LIMIT 1
    ) AS d ON true
    CROSS JOIN LATERAL (
        SELECT CAST(coalesce(sum(other.amount_minor) FILTER (
                   WHERE date_trunc('day', other.reserved_at, 'UTC')
                         = date_trunc('day', w.reserved_at, 'UTC')), 0) AS bigint) AS day_minor,
               count(*) FILTER (
                   WHERE other.reserved_at - w.reserved_at BETWEEN '-1 hour' AND '1 hour') AS hour_count
        FROM withdrawals AS other
        WHERE (other.shop_id, other.seller_id, other.currency) = (w.shop_id, w.seller_id, w.currency)
          AND other.reserved_at BETWEEN w.reserved_at - interval '24 hours'
                                    AND w.reserved_at + interval '24 hours'
          AND other.payout_id <> w.payout_id AND {counts_towards_limits_sql("other")}
    ) AS used
    ORDER BY w.reserved_at, w.payout_id
""")
_USED_BY_SHOP: Final = text(f"""
    SELECT CAST(coalesce(sum(amount_minor), 0) AS bigint) FROM withdrawals AS w
    WHERE (shop_id, currency) = (:shop, :currency) AND {counts_towards_limits_sql("w")}
      AND reserved_at >= CAST(:day AS timestamp) AT TIME ZONE 'UTC'
      AND reserved_at < (CAST(:day AS timestamp) + interval '1 day') AT TIME ZONE 'UTC'
""")


def read_warnings(connection: Connection, payout_ids: Collection[UUID]) -> dict[UUID, list[ReviewWarning]]:
    """Return the warnings of unsent withdrawals, without the checks that need the encryption key."""
    return {id_: find_warnings(facts) for id_, facts in read_review_facts(connection, payout_ids).items()}


def read_review_facts(connection: Connection, payout_ids: Collection[UUID]) -> dict[UUID, ReviewFacts]:
    """Return the facts about unsent withdrawals, the oldest first."""
    rows = connection.execute(_FACTS, {"ids": uuid_array(payout_ids)}).all() if payout_ids else []
    if not rows:
        return {}
    sellers = {row.payout_id: (row.shop_id, row.seller_id) for row in rows}
    unverified = find_unverified(connection, sellers.values())
    changing = find_open_attempts(connection, sellers, [Purpose.PASSWORD_CHANGE], with_held=True)
    limits = find_seller_limits(connection, sorted(set(map(_balance_of, rows))))
    of_shops = _read_shop_limits(connection, rows)
    facts: dict[UUID, ReviewFacts] = {}
    for row in rows:
        shop_limits, shop_usage = of_shops.get(row.payout_id, (Limits(), Usage()))
        facts[row.payout_id] = ReviewFacts(
            amount_minor=row.amount_minor,
            requested_at=row.requested_at,
            now=row.now,
            stored_cause=row.stored_cause,
            had_name_mismatch=row.had_name_mismatch,
            reset_requested_at=row.reset_requested_at,
            reset_at=row.reset_at,
            is_new_after_reset=row.is_new_after_reset,
            password_replaced_at=row.password_replaced_at,
            is_changing_password=row.payout_id in changing,
            key_revoked_at=row.key_revoked_at,
            is_refused=row.is_refused,
            is_removed=row.is_removed,
            is_rejection_proposed=row.is_rejection_proposed,
            has_review=row.has_review,
            is_unverified=sellers[row.payout_id] in unverified,
            is_frozen=row.is_frozen,
            has_debt=row.has_debt,
            seller_limits=limits.get(_balance_of(row), Limits()),
            seller_usage=Usage(row.day_minor, row.hour_count),
            shop_limits=shop_limits,
            shop_usage=shop_usage,
        )
    return facts


def _read_shop_limits(connection: Connection, rows: Sequence[Row[Any]]) -> dict[UUID, tuple[Limits, Usage]]:
    """
    Return the shop's limits and its day's usage for each withdrawal whose stored cause may hide them.

    The others either store a limit, or count towards the usage themselves. The hourly count is not read.
    """
    hidden = [row for row in rows if row.stored_cause not in {None, *Limit}]
    limits = find_shop_limits(connection, list(map(_balance_of, hidden))) if hidden else {}
    days = {
        row.payout_id: (row.shop_id, row.currency, row.day)
        for row in hidden
        if (row.shop_id, row.currency) in limits
    }
    used = {
        (shop, currency, day): connection.scalar(
            _USED_BY_SHOP, {"shop": shop, "currency": currency, "day": day}
        )
        for shop, currency, day in set(days.values())
    }
    return {
        payout_id: (limits[shop, currency], Usage(day_minor=used[shop, currency, day]))
        for payout_id, (shop, currency, day) in days.items()
    }


def _balance_of(row: Row[Any]) -> SellerCurrency:
    return SellerCurrency(row.shop_id, row.seller_id, row.currency)


def is_approval_proposed(connection: Connection, shop_id: ShopId, withdrawal_id: str) -> bool:
    """Return whether an operator's proposal to approve a withdrawal awaits a second operator."""
    is_undecided = "payout_id = :id AND verdict = 'approve' AND decided_at IS NULL"
    query = f"""
        SELECT (EXISTS (SELECT FROM withdrawal_reviews WHERE {is_undecided})
                OR EXISTS (SELECT FROM transfer_reviews WHERE {is_undecided}))
               AND {is_agreed_sql("'withdrawal approve'", shop=":shop", withdrawal=":withdrawal")}
    """
    values = {"id": payout_id_of(shop_id, withdrawal_id), "shop": shop_id, "withdrawal": withdrawal_id}
    return bool(connection.scalar(text(query), values))


def find_key_revoked_at(connection: Connection, shop_id: ShopId) -> datetime | None:
    """Return when a key of a shop was last revoked."""
    revoked_at: datetime | None = connection.scalar(text(_REVOKED_AT.format(":shop")), {"shop": shop_id})
    return revoked_at
