-- Let the bank connector pause all payouts. False if they are paused already.
CREATE OR REPLACE FUNCTION pause_for_debit(because text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, public, pg_temp
AS $$
BEGIN
    INSERT INTO payout_pauses (shop_id, paused_by, reason)
    VALUES ('*', 'holdfast', because) ON CONFLICT (shop_id) DO NOTHING;
    RETURN FOUND;
END
$$;
