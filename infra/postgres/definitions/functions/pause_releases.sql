-- Pause the releases of a shop, or of all shops if `of_shop` is null. False if they are paused already.
CREATE OR REPLACE FUNCTION pause_releases(of_shop text, given_name text, why text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, public, pg_temp
AS $$
DECLARE
    me text := acting_operator(given_name);
BEGIN
    INSERT INTO release_pauses (shop_id, paused_at, paused_by, reason)
    VALUES (coalesce(of_shop, '*'), clock_timestamp(), me, why) ON CONFLICT DO NOTHING;
    IF FOUND THEN
        PERFORM record_stop(me, 'releases_paused', coalesce(of_shop, 'all shops'), why, '{}');
    END IF;
    RETURN FOUND;
END
$$;
