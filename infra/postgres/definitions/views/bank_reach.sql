-- Which accounts the bank connector can pay, for the seller page. A running connector renews `reach_at`, so
-- the entry of a replaced one lapses.
CREATE OR REPLACE VIEW bank_reach AS
SELECT reach FROM connector.journal WHERE reach_at > statement_timestamp() - interval '1 day';
