-- The lines from which balances are summed, credits positive: the rollups, and the postings after them.
CREATE OR REPLACE VIEW balance_lines AS
SELECT shop_id, seller_id, currency, kind, debit AS account, -total_minor AS net_minor FROM subtotals
UNION ALL
SELECT shop_id, seller_id, currency, kind, credit, total_minor FROM subtotals
UNION ALL
SELECT shop_id, seller_id, currency, kind, debit, -amount_minor
FROM postings WHERE xact >= (SELECT horizon FROM seal)
UNION ALL
SELECT shop_id, seller_id, currency, kind, credit, amount_minor
FROM postings WHERE xact >= (SELECT horizon FROM seal);
