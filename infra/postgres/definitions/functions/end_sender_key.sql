-- Revoke a shop's or bank's key now, or let it expire at `until`. Never extends its validity. False if no key
-- was updated.
CREATE OR REPLACE FUNCTION end_sender_key(
    kind text, sender text, which uuid, until timestamptz, said text, because text
) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = public, pg_temp
AS $$
DECLARE
    me text := acting_operator(said);
BEGIN
    IF until IS NULL THEN
        UPDATE sender_keys SET revoked_at = clock_timestamp()
        WHERE key_id = which AND sender_kind = kind AND sender_id = sender AND revoked_at IS NULL;
    ELSE
        UPDATE sender_keys SET not_after = until
        WHERE key_id = which AND sender_kind = kind AND sender_id = sender AND revoked_at IS NULL
          AND (not_after IS NULL OR until <= not_after AND clock_timestamp() < not_after)
          AND greatest(not_before, clock_timestamp()) < until;
    END IF;
    IF FOUND THEN
        PERFORM record_stop(
            me, kind || CASE WHEN until IS NULL THEN '_key_revoked' ELSE '_key_expires' END, sender,
            because, jsonb_strip_nulls(jsonb_build_object('key_id', which, 'not_after', until)));
    END IF;
    RETURN FOUND;
END
$$;
