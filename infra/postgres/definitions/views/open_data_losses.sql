-- Has a row while the database may lack data: a detected loss is unresolved, or no relay has checked the
-- high-water marks since this server started or this database was created.
CREATE OR REPLACE VIEW open_data_losses AS
SELECT 'unresolved'::text AS state WHERE EXISTS (SELECT FROM forgotten WHERE state <> 'ended')
UNION ALL
SELECT 'unchecked'
WHERE EXISTS (SELECT FROM high_water_marks WHERE forgotten_id IS NULL)
  AND NOT EXISTS (SELECT FROM high_water_marks
                  WHERE forgotten_id IS NULL AND server_started_at = pg_postmaster_start_time()
                    AND database_oid = (SELECT CAST(oid AS bigint) FROM pg_database
                                        WHERE datname = current_database()));
