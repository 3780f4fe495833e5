-- Trigger on `sellers`: clear the password's MAC when an older release stores a new hash without one.
CREATE OR REPLACE FUNCTION forget_witness() RETURNS trigger
LANGUAGE plpgsql
AS $$
BEGIN
    NEW.password_witness := NULL;
    RETURN NEW;
END
$$;
