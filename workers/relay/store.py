"""
The relay's SQL: what is overdue. Each query is bounded and reads an index made for it.

Times are compared with `statement_timestamp()`. `clock_timestamp()` is volatile, so it bounds no index scan:
every open hold would be read to find that none is due.
"""

from dataclasses import dataclass
from datetime import datetime
from itertools import accumulate
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.facts import (
    awaits_division_sql,
    is_funded_sql,
    is_open_hold_sql,
    is_unfunded_sql,
    is_unsent_refund_sql,
    left_of_refund_sql,
    owes_money_sql,
)
from accounting.journal.debts import CHARGEBACKS, makes_a_clawback_sql, over_netted_sql
from accounting.reconciliation.open_transfers import is_open_refund_sql, is_open_transfer_sql
from accounting.reconciliation.reversal_store import awaits_debit_sql
from infra.postgres.advisory_locks import AdvisoryLock, lock_key
from infra.postgres.lookups import FENCE
from infra.postgres.sweep_marks import ALL_TIME, Window, next_window, set_mark
from workers.escrow.holds.release_conditions_store import is_releasable_sql
from workers.escrow.interruptions.store import due_at_sql
from workers.messages import ReleaseHold
from workers.ordering.replay_store import find_release_limit, waits_for_replay
from workers.payout.gate.store import gate_sql
from workers.payout.pauses.freeze_store import awaits_unfreezing_sql, is_frozen_sql
from workers.payout.transfers.decisions import CHECK_DELAYS_MS

# Finished rows that can become open again are checked in turn: 72,000 an hour, at a scan every five seconds.
OLD_ROWS_PER_SCAN: Final = 100
# Bounds the search for a command that was sent a moment ago.
_LATEST_OUTBOX_ROWS: Final = 5_000


@dataclass(frozen=True, slots=True)
class StuckInstruction:
    """A transfer, refund or credit return; `tries` is the number of polls that its age implies."""

    key: UUID
    sent: bool
    tries: int


def _polls_sql(row: str, until: str) -> str:
    """SQL for the most polls of an instruction that fit between its submission and `until`."""
    ages_ms = list(accumulate(CHECK_DELAYS_MS[:-1]))
    age_ms = f"CAST(extract(epoch FROM {until} - {row}.sent_at) * 1000 AS bigint)"
    return f"coalesce(width_bucket({age_ms}, CAST(ARRAY{ages_ms} AS bigint[])), {len(ages_ms)})"


def _tries_sql(row: str) -> str:
    """SQL for the `tries` of a poll that replaces a lost one, so that the back-off goes on where it was."""
    return f"greatest({_polls_sql(row, 'statement_timestamp()')} - 1, 0)"


def _is_late_sql(row: str) -> str:
    """SQL for whether an instruction's next step is overdue. Each poll sets `touched_at`."""
    pause_ms = f"(ARRAY{list(CHECK_DELAYS_MS)})[1 + {_polls_sql(row, f'{row}.touched_at')}]"
    return f"""{row}.touched_at < statement_timestamp() - make_interval(secs =>
        CASE WHEN {row}.state IN ('unknown', 'submitted') THEN {pause_ms} / 1000 + :submitted
             ELSE :grace END)"""


def _is_recent_sql(time: str) -> str:
    """SQL for whether a time is within the grace period. One far ahead is from a clock since set back."""
    return f"""coalesce({time} > statement_timestamp() - make_interval(secs => :grace)
                        AND {time} <= statement_timestamp() + interval '2 minutes', false)"""


def try_reconciler_lock(connection: Connection) -> bool:
    """Try to take the overdue scan's advisory lock, held until the transaction ends."""
    return bool(
        connection.execute(
            text("SELECT pg_try_advisory_xact_lock(:key)"), {"key": lock_key(connection, AdvisoryLock.SWEEP)}
        ).scalar_one()
    )


def next_due_window(connection: Connection, *, rows: int) -> Window:
    """Return the next range of release times to scan, since any number of due holds may lack a credit."""
    due = "SELECT release_at AS moment FROM holds WHERE state = 'held' AND release_at < statement_timestamp()"
    return next_window(connection, "due_holds", due, rows=rows)


