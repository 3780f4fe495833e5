-- The shops whose payouts are stopped, with '*' for all: by a pause, or in the two cases of
-- `open_data_losses`.
CREATE OR REPLACE VIEW stopped_payouts AS
SELECT shop_id FROM payout_pauses
UNION ALL
SELECT '*'::text FROM shortfall_pauses
UNION ALL
SELECT '*'::text WHERE EXISTS (SELECT FROM forgotten WHERE state <> 'ended')
UNION ALL
SELECT '*'::text
WHERE EXISTS (SELECT FROM high_water_marks WHERE forgotten_id IS NULL)
  AND NOT EXISTS (SELECT FROM high_water_marks
                  WHERE forgotten_id IS NULL AND server_started_at = pg_postmaster_start_time()
                    AND database_oid = (SELECT CAST(oid AS bigint) FROM pg_database
                                        WHERE datname = current_database()));
