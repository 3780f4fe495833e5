"""SQL for holds, including every write of `holds`. Every statement takes the whole batch."""

from collections.abc import Mapping, Sequence
from datetime import datetime
from sys import intern
from typing import NamedTuple, Protocol
from uuid import UUID

from msgspec.json import Decoder
from sqlalchemy import Connection, Row, select, text

from accounting.facts import (
    awaits_delivery_sql,
    is_funded_sql,
    is_open_hold_sql,
    is_unfunded_sql,
    is_unsent_refund_sql,
    owes_money_sql,
)
from accounting.journal.hold_shares import commission_sql
from accounting.reconciliation.reversal_store import awaits_debit_sql
from infra.postgres.arrays import array_of, uuid_array
from infra.postgres.bulk import columns_of, insert_unless_known, sorted_by
from infra.postgres.lookups import filter_sql, has_key_sql, lookup_sql
from infra.postgres.tables import holds
from infra.rabbitmq.delay_lanes import MAX_DELAY_MS
from ledger.commission import Commission
from ledger.ids import OrderId, SellerId, ShopId, each_once
from ledger.states import HoldState
from workers.escrow.holds.decisions import Funding, NewHold, Part, Payment
from workers.escrow.holds.release_conditions import Hold, Release
from workers.escrow.holds.release_conditions_store import (
    awaits_notice_sql,
    funding_sql,
    is_newly_overdue_sql,
    must_start_period_sql,
    period_start_sql,
)
from workers.escrow.interruptions.store import due_at_sql

# An enum lookup by value costs more than constructing the whole row.
_STATES = {state.value: state for state in HoldState}
_FUNDINGS = {funding.value: funding for funding in Funding}
_SPLITS = Decoder(tuple[Part, ...])
_OF_PAYMENTS = lookup_sql(
    "holds",
    "hold_id, release_at, payment_id, state, is_unbacked, starts_at_funding, protection_days, day_seconds,"
    " requires_delivery, delivered_at",
    {"payment_id": "CAST(:ids AS uuid[])"},
)
_FUNDED_AT = "(SELECT funded_at FROM payments WHERE payment_id = h.payment_id)"
# The transaction that starts a period at funding sets a timer for its end. That timer fires early only if the
# period is longer than the broker's longest delay.
_DUE_OR_SUPERSEDED = text(f"""
    SELECT hold_id, shop_id, order_id, release_at FROM unnest(CAST(:ids AS uuid[])) AS given(id)
    CROSS JOIN LATERAL (SELECT * FROM holds WHERE hold_id = given.id LIMIT 1) AS h
    WHERE {is_open_hold_sql("h")} AND (
        release_at <= :now
        OR period_started_at <= :now AND release_at > :latest_now
           AND release_at - period_started_at <= interval '{MAX_DELAY_MS // 1000} seconds'
           AND NOT {must_start_period_sql("h", _FUNDED_AT)})
""")
# By key, in the order given; see `find_payments`.
_LOCK_HOLDS = text("""
    SELECT 1 FROM unnest(CAST(:ids AS uuid[])) AS given(id)
    CROSS JOIN LATERAL (SELECT 1 FROM holds WHERE hold_id = given.id LIMIT 1 FOR UPDATE) AS locked
""")
_READ_LOCKED = text(f"""
    SELECT h.hold_id, h.shop_id, h.order_id, h.seller_id, h.currency, h.state, h.amount_minor,
           h.refunded_minor, h.taken_back_minor, {commission_sql("h")} AS commission, h.release_at,
           {funding_sql("h", "s")} AS funding,
           {is_funded_sql("p")} AS funded,
           p.charged_back_at IS NOT NULL AS charged_back,
           {awaits_debit_sql("p")} AS awaits_debit, {awaits_notice_sql("p")} AS awaits_notice,
           greatest(h.allowed_at, p.funded_at) AS allowed_at,
           h.was_blocked IS TRUE AS was_blocked, {awaits_delivery_sql("h")} AS awaits_delivery,
           {must_start_period_sql("h", "p.funded_at")} AS must_start_period,
           nullif({due_at_sql("h")}, 'infinity') AS due_at
    FROM unnest(CAST(:ids AS uuid[])) AS given(id)
    CROSS JOIN LATERAL (SELECT * FROM holds WHERE hold_id = given.id LIMIT 1) AS h
    CROSS JOIN LATERAL (SELECT * FROM payments WHERE payment_id = h.payment_id LIMIT 1) AS p
    JOIN shops AS s ON s.shop_id = h.shop_id
    ORDER BY h.hold_id
""")


