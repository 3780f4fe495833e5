-- The transfers that may not leave, for bank connectors older than `transfer_verdicts`.
CREATE OR REPLACE VIEW unverified_transfers AS
SELECT end_to_end_id FROM transfer_gate WHERE is_open AND verdict <> 'send';
