-- Pause the payouts of a shop, or of all shops if `of_shop` is null. False if they are paused already.
CREATE OR REPLACE FUNCTION pause_payouts(of_shop text, said text, because text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = public, pg_temp
AS $$
DECLARE
    me text := acting_operator(said);
BEGIN
    INSERT INTO payout_pauses (shop_id, paused_by, reason)
    VALUES (coalesce(of_shop, '*'), me, because) ON CONFLICT (shop_id) DO NOTHING;
    IF FOUND THEN
        PERFORM record_stop(me, 'payouts_paused', coalesce(of_shop, 'all shops'), because, '{}');
    END IF;
    RETURN FOUND;
END
$$;
