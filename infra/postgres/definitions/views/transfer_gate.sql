-- Whether money may leave: one row for each outgoing transfer, with the verdict `send`, `wait` or `cancel`.
-- The first reason that applies wins, and only rows with `is_open` count.
--
-- A lookup by id must test `is_open` after its LIMIT. Otherwise statistics from a quiet hour would make it
-- scan the index of all open transfers. `OFFSET 0` and `LIMIT 1` keep subqueries as index probes.

{% macro is_open(transfer) -%}
{{ transfer }}.state IN ('ready', 'sending', 'unknown', 'submitted')
{%- endmacro %}

{% macro is_paused(shops) -%}
(EXISTS (SELECT FROM payout_pauses WHERE shop_id IN ('*', {{ shops }})) OR EXISTS (SELECT FROM shortfall_pauses))
{%- endmacro %}

-- Joins `place`, with `data_loss` and the transfer's `stage`:
--   holdfast   not submitted
--   connector  with the ISO 20022 connector, in no file
--   file       in a file whose upload has not started
--   bank       the bank may have it
--   rejected   the connector has recorded its rejection
--   unknown    its submission is unanswered, or a restore may have lost the record of one
-- The connector's tables are empty unless it shares this database.
{% macro join_place(transfer, requested_at) -%}
CROSS JOIN LATERAL (
    SELECT data_loss, coalesce(
        (SELECT CASE WHEN c.state = 'rejected' THEN 'rejected'
                     WHEN c.state <> 'pending' THEN 'bank'
                     WHEN (SELECT stage <> 'decided' AND upload_stage IS DISTINCT FROM 'not_started'
                           FROM connector.payment_files WHERE message_id = c.message_id) THEN 'bank'
                     WHEN data_loss THEN 'unknown'
                     WHEN c.message_id IS NULL THEN 'connector' ELSE 'file' END
         FROM connector.transfers AS c WHERE c.end_to_end_id = {{ transfer }}.end_to_end_id),
        CASE WHEN {{ transfer }}.state = 'submitted' THEN 'bank'
             WHEN {{ transfer }}.state IN ('sending', 'unknown') OR data_loss
                  OR EXISTS (SELECT FROM forgotten WHERE ended_at >= {{ requested_at }})
                  OR EXISTS (SELECT FROM replays
                             WHERE coalesce(finished_at, 'infinity') >= {{ requested_at }}) THEN 'unknown'
             ELSE 'holdfast' END) AS stage
    FROM (SELECT EXISTS (SELECT FROM open_data_losses) AS data_loss OFFSET 0) AS loss OFFSET 0
) AS place
{%- endmacro %}

-- Operators have refused the destination `d` or begun a review of the transfer `t`, or have not approved its
-- withdrawal `w` since a password reset. A password change voids an approval until the submission: it may have
-- been in its queue when operators approved, and would have sent the pending withdrawal to review.
{% macro in_review() -%}
(d.refused_payout_id IS NOT NULL
 OR EXISTS (SELECT FROM transfer_reviews WHERE payout_id = t.payout_id AND decided_at IS NULL)
 OR EXISTS (
     SELECT FROM password_resets AS reset
     WHERE (reset.shop_id, reset.seller_id) = (w.shop_id, w.seller_id) AND reset.decided_at > greatest(
         w.requested_at,
         (SELECT decided_at FROM withdrawal_reviews WHERE payout_id = t.payout_id),
         (SELECT decided_at FROM transfer_reviews WHERE payout_id = t.payout_id))
     OFFSET 0)
 OR t.state = 'ready' AND w.pending_reason IS NOT NULL AND EXISTS (
     SELECT FROM withdrawal_reviews AS review
     WHERE review.payout_id = t.payout_id
       AND (SELECT password_changed_at FROM sellers WHERE (shop_id, seller_id) = (w.shop_id, w.seller_id))
           > greatest(review.decided_at,
                      (SELECT decided_at FROM transfer_reviews WHERE payout_id = t.payout_id))
     OFFSET 0))
{%- endmacro %}

