"""Repeated stops. Written by `make migration`."""

from alembic import op

revision = "0172"
down_revision = "0171"

_STATEMENTS = [
    """
CREATE OR REPLACE FUNCTION note_pause_cause() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, public, pg_temp
AS $$
DECLARE
    in_force_since timestamptz;
BEGIN
    EXECUTE format('SELECT paused_at FROM %I WHERE shop_id = $1 %s FOR UPDATE', TG_TABLE_NAME,
                   CASE TG_ARGV[0] WHEN 'releases' THEN 'AND resumed_at IS NULL' END)
    INTO in_force_since USING NEW.shop_id;
    -- A worker reports its finding in each round.
    IF NEW.paused_by = 'holdfast' AND EXISTS (
        SELECT FROM pause_causes
        WHERE (kind, shop_id, paused_by, reason) = (TG_ARGV[0], NEW.shop_id, NEW.paused_by, NEW.reason)
          AND paused_at >= in_force_since)
    THEN
        RETURN NEW;
    END IF;
    INSERT INTO pause_causes (kind, shop_id, paused_by, reason, is_repeat)
    VALUES (TG_ARGV[0], NEW.shop_id, NEW.paused_by, NEW.reason, in_force_since IS NOT NULL);
    RETURN NEW;
END
$$;
""",
    """
CREATE OR REPLACE VIEW stopped_payouts AS
SELECT shop_id FROM payout_pauses
UNION ALL
SELECT '*'::text FROM shortfall_pauses
UNION ALL
SELECT '*'::text WHERE EXISTS (SELECT FROM forgotten WHERE state <> 'ended')
UNION ALL
SELECT '*'::text
WHERE EXISTS (SELECT FROM high_water_marks WHERE forgotten_id IS NULL)
  AND NOT EXISTS (SELECT FROM high_water_marks
                  WHERE forgotten_id IS NULL AND server_started_at = pg_postmaster_start_time()
                    AND database_oid = (SELECT CAST(oid AS bigint) FROM pg_database
                                        WHERE datname = current_database()));
""",
    """
CREATE OR REPLACE FUNCTION approve_proposal(id bigint, because text, in_json boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = public, pg_temp
AS $$
DECLARE
    me text := acting_operator('');
    asked proposals;
    problem text;
BEGIN
    SELECT * INTO asked FROM proposals WHERE proposal_id = id FOR UPDATE;
    -- Of one that is approved already the approver may ask again what became of it.
    IF asked.decided_login = session_user AND asked.state IN ('approved', 'done') THEN
        RETURN;
    END IF;
    PERFORM FROM operators WHERE login = asked.proposed_login AND removed_at IS NULL FOR SHARE;
    problem := CASE
        WHEN asked.proposal_id IS NULL THEN format('there is no proposal %s', id)
        WHEN asked.state = 'refused' THEN format('proposal %s is refused: %s', id, asked.complained)
        WHEN asked.state <> 'proposed' THEN format('proposal %s is %s', id, asked.state)
        WHEN asked.expires_at <= clock_timestamp() THEN format('proposal %s has expired', id)
        WHEN NOT FOUND THEN format('proposal %s is of %s, who is no operator any more', id,
                                   asked.proposed_by)
        WHEN asked.proposed_login = session_user OR asked.proposed_by = me
            THEN format('proposal %s is your own: it takes another operator', id)
        WHEN NOT EXISTS (SELECT FROM operators WHERE login = session_user AND removed_at IS NULL
                                                 AND roles && asked.takes_role)
            THEN format('proposal %s takes the role %s, which %s has not', id,
                        array_to_string(asked.takes_role, ' or '), me)
    END;
    IF problem IS NOT NULL THEN
        RAISE EXCEPTION USING ERRCODE = 'HF001', MESSAGE = problem;
    END IF;
    UPDATE proposals SET state = 'approved', decided_by = me, decided_login = session_user,
                         decided_why = because, decided_at = clock_timestamp(), as_json = in_json
    WHERE proposal_id = id;
END
$$;
""",
    """
CREATE OR REPLACE FUNCTION suspend_shop(which text, said text, because text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = public, pg_temp
AS $$
DECLARE
    me text := acting_operator(said);
    was text;
BEGIN
    SELECT state INTO was FROM shops WHERE shop_id = which FOR NO KEY UPDATE;
    IF was = 'active' THEN
        UPDATE shops SET state = 'suspended' WHERE shop_id = which;
        PERFORM record_stop(me, 'shop_suspended', which, because, '{}');
    ELSIF was = 'suspended' THEN
        PERFORM record_stop(me, 'shop_suspended', which, because, '{"repeated": true}');
    END IF;
    RETURN was IS NOT DISTINCT FROM 'active';
END
$$;
""",
    """
CREATE OR REPLACE FUNCTION freeze_seller(
    of_shop text, of_seller text, new_id uuid, for_reason text, silent boolean, said text, because text
) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, public, pg_temp
AS $$
DECLARE
    me text := acting_operator(said);
    moment timestamptz;
    raw bytea := substring(uuid_send(new_id) FOR 6)
        || substring(sha256(convert_to('seller_frozen|', 'UTF8') || uuid_send(new_id)) FOR 10);
    event uuid := CAST(encode(set_byte(set_byte(raw, 6, (get_byte(raw, 6) & 15) | 128),
                                       8, (get_byte(raw, 8) & 63) | 128), 'hex') AS uuid);
BEGIN
    IF NOT EXISTS (SELECT FROM sellers WHERE (shop_id, seller_id) = (of_shop, of_seller))
       AND (of_seller = ''
            OR NOT EXISTS (SELECT FROM balance_lines WHERE (shop_id, seller_id) = (of_shop, of_seller)))
    THEN
        RAISE EXCEPTION USING ERRCODE = 'HF001',
            MESSAGE = format('shop %s has no seller %s', of_shop, of_seller);
    END IF;
    -- AdvisoryLock.PAYOUT_PAUSES: waits for workers that are marking transfers for submission.
    PERFORM pg_advisory_xact_lock(6338102957);
    moment := clock_timestamp();
    UPDATE seller_freezes SET ended_at = moment
    WHERE (shop_id, seller_id) = (of_shop, of_seller) AND ended_at IS NULL
      AND (reason, is_silent) <> (for_reason, silent);
    INSERT INTO seller_freezes (freeze_id, shop_id, seller_id, reason, is_silent, frozen_at)
    VALUES (new_id, of_shop, of_seller, for_reason, silent, moment)
    ON CONFLICT (shop_id, seller_id) WHERE ended_at IS NULL DO NOTHING;
    IF NOT FOUND THEN
        PERFORM record_stop(me, 'seller_frozen', of_shop || '/' || of_seller, because,
                            jsonb_build_object('reason', for_reason, 'silent', silent, 'repeated', true));
        RETURN false;
    END IF;
    IF NOT silent THEN
        INSERT INTO events (event_id, shop_id, type, occurred_at, data)
        SELECT event, of_shop, 'seller.frozen', moment, row_to_json(data)
        FROM (SELECT of_seller AS seller_id, for_reason AS reason,
                     CAST(extract(epoch FROM clock_timestamp()) * 1000000 AS bigint) AS sequence) AS data;
        INSERT INTO outbox (shop_id, type, event_ids, created_at, next_attempt_at)
        VALUES (of_shop, 'seller.frozen', ARRAY[event], moment, moment);
    END IF;
    PERFORM record_stop(me, 'seller_frozen', of_shop || '/' || of_seller, because,
                        jsonb_build_object('freeze_id', new_id, 'reason', for_reason, 'silent', silent));
    RETURN true;
END
$$;
""",
    """
CREATE OR REPLACE VIEW transfer_gate AS
SELECT evaluated.*,
       CASE WHEN reason IS NULL THEN 'send'
            WHEN reason IN ('data_loss', 'not_verified', 'name_check', 'under_review', 'frozen', 'paused',
                            'chargeback_check') THEN 'wait'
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
           CASE WHEN place.data_loss THEN 'data_loss'
                ELSE coalesce(CASE WHEN (p.funded_at IS NULL) THEN 'charged_back'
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
           CASE WHEN place.data_loss THEN 'data_loss'
                WHEN b.refund_key IS NULL AND EXISTS (
    SELECT FROM bank_credits AS c JOIN bank_debits AS d ON d.bank_id = c.bank_id
    WHERE c.credit_id = b.credit_id AND d.credit_id IS NULL AND d.booked_as IS NULL
      AND coalesce(d.kind, 'reversal') = 'reversal' AND NOT d.takes_nothing
      AND coalesce(translate(d.account, 'abcdefghijklmnopqrstuvwxyz ', 'ABCDEFGHIJKLMNOPQRSTUVWXYZ') = translate(c.account, 'abcdefghijklmnopqrstuvwxyz ', 'ABCDEFGHIJKLMNOPQRSTUVWXYZ'), true)
      AND (d.takes_back = coalesce(c.part_of, c.statement_line) OR d.bank_reference <> ''
           AND translate(d.bank_reference, 'abcdefghijklmnopqrstuvwxyz ', 'ABCDEFGHIJKLMNOPQRSTUVWXYZ') = translate(c.bank_reference, 'abcdefghijklmnopqrstuvwxyz ', 'ABCDEFGHIJKLMNOPQRSTUVWXYZ'))
    OFFSET 0) THEN 'charged_back'
                ELSE coalesce((SELECT CASE WHEN (p.funded_at IS NULL) THEN 'charged_back'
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
    """
CREATE OR REPLACE VIEW transfer_verdicts AS
SELECT c.end_to_end_id,
       CASE WHEN g.verdict IS NOT NULL THEN g.verdict
            WHEN EXISTS (SELECT FROM open_data_losses) THEN 'wait'
            WHEN e.verdict = 'not_made' THEN 'cancel'
            WHEN EXISTS (SELECT FROM payout_pauses WHERE shop_id = '*') THEN 'wait'
            WHEN EXISTS (SELECT FROM shortfall_pauses) THEN 'wait'
            ELSE 'send' END AS verdict,
       CASE WHEN g.verdict = 'cancel' THEN g.reason
            WHEN e.verdict = 'not_made' THEN e.verdict END AS reason
FROM connector.transfers AS c
LEFT JOIN LATERAL (
    SELECT is_open, verdict, reason FROM transfer_gate WHERE end_to_end_id = c.end_to_end_id LIMIT 1
) AS g ON g.is_open
LEFT JOIN ended_instructions AS e ON e.end_to_end_id = c.end_to_end_id;
""",
]


def upgrade() -> None:
    for statement in _STATEMENTS:
        op.get_bind().exec_driver_sql(statement, execution_options={"no_parameters": True})