def find_overdue_holds(
    connection: Connection, *, grace_seconds: float, limit: int, due: Window = ALL_TIME
) -> list[UUID]:
    """
    Return releasable holds whose timer is overdue by more than the grace period, oldest first.

    Excluded: holds that wait for the bank's credit (which triggers their release) or for their shop's
    releases without a credit to fall, holds that a replay has not reached or that an interruption delays,
    and those just rescheduled or funded, whose command may be on its way.
    """
    return [
        row.hold_id
        for row in connection.execute(
            text(f"""
                SELECT h.hold_id
                FROM holds AS h
                CROSS JOIN LATERAL (SELECT * FROM payments WHERE payment_id = h.payment_id LIMIT 1) AS p
                JOIN shops AS s ON s.shop_id = h.shop_id
                WHERE {is_releasable_sql("h", "p", "s")} AND h.release_at > :after AND h.release_at <= :until
                  AND h.release_at < statement_timestamp() - make_interval(secs => :grace)
                  AND {due_at_sql("h")} <= least(
                      statement_timestamp() - make_interval(secs => :grace), CAST(:reached AS timestamptz))
                  AND NOT {_is_recent_sql("h.rearmed_at")} AND NOT {_is_recent_sql("p.funded_at")}
                ORDER BY h.release_at LIMIT :limit
            """),
            {
                "grace": grace_seconds,
                "limit": limit,
                "after": due.after,
                "until": due.until,
                "reached": find_release_limit(connection),
            },
        )
    ]


def are_releases_under_way(connection: Connection, *, now: datetime, grace_seconds: float) -> bool:
    """
    Return whether a worker may have the commands of the holds that the scan has rescheduled at `now`.

    A queue's depth omits the commands that workers have received. They may have one if it was sent within the
    grace period, such as a deferred one. They may also be behind: then a release in that period has taken
    more than half of it.
    """
    query = text(f"""
        SELECT EXISTS (
            SELECT FROM (SELECT * FROM outbox ORDER BY outbox_id DESC LIMIT :rows) AS o
            CROSS JOIN LATERAL json_array_elements_text(o.arguments -> 'hold_ids') AS sent(hold_id)
            CROSS JOIN LATERAL (SELECT * FROM holds WHERE hold_id = CAST(sent.hold_id AS uuid) LIMIT 1) AS h
            WHERE o.command = :command AND o.delay_ms = 0 AND h.rearmed_at = :now
              -- The scan's own command.
              AND o.created_at <> :now
              AND {_is_recent_sql("coalesce(o.published_at, o.created_at)")}
        ) OR EXISTS (
            SELECT FROM postings AS released
            CROSS JOIN LATERAL (SELECT * FROM holds WHERE hold_id = released.cause_id LIMIT 1) AS h
            CROSS JOIN LATERAL (SELECT * FROM payments WHERE payment_id = h.payment_id LIMIT 1) AS p
            WHERE released.kind = 'released'
              AND released.booked_at > statement_timestamp() - make_interval(secs => :grace)
              AND greatest({due_at_sql("h")}, h.allowed_at, h.rearmed_at, p.funded_at)
                  < released.booked_at - make_interval(secs => :grace) / 2
        )
    """)
    values = {"rows": _LATEST_OUTBOX_ROWS, "command": ReleaseHold.NAME, "now": now, "grace": grace_seconds}
    return bool(connection.scalar(query, values))


def find_stuck_attempts(connection: Connection, *, grace_seconds: float, limit: int) -> list[UUID]:
    """
    Return password attempts that have been undecided for a while.

    Returns none while a worker checks one that is just as late. The others may be in commands that it has
    received, which a queue's depth omits.
    """
    return [
        row.attempt_id
        for row in connection.execute(
            text(f"""
                SELECT attempt_id FROM password_attempts AS a
                WHERE state IN ('waiting', 'counted') AND NOT {waits_for_replay("a")}
                  AND coalesce(counted_at, requested_at)
                      < statement_timestamp() - make_interval(secs => :grace)
                  AND NOT EXISTS (
                      SELECT FROM password_attempts
                      WHERE state = 'counted' AND {_is_recent_sql("counted_at")}
                        AND requested_at < statement_timestamp() - make_interval(secs => :grace))
                ORDER BY requested_at LIMIT :limit
            """),
            {"grace": grace_seconds, "limit": limit},
        )
    ]


def find_stuck_runs(connection: Connection, *, grace_seconds: float, limit: int) -> list[UUID]:
    """Return scheduled payouts that have been undecided for a while."""
    return list(
        connection.scalars(
            text("""
                SELECT payout_id FROM withdrawals
                WHERE state = 'checking' AND schedule_id IS NOT NULL
                  AND requested_at < statement_timestamp() - make_interval(secs => :grace)
                ORDER BY requested_at LIMIT :limit
            """),
            {"grace": grace_seconds, "limit": limit},
        )
    )


