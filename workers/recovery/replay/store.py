"""SQL for replays after data loss: their state and lease, and what a replay waits for."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import Any, Final
from uuid import UUID

from sqlalchemy import Connection, Row, text

from accounting.facts import awaits_delivery_sql, is_open_hold_sql, left_of_hold_sql
from accounting.journal.postings import SellerCurrency
from infra.messaging.inbox import inbox_row_sql
from infra.postgres.lookups import FENCE
from ledger.states import ReplayState
from workers.business_keys import OrderKey, SellerKey
from workers.escrow.holds.overdue_store import RELEASABLE
from workers.escrow.interruptions.store import due_at_sql
from workers.escrow.notices.store import find_orders_to_update
from workers.ordering.lost_decision_store import find_withheld_orders
from workers.ordering.recovery_store import is_in_recovery_sql, is_refund_set_aside_sql, is_set_aside_sql
from workers.ordering.replay_store import QUEUES_BEFORE_RELEASES, awaits_message_sql, waits_for_replay
from workers.payment.statement_entries.overdue_store import find_matchable_credits
from workers.payout.withdrawals.terms_store import find_conditions_of_terms
from workers.recovery.replay.windows import RequestedWithdrawal

# Who asks for a replay that no operator has requested.
AUTOMATIC: Final = "holdfast"


@dataclass(frozen=True, slots=True)
class Replay:
    """One replay; the stream offsets are null until a relay has read the stream."""

    replay_id: int
    since: datetime
    asked_by: str
    asked_at: datetime
    state: ReplayState
    first_offset: int | None
    last_offset: int | None
    next_offset: int | None
    is_complete: bool
    published: int
    not_taken: int
    withheld: int
    finished_at: datetime | None

    @property
    def progress(self) -> str:
        """A one-line description of the replay's progress."""
        if self.first_offset is None or self.last_offset is None or self.next_offset is None:
            return "waiting for a relay"
        read = self.next_offset - self.first_offset
        size = self.last_offset - self.first_offset + 1
        what = "deferred withdrawals" if self.state is ReplayState.DEFERRED else "all messages in order"
        return f"{what}: {read} of {size} messages read, {self.published} republished"


@dataclass(frozen=True, slots=True)
class ReplayProgress:
    """The new stream position and the counts to add after replaying one batch of messages."""

    next_offset: int | None = None
    reached_at: datetime | None = None
    published: int = 0
    not_taken: int = 0
    withheld: int = 0

    def plus(self, other: ReplayProgress) -> ReplayProgress:
        """Return this position with the counts of both."""
        return replace(
            self,
            published=self.published + other.published,
            not_taken=self.not_taken + other.not_taken,
            withheld=self.withheld + other.withheld,
        )


_COLUMNS = """replay_id, since, asked_by, asked_at, state, first_offset, last_offset, next_offset,
    is_complete, published, not_taken, withheld, finished_at"""


def ask_for_replay(connection: Connection, *, since: datetime, asked_by: str, why: str) -> bool:
    """
    Request a replay of messages received since `since`; return False if one is already under way.

    A dispute or refund that was still queued at that time is lost too. So the replay has reached only the
    watermarks of their queues, and a hold that was due after those stays held for now.
    """
    return bool(
        connection.execute(
            text("""
                INSERT INTO replays (since, reached_at, asked_by, why)
                SELECT :since, least(:since, min(coalesce(processed_until, 'epoch'))), :by, :why
                FROM unnest(CAST(:queues AS text[])) AS awaited(queue) LEFT JOIN queue_progress USING (queue)
                ON CONFLICT DO NOTHING
            """),
            {"since": since, "queues": list(QUEUES_BEFORE_RELEASES), "by": asked_by, "why": why},
        ).rowcount
    )


def find_newest_replay(connection: Connection) -> Replay | None:
    """Return the replay that is under way, or else the most recent one."""
    row = connection.execute(
        text(f"SELECT {_COLUMNS} FROM replays ORDER BY replay_id DESC LIMIT 1")
    ).one_or_none()
    return None if row is None else _replay(row)