class RefundedHold(Protocol):
    """A locked hold after disputes and refunds; minor units."""

    @property
    def hold_id(self) -> UUID: ...
    @property
    def state(self) -> HoldState: ...
    @property
    def refunded_minor(self) -> int: ...


class ChargedBackHold(Protocol):
    """A locked hold after partial chargebacks were deducted or restored; minor units."""

    hold_id: UUID
    state: str
    refunded_minor: int
    taken_back_minor: int
    fee_minor: int


def find_payments(connection: Connection, payment_ids: Sequence[UUID]) -> list[Payment]:
    """Read received payments with their shop's terms; ids that are unknown or rejected are left out."""
    rows = connection.execute(
        text(f"""
            SELECT position, p.shop_id, order_id, event_id, currency, p.protection_days, fee_bps, funding,
                   CAST(splits AS text) AS splits,
                   {is_funded_sql("p")} AS funded,
                   CASE period_starts WHEN 'delivery' THEN delivery_days END AS delivery_days,
                   nullif(refund_days, 0) AS refund_days,
                   charged_back_at IS NOT NULL OR missing_minor <> shared_minor AS has_chargeback,
                   nullif(p.provider IS NULL AND CASE period_starts
                       WHEN 'delivery' THEN funding = 'confirmed'
                       ELSE period_starts = 'funding' END, false) AS starts_at_funding,
                   CASE period_starts WHEN 'delivery' THEN NOT release_undelivered END AS requires_delivery,
                   {awaits_notice_sql("p")} AS has_notices
            FROM unnest(CAST(:ids AS uuid[])) WITH ORDINALITY AS given(id, position)
            -- Forces index lookups: with stale statistics the planner would choose a sequential scan.
            CROSS JOIN LATERAL (SELECT * FROM payments WHERE payment_id = given.id LIMIT 1) AS p
            JOIN shops AS s ON s.shop_id = p.shop_id
            WHERE p.state = 'received'
        """),
        {"ids": uuid_array(payment_ids)},
    ).all()
    # Intern strings that thousands of rows share: each is stored once and compared by identity.
    return [
        Payment(
            payment_id=payment_ids[row.position - 1],
            shop_id=ShopId(intern(row.shop_id)),
            order_id=row.order_id,
            event_id=row.event_id,
            currency=intern(row.currency),
            protection_days=row.protection_days,
            parts=_SPLITS.decode(row.splits),
            funded=row.funded,
            fee_bps=row.fee_bps,
            funding=intern(row.funding),
            delivery_days=row.delivery_days,
            refund_days=row.refund_days,
            has_chargeback=row.has_chargeback,
            starts_at_funding=row.starts_at_funding,
            has_notices=row.has_notices,
            requires_delivery=row.requires_delivery,
        )
        for row in rows
    ]


