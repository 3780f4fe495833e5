-- Lower the amounts that one operator may move without approval. False if either would rise; a missing limit
-- is 0.
CREATE OR REPLACE FUNCTION lower_bound(
    of_kind text, money text, one bigint, a_day bigint, because text
) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = public, pg_temp
AS $$
DECLARE
    me text := acting_operator('');
    old bounds;
BEGIN
    SELECT * INTO old FROM bounds WHERE kind = of_kind AND currency IN (money, '*')
    ORDER BY currency = money DESC LIMIT 1;
    IF one > coalesce(old.amount_minor, 0) OR a_day > coalesce(old.per_day_minor, 0) THEN
        RETURN false;
    END IF;
    INSERT INTO bounds (kind, currency, amount_minor, per_day_minor)
    VALUES (of_kind, money, one, a_day)
    ON CONFLICT (kind, currency) DO UPDATE SET amount_minor = one, per_day_minor = a_day;
    PERFORM record_stop(me, 'bound_changed', of_kind || ' ' || money, because, jsonb_build_object(
        'before', jsonb_build_object('amount', coalesce(old.amount_minor, 0),
                                     'per_day', coalesce(old.per_day_minor, 0)),
        'after', jsonb_build_object('amount', one, 'per_day', a_day)));
    RETURN true;
END
$$;
