-- Delete stored inbound messages that no event waits for, that are quarantined, or that are sealed and a week
-- old. One that is stored again meanwhile has another `due_at`, and stays. This is a function because an
-- older relay refuses to start with a DELETE right that it does not know.
CREATE OR REPLACE FUNCTION delete_finished_messages() RETURNS void
LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, public, pg_temp
AS $$
    DELETE FROM pending_messages WHERE digest = ANY(ARRAY(
        SELECT digest FROM pending_messages WHERE (digest, due_at) IN (
            SELECT digest, due_at FROM pending_messages AS m
            WHERE NOT EXISTS (SELECT FROM pending_events AS e WHERE e.signature = m.signature)
            UNION ALL
            SELECT digest, due_at FROM pending_messages AS m
            WHERE due_at < now() AND EXISTS (
                SELECT FROM recorded_messages AS r
                WHERE r.state = 'open'
                  AND (r.queue, r.headers ->> 'webhook-signature') = (m.queue, m.signature))
            UNION ALL
            SELECT digest, due_at FROM pending_messages
            WHERE is_sealed AND stored_at < now() - interval '7 days')
        FOR UPDATE SKIP LOCKED))
$$;