-- The seller of the withdrawal `w` has a request that waits or waited for a replay, and may remove an account.
{% macro awaits_held_request() -%}
EXISTS (SELECT FROM replays AS r, password_attempts AS a
        WHERE (a.shop_id, a.seller_id) = (w.shop_id, w.seller_id) AND a.state IN ('waiting', 'counted')
          AND a.purpose NOT IN ('withdrawal', 'repeat') AND a.requested_at <= coalesce(r.finished_at, 'infinity')
        OFFSET 0)
{%- endmacro %}

-- A debt cancels the newest payouts first, and no more of them than it needs. Of unsent withdrawals of 50
-- and then 40, a debt of 30 cancels the second, and a debt of 45 both.
{% macro is_needed_for_debt() -%}
(SELECT debt.owed_minor > (
     SELECT coalesce(sum(other.amount_minor), 0) FROM withdrawals AS other
     JOIN LATERAL (SELECT end_to_end_id, payout_id, state, cancel_reason, created_at FROM transfers
                   WHERE payout_id = other.payout_id LIMIT 1) AS its ON {{ is_open("its") }}
     {{ join_place("its", "other.requested_at") }}
     WHERE (other.shop_id, other.seller_id, other.currency) = (w.shop_id, w.seller_id, w.currency)
       AND other.reserved_at IS NOT NULL AND other.payout_id <> w.payout_id
       AND (place.stage = 'rejected' OR place.stage IN ('holdfast', 'connector', 'file') AND (
                its.cancel_reason IS NOT NULL
                OR (its.created_at, its.payout_id) > (t.created_at, t.payout_id))))
 FROM receivables AS debt
 WHERE (debt.shop_id, debt.seller_id, debt.currency) = (w.shop_id, w.seller_id, w.currency)
   AND debt.owed_minor > 0)
{%- endmacro %}

{% macro payment_of_refund() -%}
(SELECT funded_at, provider, missing_minor, shared_minor FROM payments
 WHERE payment_id = r.payment_id LIMIT 1)
{%- endmacro %}

-- The reason that a chargeback of the payment `p` gives its refund `r`, if any. A partial one is deducted
-- from open holds and unsubmitted refunds, and the remainder when the cancelled refund is retried. A clawback
-- from before the request does not count: the refund was accepted in spite of it.
{% macro chargeback_reason() -%}
CASE WHEN {{ is_unfunded_sql("p") }} THEN 'charged_back'
     WHEN p.missing_minor = 0 OR place.stage NOT IN ('connector', 'file') THEN NULL
     WHEN p.missing_minor > p.shared_minor THEN 'chargeback_check'
     WHEN p.missing_minor > (
         SELECT coalesce(sum(amount_minor), 0) FROM taken_parts
         WHERE payment_id = r.payment_id AND returned_at IS NULL
     ) + (
         SELECT coalesce(sum(amount_minor + fee_minor), 0) FROM claims
         WHERE hold_id = ANY(ARRAY(SELECT hold_id FROM holds WHERE payment_id = r.payment_id))
           AND cause = 'chargeback' AND returned_at IS NULL AND made_at < r.requested_at
     ) THEN 'charged_back' END
{%- endmacro %}

