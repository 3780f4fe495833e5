-- Trigger on safeguard tables: log a row before and after its change. The arguments are array literals: the
-- primary key's columns, and the columns that are not logged. The settings make the JSON independent of the
-- session.
CREATE OR REPLACE FUNCTION log_safeguard_change() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, public, pg_temp
SET "TimeZone" = 'UTC'
SET bytea_output = 'hex'
AS $$
DECLARE
    was jsonb := to_jsonb(OLD) - CAST(TG_ARGV[1] AS text[]);
    becomes jsonb := to_jsonb(NEW) - CAST(TG_ARGV[1] AS text[]);
BEGIN
    IF was IS DISTINCT FROM becomes THEN
        -- An update of the primary key is logged as a deletion and an insertion.
        INSERT INTO safeguard_changes (table_name, row_key, before, after)
        SELECT TG_TABLE_NAME, coalesce(old_row.key, new_row.key), old_row.image, new_row.image
        FROM (SELECT safeguard_key(was, CAST(TG_ARGV[0] AS text[])) AS key, was AS image
              WHERE was IS NOT NULL) AS old_row
        FULL JOIN (SELECT safeguard_key(becomes, CAST(TG_ARGV[0] AS text[])) AS key, becomes AS image
                   WHERE becomes IS NOT NULL) AS new_row ON new_row.key = old_row.key;
    END IF;
    RETURN NULL;
END
$$;
