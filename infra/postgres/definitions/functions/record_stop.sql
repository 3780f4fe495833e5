-- Log an operator action with the caller's login, for the functions that pause, revoke or lower something.
CREATE OR REPLACE FUNCTION record_stop(who text, what text, about text, why text, more jsonb) RETURNS void
LANGUAGE sql SECURITY DEFINER
SET search_path = public, pg_temp
AS $$
    INSERT INTO operator_actions (operator, action, subject, reason, details, database_login)
    VALUES (who, what, about, why, more, session_user)
$$;