def insert_holds(connection: Connection, rows: Sequence[NewHold], *, optimistic: bool = False) -> set[UUID]:
    """
    Insert new holds and return the ids of those that already existed. A duplicate writes nothing.

    With `optimistic`, a duplicate fails the transaction; see `Transactions.run`.
    """
    ordered = sorted_by(rows, "hold_id.int")
    return {
        row.hold_id
        for row in insert_unless_known(
            connection,
            holds,
            columns_of(NewHold, ordered),
            key=("hold_id",),
            optimistic=optimistic,
            often_equal=(
                "shop_id",
                "seller_id",
                "fee_bps",
                "currency",
                "protection_days",
                "day_seconds",
                "held_at",
                "release_at",
                "funding",
                "split_fee_minor",
                "delivery_days",
                "refund_days",
                "starts_at_funding",
                "requires_delivery",
            ),
        )
    }


def find_due_and_superseded(
    connection: Connection, hold_ids: Sequence[UUID], *, now: datetime, latest_now: datetime
) -> tuple[list[Row[UUID, str, str, datetime]], set[UUID]]:
    """
    Return the open holds whose period is over, and the ids of those that have a later timer; locks nothing.

    The first are rows of id, shop, order and release time. `latest_now` is the latest time that any clock
    may show: a timer for a `release_at` until then may be the hold's only one.
    """
    rows = connection.execute(
        _DUE_OR_SUPERSEDED, {"ids": uuid_array(hold_ids), "now": now, "latest_now": latest_now}
    ).all()
    due = [row for row in rows if row.release_at <= now]
    return due, {row.hold_id for row in rows if row.release_at > now}


def lock_holds(connection: Connection, hold_ids: Sequence[UUID]) -> list[Hold]:
    """Lock holds in id order until the transaction ends, and read what a release depends on."""
    ids = uuid_array(each_once(hold_ids))
    connection.execute(_LOCK_HOLDS, {"ids": ids})
    # A separate statement, so that it sees what was committed while we waited for the locks.
    return [
        Hold(
            hold_id=row.hold_id,
            shop_id=row.shop_id,
            order_id=row.order_id,
            seller_id=row.seller_id,
            currency=row.currency,
            state=_STATES[row.state],
            remaining_minor=row.amount_minor - row.refunded_minor,
            commission=Commission(*row.commission),
            release_at=row.release_at,
            funding=_FUNDINGS[row.funding],
            funded=row.funded,
            charged_back=row.charged_back,
            awaits_debit=row.awaits_debit,
            taken_back_minor=row.taken_back_minor,
            allowed_at=row.allowed_at,
            was_blocked=row.was_blocked,
            must_start_period=row.must_start_period,
            delayed_until=row.due_at,
            is_paused=row.due_at is None,
            awaits_notice=row.awaits_notice,
            awaits_delivery=row.awaits_delivery,
        )
        for row in connection.execute(_READ_LOCKED, {"ids": ids})
    ]


def mark_released(connection: Connection, releases: Sequence[Release], *, now: datetime) -> None:
    """
    Mark locked holds as released. A table constraint rejects a time before `release_at`.

    Holds without a credit are flagged `is_unbacked` and count against their shop's exposure limit.
    """
    connection.execute(
        text(f"""
            UPDATE holds SET state = 'released', released_at = :now, fee_minor = given.fee_minor,
                             is_unbacked = nullif(given.is_unbacked, false)
            FROM unnest(CAST(:ids AS uuid[]), CAST(:fees AS bigint[]), CAST(:unbacked AS boolean[]))
                AS given(hold_id, fee_minor, is_unbacked)
            WHERE {has_key_sql("holds.hold_id", "given.hold_id")} AND {filter_sql("holds.state = 'held'")}
        """),
        {
            "ids": uuid_array(release.hold.hold_id for release in releases),
            "fees": array_of([release.fee_minor for release in releases]),
            "unbacked": array_of([not release.hold.funded for release in releases]),
            "now": now,
        },
    )


def mark_over_exposure_limit(connection: Connection, hold_ids: Sequence[UUID]) -> None:
    connection.execute(
        text("""
            UPDATE holds SET awaits_room = true
            WHERE hold_id = ANY(CAST(:ids AS uuid[])) AND awaits_room IS NOT TRUE
        """),
        {"ids": uuid_array(hold_ids)},
    )