def find_replay(connection: Connection, replay_id: int) -> Replay:
    return _replay(
        connection.execute(
            text(f"SELECT {_COLUMNS} FROM replays WHERE replay_id = :id"),
            {"id": replay_id},
        ).one()
    )


def is_replay_or_loss_open(connection: Connection) -> bool:
    """Return whether a relay may have a replay to run or to request."""
    return bool(
        connection.scalar(
            text("""
                SELECT EXISTS (SELECT FROM replays WHERE state <> 'finished')
                    OR EXISTS (SELECT FROM forgotten WHERE state = 'open')
            """)
        )
    )


def lease_replay(connection: Connection, *, lease_seconds: float) -> tuple[Replay, datetime] | None:
    """Lease the open replay and return it with the lease's end; None if there is none or it is leased."""
    row = connection.execute(
        text("""
            UPDATE replays SET leased_until = clock_timestamp() + make_interval(secs => :lease)
            WHERE replay_id = (
                SELECT replay_id FROM replays
                WHERE state <> 'finished' AND (leased_until IS NULL OR leased_until < clock_timestamp())
                FOR UPDATE SKIP LOCKED
            )
            RETURNING replay_id, leased_until
        """),
        {"lease": lease_seconds},
    ).one_or_none()
    return None if row is None else (find_replay(connection, row.replay_id), row.leased_until)


def extend_lease(
    connection: Connection, replay_id: int, *, held_until: datetime, lease_seconds: float
) -> datetime | None:
    """
    Make the caller's lease end `lease_seconds` from now, lock the replay, and return the new end.

    The previous end, `held_until`, is the fencing token. Return None if another relay has taken the lease or
    the replay has finished.
    """
    return connection.execute(
        text("""
            UPDATE replays SET leased_until = clock_timestamp() + make_interval(secs => :lease)
            WHERE replay_id = :id AND leased_until = :held_until AND state <> 'finished'
            RETURNING leased_until
        """),
        {"id": replay_id, "held_until": held_until, "lease": lease_seconds},
    ).scalar_one_or_none()


def begin_replay(
    connection: Connection, replay_id: int, *, first_offset: int, last_offset: int, is_complete: bool
) -> None:
    """Record the offset range to replay; later messages have reached this database."""
    connection.execute(
        text("""
            UPDATE replays SET state = 'in_order', first_offset = :first, next_offset = :first,
                   last_offset = :last, is_complete = :complete
            WHERE replay_id = :id AND state = 'asked'
        """),
        {"id": replay_id, "first": first_offset, "last": last_offset, "complete": is_complete},
    )


def advance_replay(connection: Connection, replay_id: int, progress: ReplayProgress) -> None:
    """Save a replay's progress. `reached_at` never decreases, and never passes the time it was requested."""
    connection.execute(
        text("""
            UPDATE replays SET next_offset = coalesce(:next, next_offset), published = published + :published,
                   not_taken = not_taken + :not_taken, withheld = withheld + :withheld,
                   -- `least` ignores a null, which would lift the limit altogether.
                   reached_at = greatest(reached_at, least(coalesce(:reached, reached_at), asked_at))
            WHERE replay_id = :id
        """),
        {
            "id": replay_id,
            "next": progress.next_offset,
            "reached": progress.reached_at,
            "published": progress.published,
            "not_taken": progress.not_taken,
            "withheld": progress.withheld,
        },
    )


def begin_deferred(connection: Connection, replay_id: int) -> None:
    """Start the second pass, for deferred messages; releases are no longer limited."""
    connection.execute(
        text("""
            UPDATE replays SET state = 'deferred', next_offset = first_offset
            WHERE replay_id = :id AND state = 'in_order'
        """),
        {"id": replay_id},
    )


def finish_replay(connection: Connection, replay_id: int) -> None:
    connection.execute(
        text("""
            UPDATE replays SET state = 'finished', finished_at = clock_timestamp(), leased_until = NULL
            WHERE replay_id = :id AND state <> 'finished'
        """),
        {"id": replay_id},
    )


