-- Outages and release pauses, which delay releases until `waits_until`. A pause spares the holds that were due
-- in an earlier data loss, so that its replay can release them again, unless it is for that loss.
-- An outage with a pause's key is that pause as it first ended, before a restore lost its resumption. The
-- pause then counts as one that began after the restore.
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