def mark_blocked(connection: Connection, hold_ids: Sequence[UUID]) -> None:
    """Record that locked, due holds could not be released."""
    if hold_ids:
        connection.execute(
            text("""
                UPDATE holds SET was_blocked = true
                WHERE hold_id = ANY(CAST(:ids AS uuid[])) AND was_blocked IS NOT TRUE
            """),
            {"ids": uuid_array(hold_ids)},
        )


def mark_allowed(connection: Connection, hold_ids: Sequence[UUID], *, now: datetime) -> None:
    """Record that an obstacle to the release of locked holds was removed by `now`."""
    if hold_ids:
        connection.execute(
            text("""
                UPDATE holds SET allowed_at = greatest(allowed_at, :now), was_blocked = NULL
                WHERE hold_id = ANY(CAST(:ids AS uuid[]))
            """),
            {"ids": uuid_array(hold_ids), "now": now},
        )


def mark_rescheduled(connection: Connection, hold_ids: Sequence[UUID], *, now: datetime) -> None:
    """Record that the holds' timers were rescheduled, so that the overdue scan skips them for a while."""
    connection.execute(
        text("UPDATE holds SET rearmed_at = :now WHERE hold_id = ANY(CAST(:ids AS uuid[]))"),
        {"ids": uuid_array(hold_ids), "now": now},
    )


def try_mark_rescheduled(connection: Connection, hold_ids: list[UUID], *, now: datetime) -> list[UUID]:
    """Mark the holds as rescheduled and return them, skipping locked or released holds."""
    return list(
        connection.scalars(
            text("""
                UPDATE holds SET rearmed_at = :now WHERE hold_id = ANY(ARRAY(
                    SELECT hold_id FROM holds
                    WHERE hold_id = ANY(CAST(:ids AS uuid[])) AND released_at IS NULL FOR UPDATE SKIP LOCKED))
                RETURNING hold_id
            """),
            {"ids": uuid_array(hold_ids), "now": now},
        )
    )


def write_refunded(connection: Connection, changed: Sequence[RefundedHold]) -> None:
    """Write the state and refunded amount of locked holds after disputes and refunds."""
    if changed:
        connection.execute(
            text(f"""
                UPDATE holds SET state = given.state, refunded_minor = given.refunded
                FROM unnest(CAST(:ids AS uuid[]), CAST(:states AS text[]), CAST(:refunded AS bigint[]))
                    AS given(hold_id, state, refunded)
                WHERE {has_key_sql("holds.hold_id", "given.hold_id")}
            """),
            {
                "ids": [hold.hold_id for hold in changed],
                "states": [hold.state.value for hold in changed],
                "refunded": [hold.refunded_minor for hold in changed],
            },
        )


def find_release_times(connection: Connection, hold_ids: Sequence[UUID]) -> dict[UUID, datetime]:
    return {
        row.hold_id: row.release_at
        for row in connection.execute(
            text("SELECT hold_id, release_at FROM holds WHERE hold_id = ANY(CAST(:ids AS uuid[]))"),
            {"ids": list(hold_ids)},
        )
    }


def mark_delivered(connection: Connection, hold_ids: Sequence[UUID]) -> dict[UUID, datetime]:
    """
    Record the first delivery of locked holds, and return their release times; repeats are left out.

    The trigger `holds_delivered` starts the period by the database's clock.
    """
    rows = connection.execute(
        text("""
            UPDATE holds SET delivered_at = clock_timestamp(),
                             -- A new period leaves the queue for the exposure limit.
                             awaits_room = CASE WHEN requires_delivery IS NULL THEN awaits_room END
            WHERE hold_id = ANY(CAST(:ids AS uuid[])) AND delivered_at IS NULL RETURNING hold_id, release_at
        """),
        {"ids": list(hold_ids)},
    )
    return {row.hold_id: row.release_at for row in rows}


