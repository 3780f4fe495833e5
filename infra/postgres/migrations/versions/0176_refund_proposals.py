"""Refund proposals. Written by `make migration`."""

from alembic import op

revision = "0176"
down_revision = "0175"

_STATEMENTS = [
    """
CREATE OR REPLACE VIEW interruptions AS
SELECT shop_id, 'outage' AS cause, started_at, ended_at,
       coalesce((SELECT CAST('-infinity' AS timestamptz) FROM release_pauses AS p
                 WHERE (p.shop_id, p.paused_at) = (o.shop_id, o.started_at)), started_at) AS due_from,
       waits_until
FROM outages AS o
UNION ALL
SELECT shop_id, 'pause', paused_at, resumed_at,
       CASE WHEN data_loss_at IS NOT NULL AND NOT EXISTS (
                SELECT FROM outages AS o
                WHERE (o.shop_id, o.started_at) = (p.shop_id, p.paused_at) AND o.ended_at > p.data_loss_at)
            THEN '-infinity'
            ELSE least(waits_until, (
                SELECT coalesce(max(forgotten_until), '-infinity') FROM forgotten
                WHERE state <> 'ended' AND (forgotten_until <= paused_at OR EXISTS (
                    SELECT FROM outages AS o WHERE (o.shop_id, o.started_at) = (p.shop_id, p.paused_at)))))
       END,
       coalesce(waits_until, 'infinity')
FROM release_pauses AS p;
""",
    """
CREATE OR REPLACE VIEW refund_proposals AS
WITH stored AS NOT MATERIALIZED (
    SELECT proposal_id, split_part(effect #>> '{0,subject}', '/', 1) AS shop_id,
           effect #>> '{0,details,order}' AS order_id, effect #> '{0,details,parts}' AS sellers, proposed_at,
           CASE WHEN state = 'done' THEN carried_out_at
                ELSE least(expires_at, carried_out_at, CASE WHEN state = 'rejected' THEN decided_at END)
           END AS ends_at,
           state IN ('proposed', 'approved') AS is_undecided, state = 'done' AS is_executed
    FROM proposals WHERE command IN ('refund request', 'dispute resolve', 'recover adopt refund')
)
SELECT * FROM stored
UNION ALL
SELECT NULL, lost.shop_id, lost.order_id, action -> 'seller_ids', CAST(action ->> 'at' AS timestamptz),
       lost.found_at, false, false
FROM forgotten AS f
CROSS JOIN LATERAL jsonb_array_elements(f.actions) AS action
CROSS JOIN LATERAL (
    SELECT split_part(action ->> 'subject', '/', 1) AS shop_id,
           substring(action ->> 'subject' FROM '/(.*)') AS order_id,
           greatest(f.found_at, f.forgotten_until) AS found_at
) AS lost
WHERE f.actions @> '[{"action": "refund_proposed"}]' AND action ->> 'action' = 'refund_proposed'
  AND NOT EXISTS (
      SELECT FROM stored
      WHERE (shop_id, order_id) = (lost.shop_id, lost.order_id) AND is_executed AND ends_at > lost.found_at);
""",
]


def upgrade() -> None:
    for statement in _STATEMENTS:
        op.get_bind().exec_driver_sql(statement, execution_options={"no_parameters": True})
