-- The part of `transfer_gate` that the bank connector may read. It learns the reason only for a cancellation,
-- which it must report. The gate has no open row for a payment that operators have resolved, that a restore
-- lost, or that was submitted from another database.
CREATE OR REPLACE VIEW transfer_verdicts AS
SELECT c.end_to_end_id,
       CASE WHEN g.verdict IS NOT NULL THEN g.verdict
            WHEN EXISTS (SELECT FROM open_data_losses) THEN 'wait'
            WHEN e.verdict = 'not_made' THEN 'cancel'
            WHEN EXISTS (SELECT FROM payout_pauses WHERE shop_id = '*') THEN 'wait'
            WHEN EXISTS (SELECT FROM shortfall_pauses) THEN 'wait'
            ELSE 'send' END AS verdict,
       CASE WHEN g.verdict = 'cancel' THEN g.reason
            WHEN e.verdict = 'not_made' THEN e.verdict END AS reason
FROM connector.transfers AS c
LEFT JOIN LATERAL (
    SELECT is_open, verdict, reason FROM transfer_gate WHERE end_to_end_id = c.end_to_end_id LIMIT 1
) AS g ON g.is_open
LEFT JOIN ended_instructions AS e ON e.end_to_end_id = c.end_to_end_id;
