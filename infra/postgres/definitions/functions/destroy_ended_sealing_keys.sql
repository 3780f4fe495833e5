-- Erase the private part of expired sealing keys, and return their ids. A key stays while a password attempt
-- from before its expiry is undecided.
CREATE OR REPLACE FUNCTION destroy_ended_sealing_keys() RETURNS SETOF text
LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, public, pg_temp
AS $$
    UPDATE holdfast_keys SET private_encrypted = ''
    WHERE use = 'enc' AND private_encrypted <> '' AND not_after < clock_timestamp()
      AND NOT EXISTS (SELECT FROM password_attempts WHERE state IN ('waiting', 'counted')
                        AND requested_at <= not_after)
    RETURNING kid
$$;
