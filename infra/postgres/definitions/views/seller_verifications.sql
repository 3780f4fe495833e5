-- Each seller's effective verdict: an operator's `unverified` until it is lifted, else the latest decision. A
-- tie goes to `unverified`, and then to the earlier expiry.
CREATE OR REPLACE VIEW seller_verifications AS
SELECT DISTINCT ON (shop_id, seller_id)
       shop_id, seller_id, verdict_id, status, decided_at, valid_until, reference, event_id, recorded_at
FROM seller_verdicts
ORDER BY shop_id, seller_id, (status = 'unverified' AND event_id IS NULL AND lifted_at IS NULL) DESC,
         decided_at DESC, status = 'unverified' DESC, valid_until, verdict_id;