def mark_incomplete(connection: Connection, replay_id: int) -> None:
    connection.execute(
        text("UPDATE replays SET is_complete = false WHERE replay_id = :id"), {"id": replay_id}
    )


def give_up_replay(connection: Connection) -> int | None:
    """Abort the replay that is under way; return its id, or None if there is none."""
    return connection.execute(
        text("""
            UPDATE replays SET state = 'finished', finished_at = clock_timestamp(), is_complete = false
            WHERE state <> 'finished' RETURNING replay_id
        """)
    ).scalar_one_or_none()


def find_processed_before_loss(connection: Connection) -> datetime | None:
    """Return the time before which no message is lost; None if no detected data loss shows that."""
    query = text("""
        SELECT CASE WHEN bool_and(processed_until IS NOT NULL) THEN min(processed_until) END
        FROM forgotten WHERE state <> 'ended'
    """)
    processed_until: datetime | None = connection.scalar(query)
    return processed_until


def find_ordered_since(connection: Connection, since: datetime) -> datetime:
    """
    Return the time from which newer events have waited for those that are lost since a restore point.

    They wait for an automatic replay from the start, and for another once it is requested.
    """
    query = text("""
        SELECT CASE WHEN asked_by = :automatic THEN :since ELSE asked_at END FROM replays
        WHERE asked_at >= :since ORDER BY replay_id LIMIT 1
    """)
    ordered_since: datetime | None = connection.scalar(query, {"automatic": AUTOMATIC, "since": since})
    return ordered_since or since


def find_undecided_withdrawals(connection: Connection, *, since: datetime) -> dict[SellerKey, datetime]:
    """Return the sellers with an undecided withdrawal from before the restore point, and its latest time."""
    rows = connection.execute(
        text(f"""
            SELECT shop_id, seller_id, max(requested_at) AS requested_at FROM (
                SELECT shop_id, seller_id, requested_at FROM password_attempts AS a
                WHERE state IN ('waiting', 'counted') AND purpose = 'withdrawal' AND NOT is_replayed
                  AND NOT {is_set_aside_sql("a.payout_id")}
                UNION ALL
                SELECT shop_id, seller_id, requested_at FROM withdrawals AS w
                WHERE state = 'checking' AND schedule_id IS NOT NULL AND NOT is_replayed
                  AND NOT {is_set_aside_sql("w.payout_id")}
            ) AS undecided
            WHERE requested_at <= :since GROUP BY shop_id, seller_id
        """),
        {"since": since},
    )
    return {(row.shop_id, row.seller_id): row.requested_at for row in rows}


def find_set_aside_sellers(connection: Connection) -> dict[SellerKey, bool]:
    """
    Return the sellers with a withdrawal that was set aside and need not wait for the replay's end.

    The value is whether the payout worker is about to move it on.
    """
    rows = connection.execute(
        text(f"""
            SELECT shop_id, seller_id,
                   bool_or(w.recovery_state <> 'paid' OR w.amount_minor <= b.available_minor) AS is_moving
            FROM withdrawals AS w LEFT JOIN available_balances AS b USING (shop_id, seller_id, currency)
            WHERE {is_in_recovery_sql("w")} AND w.recovery_state <> 'unpaid' AND NOT EXISTS (
                SELECT FROM password_attempts AS a, replays AS r
                WHERE (a.shop_id, a.seller_id, a.payout_id) = (w.shop_id, w.seller_id, w.payout_id)
                  AND a.state = 'waiting' AND NOT a.is_replayed
                  AND r.state <> 'finished' AND r.since < a.requested_at)
            GROUP BY shop_id, seller_id
        """)
    )
    return {(row.shop_id, row.seller_id): bool(row.is_moving) for row in rows}


_INBOX_ROW: Final = inbox_row_sql("g.source", "g.id")