def write_deadlines(connection: Connection, reported_by: Mapping[UUID, UUID], until: datetime | None) -> None:
    """
    Postpone the deliveries of locked holds, or with None end their postponement now.

    `reported_by` gives the event that reports it, by hold. The trigger `holds_postponed` moves `release_at`.
    """
    if reported_by:
        connection.execute(
            text(f"""
                UPDATE holds SET postponed_until = :until, awaits_room = NULL, missed_deadline = NULL,
                                 postponed_by = (array_prepend(given.event_id, postponed_by))[1 : 20]
                FROM unnest(CAST(:ids AS uuid[]), CAST(:events AS uuid[])) AS given(hold_id, event_id)
                WHERE {has_key_sql("holds.hold_id", "given.hold_id")}
            """),
            {"ids": uuid_array(reported_by), "events": uuid_array(reported_by.values()), "until": until},
        )


def mark_missed_deadlines(connection: Connection, hold_ids: Sequence[UUID], *, now: datetime) -> list[UUID]:
    """Record and return the holds whose delivery is still overdue, skipping locked holds."""
    return list(
        connection.scalars(
            text(f"""
                UPDATE holds SET missed_deadline = {period_start_sql("holds", "release_at")}
                WHERE hold_id = ANY(ARRAY(
                    SELECT hold_id FROM holds AS h
                    WHERE hold_id = ANY(CAST(:ids AS uuid[]))
                      AND {filter_sql(is_newly_overdue_sql("h", ":now"))}
                    FOR UPDATE SKIP LOCKED))
                RETURNING hold_id
            """),
            {"ids": uuid_array(hold_ids), "now": now},
        )
    )


class StartedPeriod(NamedTuple):
    hold_id: UUID
    shop_id: ShopId
    order_id: OrderId
    seller_id: SellerId
    started_at: datetime
    release_at: datetime


def start_periods(connection: Connection, hold_ids: Sequence[UUID]) -> list[StartedPeriod]:
    """
    Start the periods of locked holds at their order's funding.

    The trigger `holds_funded` takes the time from the payment. It changes nothing after a new chargeback.
    """
    rows = connection.execute(
        text("""
            WITH started AS (
                UPDATE holds SET period_started_at = period_started_at
                WHERE hold_id = ANY(CAST(:ids AS uuid[])) RETURNING *
            )
            SELECT hold_id, shop_id, order_id, seller_id, period_started_at, release_at
            FROM started WHERE period_started_at IS NOT NULL ORDER BY hold_id
        """),
        {"ids": uuid_array(hold_ids)},
    )
    return [StartedPeriod(*row) for row in rows]


def renew_periods(connection: Connection, hold_ids: Sequence[UUID]) -> list[StartedPeriod]:
    """Start the periods of locked holds again now; return those that the trigger `holds_renewed` moved."""
    before = find_release_times(connection, hold_ids)
    rows = connection.execute(
        text("""
            -- A new period leaves the queue for the exposure limit.
            UPDATE holds SET renewed_at = renewed_at, awaits_room = NULL
            WHERE hold_id = ANY(CAST(:ids AS uuid[]))
            RETURNING hold_id, shop_id, order_id, seller_id, renewed_at, release_at
        """),
        {"ids": uuid_array(hold_ids)},
    )
    return sorted(StartedPeriod(*row) for row in rows if row.release_at != before[row.hold_id])


def write_charged_back(connection: Connection, changed: Sequence[ChargedBackHold]) -> None:
    connection.execute(
        text(f"""
            UPDATE holds SET state = given.state, refunded_minor = given.refunded,
                             taken_back_minor = given.taken_back, fee_minor = given.fee
            FROM unnest(CAST(:ids AS uuid[]), CAST(:states AS text[]), CAST(:refunded AS bigint[]),
                        CAST(:taken_back AS bigint[]), CAST(:fees AS bigint[]))
                AS given(hold_id, state, refunded, taken_back, fee)
            WHERE {has_key_sql("holds.hold_id", "given.hold_id")}
        """),
        {
            "ids": [hold.hold_id for hold in changed],
            "states": [hold.state for hold in changed],
            "refunded": [hold.refunded_minor for hold in changed],
            "taken_back": [hold.taken_back_minor for hold in changed],
            "fees": [hold.fee_minor for hold in changed],
        },
    )


