-- Record the result of a full audit under the login that ran it.
CREATE OR REPLACE FUNCTION note_full_audit(messages bigint, ok boolean) RETURNS void
LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, public, pg_temp
AS $$
    INSERT INTO operator_actions (operator, action, subject, reason, details, database_login)
    VALUES (session_user, 'audited_in_full', 'the books', '',
            jsonb_build_object('messages', messages, 'ok', ok), session_user)
$$;