def _has_attempt_sql(condition: str) -> str:
    """SQL for whether the inbox row `i` has an undecided attempt `a` with a condition, not set aside."""
    return f"""EXISTS (
        SELECT FROM password_attempts AS a
        WHERE a.answer_id = i.answer_id AND a.state IN ('waiting', 'counted') AND a.purpose <> 'repeat'
          AND ({condition}) AND NOT {is_set_aside_sql("a.payout_id")} {FENCE})"""


def find_not_taken_in(connection: Connection, keys: Sequence[tuple[str, str]]) -> set[tuple[str, str]]:
    """
    Return events, by source and id, that have not arrived or still await their password check or decision.

    A request that is set aside is not awaited. One that was booked before the replay reached it is held until
    a worker has seen the republished message, and is awaited meanwhile.
    """
    is_awaited = f"NOT {waits_for_replay('a')} OR {awaits_message_sql('a')}"
    return {
        (row.source, row.id)
        for row in connection.execute(
            text(f"""
                SELECT * FROM unnest(CAST(:sources AS text[]), CAST(:ids AS text[])) AS g (source, id)
                WHERE NOT EXISTS {_INBOX_ROW} AND NOT EXISTS (
                       SELECT FROM pending_events AS e
                       WHERE (e.source, e.event_id) = (g.source, g.id) AND {is_refund_set_aside_sql("e")})
                   OR EXISTS (SELECT FROM {_INBOX_ROW} AS i WHERE {_has_attempt_sql(is_awaited)})
                   OR (g.source, g.id) IN (
                       SELECT '/shops/' || shop_id || '#sellers', event_id FROM withdrawals AS w
                       WHERE state = 'checking' AND schedule_id IS NOT NULL AND is_replayed
                         AND NOT {is_set_aside_sql("w.payout_id")})
            """),
            _keys(keys),
        )
    }


def find_arrivals(connection: Connection, keys: Sequence[tuple[str, str]]) -> dict[tuple[str, str], bool]:
    """
    Return the events, by source and id, that have arrived, and whether the replay must still await each.

    It must if it holds the event's password attempt, or if a relay has stopped before that was decided.
    """
    is_open = _has_attempt_sql(f"a.is_replayed OR {awaits_message_sql('a')}")
    rows = connection.execute(
        text(f"""
            SELECT g.source, g.id AS event_id, {is_open} AS is_open
            FROM unnest(CAST(:sources AS text[]), CAST(:ids AS text[])) AS g (source, id)
            CROSS JOIN LATERAL {_INBOX_ROW} AS i
        """),
        _keys(keys),
    )
    return {(row.source, row.event_id): row.is_open for row in rows}


def _keys(keys: Sequence[tuple[str, str]]) -> dict[str, list[str]]:
    return {"sources": [source for source, _ in keys], "ids": [id_ for _, id_ in keys]}


def find_booked_since(
    connection: Connection, keys: Sequence[tuple[str, str]], since: datetime
) -> set[tuple[str, str]]:
    """Return those of these events, by source and id, whose id was booked after this time."""
    rows = connection.execute(
        text(f"""
            SELECT g.source, g.id AS event_id
            FROM unnest(CAST(:sources AS text[]), CAST(:ids AS text[])) AS g (source, id)
            CROSS JOIN LATERAL {_INBOX_ROW} AS i WHERE i.received_at > :since
        """),
        {"since": since, **_keys(keys)},
    )
    return {(row.source, row.event_id) for row in rows}


def has_taken_in_by(connection: Connection, keys: Sequence[tuple[str, str]], moment: datetime) -> bool:
    """Whether one of these events, by source and id, had arrived by a moment."""
    return bool(
        connection.execute(
            text(f"""
                SELECT EXISTS (
                    SELECT FROM unnest(CAST(:sources AS text[]), CAST(:ids AS text[])) AS g (source, id)
                    CROSS JOIN LATERAL {_INBOX_ROW} AS i
                    WHERE i.received_at <= :moment
                )
            """),
            {"moment": moment, **_keys(keys)},
        ).scalar_one()
    )


