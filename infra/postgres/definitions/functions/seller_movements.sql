-- Some sellers' sales, refunds, clawbacks, commission, credits and carry-overs, from `since` to `until` (excluded), in
-- minor units. Statements list these rows and totals add them up; workers/query/sellers/sales.py has the steps.
--
--     SELECT * FROM seller_movements('acme', '{anna}', '2026-12-01', '2027-01-01') ORDER BY at;
--
-- A hold counts when it ends. If it ends again, the new movement is the difference. For 100.00 with a commission of 10%:
--
--                                 kind          orders   gross   fees  clawbacks
--     charged back while held     charged_back       1  100.00            100.00
--     won, and then released      released                      10.00    -100.00
--
-- If 60.00 of a card order of 100.00 is captured, and the other 40.00 later after all, `gross` and `refunds`
-- both rise by 40.00. If one settlement captures and refunds it after the hold has ended, neither rises. A
-- report row that operators assign to the order counts when it is applied, however old its report is.
--
-- What a provider deducts beyond the requested refunds counts as `refunds` if it reported a refund (events say
-- `provider_refund`), and as `clawbacks` if it reported a chargeback. In a cart with both, the notifications'
-- `shares` or an assignment under their id say whose is which; otherwise a new row's kind goes to the sellers
-- whose loss it raises. A deduction is reversed in the column in which it was booked. When a seller's amount in
-- either column falls, all their deductions of that order are reversed and the remainder is booked anew, in the
-- present period.
--
-- Shops file these figures, so this function and those that it calls read only postings and columns that are written once.
-- PostgreSQL inlines them all into one plan. `OFFSET 0` keeps a subquery an index probe for each outer row, whatever the
-- statistics say, so the cost follows the period's postings and not the history.
CREATE OR REPLACE FUNCTION seller_movements(of_shop text, of_sellers text[], since timestamptz, until timestamptz)
RETURNS TABLE (
    seller_id text, currency text, at timestamptz, cause_id uuid, kind text, order_id text,
    orders integer, gross bigint, fees bigint, refunds bigint, clawbacks bigint, credits bigint, carried_over bigint
)
LANGUAGE sql STABLE PARALLEL SAFE
AS $$
    WITH booked AS MATERIALIZED (
        SELECT posting.* FROM unnest(of_sellers) AS seller, LATERAL (
            SELECT seller_id, currency, booked_at, cause_id, kind, amount_minor FROM postings
            -- The length is the predicate of `postings_by_seller_idx`.
            WHERE (shop_id, seller_id) = (of_shop, seller) AND length(seller_id) > 0
              AND booked_at >= since AND booked_at < until OFFSET 0
        ) AS posting
        WHERE kind IN ({{ kinds_sql("hold_change") }}, {{ kinds_sql("credit") }}, {{ kinds_sql("carry_over") }})
    ),
    changed AS (
        SELECT cause_id AS hold_id FROM booked WHERE kind IN ({{ kinds_sql("hold_change", "hold") }})
        UNION
        SELECT (SELECT hold_id FROM taken_parts WHERE part_id = cause_id) FROM booked
        WHERE kind IN ({{ kinds_sql("hold_change", "deduction") }})
        UNION
        SELECT part.hold_id FROM (
            SELECT seller_id, refund_key FROM booked, refunds_of_cause(cause_id)
            WHERE kind IN ({{ kinds_sql("hold_change", "refund_part") }})
            UNION ALL
            SELECT seller_id, (SELECT refund_key FROM card_adjustments WHERE adjustment_id = cause_id) FROM booked
            WHERE kind IN ({{ kinds_sql("hold_change", "card_adjustment") }})
            OFFSET 0
        ) AS r,
        LATERAL (SELECT hold_id, seller_id FROM refund_parts WHERE refund_key = r.refund_key OFFSET 0) AS part
        WHERE part.seller_id = r.seller_id
    ),
    sold AS MATERIALIZED (
        SELECT hold_id, seller_id, currency, order_id, amount_minor, released_at,
               -- The fee on a part that was restored after the release is in `changes_after_release`.
               fee_minor - coalesce(late_fee_minor, 0) AS fee_minor,
               refunded_minor = 0 AND parts = 0 AS is_whole
        FROM changed,
        LATERAL (
            SELECT seller_id, currency, order_id, amount_minor, released_at, fee_minor, refunded_minor
            FROM holds WHERE hold_id = changed.hold_id OFFSET 0
        ) AS h,
        LATERAL (
            SELECT count(*) AS parts, CAST(sum(t.amount_minor - released_minor) AS bigint) AS late_fee_minor
            FROM taken_parts AS t WHERE hold_id = changed.hold_id
        ) AS taken
    )
    SELECT * FROM (
        -- Nothing was taken from most holds.
        SELECT seller_id, currency, released_at AS at, hold_id AS cause_id, 'released' AS kind, order_id,
               1 AS orders, amount_minor AS gross, fee_minor AS fees, 0 AS refunds, 0 AS clawbacks,
               0 AS credits, 0 AS carried_over
        FROM sold WHERE is_whole
        UNION ALL
        SELECT seller_id, currency, at, hold_id,
               CASE WHEN at = released_at THEN 'released' WHEN orders <> 1 THEN 'corrected'
                    WHEN clawbacks > 0 THEN 'charged_back' ELSE 'refunded' END,
               order_id, orders, gross, CASE at WHEN released_at THEN fee_minor ELSE 0 END, refunds, clawbacks, 0, 0
        FROM sold, LATERAL (
            SELECT at, orders - coalesce(lag(orders) OVER earlier, 0) AS orders,
                   gross - coalesce(lag(gross) OVER earlier, 0) AS gross,
                   refunds - coalesce(lag(refunds) OVER earlier, 0) AS refunds,
                   clawbacks - coalesce(lag(clawbacks) OVER earlier, 0) AS clawbacks
            FROM hold_totals(sold.hold_id) WINDOW earlier AS (ORDER BY at)
        ) AS difference
        WHERE NOT is_whole AND (gross, refunds, clawbacks) <> (0, 0, 0)
        UNION ALL
        SELECT seller_id, currency, at, cause_id, kind, order_id, 0, 0, fees, refunds, clawbacks, 0, 0
        FROM changes_after_release(of_shop, since, until) WHERE seller_id IN (SELECT unnest(of_sellers))
        UNION ALL
        SELECT seller_id, currency, booked_at, cause_id, 'credited', NULL, 0, 0, 0, 0, 0, amount_minor, 0
        FROM booked WHERE kind IN ({{ kinds_sql("credit") }})
        UNION ALL
        SELECT seller_id, currency, booked_at, cause_id, 'carried_over', NULL, 0, 0, 0, 0, 0, 0, amount_minor
        FROM booked WHERE kind IN ({{ kinds_sql("carry_over") }})
    ) AS movements
    WHERE at >= since AND at < until
$$;