def find_cooled_off(connection: Connection, *, now: datetime, grace_seconds: float, limit: int) -> list[UUID]:
    """
    Return withdrawals overdue to resume: the cooling-off is over, or the seller is no longer frozen.

    Excluded: withdrawals that an operator has proposed to reject.
    """
    return [
        row.payout_id
        for row in connection.execute(
            text(f"""
                SELECT w.payout_id FROM withdrawals AS w
                WHERE (w.state = 'pending' AND w.pending_reason = 'cooling_off'
                       AND w.pending_until < CAST(:now AS timestamptz) - make_interval(secs => :grace)
                       OR {awaits_unfreezing_sql("w")} AND NOT {is_frozen_sql("w.shop_id", "w.seller_id")})
                  AND NOT EXISTS (SELECT FROM withdrawal_reviews AS r
                                  WHERE r.payout_id = w.payout_id AND r.decided_at IS NULL)
                ORDER BY w.pending_until LIMIT :limit
            """),
            {"now": now, "grace": grace_seconds, "limit": limit},
        )
    ]


def find_stuck_transfers(
    connection: Connection, *, grace_seconds: float, submitted_grace_seconds: float, limit: int
) -> list[StuckInstruction]:
    """
    Return transfers without a final status that are not sent, or whose next poll is overdue.

    Excluded: `ready` transfers that wait at the gate.
    """
    return [
        StuckInstruction(row.payout_id, row.state != "ready", row.tries)
        for row in connection.execute(
            text(f"""
                SELECT t.payout_id, t.state, {_tries_sql("t")} AS tries FROM transfers AS t
                WHERE {is_open_transfer_sql("t")}
                  AND {_is_late_sql("t")}
                  AND NOT (t.state = 'ready' AND (SELECT verdict = 'wait' FROM {gate_sql("t")} AS g))
                ORDER BY t.touched_at LIMIT :limit
            """),
            {"grace": grace_seconds, "submitted": submitted_grace_seconds, "limit": limit},
        )
    ]


def _is_stopped_sql(shop: str) -> str:
    """SQL for whether the payouts of `shop`, which may be NULL, are stopped. The view is read only once."""
    return f"ARRAY['*', {shop}] && ARRAY(SELECT shop_id FROM stopped_payouts)"


def find_stuck_refunds(
    connection: Connection, *, grace_seconds: float, submitted_grace_seconds: float, limit: int
) -> list[StuckInstruction]:
    """Return stuck refunds: never sent, unanswered, or still waiting although their credit has arrived."""
    return [
        StuckInstruction(row.refund_key, row.state not in {"waiting", "ready"}, row.tries)
        for row in connection.execute(
            text(f"""
                SELECT r.refund_key, r.state, {_tries_sql("r")} AS tries
                FROM refunds AS r JOIN payments AS p ON p.payment_id = r.payment_id
                WHERE {is_open_refund_sql("r")}
                  AND NOT r.by_credits AND p.provider IS NULL
                  AND (r.state <> 'waiting'
                       OR ({is_funded_sql("p")} AND NOT {awaits_debit_sql("p")}
                           AND {owes_money_sql("r")}))
                  AND {_is_late_sql("r")}
                  AND NOT ({is_unsent_refund_sql("r")} AND {_is_stopped_sql("r.shop_id")})
                ORDER BY r.touched_at LIMIT :limit
            """),
            {"grace": grace_seconds, "submitted": submitted_grace_seconds, "limit": limit},
        )
    ]


def find_stuck_returns(
    connection: Connection, *, grace_seconds: float, submitted_grace_seconds: float, limit: int
) -> list[StuckInstruction]:
    """Return credit returns that are not sent, or whose next poll is overdue."""
    return [
        StuckInstruction(row.return_id, row.state != "ready", row.tries)
        for row in connection.execute(
            text(f"""
                SELECT return_id, state, {_tries_sql("credit_returns")} AS tries FROM credit_returns
                WHERE {is_open_transfer_sql("credit_returns")}
                  AND {_is_late_sql("credit_returns")}
                  AND NOT (state = 'ready' AND {_is_stopped_sql("rule_shop_id")})
                ORDER BY touched_at LIMIT :limit
            """),
            {"grace": grace_seconds, "submitted": submitted_grace_seconds, "limit": limit},
        )
    ]


# For a charged-back payment `p`: its provider has paid it and deducted all of it again, so its holds end. If
# pairing has left a refund open beside that, the order waits for `holdfast provider correct`.
_CARD_WENT_BACK: Final = """(
    p.amount_minor <= (
        SELECT sum(l.gross_minor) FROM settlement_lines AS l
        WHERE (l.provider, l.order_reference) = (p.provider, p.provider_reference)
          AND l.kind IN ('payment', 'capture_reversal') AND l.state = 'applied' AND NOT l.is_for_shop)
    AND NOT EXISTS (
        SELECT FROM refunds AS r JOIN refund_parts AS part USING (refund_key)
        WHERE (r.shop_id, r.order_id) = (p.shop_id, p.order_id)
          AND part.amount_minor > part.cancelled_minor))"""