def _replay(row: Row[tuple[object, ...]]) -> Replay:
    return Replay(**dict[str, Any](row._asdict(), state=ReplayState(row.state)))


_GIVEN = """
    unnest(CAST(:shops AS text[]), CAST(:sellers AS text[]), CAST(:currencies AS text[]),
           CAST(:amounts AS numeric[]), CAST(:times AS timestamptz[]))
        WITH ORDINALITY AS g (shop_id, seller_id, currency, amount, signed_at, place)
"""


def find_card_orders(connection: Connection, payments: Sequence[tuple[str, str]]) -> list[OrderKey]:
    """Return the orders of these (provider, reference) keys."""
    query = text("""
        SELECT p.shop_id, p.order_id
        FROM unnest(CAST(:providers AS text[]), CAST(:references AS text[])) AS given(provider, reference)
        CROSS JOIN LATERAL (
            SELECT * FROM payments
            WHERE (provider, provider_reference) = (given.provider, given.reference) AND state = 'received'
            LIMIT 1
        ) AS p
    """)
    values = {
        "providers": [provider for provider, _ in payments],
        "references": [reference for _, reference in payments],
    }
    return [(row.shop_id, row.order_id) for row in connection.execute(query, values)]


def find_due_holds(
    connection: Connection,
    *,
    orders: Sequence[OrderKey] = (),
    sellers: Sequence[SellerKey] = (),
    spending_shops: Sequence[str] = (),
) -> list[UUID]:
    """
    Return the releasable holds of these orders or sellers.

    `spending_shops` adds all holds of those shops whose commission may pay for advances or credits.
    """
    withheld = find_withheld_orders(connection)
    return [
        row.hold_id
        for row in connection.execute(
            text(f"""
                SELECT h.hold_id, h.shop_id, h.order_id FROM holds AS h {RELEASABLE}
                  AND h.release_at <= (
                      SELECT least(min(reached_at), clock_timestamp()) FROM replays
                      WHERE state IN ('asked', 'in_order'))
                  AND {due_at_sql("h")} <= (
                      SELECT coalesce(min(reached_at), 'infinity') FROM replays
                      WHERE state IN ('asked', 'in_order'))
                  AND NOT EXISTS (
                      SELECT FROM replays, greatest(h.allowed_at, p.funded_at) AS allowed(at)
                      WHERE state IN ('asked', 'in_order') AND reached_at < allowed.at
                        AND allowed.at <= since)
                  AND ((h.shop_id, h.order_id) IN (
                          SELECT * FROM unnest(CAST(:order_shops AS text[]), CAST(:orders AS text[])))
                      OR (h.shop_id, h.seller_id) IN (
                          SELECT * FROM unnest(CAST(:seller_shops AS text[]), CAST(:sellers AS text[])))
                      OR (h.shop_id, h.currency) IN (
                          SELECT shop_id, currency FROM shop_cost_limits
                          WHERE shop_id = ANY(CAST(:shops AS text[]))
                            AND greatest(refund_advance_minor, credit_limit_minor) > 0))
                ORDER BY h.hold_id
            """),
            {
                "shops": list(spending_shops),
                "order_shops": [shop for shop, _ in orders],
                "orders": [order for _, order in orders],
                "seller_shops": [shop for shop, _ in sellers],
                "sellers": [seller for _, seller in sellers],
            },
        )
        if (row.shop_id, row.order_id) not in withheld
    ]


