"""Gate of corrections. Written by `make migration`."""

from alembic import op

revision = "0190"
down_revision = "0189"

_STATEMENTS = [
    """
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
           t.state IN ('ready', 'sending', 'unknown', 'submitted') AS is_open, place.stage, (d.refused_payout_id IS NOT NULL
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
     OFFSET 0)) AS in_review,
           CASE WHEN place.data_loss THEN 'data_loss'
                WHEN t.cancel_reason IS NOT NULL THEN t.cancel_reason
                WHEN d.removed_at IS NOT NULL THEN 'destination_removed'
                WHEN EXISTS (SELECT FROM replays AS r, password_attempts AS a
        WHERE (a.shop_id, a.seller_id) = (w.shop_id, w.seller_id) AND a.state IN ('waiting', 'counted')
          AND a.purpose NOT IN ('withdrawal', 'repeat') AND a.requested_at <= coalesce(r.finished_at, 'infinity')
        OFFSET 0) THEN 'data_loss'
                WHEN s.verification_since IS NOT NULL AND v.recorded_at IS NULL THEN 'not_verified'
                WHEN s.verification_since IS NOT NULL AND place.stage IN ('connector', 'file')
                     AND greatest(v.recorded_at, s.verification_since)
                         > coalesce(t.names_compared_at, t.sent_at) THEN 'name_check'
                WHEN (d.refused_payout_id IS NOT NULL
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
     OFFSET 0)) THEN 'under_review'
                WHEN EXISTS (SELECT FROM seller_freezes
                             WHERE (shop_id, seller_id) = (w.shop_id, w.seller_id) AND ended_at IS NULL
                             OFFSET 0) THEN 'frozen'
                WHEN (EXISTS (SELECT FROM payout_pauses WHERE shop_id IN ('*', w.shop_id)) OR EXISTS (SELECT FROM shortfall_pauses)) THEN 'paused'
                WHEN place.stage <> 'bank' AND (SELECT debt.owed_minor > (
     SELECT coalesce(sum(other.amount_minor), 0) FROM withdrawals AS other
     JOIN LATERAL (SELECT end_to_end_id, payout_id, state, cancel_reason, created_at FROM transfers
                   WHERE payout_id = other.payout_id LIMIT 1) AS its ON its.state IN ('ready', 'sending', 'unknown', 'submitted')
     CROSS JOIN LATERAL (
    SELECT data_loss, coalesce(
        (SELECT CASE WHEN c.state = 'rejected' THEN 'rejected'
                     WHEN c.state <> 'pending' THEN 'bank'
                     WHEN (SELECT stage <> 'decided' AND upload_stage IS DISTINCT FROM 'not_started'
                           FROM connector.payment_files WHERE message_id = c.message_id) THEN 'bank'
                     WHEN data_loss THEN 'unknown'
                     WHEN c.message_id IS NULL THEN 'connector' ELSE 'file' END
         FROM connector.transfers AS c WHERE c.end_to_end_id = its.end_to_end_id),
        CASE WHEN its.state = 'submitted' THEN 'bank'
             WHEN its.state IN ('sending', 'unknown') OR data_loss
                  OR EXISTS (SELECT FROM forgotten WHERE ended_at >= other.requested_at)
                  OR EXISTS (SELECT FROM replays
                             WHERE coalesce(finished_at, 'infinity') >= other.requested_at) THEN 'unknown'
             ELSE 'holdfast' END) AS stage
    FROM (SELECT EXISTS (SELECT FROM open_data_losses) AS data_loss OFFSET 0) AS loss OFFSET 0
) AS place
     WHERE (other.shop_id, other.seller_id, other.currency) = (w.shop_id, w.seller_id, w.currency)
       AND other.reserved_at IS NOT NULL AND other.payout_id <> w.payout_id
       AND (place.stage = 'rejected' OR place.stage IN ('holdfast', 'connector', 'file') AND (
                its.cancel_reason IS NOT NULL
                OR (its.created_at, its.payout_id) > (t.created_at, t.payout_id))))
 FROM receivables AS debt
 WHERE (debt.shop_id, debt.seller_id, debt.currency) = (w.shop_id, w.seller_id, w.currency)
   AND debt.owed_minor > 0) THEN 'insufficient_funds'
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
    CROSS JOIN LATERAL (
    SELECT data_loss, coalesce(
        (SELECT CASE WHEN c.state = 'rejected' THEN 'rejected'
                     WHEN c.state <> 'pending' THEN 'bank'
                     WHEN (SELECT stage <> 'decided' AND upload_stage IS DISTINCT FROM 'not_started'
                           FROM connector.payment_files WHERE message_id = c.message_id) THEN 'bank'
                     WHEN data_loss THEN 'unknown'
                     WHEN c.message_id IS NULL THEN 'connector' ELSE 'file' END
         FROM connector.transfers AS c WHERE c.end_to_end_id = t.end_to_end_id),
        CASE WHEN t.state = 'submitted' THEN 'bank'
             WHEN t.state IN ('sending', 'unknown') OR data_loss
                  OR EXISTS (SELECT FROM forgotten WHERE ended_at >= w.requested_at)
                  OR EXISTS (SELECT FROM replays
                             WHERE coalesce(finished_at, 'infinity') >= w.requested_at) THEN 'unknown'
             ELSE 'holdfast' END) AS stage
    FROM (SELECT EXISTS (SELECT FROM open_data_losses) AS data_loss OFFSET 0) AS loss OFFSET 0
) AS place

    UNION ALL

    -- Payouts of platform balances.
    SELECT 'shop_payout', t.payout_id, t.end_to_end_id, p.shop_id, '', p.reference, p.destination_id,
           p.amount_minor, p.currency, t.created_at, t.state IN ('ready', 'sending', 'unknown', 'submitted'), place.stage, false,
           CASE WHEN place.data_loss THEN 'data_loss'
                WHEN t.cancel_reason IS NOT NULL THEN t.cancel_reason
                WHEN place.stage IN ('connector', 'file') AND coalesce(t.losses_checked, 0) < (
                    SELECT bookings FROM platform_losses WHERE (shop_id, currency) = (p.shop_id, p.currency)
                ) THEN 'balance_check'
                WHEN (EXISTS (SELECT FROM payout_pauses WHERE shop_id IN ('*', p.shop_id)) OR EXISTS (SELECT FROM shortfall_pauses)) THEN 'paused' END
    FROM transfers AS t JOIN shop_payouts AS p ON p.payout_id = t.payout_id
    CROSS JOIN LATERAL (
    SELECT data_loss, coalesce(
        (SELECT CASE WHEN c.state = 'rejected' THEN 'rejected'
                     WHEN c.state <> 'pending' THEN 'bank'
                     WHEN (SELECT stage <> 'decided' AND upload_stage IS DISTINCT FROM 'not_started'
                           FROM connector.payment_files WHERE message_id = c.message_id) THEN 'bank'
                     WHEN data_loss THEN 'unknown'
                     WHEN c.message_id IS NULL THEN 'connector' ELSE 'file' END
         FROM connector.transfers AS c WHERE c.end_to_end_id = t.end_to_end_id),
        CASE WHEN t.state = 'submitted' THEN 'bank'
             WHEN t.state IN ('sending', 'unknown') OR data_loss
                  OR EXISTS (SELECT FROM forgotten WHERE ended_at >= p.proposed_at)
                  OR EXISTS (SELECT FROM replays
                             WHERE coalesce(finished_at, 'infinity') >= p.proposed_at) THEN 'unknown'
             ELSE 'holdfast' END) AS stage
    FROM (SELECT EXISTS (SELECT FROM open_data_losses) AS data_loss OFFSET 0) AS loss OFFSET 0
) AS place

    UNION ALL

    -- Refunds by one transfer. No stop or debt of a seller holds them. A chargeback has repaid the buyer.
    SELECT 'refund', r.refund_key, r.end_to_end_id, r.shop_id, '', r.refund_id, NULL,
           coalesce(r.open_minor, r.amount_minor), r.currency, r.requested_at,
           r.state IN ('waiting', 'ready', 'sending', 'unknown', 'submitted'), place.stage, false,
           CASE WHEN r.correction_stage <> 'unknown' THEN 'corrected'
                WHEN place.data_loss THEN 'data_loss'
                ELSE coalesce(CASE WHEN r.correction_stage IS NOT NULL THEN 'corrected'
     WHEN EXISTS (
         SELECT FROM proposals AS proposal
         WHERE command = 'refund correct' AND effect #>> '{0,details,refund_key}' = CAST(r.refund_key AS text)
           AND (state IN ('proposed', 'approved') AND expires_at > statement_timestamp()
                OR state IN ('proposed', 'approved', 'refused')
                   AND least(expires_at, carried_out_at) > statement_timestamp() - interval '1 day'
                   AND NOT (EXISTS (SELECT FROM proposals AS later
         WHERE later.command = 'refund correct' AND later.proposed_at > proposal.proposed_at
           AND later.effect #>> '{0,details,refund_key}' = CAST(r.refund_key AS text) OFFSET 0)
 OR EXISTS (SELECT FROM operator_actions
            WHERE details ->> 'refund_key' = CAST(r.refund_key AS text) AND action = 'refund_corrected'
              AND acted_at > proposal.proposed_at OFFSET 0)))
         OFFSET 0
     ) OR EXISTS (
         SELECT FROM forgotten AS loss
         WHERE ended_at > statement_timestamp() - interval '1 day'
           AND actions @> jsonb_build_array(
               jsonb_build_object('correction', jsonb_build_object('refund_key', r.refund_key)))
           AND NOT (EXISTS (SELECT FROM proposals AS later
         WHERE later.command = 'refund correct' AND later.proposed_at > loss.found_at
           AND later.effect #>> '{0,details,refund_key}' = CAST(r.refund_key AS text) OFFSET 0)
 OR EXISTS (SELECT FROM operator_actions
            WHERE details ->> 'refund_key' = CAST(r.refund_key AS text) AND action = 'refund_corrected'
              AND acted_at > loss.found_at OFFSET 0))
         OFFSET 0
     ) THEN 'correction_proposed' END, CASE WHEN (p.funded_at IS NULL) THEN 'charged_back'
     WHEN p.missing_minor = 0 OR place.stage NOT IN ('connector', 'file') THEN NULL
     WHEN p.missing_minor > p.shared_minor THEN 'chargeback_check'
     WHEN p.missing_minor > (
         SELECT coalesce(sum(amount_minor), 0) FROM taken_parts
         WHERE payment_id = r.payment_id AND returned_at IS NULL
     ) + (
         SELECT coalesce(sum(amount_minor + fee_minor), 0) FROM claims
         WHERE hold_id = ANY(ARRAY(SELECT hold_id FROM holds WHERE payment_id = r.payment_id))
           AND cause = 'chargeback' AND returned_at IS NULL AND made_at < r.requested_at
     ) THEN 'charged_back' END,
                              CASE WHEN (EXISTS (SELECT FROM payout_pauses WHERE shop_id IN ('*', r.shop_id)) OR EXISTS (SELECT FROM shortfall_pauses)) THEN 'paused' END) END
    FROM refunds AS r
    CROSS JOIN LATERAL (SELECT funded_at, provider, missing_minor, shared_minor FROM payments
 WHERE payment_id = r.payment_id LIMIT 1) AS p
    CROSS JOIN LATERAL (
    SELECT data_loss, coalesce(
        (SELECT CASE WHEN c.state = 'rejected' THEN 'rejected'
                     WHEN c.state <> 'pending' THEN 'bank'
                     WHEN (SELECT stage <> 'decided' AND upload_stage IS DISTINCT FROM 'not_started'
                           FROM connector.payment_files WHERE message_id = c.message_id) THEN 'bank'
                     WHEN data_loss THEN 'unknown'
                     WHEN c.message_id IS NULL THEN 'connector' ELSE 'file' END
         FROM connector.transfers AS c WHERE c.end_to_end_id = r.end_to_end_id),
        CASE WHEN r.state = 'submitted' THEN 'bank'
             WHEN r.state IN ('sending', 'unknown') OR data_loss
                  OR EXISTS (SELECT FROM forgotten WHERE ended_at >= r.requested_at)
                  OR EXISTS (SELECT FROM replays
                             WHERE coalesce(finished_at, 'infinity') >= r.requested_at) THEN 'unknown'
             ELSE 'holdfast' END) AS stage
    FROM (SELECT EXISTS (SELECT FROM open_data_losses) AS data_loss OFFSET 0) AS loss OFFSET 0
) AS place
    WHERE NOT r.by_credits AND p.provider IS NULL
      AND (r.state NOT IN ('waiting', 'ready') OR (p.funded_at IS NOT NULL) AND (coalesce(r.open_minor, 1) > 0))

    UNION ALL

    -- The parts of a refund of an order with several credits, and credits returned from suspense.
    SELECT CASE WHEN b.refund_key IS NULL THEN 'credit_return' ELSE 'refund' END, b.return_id,
           b.end_to_end_id, coalesce(r.shop_id, b.rule_shop_id, '_house'), '',
           coalesce(r.refund_id, (SELECT statement_line FROM bank_credits WHERE credit_id = b.credit_id)),
           NULL, b.amount_minor, b.currency, b.created_at, b.state IN ('ready', 'sending', 'unknown', 'submitted'), place.stage, false,
           CASE WHEN r.correction_stage <> 'unknown' THEN 'corrected'
                WHEN place.data_loss THEN 'data_loss'
                WHEN b.refund_key IS NULL AND EXISTS (
    SELECT FROM bank_credits AS c JOIN bank_debits AS d ON d.bank_id = c.bank_id
    WHERE c.credit_id = b.credit_id AND d.credit_id IS NULL AND d.booked_as IS NULL
      AND coalesce(d.kind, 'reversal') = 'reversal' AND NOT d.takes_nothing
      AND coalesce(translate(d.account, 'abcdefghijklmnopqrstuvwxyz ', 'ABCDEFGHIJKLMNOPQRSTUVWXYZ') = translate(c.account, 'abcdefghijklmnopqrstuvwxyz ', 'ABCDEFGHIJKLMNOPQRSTUVWXYZ'), true)
      AND (d.takes_back = coalesce(c.part_of, c.statement_line) OR d.bank_reference <> ''
           AND translate(d.bank_reference, 'abcdefghijklmnopqrstuvwxyz ', 'ABCDEFGHIJKLMNOPQRSTUVWXYZ') = translate(c.bank_reference, 'abcdefghijklmnopqrstuvwxyz ', 'ABCDEFGHIJKLMNOPQRSTUVWXYZ'))
    OFFSET 0) THEN 'charged_back'
                ELSE coalesce(CASE WHEN r.correction_stage IS NOT NULL THEN 'corrected'
     WHEN EXISTS (
         SELECT FROM proposals AS proposal
         WHERE command = 'refund correct' AND effect #>> '{0,details,refund_key}' = CAST(r.refund_key AS text)
           AND (state IN ('proposed', 'approved') AND expires_at > statement_timestamp()
                OR state IN ('proposed', 'approved', 'refused')
                   AND least(expires_at, carried_out_at) > statement_timestamp() - interval '1 day'
                   AND NOT (EXISTS (SELECT FROM proposals AS later
         WHERE later.command = 'refund correct' AND later.proposed_at > proposal.proposed_at
           AND later.effect #>> '{0,details,refund_key}' = CAST(r.refund_key AS text) OFFSET 0)
 OR EXISTS (SELECT FROM operator_actions
            WHERE details ->> 'refund_key' = CAST(r.refund_key AS text) AND action = 'refund_corrected'
              AND acted_at > proposal.proposed_at OFFSET 0)))
         OFFSET 0
     ) OR EXISTS (
         SELECT FROM forgotten AS loss
         WHERE ended_at > statement_timestamp() - interval '1 day'
           AND actions @> jsonb_build_array(
               jsonb_build_object('correction', jsonb_build_object('refund_key', r.refund_key)))
           AND NOT (EXISTS (SELECT FROM proposals AS later
         WHERE later.command = 'refund correct' AND later.proposed_at > loss.found_at
           AND later.effect #>> '{0,details,refund_key}' = CAST(r.refund_key AS text) OFFSET 0)
 OR EXISTS (SELECT FROM operator_actions
            WHERE details ->> 'refund_key' = CAST(r.refund_key AS text) AND action = 'refund_corrected'
              AND acted_at > loss.found_at OFFSET 0))
         OFFSET 0
     ) THEN 'correction_proposed' END,
                              (SELECT CASE WHEN (p.funded_at IS NULL) THEN 'charged_back'
     WHEN p.missing_minor = 0 OR place.stage NOT IN ('connector', 'file') THEN NULL
     WHEN p.missing_minor > p.shared_minor THEN 'chargeback_check'
     WHEN p.missing_minor > (
         SELECT coalesce(sum(amount_minor), 0) FROM taken_parts
         WHERE payment_id = r.payment_id AND returned_at IS NULL
     ) + (
         SELECT coalesce(sum(amount_minor + fee_minor), 0) FROM claims
         WHERE hold_id = ANY(ARRAY(SELECT hold_id FROM holds WHERE payment_id = r.payment_id))
           AND cause = 'chargeback' AND returned_at IS NULL AND made_at < r.requested_at
     ) THEN 'charged_back' END FROM (SELECT funded_at, provider, missing_minor, shared_minor FROM payments
 WHERE payment_id = r.payment_id LIMIT 1) AS p),
                              CASE WHEN (EXISTS (SELECT FROM payout_pauses WHERE shop_id IN ('*', r.shop_id, b.rule_shop_id)) OR EXISTS (SELECT FROM shortfall_pauses)) THEN 'paused' END) END
    FROM credit_returns AS b LEFT JOIN refunds AS r ON r.refund_key = b.refund_key
    CROSS JOIN LATERAL (
    SELECT data_loss, coalesce(
        (SELECT CASE WHEN c.state = 'rejected' THEN 'rejected'
                     WHEN c.state <> 'pending' THEN 'bank'
                     WHEN (SELECT stage <> 'decided' AND upload_stage IS DISTINCT FROM 'not_started'
                           FROM connector.payment_files WHERE message_id = c.message_id) THEN 'bank'
                     WHEN data_loss THEN 'unknown'
                     WHEN c.message_id IS NULL THEN 'connector' ELSE 'file' END
         FROM connector.transfers AS c WHERE c.end_to_end_id = b.end_to_end_id),
        CASE WHEN b.state = 'submitted' THEN 'bank'
             WHEN b.state IN ('sending', 'unknown') OR data_loss
                  OR EXISTS (SELECT FROM forgotten WHERE ended_at >= b.created_at)
                  OR EXISTS (SELECT FROM replays
                             WHERE coalesce(finished_at, 'infinity') >= b.created_at) THEN 'unknown'
             ELSE 'holdfast' END) AS stage
    FROM (SELECT EXISTS (SELECT FROM open_data_losses) AS data_loss OFFSET 0) AS loss OFFSET 0
) AS place
) AS evaluated;
""",
]


def upgrade() -> None:
    for statement in _STATEMENTS:
        op.get_bind().exec_driver_sql(statement, execution_options={"no_parameters": True})
