-- Remove an operator. Anyone may remove themselves; removing another needs the role `admin`. False if there
-- is no such operator.
CREATE OR REPLACE FUNCTION remove_operator(whom text, because text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = public, pg_temp
AS $$
DECLARE
    me text;
BEGIN
    -- In one order: two who remove each other do so one after the other.
    PERFORM FROM operators WHERE removed_at IS NULL AND (name = whom OR login = session_user)
    ORDER BY operator_id FOR UPDATE;
    me := acting_operator('');
    IF whom <> me AND NOT EXISTS (SELECT FROM operators WHERE login = session_user
                                  AND removed_at IS NULL AND 'admin' = ANY (roles)) THEN
        RAISE EXCEPTION USING ERRCODE = 'HF001',
            MESSAGE = format('removing %s takes the role admin, which %s has not', whom, me);
    END IF;
    UPDATE operators SET removed_at = clock_timestamp(), removed_by = me
    WHERE name = whom AND removed_at IS NULL;
    IF FOUND THEN
        PERFORM record_stop(me, 'operator_removed', whom, because, '{}');
    END IF;
    RETURN FOUND;
END
$$;
