-- Until when the payer's details of a statement entry are needed: while it is in suspense, while its order
-- can be refunded, and while a refund or return is unfinished or could come back. The parts of a split entry
-- have the id of the whole, the only one that the bank knows. The bank connector may read this view.
CREATE OR REPLACE VIEW entry_needs AS
WITH credits AS NOT MATERIALIZED (
    SELECT bank_id, statement_line, part_of, greatest(
        c.received_at,
        CASE WHEN c.surplus_minor > 0
                  OR (c.payment_id IS NULL AND c.taken_back_at IS NULL AND c.booked_as IS NULL)
                  OR (c.payment_id IS NOT NULL
                      AND NOT EXISTS (SELECT FROM holds AS h WHERE h.payment_id = c.payment_id))
             THEN CAST('infinity' AS timestamptz) END,
        (SELECT max(CASE WHEN {{ is_open_hold_sql("h") }} THEN 'infinity'
                         ELSE h.released_at + make_interval(
                             secs => CAST(coalesce(h.refund_days, 0) AS bigint) * h.day_seconds) END)
         FROM holds AS h WHERE h.payment_id = c.payment_id),
        (SELECT max(CASE WHEN r.state = 'settled' OR (r.state = 'failed' AND r.open_minor = 0)
                         THEN coalesce(r.ended_at, r.touched_at) + interval '90 days' ELSE 'infinity' END)
         FROM payments AS p JOIN refunds AS r ON (r.shop_id, r.order_id) = (p.shop_id, p.order_id)
         WHERE p.payment_id = c.payment_id AND r.state NOT IN ('rejected', 'cancelled')),
        (SELECT max(CASE WHEN r.state IN ('settled', 'failed', 'returned')
                         THEN coalesce(r.ended_at, r.touched_at) + interval '90 days' ELSE 'infinity' END)
         FROM credit_returns AS r WHERE r.credit_id = c.credit_id)) AS needed_until
    FROM bank_credits AS c
), debits AS NOT MATERIALIZED (
    SELECT bank_id, statement_line, part_of,
           CASE WHEN credit_id IS NULL AND booked_as IS NULL THEN 'infinity' ELSE received_at END
               AS needed_until
    FROM bank_debits
)
SELECT bank_id, statement_line, true AS is_credit, needed_until FROM credits WHERE part_of IS NULL
UNION ALL
SELECT bank_id, part_of, true, needed_until FROM credits WHERE part_of IS NOT NULL
UNION ALL
SELECT bank_id, statement_line, false, needed_until FROM debits WHERE part_of IS NULL
UNION ALL
SELECT bank_id, part_of, false, needed_until FROM debits WHERE part_of IS NOT NULL;