def have_money_soon(
    connection: Connection, withdrawals: Sequence[RequestedWithdrawal], *, within: timedelta
) -> bool:
    """
    Return whether any of these withdrawals may soon be covered in full by its seller's balance.

    True if the seller's holds that are due shortly cover the amount, if an order of the shop received since
    the replay was requested is not held yet, if a credit waits to be matched with its order, or if a card
    case's freeze may be about to end. A withdrawal that exceeds all of these together does not wait.
    """
    withdrawals = find_possible(connection, withdrawals)
    if not withdrawals:
        return False
    # Credits before holds: a credit that is matched between the two statements then shows as a funded hold.
    if find_matchable_credits(connection, grace_seconds=0, limit=1):
        return True
    if find_orders_to_update(connection, limit=1):
        return True
    return bool(
        connection.execute(
            text(f"""
                SELECT EXISTS (
                    SELECT FROM {_GIVEN}
                    LEFT JOIN available_balances AS b USING (shop_id, seller_id, currency)
                    WHERE g.amount <= coalesce(b.available_minor, 0) + (
                        SELECT sum({left_of_hold_sql("h")}) FROM holds AS h {RELEASABLE}
                          AND h.release_at <= statement_timestamp() + :within
                          AND (h.shop_id, h.seller_id, h.currency) = (g.shop_id, g.seller_id, g.currency))
                ) OR EXISTS (
                    SELECT FROM payments AS p
                    WHERE p.state = 'received' AND p.shop_id = ANY(CAST(:shops AS text[]))
                      AND p.received_at >= (SELECT min(asked_at) FROM replays WHERE state <> 'finished')
                      AND NOT EXISTS (SELECT FROM holds AS h WHERE h.payment_id = p.payment_id)
                )
            """),
            {"within": within, **_given(withdrawals)},
        ).scalar_one()
    )


def find_possible(
    connection: Connection, withdrawals: Sequence[RequestedWithdrawal]
) -> list[RequestedWithdrawal]:
    """Return the withdrawals that would be covered if all current and pending holds were released."""
    if not withdrawals:
        return []
    return [
        withdrawals[row.place - 1]
        for row in connection.execute(
            text(f"""
                WITH given AS (SELECT * FROM {_GIVEN}), held AS MATERIALIZED (
                    SELECT shop_id, seller_id, currency, sum({left_of_hold_sql("holds")}) AS minor
                    FROM holds
                    WHERE {is_open_hold_sql("holds")}
                      AND (shop_id, seller_id) IN (SELECT shop_id, seller_id FROM given)
                    GROUP BY shop_id, seller_id, currency
                ), unheld AS MATERIALIZED (
                    SELECT shop_id, currency, sum(amount_minor) AS minor FROM payments AS p
                    WHERE state = 'received'
                      AND received_at >= (SELECT min(asked_at) FROM replays WHERE state <> 'finished')
                      AND NOT EXISTS (SELECT FROM holds AS h WHERE h.payment_id = p.payment_id)
                    GROUP BY shop_id, currency
                )
                SELECT place FROM given
                LEFT JOIN available_balances AS b USING (shop_id, seller_id, currency)
                LEFT JOIN held USING (shop_id, seller_id, currency)
                LEFT JOIN unheld USING (shop_id, currency)
                WHERE amount <= coalesce(b.available_minor, 0) + coalesce(held.minor, 0)
                                + coalesce(unheld.minor, 0)
            """),
            _given(withdrawals),
        )
    ]


def find_coming_holds(connection: Connection, sellers: Sequence[SellerKey], *, until: datetime) -> list[UUID]:
    """Return these sellers' holds that the replay has not reached yet, and that are due by `until`."""
    return list(
        connection.scalars(
            text(f"""
                SELECT hold_id FROM holds
                WHERE state = 'held' AND release_at <= :until AND NOT {awaits_delivery_sql("holds")}
                  AND {due_at_sql("holds")} > (SELECT reached_at FROM replays WHERE state = 'in_order')
                  AND (shop_id, seller_id) IN (
                      SELECT * FROM unnest(CAST(:shops AS text[]), CAST(:sellers AS text[])))
            """),
            {
                "until": until,
                "shops": [shop for shop, _ in sellers],
                "sellers": [seller for _, seller in sellers],
            },
        )
    )


