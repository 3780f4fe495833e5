-- Delete up to `most` seller links that expired over 90 days ago, and return their number. The relay has no
-- DELETE right of its own.
CREATE OR REPLACE FUNCTION delete_old_seller_links(most integer) RETURNS bigint
LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, public, pg_temp
AS $$
    WITH deleted AS (
        DELETE FROM seller_links WHERE link_id IN (
            SELECT link_id FROM seller_links WHERE expires_at < now() - interval '90 days'
            ORDER BY expires_at LIMIT most FOR UPDATE SKIP LOCKED)
        RETURNING 1)
    SELECT count(*) FROM deleted
$$;
