-- Trigger on `holds`: give an unreleased hold a full period from the database's time, so the writer cannot
-- choose it. Nothing changes if the period ends later anyway, or if a required delivery has yet to start it.
CREATE OR REPLACE FUNCTION renew_period() RETURNS trigger
LANGUAGE plpgsql
AS $$
DECLARE
    starts_at timestamptz := pg_catalog.clock_timestamp();
    ends_at timestamptz := starts_at + pg_catalog.make_interval(secs => OLD.protection_days * OLD.day_seconds);
BEGIN
    IF coalesce(OLD.released_at, NEW.released_at) IS NOT NULL THEN
        RAISE EXCEPTION 'a released hold gets no new period' USING ERRCODE = 'restrict_violation';
    END IF;
    NEW.renewed_at := OLD.renewed_at;
    IF ends_at > OLD.release_at AND (OLD.requires_delivery IS NOT TRUE OR OLD.delivered_at IS NOT NULL) THEN
        NEW.renewed_at := starts_at;
        NEW.release_at := ends_at;
    END IF;
    RETURN NEW;
END
$$;
