-- Trigger on `safeguard_changes`: link a change to its transaction's operator action. It runs at commit,
-- because a command may record its action before or after the change.
CREATE OR REPLACE FUNCTION link_safeguard_change() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, public, pg_temp
SET "TimeZone" = 'UTC'
SET bytea_output = 'hex'
AS $$
DECLARE
    recorded bigint := (SELECT max(action_id) FROM (
        SELECT action_id FROM operator_actions WHERE xact = NEW.xact OFFSET 0) AS of_transaction);
BEGIN
    IF recorded IS NOT NULL THEN
        UPDATE safeguard_changes SET action_id = recorded WHERE change_id = NEW.change_id;
    END IF;
    RETURN NULL;
END
$$;
