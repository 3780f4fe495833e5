-- The name of the operator whose database login this is; fails for any other login. Until operator logins are
-- enforced, a name given in `said` is accepted instead.
CREATE OR REPLACE FUNCTION acting_operator(said text) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = public, pg_temp
AS $$
DECLARE
    mine text;
BEGIN
    IF said <> '' AND NOT EXISTS (SELECT FROM deployment WHERE proven_since IS NOT NULL) THEN
        RETURN said;
    END IF;
    -- A removal at this moment is waited for.
    SELECT name INTO mine FROM operators WHERE login = session_user AND removed_at IS NULL FOR SHARE;
    IF mine IS NULL THEN
        RAISE EXCEPTION USING ERRCODE = 'HF001', MESSAGE = format(
            'the database login %s is no operator''s: `holdfast operator add NAME --login %s`',
            session_user, session_user);
    END IF;
    RETURN mine;
END
$$;
