-- Store an audit checkpoint, and delete old ones. Any auditor may call it; a checkpoint counts only if it is
-- signed.
CREATE OR REPLACE FUNCTION note_proven(content text, kid text, signature bytea) RETURNS void
LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, public, pg_temp
AS $$
    DELETE FROM proven_marks WHERE mark_id <= (SELECT max(mark_id) - 100 FROM proven_marks);
    INSERT INTO proven_marks (content, kid, signature, database_login)
    VALUES (content, kid, signature, session_user)
$$;
