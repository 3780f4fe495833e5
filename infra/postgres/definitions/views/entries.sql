-- The ledger in double-entry form: a debit line and a credit line for each posting.
CREATE OR REPLACE VIEW entries AS
SELECT posting_id, kind, cause_id, shop_id, seller_id, currency, debit AS account,
       amount_minor AS debit_minor, 0::bigint AS credit_minor, booked_at
FROM postings
UNION ALL
SELECT posting_id, kind, cause_id, shop_id, seller_id, currency, credit AS account,
       0::bigint, amount_minor, booked_at
FROM postings;