def next_cancelled_window(connection: Connection) -> Window:
    """Return the next range of times in which to check lines that cancelled out for a late order."""
    cancelled = "SELECT changed_at AS moment FROM settlement_lines WHERE cancels_out"
    return next_window(connection, "cancelled_lines", cancelled, rows=OLD_ROWS_PER_SCAN)


def find_unsettled_clawbacks(connection: Connection, *, grace_seconds: float, limit: int) -> list[UUID]:
    """
    Return payments whose clawbacks (`claims`) still disagree with the bank after the grace period.

    Three cases: charged back, but the released money is not clawed back or a card order has not ended;
    confirmed again, but still clawed back or netted; or a partial debit or credit is not yet allocated.

    No index shows which they are. Each call checks the last day's chargebacks and the next few older ones.
    """
    day_ago = "statement_timestamp() - interval '1 day'"
    # Sorted parts are merged, so only the window's rows are read.
    older = f"""
        SELECT moment FROM (
            (SELECT received_at AS moment FROM bank_debits WHERE payment_id IS NOT NULL ORDER BY 1)
            UNION ALL (SELECT moved_at FROM card_movements WHERE amount_minor < 0 ORDER BY 1)
        ) AS d WHERE moment <= {day_ago}"""
    window = next_window(connection, "chargebacks", older, rows=OLD_ROWS_PER_SCAN)
    return [
        row.payment_id
        for row in connection.execute(
            text(f"""
                SELECT DISTINCT p.payment_id
                FROM (SELECT * FROM {CHARGEBACKS} AS d WHERE received_at > {day_ago}
                      UNION
                      SELECT * FROM {CHARGEBACKS} AS d WHERE received_at > :after AND received_at <= :until
                ) AS d
                CROSS JOIN LATERAL (SELECT * FROM payments WHERE payment_id = d.payment_id {FENCE}) AS p
                CROSS JOIN LATERAL (SELECT * FROM holds WHERE payment_id = d.payment_id {FENCE}) AS h
                WHERE CASE
                    WHEN {is_unfunded_sql("p")}
                        THEN p.charged_back_at < statement_timestamp() - make_interval(secs => :grace)
                             AND (h.state = 'released' AND {makes_a_clawback_sql("h")}
                                  OR {is_open_hold_sql("h")} AND {_CARD_WENT_BACK})
                    WHEN {awaits_division_sql("p")}
                        THEN d.received_at < statement_timestamp() - make_interval(secs => :grace)
                    WHEN {over_netted_sql("p")} > 0
                        THEN p.funded_at < statement_timestamp() - make_interval(secs => :grace)
                    ELSE p.missing_minor = 0
                         AND p.funded_at < statement_timestamp() - make_interval(secs => :grace)
                         AND EXISTS (SELECT FROM claims AS c WHERE c.hold_id = h.hold_id
                                     AND c.cause = 'chargeback' AND c.returned_at IS NULL {FENCE}) END
                LIMIT :limit
            """),
            {"grace": grace_seconds, "limit": limit, "after": window.after, "until": window.until},
        )
    ]


def find_orders_to_rebook(connection: Connection, *, limit: int) -> list[UUID]:
    """Return the card orders with a loss that waits, or with a short payment that refunds have completed."""
    query = text(f"""
        SELECT p.payment_id FROM losses AS l JOIN payments AS p USING (shop_id, order_id)
        WHERE l.waits_since IS NOT NULL
        UNION
        SELECT p.payment_id FROM refunds AS r JOIN payments AS p USING (payment_id)
        CROSS JOIN LATERAL (
            SELECT sum(l.gross_minor) AS minor FROM settlement_lines AS l
            WHERE (l.provider, l.order_reference) = (p.provider, p.provider_reference)
              AND l.kind IN ('payment', 'capture_reversal') AND l.state = 'applied' AND NOT l.is_for_shop
        ) AS paid
        WHERE {is_unsent_refund_sql("r")} AND {is_unfunded_sql("p")} AND p.card_rest_minor IS NOT NULL
          AND paid.minor > 0
        GROUP BY p.payment_id, paid.minor
        HAVING paid.minor + sum({left_of_refund_sql("r")}) >= p.amount_minor
        LIMIT :limit
    """)
    return list(connection.scalars(query, {"limit": limit}))


