-- Suspend a shop. False unless it was active; that is logged too, because it closes the proposals to resume.
CREATE OR REPLACE FUNCTION suspend_shop(which text, said text, because text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = public, pg_temp
AS $$
DECLARE
    me text := acting_operator(said);
    was text;
BEGIN
    SELECT state INTO was FROM shops WHERE shop_id = which FOR NO KEY UPDATE;
    IF was = 'active' THEN
        UPDATE shops SET state = 'suspended' WHERE shop_id = which;
        PERFORM record_stop(me, 'shop_suspended', which, because, '{}');
    ELSIF was = 'suspended' THEN
        PERFORM record_stop(me, 'shop_suspended', which, because, '{"repeated": true}');
    END IF;
    RETURN was IS NOT DISTINCT FROM 'active';
END
$$;
