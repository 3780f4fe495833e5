"""SQL that finds the requests and refunds which an earlier event may still affect."""

from collections.abc import Collection, Iterable, Mapping
from datetime import datetime
from typing import NamedTuple
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.facts import is_unsent_refund_sql
from infra.postgres.arrays import uuid_array
from infra.rabbitmq.topology import PAYMENT_INTAKE
from ledger.ids import OrderId, SellerId, ShopId
from ledger.states import Purpose
from workers.business_keys import SellerKey
from workers.ordering.recovery_store import is_refund_set_aside_sql, is_set_aside_sql
from workers.ordering.replay_store import (
    follows_lost_backlog,
    is_catching_up_sql,
    is_held_sql,
    precedes_replayed,
    waits_for_replay,
)


def find_undecided_unreplayed(
    connection: Connection, sellers: Collection[SellerKey]
) -> tuple[list[UUID], list[UUID]]:
    """Return the ids of these sellers' undecided runs and withdrawal attempts that are not replayed."""
    given = "unnest(CAST(:shops AS text[]), CAST(:sellers AS text[])) AS given(shop_id, seller_id)"
    keys = {"shops": [shop for shop, _ in sellers], "sellers": [seller for _, seller in sellers]}
    runs = f"""
        SELECT payout_id FROM {given} JOIN withdrawals USING (shop_id, seller_id)
        WHERE state = 'checking' AND schedule_id IS NOT NULL AND NOT is_replayed
    """
    attempts = f"""
        SELECT attempt_id FROM {given} JOIN password_attempts AS a USING (shop_id, seller_id)
        WHERE state = 'waiting' AND purpose = 'withdrawal' AND NOT is_replayed AND NOT {waits_for_replay("a")}
    """
    return sorted(connection.scalars(text(runs), keys)), sorted(connection.scalars(text(attempts), keys))


def find_refunded_balances(connection: Connection, subjects: Collection[str]) -> set[str]:
    """Return the balance keys that a pending refund blocks, unless it only waits for its order."""
    blocked = text(f"""
        SELECT subject FROM unnest(CAST(:subjects AS text[])) AS given(subject)
        WHERE EXISTS (SELECT FROM pending_events
                      WHERE subjects @> ARRAY[subject] AND (has_failed OR awaits <> :of_orders)
                        AND NOT {is_refund_set_aside_sql("pending_events")})
    """)
    return set(connection.scalars(blocked, {"subjects": list(subjects), "of_orders": PAYMENT_INTAKE}))


class OpenAttempt(NamedTuple):
    shop_id: ShopId
    seller_id: SellerId
    purpose: str
    requested_at: datetime
    arrived_after: datetime | None


def find_attempts_of_sellers(connection: Connection, sellers: Collection[SellerKey]) -> list[OpenAttempt]:
    """Return these sellers' undecided attempts, except repeats and those that are set aside."""
    rows = connection.execute(
        text(f"""
            SELECT shop_id, seller_id, purpose, requested_at, arrived_after
            FROM unnest(CAST(:shops AS text[]), CAST(:sellers AS text[])) AS given(shop_id, seller_id)
            JOIN password_attempts AS a USING (shop_id, seller_id)
            WHERE state IN ('waiting', 'counted') AND purpose <> 'repeat'
              AND NOT {is_set_aside_sql("a.payout_id")}
        """),
        {"shops": [shop for shop, _ in sellers], "sellers": [seller for _, seller in sellers]},
    )
    return [OpenAttempt(**row._asdict()) for row in rows]


class WaitingAttempt(NamedTuple):
    attempt_id: UUID
    shop_id: ShopId
    seller_id: SellerId
    purpose: str
    requested_at: datetime
    is_replayed: bool
    waits_for_replay: bool
    precedes_replayed: bool
    needs_enrolment: bool
    follows_run: bool
    is_catching_up: bool
    arrived_after: datetime | None