-- Operators have proposed or made a correction of the refund `r` after a time.
{% macro is_reconsidered_since(time) -%}
(EXISTS (SELECT FROM proposals AS later
         WHERE later.command = 'refund correct' AND later.proposed_at > {{ time }}
           AND later.effect #>> '{0,details,refund_key}' = CAST(r.refund_key AS text) OFFSET 0)
 OR EXISTS (SELECT FROM operator_actions
            WHERE details ->> 'refund_key' = CAST(r.refund_key AS text) AND action = 'refund_corrected'
              AND acted_at > {{ time }} OFFSET 0))
{%- endmacro %}

-- The reason that operators' correction gives the refund `r`, if any. A proposal holds it until it is decided. One that
-- fails or expires, or that a restore has lost, holds it for one more day, in which it can be proposed again.
{% macro correction_reason() -%}
CASE WHEN r.correction_stage IS NOT NULL THEN 'corrected'
     WHEN EXISTS (
         SELECT FROM proposals AS proposal
         WHERE command = 'refund correct' AND effect #>> '{0,details,refund_key}' = CAST(r.refund_key AS text)
           AND (state IN ('proposed', 'approved') AND expires_at > statement_timestamp()
                OR state IN ('proposed', 'approved', 'refused')
                   AND least(expires_at, carried_out_at) > statement_timestamp() - interval '1 day'
                   AND NOT {{ is_reconsidered_since("proposal.proposed_at") }})
         OFFSET 0
     ) OR EXISTS (
         SELECT FROM forgotten AS loss
         WHERE ended_at > statement_timestamp() - interval '1 day'
           AND actions @> jsonb_build_array(
               jsonb_build_object('correction', jsonb_build_object('refund_key', r.refund_key)))
           AND NOT {{ is_reconsidered_since("loss.found_at") }}
         OFFSET 0
     ) THEN 'correction_proposed' END
{%- endmacro %}

-- A correction that was approved while a stop was certain to win proves that the bank has not paid the refund `r`.
-- So it goes on after a data loss, whose end needs the attempt that followed it.
{% macro is_certainly_corrected() -%}
r.correction_stage <> 'unknown'
{%- endmacro %}

-- An unmatched reversal could apply to the credit of the return `b`. It is matched once the return fails.
{% macro may_be_reversed() -%}
EXISTS (
    SELECT FROM bank_credits AS c JOIN bank_debits AS d ON d.bank_id = c.bank_id
    WHERE c.credit_id = b.credit_id AND d.credit_id IS NULL AND d.booked_as IS NULL
      AND coalesce(d.kind, 'reversal') = 'reversal' AND NOT d.takes_nothing
      AND coalesce({{ comparable_sql("d.account") }} = {{ comparable_sql("c.account") }}, true)
      AND (d.takes_back = coalesce(c.part_of, c.statement_line) OR d.bank_reference <> ''
           AND {{ comparable_sql("d.bank_reference") }} = {{ comparable_sql("c.bank_reference") }})
    OFFSET 0)
{%- endmacro %}

CREATE OR REPLACE VIEW transfer_gate AS
SELECT evaluated.*,
       CASE WHEN reason IS NULL THEN 'send'
            WHEN reason IN ('data_loss', 'not_verified', 'name_check', 'under_review', 'frozen', 'paused',
                            'chargeback_check', 'balance_check', 'correction_proposed') THEN 'wait'
            ELSE 'cancel' END AS verdict
FROM (
    -- Withdrawals of sellers.
    SELECT 'withdrawal' AS kind, t.payout_id AS key, t.end_to_end_id, w.shop_id, w.seller_id,
           w.withdrawal_id AS reference, w.destination_id, w.amount_minor, w.currency, t.created_at,
           {{ is_open("t") }} AS is_open, place.stage, {{ in_review() }} AS in_review,
           CASE WHEN place.data_loss THEN 'data_loss'
                WHEN t.cancel_reason IS NOT NULL THEN t.cancel_reason
                WHEN d.removed_at IS NOT NULL THEN 'destination_removed'
                WHEN {{ awaits_held_request() }} THEN 'data_loss'
                WHEN s.verification_since IS NOT NULL AND v.recorded_at IS NULL THEN 'not_verified'
                WHEN s.verification_since IS NOT NULL AND place.stage IN ('connector', 'file')
                     AND greatest(v.recorded_at, s.verification_since)
                         > coalesce(t.names_compared_at, t.sent_at) THEN 'name_check'
                WHEN {{ in_review() }} THEN 'under_review'
                WHEN EXISTS (SELECT FROM seller_freezes
                             WHERE (shop_id, seller_id) = (w.shop_id, w.seller_id) AND ended_at IS NULL
                             OFFSET 0) THEN 'frozen'
                WHEN {{ is_paused("w.shop_id") }} THEN 'paused'
                WHEN place.stage <> 'bank' AND {{ is_needed_for_debt() }} THEN 'insufficient_funds'
           END AS reason
    FROM transfers AS t
    JOIN withdrawals AS w ON w.payout_id = t.payout_id AND w.reserved_at IS NOT NULL
    JOIN shops AS s ON s.shop_id = w.shop_id
    CROSS JOIN LATERAL (
        SELECT removed_at, refused_payout_id FROM destinations
        WHERE (shop_id, seller_id, destination_id) = (w.shop_id, w.seller_id, w.destination_id) LIMIT 1
    ) AS d
    LEFT JOIN LATERAL (
        SELECT recorded_at FROM seller_verifications
        WHERE (shop_id, seller_id) = (w.shop_id, w.seller_id) AND s.verification_since IS NOT NULL
          AND status = 'verified' AND coalesce(valid_until > statement_timestamp(), true) LIMIT 1
    ) AS v ON true
    {{ join_place("t", "w.requested_at") }}

    UNION ALL

    -- Payouts of platform balances.
    SELECT 'shop_payout', t.payout_id, t.end_to_end_id, p.shop_id, '', p.reference, p.destination_id,
           p.amount_minor, p.currency, t.created_at, {{ is_open("t") }}, place.stage, false,
           CASE WHEN place.data_loss THEN 'data_loss'
                WHEN t.cancel_reason IS NOT NULL THEN t.cancel_reason
                WHEN place.stage IN ('connector', 'file') AND coalesce(t.losses_checked, 0) < (
                    SELECT bookings FROM platform_losses WHERE (shop_id, currency) = (p.shop_id, p.currency)
                ) THEN 'balance_check'
                WHEN {{ is_paused("p.shop_id") }} THEN 'paused' END
    FROM transfers AS t JOIN shop_payouts AS p ON p.payout_id = t.payout_id
    {{ join_place("t", "p.proposed_at") }}

    UNION ALL

    -- Refunds by one transfer. No stop or debt of a seller holds them. A chargeback has repaid the buyer.
    SELECT 'refund', r.refund_key, r.end_to_end_id, r.shop_id, '', r.refund_id, NULL,
           {{ left_of_refund_sql("r") }}, r.currency, r.requested_at,
           r.state IN ('waiting', 'ready', 'sending', 'unknown', 'submitted'), place.stage, false,
           CASE WHEN {{ is_certainly_corrected() }} THEN 'corrected'
                WHEN place.data_loss THEN 'data_loss'
                ELSE coalesce({{ correction_reason() }}, {{ chargeback_reason() }},
                              CASE WHEN {{ is_paused("r.shop_id") }} THEN 'paused' END) END
    FROM refunds AS r
    CROSS JOIN LATERAL {{ payment_of_refund() }} AS p
    {{ join_place("r", "r.requested_at") }}
    WHERE NOT r.by_credits AND p.provider IS NULL
      AND (r.state NOT IN ('waiting', 'ready') OR {{ is_funded_sql("p") }} AND {{ owes_money_sql("r") }})

    UNION ALL

    -- The parts of a refund of an order with several credits, and credits returned from suspense.
    SELECT CASE WHEN b.refund_key IS NULL THEN 'credit_return' ELSE 'refund' END, b.return_id,
           b.end_to_end_id, coalesce(r.shop_id, b.rule_shop_id, '_house'), '',
           coalesce(r.refund_id, (SELECT statement_line FROM bank_credits WHERE credit_id = b.credit_id)),
           NULL, b.amount_minor, b.currency, b.created_at, {{ is_open("b") }}, place.stage, false,
           CASE WHEN {{ is_certainly_corrected() }} THEN 'corrected'
                WHEN place.data_loss THEN 'data_loss'
                WHEN b.refund_key IS NULL AND {{ may_be_reversed() }} THEN 'charged_back'
                ELSE coalesce({{ correction_reason() }},
                              (SELECT {{ chargeback_reason() }} FROM {{ payment_of_refund() }} AS p),
                              CASE WHEN {{ is_paused("r.shop_id, b.rule_shop_id") }} THEN 'paused' END) END
    FROM credit_returns AS b LEFT JOIN refunds AS r ON r.refund_key = b.refund_key
    {{ join_place("b", "b.created_at") }}
) AS evaluated;
