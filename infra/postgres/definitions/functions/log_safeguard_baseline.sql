-- Log the existing rows of a new safeguard table. Call it after the table's trigger is committed; it locks
-- nothing. A row that has changed since then gets the old values of its first change. Negative ids sort the
-- baseline before every change.
CREATE OR REPLACE FUNCTION log_safeguard_baseline(
    watched text, key_columns text[], ignored text[]
) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, public, pg_temp
SET "TimeZone" = 'UTC'
SET bytea_output = 'hex'
AS $$
BEGIN
    EXECUTE format($baseline$
        WITH first AS (
            SELECT DISTINCT ON (row_key) row_key, before FROM safeguard_changes
            WHERE table_name = $1 ORDER BY row_key, change_id
        )
        INSERT INTO safeguard_changes (change_id, table_name, row_key, after) OVERRIDING SYSTEM VALUE
        SELECT (SELECT least(min(change_id), 0) FROM safeguard_changes) - row_number() OVER (),
               $1, row_key, coalesce(first.before, present.image)
        FROM (SELECT safeguard_key(to_jsonb(one), $2) AS row_key, to_jsonb(one) - $3 AS image
              FROM %I AS one) AS present
        FULL JOIN first USING (row_key)
        WHERE first.row_key IS NULL OR first.before IS NOT NULL
    $baseline$, watched) USING watched, key_columns, ignored;
END
$$;
