-- Trigger on `holds`: record the first delivery at the database's time. If the period waits for a delivery, an
-- unreleased hold gets a full one. A hold from before 0.13 that was never postponed gets no later `release_at`.
CREATE OR REPLACE FUNCTION start_period() RETURNS trigger
LANGUAGE plpgsql
AS $$
BEGIN
    IF OLD.delivered_at IS NOT NULL OR NEW.delivered_at IS NULL THEN
        RAISE EXCEPTION 'a hold is delivered once' USING ERRCODE = 'restrict_violation';
    END IF;
    NEW.delivered_at := greatest(pg_catalog.clock_timestamp(), OLD.held_at, OLD.renewed_at, OLD.released_at);
    IF (OLD.postponed_until IS NOT NULL OR OLD.requires_delivery IS NOT NULL) AND OLD.released_at IS NULL THEN
        NEW.release_at := greatest(NEW.delivered_at, OLD.period_started_at)
            + pg_catalog.make_interval(secs => OLD.protection_days * OLD.day_seconds);
    ELSIF OLD.delivery_days IS NOT NULL THEN
        NEW.release_at := least(
            OLD.release_at,
            NEW.delivered_at + pg_catalog.make_interval(secs => OLD.protection_days * OLD.day_seconds));
    END IF;
    RETURN NEW;
END
$$;
