-- Cash by operating account, debits positive. The null account has all cash less what is booked to a named
-- one.
CREATE OR REPLACE VIEW cash_lines AS
WITH named AS (
    SELECT shop_id, account, currency, total_minor AS net_minor FROM cash_subtotals
    UNION ALL
    SELECT shop_id, account, currency,
           CASE debit WHEN 'bank_cash' THEN amount_minor ELSE -amount_minor END
    FROM postings WHERE xact >= (SELECT horizon FROM seal) AND account IS NOT NULL
)
SELECT shop_id, account, currency, net_minor FROM named
UNION ALL
SELECT shop_id, NULL, currency, -net_minor FROM named
UNION ALL
SELECT shop_id, NULL, currency, -net_minor FROM balance_lines WHERE account = 'bank_cash';