def find_waiting_attempts(connection: Connection, attempt_ids: Collection[UUID]) -> list[WaitingAttempt]:
    rows = connection.execute(
        text(f"""
            SELECT attempt_id, shop_id, seller_id, purpose, requested_at, is_replayed, arrived_after,
                   {waits_for_replay("a")} OR {is_set_aside_sql("a.payout_id")} AS waits_for_replay,
                   {precedes_replayed("a")} AS precedes_replayed,
                   purpose <> 'enrolment' AND NOT EXISTS (
                       SELECT FROM sellers AS s WHERE (s.shop_id, s.seller_id) = (a.shop_id, a.seller_id)
                   ) AS needs_enrolment,
                   purpose = 'withdrawal' AND EXISTS (
                       SELECT FROM withdrawals AS w
                       WHERE (w.shop_id, w.seller_id) = (a.shop_id, a.seller_id) AND w.state = 'checking'
                         AND w.schedule_id IS NOT NULL AND w.requested_at <= a.requested_at
                         AND NOT {is_set_aside_sql("w.payout_id")}
                   ) AS follows_run,
                   {is_catching_up_sql("a")} AS is_catching_up
            FROM password_attempts AS a WHERE attempt_id = ANY(CAST(:ids AS uuid[])) AND state = 'waiting'
        """),
        {"ids": uuid_array(attempt_ids)},
    )
    return [WaitingAttempt(**row._asdict()) for row in rows]


class AllowedPayout(NamedTuple):
    """A payout to a seller, and since when it may leave."""

    payout_id: UUID
    shop_id: ShopId
    seller_id: SellerId
    since: datetime


class DueWithdrawal(NamedTuple):
    """A pending withdrawal whose cooling-off, if it has one, is over but for outages."""

    payout_id: UUID
    shop_id: ShopId
    seller_id: SellerId
    requested_at: datetime
    pending_until: datetime | None


def find_due_withdrawals(
    connection: Connection, payout_ids: Iterable[UUID], *, now: datetime
) -> list[DueWithdrawal]:
    rows = connection.execute(
        text("""
            SELECT payout_id, shop_id, seller_id, requested_at, pending_until
            FROM withdrawals WHERE payout_id = ANY(CAST(:ids AS uuid[])) AND state = 'pending'
              AND coalesce(pending_until, requested_at) <= :now
        """),
        {"ids": uuid_array(payout_ids), "now": now},
    )
    return [DueWithdrawal(**row._asdict()) for row in rows]


class UndecidedRun(NamedTuple):
    payout_id: UUID
    shop_id: ShopId
    seller_id: SellerId
    requested_at: datetime
    is_replayed: bool
    follows_withdrawal: bool
    waits_for_replay: bool
    precedes_replayed: bool
    is_catching_up: bool


def find_undecided_runs(connection: Connection, payout_ids: Iterable[UUID]) -> list[UndecidedRun]:
    rows = connection.execute(
        text(f"""
            SELECT payout_id, shop_id, seller_id, requested_at, is_replayed, EXISTS (
                       SELECT FROM password_attempts AS a
                       WHERE (a.shop_id, a.seller_id) = (w.shop_id, w.seller_id) AND a.purpose = 'withdrawal'
                         AND a.state IN ('waiting', 'counted') AND a.requested_at < w.requested_at
                         AND NOT {waits_for_replay("a")} AND NOT {is_set_aside_sql("a.payout_id")}
                   ) AS follows_withdrawal,
                   {follows_lost_backlog("w")} OR {is_set_aside_sql("w.payout_id")} AS waits_for_replay,
                   {precedes_replayed("w")} AS precedes_replayed,
                   {is_catching_up_sql("w")} AS is_catching_up
            FROM unnest(CAST(:ids AS uuid[])) AS given(id)
            CROSS JOIN LATERAL (SELECT * FROM withdrawals WHERE payout_id = given.id LIMIT 1) AS w
            WHERE state = 'checking'
        """),
        {"ids": uuid_array(payout_ids)},
    )
    return [UndecidedRun(**row._asdict()) for row in rows]


class UnsentRefund(NamedTuple):
    refund_key: UUID
    shop_id: ShopId
    order_id: OrderId
    since: datetime


