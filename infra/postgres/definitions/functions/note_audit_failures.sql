-- Record which audit checks fail now, keeping the time at which each first failed.
CREATE OR REPLACE FUNCTION note_audit_failures(checks text[]) RETURNS void
LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, public, pg_temp
AS $$
    DELETE FROM audit_failures WHERE check_name <> ALL (checks);
    INSERT INTO audit_failures SELECT unnest(checks), clock_timestamp() ORDER BY 1
    ON CONFLICT DO NOTHING
$$;