def count_stale_disputes(connection: Connection, *, older_than_seconds: float) -> int:
    """Return how many disputes have been open for longer than that."""
    return int(
        connection.execute(
            text("""
                SELECT count(*) FROM disputes
                WHERE state = 'open'
                  AND opened_at < statement_timestamp() - make_interval(secs => :age)
            """),
            {"age": older_than_seconds},
        ).scalar_one()
    )


def count_payout_pauses(connection: Connection) -> int:
    query = text("SELECT (SELECT count(*) FROM payout_pauses) + (SELECT count(*) FROM shortfall_pauses)")
    return int(connection.execute(query).scalar_one())


def has_leftovers(connection: Connection, *, grace_seconds: float) -> bool:
    """
    Return whether a relay may have outbox rows to publish, to reschedule or to restore.

    Usually every unpublished row is within its grace period, and this is all that a relay needs to ask.
    """
    return bool(
        connection.execute(
            text("""
                SELECT EXISTS (SELECT FROM full_queues) OR EXISTS (SELECT FROM set_aside_events) OR (
                    SELECT outbox_id FROM outbox
                    WHERE published_at IS NULL
                      AND (next_attempt_at <= statement_timestamp()
                           OR next_attempt_at > statement_timestamp() + make_interval(secs => :grace))
                    -- In the order of the index, so that no plan reads the table to find none.
                    ORDER BY shop_id, next_attempt_at LIMIT 1
                ) IS NOT NULL
            """),
            {"grace": grace_seconds},
        ).scalar_one()
    )


# Far longer than any of our transactions may take.
_COMMIT_MARGIN_SECONDS = 300
# A few seconds of reading. Without a bound, a query that timed out would time out in every later round.
_PAYMENTS_A_ROUND = 500_000


def find_unheld_payments(connection: Connection, *, grace_seconds: float, limit: int) -> list[UUID]:
    """
    Return received payments without holds that are older than the grace, oldest first.

    No index covers them, so the scan resumes from watermarks.

    A payment is timestamped when its transaction begins and may become visible minutes later. So each payment
    is checked twice, with one watermark per pass: after the grace period, and finally after the commit
    margin. In between, payments are rechecked only while there are few.
    """
    late = _find_unheld(connection, "payments", grace_seconds + _COMMIT_MARGIN_SECONDS, limit, read_again=0)
    recent = _find_unheld(connection, "recent_payments", grace_seconds, limit, read_again=limit)
    return list(dict.fromkeys(late + recent))[:limit]


def _find_unheld(
    connection: Connection, mark: str, age_seconds: float, limit: int, *, read_again: int
) -> list[UUID]:
    """
    Return payments without holds, from the stored scan position `mark` up to those `age_seconds` old.

    The position advances past held payments once the range has `read_again` rows, or during a catch-up.
    """
    since, until = connection.execute(
        text("""
            SELECT coalesce(max(settled_until), 'epoch'), statement_timestamp() - make_interval(secs => :age)
            FROM sweep_marks WHERE what IN ('payments', :mark)
        """),
        {"mark": mark, "age": age_seconds},
    ).one()
    # Catching up after an outage takes several rounds. A batch shares one timestamp and is scanned whole.
    edge = connection.scalar(
        text("""
            SELECT received_at FROM payments WHERE received_at > :since AND received_at < :until
            ORDER BY received_at OFFSET :most LIMIT 1
        """),
        {"since": since, "until": until, "most": _PAYMENTS_A_ROUND},
    )
    until = edge or until
    found = connection.execute(
        text("""
            SELECT count(*) AS payments, min(received_at) FILTER (WHERE is_held IS NULL) AS oldest,
                   array_agg(payment_id ORDER BY received_at) FILTER (WHERE is_held IS NULL) AS ids
            FROM payments AS p
            -- By key, row by row, whatever the statistics of a growing table say.
            LEFT JOIN LATERAL (SELECT true AS is_held FROM holds WHERE payment_id = p.payment_id LIMIT 1) AS h
                ON true
            WHERE state = 'received' AND received_at >= :since AND received_at < :until
        """),
        {"since": since, "until": until},
    ).one()
    ids = list(found.ids or ())
    # The first pass skips a payment that cannot be held; otherwise it would hide all later portions.
    goes_past = read_again > 0 and edge is not None and len(ids) < limit
    # A watermark in the future means that the clock was set back.
    if edge or found.payments >= read_again or since > until:
        set_mark(connection, mark, until if goes_past else found.oldest or until)
    return ids[:limit]
