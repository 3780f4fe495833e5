-- Record that the evidence job has succeeded, for the alert on its age.
CREATE OR REPLACE FUNCTION note_evidence_written() RETURNS void
LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, public, pg_temp
AS $$
    INSERT INTO sweep_marks (what, settled_until) VALUES ('evidence', clock_timestamp())
    ON CONFLICT (what) DO UPDATE SET settled_until = excluded.settled_until
$$;
