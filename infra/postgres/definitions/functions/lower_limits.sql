-- Lower withdrawal limits; null means unlimited. False if any of the three would allow more than now.
CREATE OR REPLACE FUNCTION lower_limits(
    of_shop text, in_scope text, of_seller text, money text, one bigint, a_day bigint, an_hour integer,
    said text, because text
) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = public, pg_temp
AS $$
DECLARE
    me text := acting_operator(said);
    old withdrawal_limits;
BEGIN
    SELECT * INTO old FROM withdrawal_limits
    WHERE shop_id = of_shop AND currency = money
      AND ((scope, seller_id) = (in_scope, of_seller) OR in_scope = 'seller' AND scope = 'sellers')
    ORDER BY scope = in_scope DESC LIMIT 1;
    IF NOT ((old.per_withdrawal_minor IS NULL OR coalesce(one <= old.per_withdrawal_minor, false))
            AND (old.per_day_minor IS NULL OR coalesce(a_day <= old.per_day_minor, false))
            AND (old.per_hour_count IS NULL OR coalesce(an_hour <= old.per_hour_count, false))) THEN
        RETURN false;
    END IF;
    INSERT INTO withdrawal_limits (shop_id, scope, seller_id, currency, per_withdrawal_minor,
                                   per_day_minor, per_hour_count)
    VALUES (of_shop, in_scope, of_seller, money, one, a_day, an_hour)
    ON CONFLICT (shop_id, scope, seller_id, currency) DO UPDATE
    SET per_withdrawal_minor = one, per_day_minor = a_day, per_hour_count = an_hour,
        changed_at = clock_timestamp();
    PERFORM record_stop(
        me, 'withdrawal_limits_changed',
        CASE in_scope WHEN 'shop' THEN format('shop %s as a whole', of_shop)
                      WHEN 'sellers' THEN format('each seller of %s', of_shop)
                      ELSE format('seller %s/%s', of_shop, of_seller) END,
        because,
        jsonb_build_object(
            'currency', money,
            'before', CASE WHEN old.shop_id IS NOT NULL THEN jsonb_build_object(
                'per_withdrawal', old.per_withdrawal_minor, 'per_day', old.per_day_minor,
                'per_hour', old.per_hour_count) END,
            'after', jsonb_build_object('per_withdrawal', one, 'per_day', a_day,
                                        'per_hour', an_hour)));
    RETURN true;
END
$$;
