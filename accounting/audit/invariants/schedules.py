"""Scheduled payouts: each goes back to a password that was accepted for its schedule and destination."""

from typing import Final

from accounting.audit.invariants.check import OVERLAP, Check
from accounting.audit.invariants.signed_content import SCHEDULE_HASH
from accounting.derived_ids import key_id

_KEY: Final = ("s.shop_id", "s.seller_id", "s.schedule_id")

# A request that repeats an active schedule is accepted too, and has the same content hash.
_SCHEDULES_HAD_A_PASSWORD: Final = f"""
    WITH schedules AS (
        SELECT *, {SCHEDULE_HASH} AS content_hash FROM payout_schedules WHERE set_at IS NOT NULL
    ), requests AS (
        SELECT a.attempt_id, a.shop_id, a.seller_id, a.destination_id, a.event_id, a.decided_at,
               i.content_hash
        FROM password_attempts AS a
        LEFT JOIN inbox AS i ON (i.source, i.event_id) = ('/shops/' || a.shop_id || '#sellers', a.event_id)
        WHERE a.purpose = 'schedule' AND a.state = 'accepted'
    )
    SELECT concat_ws('/', {", ".join(_KEY)}) AS example,
           (r.shop_id, r.seller_id, r.destination_id, r.decided_at, r.content_hash)
               IS DISTINCT FROM (s.shop_id, s.seller_id, s.destination_id, s.set_at, s.content_hash)
           OR (ended.data ->> 'reason') IS DISTINCT FROM s.end_reason
           OR (s.ended_at <> ended.occurred_at) IS TRUE
           OR s.ended_at IS NULL AND (
               greatest(seller.password_changed_at, reset.decided_at) > s.set_at OR d.removed_at IS NOT NULL
           ) AS broken
    FROM schedules AS s
    LEFT JOIN requests AS r ON r.attempt_id = s.attempt_id
    LEFT JOIN sellers AS seller ON (seller.shop_id, seller.seller_id) = (s.shop_id, s.seller_id)
    LEFT JOIN (
        SELECT shop_id, seller_id, max(decided_at) AS decided_at FROM password_resets GROUP BY 1, 2
    ) AS reset ON (reset.shop_id, reset.seller_id) = (s.shop_id, s.seller_id)
    LEFT JOIN destinations AS d
        ON (d.shop_id, d.seller_id, d.destination_id) = (s.shop_id, s.seller_id, s.destination_id)
    LEFT JOIN events AS ended ON ended.event_id = {key_id("schedule_ended", *_KEY)}
    UNION ALL
    SELECT 'event ' || r.shop_id || '/' || r.event_id, s.shop_id IS NULL
    FROM requests AS r LEFT JOIN schedules AS s USING (shop_id, content_hash)
"""

_RUNS_HAD_A_SCHEDULE: Final = f"""
    SELECT w.shop_id || '/' || w.withdrawal_id AS example,
           (s.destination_id, s.currency) IS DISTINCT FROM (w.destination_id, w.currency)
           OR w.withdrawal_id <> 'schedule-' || to_char(run.due, 'YYYYMMDD') || '-'
                                 || replace(CAST({key_id("schedule", *_KEY)} AS text), '-', '')
           OR run.due > CAST(w.requested_at AT TIME ZONE 'UTC' AS date) OR run.due >= s.next_due
           OR CASE s.frequency
                  WHEN 'daily' THEN false
                  WHEN 'weekly' THEN extract(isodow FROM run.due) <> s.day
                  ELSE extract(day FROM run.due) <> least(s.day, extract(
                      day FROM date_trunc('month', CAST(run.due AS timestamp)) + interval '1 month -1 day'))
              END
           OR w.requested_at < s.set_at - {OVERLAP}
           OR (w.adopted_at IS NULL AND w.reserved_at > s.ended_at + {OVERLAP}) IS TRUE
           OR (t.state IN ('failed', 'returned') AND s.ended_at IS NULL
               AND t.reason IS DISTINCT FROM 'insufficient_funds') IS TRUE AS broken
    FROM withdrawals AS w
    LEFT JOIN payout_schedules AS s USING (shop_id, seller_id, schedule_id)
    LEFT JOIN transfers AS t ON t.payout_id = w.payout_id
    CROSS JOIN LATERAL (
        -- A day that does not exist rolls over, and then differs from the id.
        SELECT make_date(CAST(part[1] AS integer), CAST(part[2] AS integer), 1)
               + CAST(part[3] AS integer) - 1 AS due
        FROM regexp_match(w.withdrawal_id, '^schedule-(2[0-9][0-9][0-9])(0[1-9]|1[0-2])([0-3][0-9])-') AS part
    ) AS run
    WHERE w.schedule_id IS NOT NULL
"""

CHECKS: Final = (
    Check(
        7,
        "schedules_had_a_password",
        "each payout schedule is as signed with an accepted password, and ended with its password or account",
        _SCHEDULES_HAD_A_PASSWORD,
    ),
    Check(
        7,
        "runs_had_a_schedule",
        "each scheduled payout was due, and went to the destination of a schedule that was active",
        _RUNS_HAD_A_SCHEDULE,
    ),
)
