-- Operators' proposals to refund a buyer, which delay the release of the sellers' shares. `sellers` has their
-- ids as its keys or elements. An open proposal `ends_at` its expiry. One that a restore has lost has no id,
-- and counts as failed when the loss was found, unless operators have since refunded that order.
CREATE OR REPLACE VIEW refund_proposals AS
WITH stored AS NOT MATERIALIZED (
    SELECT proposal_id, split_part(effect #>> '{0,subject}', '/', 1) AS shop_id,
           effect #>> '{0,details,order}' AS order_id, effect #> '{0,details,parts}' AS sellers, proposed_at,
           CASE WHEN state = 'done' THEN carried_out_at
                ELSE least(expires_at, carried_out_at, CASE WHEN state = 'rejected' THEN decided_at END)
           END AS ends_at,
           state IN ('proposed', 'approved') AS is_undecided, state = 'done' AS is_executed
    FROM proposals WHERE command IN ('refund request', 'dispute resolve', 'recover adopt refund')
)
SELECT * FROM stored
UNION ALL
SELECT NULL, lost.shop_id, lost.order_id, action -> 'seller_ids', CAST(action ->> 'at' AS timestamptz),
       lost.found_at, false, false
FROM forgotten AS f
CROSS JOIN LATERAL jsonb_array_elements(f.actions) AS action
CROSS JOIN LATERAL (
    SELECT split_part(action ->> 'subject', '/', 1) AS shop_id,
           substring(action ->> 'subject' FROM '/(.*)') AS order_id,
           greatest(f.found_at, f.forgotten_until) AS found_at
) AS lost
WHERE f.actions @> '[{"action": "refund_proposed"}]' AND action ->> 'action' = 'refund_proposed'
  AND NOT EXISTS (
      SELECT FROM stored
      WHERE (shop_id, order_id) = (lost.shop_id, lost.order_id) AND is_executed AND ends_at > lost.found_at);
