-- Log that the bank connector gives a payment file to an operator. The operator, login and reason come from
-- the logged request, so the connector cannot name somebody who has not asked.
CREATE OR REPLACE FUNCTION note_file_taken(
    request bigint, file text, payments bigint, amount bigint, currency text
) RETURNS boolean
LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, public, pg_temp
AS $$
    INSERT INTO operator_actions (operator, action, subject, reason, details, database_login, proposal_id)
    SELECT asked.operator, 'bank_file_taken', file, asked.reason,
           jsonb_build_object('payments', payments, 'amount', amount, 'currency', currency),
           asked.database_login, asked.proposal_id
    FROM operator_actions AS asked
    WHERE asked.subject = 'take ' || request AND asked.action = 'payments_requested'
    ORDER BY asked.action_id DESC LIMIT 1
    RETURNING true
$$;
