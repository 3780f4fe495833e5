-- What a row of `transfers` pays: a seller's withdrawal, or a shop's platform balance.
CREATE OR REPLACE VIEW payouts AS
SELECT payout_id, shop_id, withdrawal_id AS reference, seller_id, amount_minor, currency,
       destination_id, 'seller'::text AS source
FROM withdrawals
UNION ALL
SELECT payout_id, shop_id, reference, ''::text, amount_minor, currency, destination_id, source
FROM shop_payouts;