def lock_holds_of_payments(connection: Connection, payment_ids: Sequence[UUID]) -> None:
    # Same lock order as releases: wait for a release in progress, then see its result.
    connection.execute(
        text("SELECT 1 FROM holds WHERE payment_id = ANY(CAST(:ids AS uuid[])) ORDER BY hold_id FOR UPDATE"),
        {"ids": list(payment_ids)},
    )


def mark_backing(connection: Connection, payment_ids: Sequence[UUID]) -> None:
    """Record whether each released hold is now backed by a credit. The caller has locked the holds."""
    connection.execute(
        text(f"""
            UPDATE holds SET is_unbacked = {is_unfunded_sql("p")} FROM payments AS p
            WHERE p.payment_id = ANY(CAST(:ids AS uuid[])) AND holds.payment_id = p.payment_id
              AND holds.state = 'released' AND coalesce(is_unbacked, false) <> {is_unfunded_sql("p")}
        """),
        {"ids": list(payment_ids)},
    )


def mark_unbacked(connection: Connection, shop_id: ShopId, currency: str) -> None:
    """Flag a shop's holds that were released without a credit; disables this transaction's timeout."""
    connection.execute(text("SET LOCAL statement_timeout = 0"))
    connection.execute(
        text(f"""
            UPDATE holds SET is_unbacked = true FROM payments AS p
            WHERE p.shop_id = :shop AND p.state = 'received' AND {is_unfunded_sql("p")}
              AND holds.payment_id = p.payment_id AND holds.state = 'released'
              AND holds.currency = :currency AND holds.is_unbacked IS NOT TRUE
        """),
        {"shop": shop_id, "currency": currency},
    )


def find_due_of_payments(
    connection: Connection, payment_ids: Sequence[UUID], *, due_by: datetime
) -> Sequence[Row[UUID, datetime, UUID, bool, bool]]:
    """
    Return the payments' holds that a credit concerns, in release order.

    These are due and held, were released without a credit, or have a period that must start now.
    """
    return connection.execute(
        text(f"""
            SELECT hold_id, release_at, payment_id, state = 'released' AS is_released, must_start_period
            FROM ({_OF_PAYMENTS}) AS h
            CROSS JOIN LATERAL (SELECT {must_start_period_sql("h", _FUNDED_AT)} AS must_start_period) AS start
            WHERE release_at <= :due_by AND (state = 'held' OR is_unbacked) OR must_start_period
            ORDER BY release_at, hold_id
        """),
        {"ids": uuid_array(each_once(payment_ids)), "due_by": due_by},
    ).all()


def find_held(connection: Connection, shop_id: ShopId | None, *, due_by: datetime) -> list[UUID]:
    """Return the `held` holds of one shop, or of all, whose period ends by a given time."""
    query = select(holds.c.hold_id).where(text("state = 'held'"), holds.c.release_at <= due_by)
    if shop_id is not None:
        query = query.where(holds.c.shop_id == shop_id)
    return list(connection.scalars(query.order_by(holds.c.release_at)))


def find_waiting_refunds(connection: Connection, payment_ids: Sequence[UUID]) -> list[UUID]:
    return list(
        connection.execute(
            text(f"""
                SELECT refund_key FROM refunds
                WHERE {is_unsent_refund_sql("refunds")} AND payment_id = ANY(CAST(:ids AS uuid[]))
                  AND {owes_money_sql("refunds")}
                ORDER BY refund_key
            """),
            {"ids": uuid_array(payment_ids)},
        ).scalars()
    )
