-- Trigger before each insert into a table of pauses, even one that conflicts: record who pauses, and why. The
-- argument is the `PauseKind`. It locks a pause that is in force, so a command that ends it either sees this
-- record or has committed, and then the insert starts a new pause.
CREATE OR REPLACE FUNCTION note_pause_cause() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, public, pg_temp
AS $$
DECLARE
    in_force_since timestamptz;
BEGIN
    EXECUTE format('SELECT paused_at FROM %I WHERE shop_id = $1 %s FOR UPDATE', TG_TABLE_NAME,
                   CASE TG_ARGV[0] WHEN 'releases' THEN 'AND resumed_at IS NULL' END)
    INTO in_force_since USING NEW.shop_id;
    -- A worker reports its finding in each round.
    IF NEW.paused_by = 'holdfast' AND EXISTS (
        SELECT FROM pause_causes
        WHERE (kind, shop_id, paused_by, reason) = (TG_ARGV[0], NEW.shop_id, NEW.paused_by, NEW.reason)
          AND paused_at >= in_force_since)
    THEN
        RETURN NEW;
    END IF;
    INSERT INTO pause_causes (kind, shop_id, paused_by, reason, is_repeat)
    VALUES (TG_ARGV[0], NEW.shop_id, NEW.paused_by, NEW.reason, in_force_since IS NOT NULL);
    RETURN NEW;
END
$$;