def find_covered(
    connection: Connection, withdrawals: Sequence[RequestedWithdrawal], *, coming: Sequence[UUID] = ()
) -> set[RequestedWithdrawal]:
    """
    Return the withdrawals of which the whole amount is withdrawable: available, and not held back.

    Money from one of the `coming` holds counts only for withdrawals that were signed once it was due.
    """
    rows = connection.execute(
        text(f"""
            WITH released AS MATERIALIZED (
                SELECT h.* FROM unnest(CAST(:coming AS uuid[])) AS given (hold_id)
                JOIN holds AS h USING (hold_id) WHERE h.state = 'released'
            )
            SELECT g.place, shop_id, seller_id, currency, statement_timestamp() AS now,
                   b.available_minor - g.amount - (
                       SELECT coalesce(sum({left_of_hold_sql("h")} - h.fee_minor), 0)
                       FROM released AS h
                       WHERE (h.shop_id, h.seller_id, h.currency) = (g.shop_id, g.seller_id, g.currency)
                         AND {due_at_sql("h")} > g.signed_at) AS left_minor
            FROM {_GIVEN} JOIN available_balances AS b USING (shop_id, seller_id, currency)
        """),
        {"coming": list(coming), **_given(withdrawals)},
    ).all()
    if not rows:
        return set()
    keys = [SellerCurrency(row.shop_id, row.seller_id, row.currency) for row in rows]
    conditions = find_conditions_of_terms(connection, keys, now=rows[0].now)
    return {
        withdrawals[row.place - 1]
        for row, key in zip(rows, keys, strict=True)
        if row.left_minor >= conditions[key].holdback_minor
    }


def find_sellers_needing_release(
    connection: Connection, withdrawals: Sequence[RequestedWithdrawal], *, coming: Sequence[UUID] = ()
) -> set[SellerKey]:
    """Return the sellers for whom releasing holds could change these withdrawals' outcomes."""
    counts = Counter((withdrawal.shop_id, withdrawal.seller_id) for withdrawal in withdrawals)
    covered = find_covered(connection, withdrawals, coming=coming)
    short = find_possible(connection, [withdrawal for withdrawal in withdrawals if withdrawal not in covered])
    # Several withdrawals of one seller may each be covered, but not together.
    several = {seller for seller, count in counts.items() if count > 1}
    return {*several, *((withdrawal.shop_id, withdrawal.seller_id) for withdrawal in short)}


def _given(withdrawals: Sequence[RequestedWithdrawal]) -> dict[str, object]:
    return {
        "shops": [withdrawal.shop_id for withdrawal in withdrawals],
        "sellers": [withdrawal.seller_id for withdrawal in withdrawals],
        "currencies": [withdrawal.currency for withdrawal in withdrawals],
        "amounts": [withdrawal.amount_minor for withdrawal in withdrawals],
        "times": [withdrawal.signed_at for withdrawal in withdrawals],
    }


@dataclass(frozen=True, slots=True)
class Recorded:
    """A database timestamp, and how many messages a full quarantine had dropped by then."""

    at: datetime
    counted: int


def find_recorded(connection: Connection) -> Recorded:
    """Return the current database time and the quarantine overflow count."""
    row = connection.execute(
        text("""
            SELECT clock_timestamp() AS at,
                   (SELECT coalesce(sum(messages), 0) FROM quarantine_overflow) AS counted
        """)
    ).one()
    return Recorded(row.at, int(row.counted))


def find_recorded_bodies(connection: Connection, digests: Sequence[bytes]) -> set[bytes]:
    """Return the SHA-256 digests among these whose bodies are recorded as unprocessable."""
    if not digests:
        return set()
    return {
        bytes(row.digest)
        for row in connection.execute(
            text("""
                SELECT DISTINCT sha256(body) AS digest FROM recorded_messages
                WHERE sha256(body) = ANY(CAST(:digests AS bytea[]))
            """),
            {"digests": list(digests)},
        )
    }


def find_bodies_recorded_since(connection: Connection, moment: datetime) -> set[bytes]:
    """Return the SHA-256 of each body recorded as unprocessable since `moment`."""
    return {
        bytes(row.digest)
        for row in connection.execute(
            text(
                "SELECT DISTINCT sha256(body) AS digest FROM recorded_messages WHERE last_seen_at >= :moment"
            ),
            {"moment": moment},
        )
    }
