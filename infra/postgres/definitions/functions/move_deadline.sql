-- Trigger on `holds`: move `release_at` with the date of a postponed delivery. An earlier date, or null, ends the
-- postponement. It never ends before the database's time, so the writer cannot shorten the period that follows.
CREATE OR REPLACE FUNCTION move_deadline() RETURNS trigger
LANGUAGE plpgsql
AS $$
BEGIN
    IF OLD.delivery_days IS NULL OR OLD.delivered_at IS NOT NULL OR OLD.released_at IS NOT NULL
        OR coalesce(NEW.delivered_at, NEW.released_at) IS NOT NULL THEN
        RAISE EXCEPTION 'only a hold that awaits its delivery is postponed' USING ERRCODE = 'restrict_violation';
    END IF;
    IF OLD.postponed_until IS NOT NULL THEN
        NEW.postponed_until := greatest(
            NEW.postponed_until, least(OLD.postponed_until, pg_catalog.statement_timestamp()));
    END IF;
    NEW.release_at := greatest(
        NEW.postponed_until,
        OLD.period_started_at,
        OLD.renewed_at,
        OLD.held_at + pg_catalog.make_interval(secs => OLD.delivery_days * OLD.day_seconds)
    ) + pg_catalog.make_interval(secs => OLD.protection_days * OLD.day_seconds);
    RETURN NEW;
END
$$;
