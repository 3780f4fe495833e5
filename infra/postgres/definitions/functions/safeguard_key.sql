-- The primary key of a row given as JSON, in the order of `key_columns`.
CREATE OR REPLACE FUNCTION safeguard_key(image jsonb, key_columns text[]) RETURNS text[]
LANGUAGE sql IMMUTABLE
AS $$
    SELECT array_agg(image ->> name ORDER BY place)
    FROM unnest(key_columns) WITH ORDINALITY AS key(name, place)
$$;