def find_unsent_refunds(connection: Connection, refund_keys: Iterable[UUID]) -> list[UnsentRefund]:
    rows = connection.execute(
        text(f"""
            SELECT refund_key, shop_id, order_id, greatest(
                requested_at, (SELECT funded_at FROM payments WHERE payment_id = refunds.payment_id)) AS since
            FROM refunds
            WHERE refund_key = ANY(CAST(:keys AS uuid[])) AND {is_unsent_refund_sql("refunds")}
        """),
        {"keys": uuid_array(refund_keys)},
    )
    return [UnsentRefund(**row._asdict()) for row in rows]


def find_delayed_transfers(
    connection: Connection, payout_ids: Iterable[UUID], *, before: datetime
) -> list[AllowedPayout]:
    """Return the unsent transfers to sellers that operators allowed, or that were accepted `before`."""
    rows = connection.execute(
        text("""
            SELECT t.payout_id, w.shop_id, w.seller_id, t.created_at AS since
            FROM unnest(CAST(:ids AS uuid[])) AS given(id)
            CROSS JOIN LATERAL (SELECT * FROM withdrawals WHERE payout_id = given.id LIMIT 1) AS w
            CROSS JOIN LATERAL (SELECT * FROM transfers WHERE payout_id = given.id LIMIT 1) AS t
            -- The id of a payout that operators initiated is its payout id.
            WHERE t.state = 'ready' AND (w.pending_reason IN ('over_limit', 'under_review')
                                         OR t.created_at < :before
                                         OR w.withdrawal_id = replace(CAST(w.payout_id AS text), '-', ''))
        """),
        {"ids": uuid_array(payout_ids), "before": before},
    )
    return [AllowedPayout(**row._asdict()) for row in rows]


def find_transfers_needing_verdicts(
    connection: Connection, payout_ids: Iterable[UUID]
) -> list[AllowedPayout]:
    """Return the transfers that may yet be submitted, of shops that require verification."""
    rows = connection.execute(
        text("""
            SELECT t.payout_id, w.shop_id, w.seller_id, greatest(t.created_at, (
                SELECT recorded_at FROM seller_verifications
                WHERE (shop_id, seller_id) = (w.shop_id, w.seller_id))) AS since
            FROM unnest(CAST(:ids AS uuid[])) AS given(id)
            CROSS JOIN LATERAL (SELECT * FROM withdrawals WHERE payout_id = given.id LIMIT 1) AS w
            JOIN shops AS s ON s.shop_id = w.shop_id AND s.verification_since IS NOT NULL
            CROSS JOIN LATERAL (SELECT * FROM transfers WHERE payout_id = given.id LIMIT 1) AS t
            WHERE t.state IN ('ready', 'sending', 'unknown')
        """),
        {"ids": uuid_array(payout_ids)},
    )
    return [AllowedPayout(**row._asdict()) for row in rows]


def find_open_attempts(
    connection: Connection,
    sellers: Mapping[UUID, SellerKey],
    purposes: Iterable[Purpose],
    *,
    with_held: bool = False,
) -> set[UUID]:
    """
    Return the ids whose seller has an undecided password attempt with one of these purposes.

    Work that a replay awaits must not ask `with_held`: those attempts wait for the replay.
    """
    if not sellers:
        return set()
    return set(
        connection.scalars(
            text(f"""
                SELECT id
                FROM unnest(CAST(:ids AS uuid[]), CAST(:shops AS text[]), CAST(:sellers AS text[]))
                    AS given(id, shop_id, seller_id)
                WHERE EXISTS (
                    SELECT FROM password_attempts AS a
                    WHERE (a.shop_id, a.seller_id) = (given.shop_id, given.seller_id)
                      AND a.state IN ('waiting', 'counted') AND a.purpose = ANY(CAST(:purposes AS text[]))
                      {"" if with_held else f"AND NOT {is_held_sql('a')}"})
            """),
            {
                "ids": uuid_array(sellers),
                "shops": [shop for shop, _ in sellers.values()],
                "sellers": [seller for _, seller in sellers.values()],
                "purposes": [purpose.value for purpose in purposes],
            },
        )
    )
