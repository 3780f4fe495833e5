-- Freeze a seller's payouts and, unless `silent`, emit `seller.frozen`. False if the same freeze is active;
-- that is logged too, because it closes the proposals to unfreeze.
-- The event's id is derived from `new_id` as in `ledger.ids.derive_id`, so that a caller cannot occupy the id
-- of another event.
CREATE OR REPLACE FUNCTION freeze_seller(
    of_shop text, of_seller text, new_id uuid, for_reason text, silent boolean, said text, because text
) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, public, pg_temp
AS $$
DECLARE
    me text := acting_operator(said);
    moment timestamptz;
    raw bytea := substring(uuid_send(new_id) FOR 6)
        || substring(sha256(convert_to('seller_frozen|', 'UTF8') || uuid_send(new_id)) FOR 10);
    event uuid := CAST(encode(set_byte(set_byte(raw, 6, (get_byte(raw, 6) & 15) | 128),
                                       8, (get_byte(raw, 8) & 63) | 128), 'hex') AS uuid);
BEGIN
    IF NOT EXISTS (SELECT FROM sellers WHERE (shop_id, seller_id) = (of_shop, of_seller))
       AND (of_seller = ''
            OR NOT EXISTS (SELECT FROM balance_lines WHERE (shop_id, seller_id) = (of_shop, of_seller)))
    THEN
        RAISE EXCEPTION USING ERRCODE = 'HF001',
            MESSAGE = format('shop %s has no seller %s', of_shop, of_seller);
    END IF;
    -- AdvisoryLock.PAYOUT_PAUSES: waits for workers that are marking transfers for submission.
    PERFORM pg_advisory_xact_lock(6338102957);
    moment := clock_timestamp();
    UPDATE seller_freezes SET ended_at = moment
    WHERE (shop_id, seller_id) = (of_shop, of_seller) AND ended_at IS NULL
      AND (reason, is_silent) <> (for_reason, silent);
    INSERT INTO seller_freezes (freeze_id, shop_id, seller_id, reason, is_silent, frozen_at)
    VALUES (new_id, of_shop, of_seller, for_reason, silent, moment)
    ON CONFLICT (shop_id, seller_id) WHERE ended_at IS NULL DO NOTHING;
    IF NOT FOUND THEN
        PERFORM record_stop(me, 'seller_frozen', of_shop || '/' || of_seller, because,
                            jsonb_build_object('reason', for_reason, 'silent', silent, 'repeated', true));
        RETURN false;
    END IF;
    IF NOT silent THEN
        INSERT INTO events (event_id, shop_id, type, occurred_at, data)
        SELECT event, of_shop, 'seller.frozen', moment, row_to_json(data)
        FROM (SELECT of_seller AS seller_id, for_reason AS reason,
                     CAST(extract(epoch FROM clock_timestamp()) * 1000000 AS bigint) AS sequence) AS data;
        INSERT INTO outbox (shop_id, type, event_ids, created_at, next_attempt_at)
        VALUES (of_shop, 'seller.frozen', ARRAY[event], moment, moment);
    END IF;
    PERFORM record_stop(me, 'seller_frozen', of_shop || '/' || of_seller, because,
                        jsonb_build_object('freeze_id', new_id, 'reason', for_reason, 'silent', silent));
    RETURN true;
END
$$;
