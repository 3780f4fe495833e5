-- Trigger on `holds`: start the protection period at the order's funding, never earlier than before. The time
-- is read from the payment, so the writer cannot choose it. A release is compared with the payment too,
-- because `release_at` follows the credit in a later transaction.
CREATE OR REPLACE FUNCTION follow_funding() RETURNS trigger
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    funded_at timestamptz := (SELECT p.funded_at FROM public.payments AS p
                              WHERE p.payment_id = OLD.payment_id);
    period interval := make_interval(secs => OLD.protection_days * OLD.day_seconds);
BEGIN
    NEW.period_started_at := OLD.period_started_at;
    IF OLD.released_at IS NOT NULL THEN
        RETURN NEW;
    END IF;
    IF NEW.released_at IS NOT NULL THEN
        IF (NEW.released_at >= funded_at + period) IS NOT TRUE THEN
            RAISE EXCEPTION 'the order has not been funded for its protection period'
                USING ERRCODE = 'restrict_violation';
        END IF;
    ELSIF funded_at + period > OLD.release_at THEN
        NEW.period_started_at := funded_at;
        NEW.release_at := funded_at + period;
    END IF;
    RETURN NEW;
END
$$;
