-- Replace the saved progress of an unfinished audit; null content clears it. It counts only if it is signed.
CREATE OR REPLACE FUNCTION note_progress(content text, kid text, signature bytea) RETURNS void
LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, public, pg_temp
AS $$
    DELETE FROM proven_marks WHERE is_progress;
    INSERT INTO proven_marks (content, kid, signature, database_login, is_progress)
    SELECT content, kid, signature, session_user, true WHERE content IS NOT NULL
$$;
