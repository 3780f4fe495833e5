-- Suspend a shop. False unless it was active.
CREATE OR REPLACE FUNCTION suspend_shop(which text, said text, because text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = public, pg_temp
AS $$
DECLARE
    me text := acting_operator(said);
BEGIN
    UPDATE shops SET state = 'suspended' WHERE shop_id = which AND state = 'active';
    IF FOUND THEN
        PERFORM record_stop(me, 'shop_suspended', which, because, '{}');
    END IF;
    RETURN FOUND;
END
$$;
